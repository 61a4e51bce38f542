"""Let Terraform or OpenTofu validate an example, in a temporary copy and without a target or credentials."""

import os
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from tempfile import TemporaryDirectory

from nomad_testkit.errors import ExampleError, PreflightError, TerraformError, TestkitError, WaitTimeout
from nomad_testkit.events import Progress
from nomad_testkit.examples.example import Example
from nomad_testkit.files.scratch import scratch_folder
from nomad_testkit.provision.terraform.account.remote_states import answer_remote_states
from nomad_testkit.provision.terraform.config.constraints import Conflict, conflicts
from nomad_testkit.provision.terraform.config.module_tree import Module, source_files
from nomad_testkit.provision.terraform.copy.home_keys import give_home_keys
from nomad_testkit.provision.terraform.copy.old_versions import lift_old_versions
from nomad_testkit.provision.terraform.deploy import choose_versions, write_image
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.guards.preflight import refused_providers
from nomad_testkit.provision.terraform.guards.proxy import guard_proxy
from nomad_testkit.provision.terraform.job_stand_ins import stand_in_for_jobs
from nomad_testkit.provision.terraform.messages import Output, plain
from nomad_testkit.provision.terraform.overrides import original_names
from nomad_testkit.provision.terraform.process import Runner
from nomad_testkit.provision.terraform.shared_providers import shared_note
from nomad_testkit.provision.terraform.tool import Tool, find_tool, tool_at_hand
from nomad_testkit.provision.terraform.variables.values import Values
from nomad_testkit.provision.terraform.versions import drop_verified_hashes, versions_in
from nomad_testkit.provision.terraform.workspace import Workspace
from nomad_testkit.settings import Settings
from nomad_testkit.ssh.keys import write_key_pair
from nomad_testkit.wait import Deadline
from nomad_testkit.words import limited

SECONDS = 600.0
"""For both commands; the first download of the AWS provider may take minutes."""
_MOST_ERRORS = 20
_NO_BACKEND = "-backend=false"
_ANY_AMI = "ami-00000000000000000"
_BEGINNING = re.compile(r"^(?=(?:Error|Warning): )", re.MULTILINE)
_IN_FILES = re.compile(r"^ +on .+ line \d+|^Error: Unreadable module directory", re.MULTILINE)
"""An error of `init` that is about the configuration, unless it is `_UNAVAILABLE`."""
_LOCKED = re.compile(r"locked\s+provider.*does\s+not\s+match\s+configured", re.DOTALL)
_NO_SUBDIRECTORY = re.compile(r'subdir\s+"([^"]+)"\s+not\s+found')
_SNIPPET = re.compile(r" +(on .+ line \d+|\d+:)")
_UNAVAILABLE = re.compile(
    r"Error: (Failed to (download|install|query|resolve|retrieve|load plugin|obtain provider|request input)"
    r"|Error accessing remote module|Module not found|Unable to compute static|Plugin did not respond"
    r"|Request cancelled|Required plugins are not installed|failed to read (provider configuration )?schema)"
)
"""Errors of the network or of this machine, and for values that only a run has."""


@dataclass(frozen=True, slots=True)
class Validation:
    """The outcome: valid, invalid with `errors`, or `skipped`."""

    command: str = "validate"
    """The last one that ran, such as ``tofu validate``."""
    errors: tuple[str, ...] = ()
    """In the program's words, without secrets; files are relative to the example."""
    hint: str = ""
    skipped: str = ""
    """Why there is no verdict."""
    versions: Mapping[str, str] = field(default_factory=dict, compare=False)
    """Those of the providers and modules that `init` has chosen."""
    conflicts: Sequence[Conflict] = ()
    """Those among the `errors`."""
    root: Module | None = field(default=None, compare=False)
    """The blocks of all modules, also of downloaded ones. Their files are gone."""
    substitutions: Sequence[str] = ()

    def listed(self) -> str:
        """Return the errors and the hint as one text."""
        lines = limited(self.errors, _MOST_ERRORS, " errors")
        return "\n".join(filter(None, [*lines, self.hint]))


def validate_example(
    example: Example, settings: Settings, progress: Progress, limit: Deadline | None = None
) -> Mapping[str, str]:
    """Return the versions of an example of ``*.tf``. Raise ExampleError, in the program's words, if it is invalid.

    A validation that cannot run is only a warning: the deployment may have what it is missing, such as credentials for
    a module's source. It ends in silence at the `limit`. Raise SettingsError for the version of an unknown provider.
    """
    if not isinstance(example, TerraformExample):
        return {}
    try:
        outcome = validate(example, settings, find_tool(settings.terraform, example.folder, progress), progress, limit)
    except PreflightError as error:
        outcome = Validation(skipped=str(error))
    if limit and limit.passed:
        return {}
    if outcome.skipped:
        progress(f"warning: {example.folder} was not validated: {outcome.skipped}")
    if outcome.errors:
        raise ExampleError(f"{example.folder}: `{outcome.command}` refuses it; its output:\n{outcome.listed()}")
    return outcome.versions


def install_providers(example: Example | None, settings: Settings, limit: Deadline) -> None:
    """Run only `init`, for the copies that share its providers. They report any error, and download the program."""
    with suppress(TestkitError):
        if isinstance(example, TerraformExample) and (tool := tool_at_hand(settings.terraform, example.folder)):
            with _copy_of(example, settings, tool) as (workspace, _):
                runner, deadline = workspace.offline_runner(tool, settings.region), limit.child(SECONDS)
                _before_init(workspace, runner, deadline)
                workspace.init(runner, _NO_BACKEND, deadline=deadline, progress=lambda line: None)


def validate(
    example: TerraformExample, settings: Settings, tool: Tool, progress: Progress, limit: Deadline | None = None
) -> Validation:
    """Run `init` and `validate`. Raise ExampleError if the example cannot be copied, and SettingsError."""
    progress(f"validating {example.folder} with {tool}")
    with _copy_of(example, settings, tool) as (workspace, values):
        runner = workspace.offline_runner(tool, settings.region)
        deadline = limit.child(SECONDS) if limit else Deadline.after(SECONDS)
        try:
            # Not `substitutions.record`: a build in another thread would take them for its own.
            lines = _before_init(workspace, runner, deadline)
            outcome = _validate_copy(workspace, values, runner, deadline, lines)
            root = workspace.modules()
            return replace(outcome, versions=versions_in(workspace.directory), root=root, substitutions=lines)
        except (TerraformError, WaitTimeout) as error:
            return Validation(skipped=_in_users_files(str(error), workspace))


@contextmanager
def _copy_of(example: TerraformExample, settings: Settings, tool: Tool) -> Iterator[tuple[Workspace, Values]]:
    # A night has not built its AMI yet.
    settings = replace(settings, ami=settings.ami or _ANY_AMI, amis={})
    values = Values(example, Module.read(example.folder), settings, settings.target == "embedded")
    note = shared_note()  # a night removes its directory also if it is killed
    with TemporaryDirectory(dir=note.parent) if note else scratch_folder() as folder:
        workspace = Workspace.create(
            Path(folder),
            example.configuration,
            tool,
            suggested={},
            given=example.given,
            environ=os.environ,
            choices={"workspace": settings.workspace},
        )
        choose_versions(workspace.directory, values)
        yield workspace, values


def _before_init(workspace: Workspace, runner: Runner, deadline: Deadline) -> list[str]:
    """Change a copy as a run does, and return the substitutions."""
    lines = lift_old_versions(workspace, runner, deadline)
    stand_in_for_jobs(workspace, runner, deadline)
    return lines


def _validate_copy(
    workspace: Workspace, values: Values, runner: Runner, deadline: Deadline, substitutions: list[str]
) -> Validation:
    program = runner.tool.path.name
    status, said = workspace.init(runner, _NO_BACKEND, deadline=deadline, progress=lambda line: None, may_reuse=False)
    if status:
        errors = _errors(said, workspace)
        if invalid := tuple(one for one in errors if _IN_FILES.search(one) and not _UNAVAILABLE.match(one)):
            return Validation(f"{program} init", invalid)
        if missing := tuple(_missing_subdirectories(errors, workspace)):
            return Validation(f"{program} init", missing)
        if found := conflicts(workspace.modules(), values.settings.provider_version):
            return Validation(f"{program} init", tuple(map(str, found)), conflicts=found)
        if locked := tuple(filter(_LOCKED.search, errors)):
            return Validation(f"{program} init", locked)
        return Validation(skipped=_failure(f"{program} init", errors))
    values = replace(values, root=workspace.modules())
    if refused := ", ".join(refused_providers(values)):
        return Validation(skipped=f"that would start {refused}, which nomad_allow_outside does not list")
    substitutions += _override_like_a_run(workspace, values)
    drop_verified_hashes(workspace.directory)
    status, said = workspace.validate(runner, deadline=deadline, progress=lambda line: None)
    errors, command = _errors(said, workspace) if status else [], f"{program} validate"
    invalid = tuple(one for one in errors if one.startswith("Error: ") and not _UNAVAILABLE.match(one))
    if status and not invalid:
        return Validation(skipped=_failure(command, errors))
    of_providers = "\n".join(one for one in invalid if ', in module "' not in one)
    return Validation(command, invalid, workspace.version_hint(of_providers))


def _missing_subdirectories(errors: Sequence[str], workspace: Workspace) -> Iterator[str]:
    """Add the places to each error about a module's source that was fetched, and does not have its subdirectory."""
    for error in errors:
        if found := _NO_SUBDIRECTORY.search(error):
            calls = [
                f"\n  on {place}" for place in _places_of_sources(workspace, rf"[^:]//{re.escape(found[1])}/?[?\"]")
            ]
            yield error + "".join(calls)


def _places_of_sources(workspace: Workspace, pattern: str) -> Iterator[str]:
    for module in Module.read(workspace.origin).walk():
        for file in source_files(module.folder):
            for number, line in enumerate(file.read_text(errors="replace").splitlines(), 1):
                if "source" in line and re.search(pattern, line):
                    yield f"{os.path.relpath(file, workspace.origin)} line {number}"


def _override_like_a_run(workspace: Workspace, values: Values) -> list[str]:
    """Replace the arguments that a run replaces: an error in them, such as a missing file, does not stop it."""
    if values.embedded:
        guard_proxy(workspace.directory)
        answer_remote_states(workspace, values.root, values.settings, {})
    key = workspace.folder / "key"
    write_key_pair(key)
    lines = give_home_keys(workspace, values.example.variables, key)
    write_image(workspace, values, _ANY_AMI)
    return lines


def _errors(said: Output, workspace: Workspace) -> list[str]:
    """List the errors of a command that has failed, or else its last lines."""
    parts = _BEGINNING.split(plain("\n".join(said.lines)))
    errors = [part.strip() for part in parts if part.startswith("Error: ")] or [said.own_words()]
    return list(dict.fromkeys(_in_users_files(error, workspace) for error in errors))


def _failure(command: str, errors: list[str]) -> str:
    """Return one line with the first error. The query of a module's URL may be a key, and is left out."""
    summary, *rest = errors[0].removeprefix("Error: ").splitlines()
    detail = " ".join(line.strip() for line in rest if not _SNIPPET.match(line))
    return re.sub(r"""\?\w+=[^\s"']*""", "", f"`{command}` failed: {summary}: {detail}".removesuffix(": "))


def _in_users_files(text: str, workspace: Workspace) -> str:
    return original_names(text.replace(str(workspace.directory), str(workspace.origin)))
