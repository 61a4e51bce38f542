"""A run's copy of a configuration: applied in the run's folder, and destroyed from the state kept there."""

import json
import logging
import os
import re
import shutil
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any
lazy import fcntl

from nomad_testkit.downloads.cache import Cache
from nomad_testkit.errors import (
    NEEDS_ROOT,
    ExampleError,
    NothingLookedAt,
    TeardownError,
    TerraformError,
    TestkitError,
    errors_as,
)
from nomad_testkit.events import Progress
from nomad_testkit.files.formats import numbered, read_facts
from nomad_testkit.files.locks import FileLock
from nomad_testkit.files.private import replace_private, write_private
from nomad_testkit.hcl.var_files import in_file, is_json, read_text
from nomad_testkit.provision.terraform.checksums import Checksums
from nomad_testkit.provision.terraform.config.configuration import Configuration, reach, root
from nomad_testkit.provision.terraform.config.job_resources import stand_in_address
from nomad_testkit.provision.terraform.config.module_tree import DEFAULT_WORKSPACE, SELECTION, SUFFIXES, Module
from nomad_testkit.provision.terraform.environment import environment, variable_text
from nomad_testkit.provision.terraform.forgotten import (
    FORGOTTEN,
    forgotten_files,
    forgotten_in,
    note_forgotten,
    with_forgotten,
)
from nomad_testkit.provision.terraform.messages import Output, plain
from nomad_testkit.provision.terraform.overrides import require_own_backend, yield_to_overrides
from nomad_testkit.provision.terraform.planned import forgotten_by
from nomad_testkit.provision.terraform.process import Runner
from nomad_testkit.provision.terraform.provider_cache import prune_providers
from nomad_testkit.provision.terraform.secrets import FOLDER, NOTE, remember_secrets
from nomad_testkit.provision.terraform.shared_providers import Installation
from nomad_testkit.provision.terraform.state import State
from nomad_testkit.provision.terraform.tool import Tool
from nomad_testkit.provision.terraform.variables.tfvars import in_environment
from nomad_testkit.redaction import remember
from nomad_testkit.runs.grant import is_grant
from nomad_testkit.wait import Deadline, Ok, Pending, wait_until

logger = logging.getLogger(__name__)

STATE = "terraform.tfstate"
_LOG, _GIVEN, _SOURCE = "terraform.log", "given.tfvars.json", "source"
_VAR_FILES, _STATES = "var-files", "workspaces"
_OVERRIDE = "zzz_nomad_testkit_override.tf"
"""Terraform merges override files in the order of their names."""
_LEFT_OUT = (".terraform", "terraform.tfstate*", ".terraform.tfstate.lock.info", "*.tfplan", ".git", "__pycache__")
_CACHES = (".tox", ".mypy_cache", ".pytest_cache", ".terragrunt-cache", "nomad-artifacts")
_OTHER_VERSION = re.compile(r"Error: (Unsupported (argument|block type|attribute)|Invalid (data source|resource type))")
_UNSUPPORTED = re.compile(r"StatusCode: 501|status code: 501|NotImplemented")
_MOST_BYTES = 256 * 2**20
_LOCK_TIMEOUT = "-lock-timeout=120s"
"""For the program of a killed run to end."""
_OF_THE_CLOUD = ("aws_", "terraform_data", "null_resource", "random_", "time_", "tls_", "template_", "cloudinit_")
"""Providers whose resources end with an embedded cloud, or exist only in the state."""
PLAN = "plan"
"""The file in a workspace's folder; it contains secrets."""
_CHANGES = 2
"""The status of ``plan -detailed-exitcode`` if the plan is not empty."""


@dataclass(frozen=True)
class Workspace:
    """The copy of one configuration, with everything needed to destroy its resources.

    `folder` is in a run's folder and readable by its owner only: a state contains secrets.
    """

    folder: Path
    directory: Path
    """The configuration in the copy."""
    origin: Path
    """The user's configuration."""
    tool: Path
    variables: Mapping[str, str] = field(repr=False)
    """Passed as TF_VAR_…; the configuration's own tfvars files win."""
    secrets: Sequence[str] = field(default=(), repr=False)
    choices: Mapping[str, Any] = field(default_factory=dict, repr=False)
    """What the user has chosen, which a later apply starts from; empty in a run of an earlier release."""

    def __post_init__(self) -> None:
        remember(*self.secrets)

    @classmethod
    def create(
        cls,
        run_folder: Path,
        configuration: Configuration,
        tool: Tool,
        *,
        suggested: Mapping[str, Any],
        given: Mapping[str, Any],
        environ: Mapping[str, str],
        choices: Mapping[str, Any] | None = None,
    ) -> Workspace:
        """Copy a configuration with the modules beside it.

        `given` beats the user's var files, then come the configuration's tfvars files, the user's TF_VAR_… and
        `suggested`; only declared variables are passed on. Raise ExampleError if the copy would be too large, or fails.
        """
        folder = run_folder / FOLDER
        top = root(configuration.folder)
        _refuse_large(configuration.folder, top)
        folder.mkdir(mode=0o700, exist_ok=True)
        # As deep as the configuration's relative paths lead up, so that what it writes stays in the run's folder.
        copy = folder / _SOURCE / top.relative_to(reach(configuration.folder))
        with errors_as(ExampleError, f"{top} cannot be copied to {copy}", shutil.Error, OSError):
            shutil.copytree(top, copy, ignore=_left_out)
        copy.chmod(0o700)
        directory = copy / configuration.folder.resolve().relative_to(top)
        declared = configuration.variables
        texts = {name: variable_text(value) for name, value in suggested.items()} | in_environment(environ)
        variables = {name: value for name, value in texts.items() if name in declared}
        # Keep the state in this run, whatever the configuration's backend.
        yield_to_overrides(directory)
        values = {name: value for name, value in given.items() if name in declared}
        write_private(folder / _GIVEN, json.dumps(values, indent=1))
        _copy_var_files(configuration.var_files, folder / _VAR_FILES)
        # Later processes read the values of the configuration's own tfvars files from the copy.
        named = [one for file in configuration.var_files for one in in_file(file, declared)]
        without_tfvars = replace(configuration, tfvars=tuple(named))
        stored = list(dict.fromkeys([*without_tfvars.secrets(variables), *without_tfvars.secrets(values)]))
        secrets = [*stored, *configuration.secrets({})]
        made = cls(folder, directory, configuration.folder, tool.path, variables, secrets, choices or {})
        made._write_backend()
        note = {
            "directory": str(directory.relative_to(folder)),
            "origin": str(configuration.folder),
            "tool": str(tool.path),
            "variables": variables,
            "secrets": stored,
            "choices": made.choices,
        }
        write_private(folder / NOTE, json.dumps(numbered(note), indent=1))
        return made

    @classmethod
    def load(cls, run_folder: Path) -> Workspace | None:
        """Return the workspace of a run, or None if nothing can have been applied yet.

        Raise TestkitError if a later release wrote it, and NothingLookedAt, which skips a test, if it is root's.
        """
        folder = run_folder / FOLDER
        try:
            note = read_facts(folder / NOTE)
        except FileNotFoundError:
            return None
        if is_grant(run_folder):
            raise NothingLookedAt(f"cannot read Terraform's state of {run_folder.name}: {NEEDS_ROOT}")
        directory, origin = folder / note["directory"], Path(note["origin"])
        own, variables, choices = folder / note.get("folder", ""), note.get("variables", {}), note.get("choices", {})
        return cls(own, directory, origin, Path(note["tool"]), variables, remember_secrets(run_folder), choices)

    def succeed(self, earlier: Workspace, run_folder: Path) -> None:
        """Become the run's workspace, in one step; this one is inside the run's first, and has a copy of the state."""
        top, note = run_folder / FOLDER, json.loads((self.folder / NOTE).read_text())
        note |= {
            "folder": str(self.folder.relative_to(top)),
            "directory": str(self.directory.relative_to(top)),
            "secrets": list(dict.fromkeys([*note["secrets"], *earlier.secrets])),  # old hosts still have them
        }
        replace_private(top / NOTE, json.dumps(note, indent=1))
        for stale in earlier.directory.glob(f"{STATE}*"):
            stale.unlink()

    @property
    def selected(self) -> str:
        """The value of ``terraform.workspace``."""
        return self.choices.get("workspace") or DEFAULT_WORKSPACE

    def modules(self) -> Module:
        """Read the copy's root module, with the modules that are installed now."""
        return Module.read(self.directory, installed=True)

    def contains(self, path: Path) -> bool:
        """Return whether a path is in the copy; a module with an absolute source is a link to the user's own folder."""
        return path.resolve().is_relative_to(self.folder.resolve())

    def files_written(self) -> list[Path]:
        """List what was written into the configuration since it was copied, such as the state, relative to it."""
        copied, found = (self.directory / _OVERRIDE).stat().st_mtime, []
        for place, folders, names in os.walk(self.directory):
            folders[:] = [name for name in folders if name != ".terraform"]
            paths = (Path(place, name) for name in names if not name.endswith((*SUFFIXES, ".tfvars")))
            found += [path for path in paths if path.is_file() and path.stat().st_mtime >= copied]
        return [path.relative_to(self.directory) for path in found]

    @property
    def log(self) -> Path:
        """The program's output; that of a killed run is not masked."""
        return self.folder / _LOG

    def log_text(self) -> str:
        """Return the program's output as text, without secrets."""
        said = Output(self.secrets)
        for line in self.log.read_text(errors="replace").splitlines() if self.log.exists() else ():
            said.hear(line)
        return plain("\n".join(said.lines)) + "\n"

    @property
    def given(self) -> dict[str, Any]:
        """The values that beat all others."""
        return dict(json.loads((self.folder / _GIVEN).read_text()))

    def give(self, values: Mapping[str, Any]) -> None:
        """Replace the values that beat all others."""
        write_private(self.folder / _GIVEN, json.dumps(values, indent=1))

    def offline_runner(self, tool: Tool, region: str = "") -> Runner:
        """Return a runner that has neither a target nor the user's AWS credentials."""
        variables = environment(
            os.environ,
            variables=self.variables,
            tags={},
            plugins=Cache().root / "terraform-plugins",
            region=region,
            endpoint_url=None,
            credentials={},
        )
        return Runner(tool, self.directory, variables, self.log, self.secrets)

    def prepare(self, runner: Runner, *, deadline: Deadline, progress: Progress) -> None:
        """Download modules and providers; this starts no provider.

        Raise ExampleError, with the program's output, if that fails, and TerraformError if the program does not end.
        """
        # Terraform keeps the state of a named workspace in a directory of that name. A link makes that the
        # configuration's own, where every reader expects the state and its lock; but `init` does not list links.
        is_named, states = self.selected != DEFAULT_WORKSPACE, self.folder / _STATES / self.selected
        if is_named:
            shutil.rmtree(states.parent, ignore_errors=True)
            states.mkdir(parents=True)
        try:
            status, said = self.init(runner, deadline=deadline, progress=progress)
        finally:
            if is_named:
                shutil.rmtree(states)
                states.symlink_to(os.path.relpath(self.directory, states.parent))
        if status:
            raise self._refused("init", runner.tool, said)
        require_own_backend(self.directory, self.origin, self._workspace_dir)

    def init(
        self, runner: Runner, *options: str, deadline: Deadline, progress: Progress, may_reuse: bool = True
    ) -> tuple[int, Output]:
        """Run `init` while no other process writes to the provider cache. Raise TerraformError and WaitTimeout.

        It reports a locked version that the configuration does not allow only for a provider that it does not reuse.
        """
        plugins = Path(runner.environment["TF_PLUGIN_CACHE_DIR"])
        plugins.mkdir(parents=True, exist_ok=True)
        lock = FileLock(plugins / ".nomad-testkit.lock")
        # OpenTofu allows variables in the sources of modules.
        variables = self.var_files() if runner.tool.product == "OpenTofu" else []
        arguments = ["init", "-input=false", "-no-color", *options, *variables]
        # Concurrent downloads corrupt the provider cache.
        with lock.holding("another run to download its providers", deadline=deadline):
            installation = Installation(self.directory, runner.environment, may_reuse=may_reuse)
            checksums = Checksums(self.directory, plugins, runner.tool, left_alone=installation.reused)
            with errors_as(TerraformError, f"the lock file of {self.origin} cannot be completed", OSError):
                checksums.recall()
            more = installation.environment | checksums.environment
            runner = replace(runner, environment={**runner.environment, **more})
            status, said = runner.work(arguments, deadline=deadline, progress=progress)
            if not status:
                with errors_as(TerraformError, f"the providers of {self.origin} cannot be linked", OSError):
                    checksums.remember()
                    installation.complete()
            prune_providers(plugins, self.directory, progress)
            return status, said

    def get_modules(self, runner: Runner, deadline: Deadline) -> bool:
        """Download the modules, and no provider; return whether that has worked. Raise TerraformError."""
        Path(runner.environment["TF_PLUGIN_CACHE_DIR"]).mkdir(parents=True, exist_ok=True)  # or every command complains
        arguments = ["get", "-no-color", *_early_variables(self, runner)]
        status, _ = runner.work(arguments, deadline=deadline, progress=logger.debug)
        return status == 0

    def validate(self, runner: Runner, *, deadline: Deadline, progress: Progress) -> tuple[int, Output]:
        """Run `validate`, which starts the providers without configuring them. Raise TerraformError."""
        arguments = ["validate", "-no-color", *_early_variables(self, runner)]
        return runner.work(arguments, deadline=deadline, progress=progress)

    def version_hint(self, errors: str) -> str:
        """Return advice if the errors of `validate` may be those of other versions of the providers."""
        versions = self.directory.glob(".terraform/providers/*/*/*/*")
        installed = ", ".join(sorted(f"{path.parent.name} {path.name}" for path in versions))
        if not (installed and _OTHER_VERSION.search(errors)):
            return ""
        return (
            f"Its providers are {installed}. If it was written for other versions, choose them, for example "
            "with --nomad-provider-version 'aws=~> 4.0'."
        )

    def apply(self, runner: Runner, *, deadline: Deadline, progress: Progress) -> None:
        """Apply the configuration.

        Raise ExampleError if it is invalid, and TerraformError if the apply fails; both have the program's output.
        """
        status, said = runner.work(["apply", "-auto-approve", *self.options()], deadline=deadline, progress=progress)
        if status:
            self.refuse_invalid(runner, deadline=deadline, progress=progress)
            raise TerraformError(
                f"{runner.tool.product} could not apply {self.origin}; its output:\n{said.own_words()}"
            )

    def refuse_invalid(self, runner: Runner, *, deadline: Deadline, progress: Progress) -> None:
        """After a failed plan or apply that has created nothing, raise ExampleError if the configuration is invalid."""
        if not self.in_state(runner):
            # Both validate too, so this takes its seconds only to tell the two errors apart.
            invalid, why = self.validate(runner, deadline=deadline, progress=progress)
            if invalid:
                raise self._refused("validate", runner.tool, why)

    def state(self, runner: Runner) -> State:
        """Read the state. Raise TerraformError if that fails."""
        try:
            return State.parse((self.directory / STATE).read_text())
        except FileNotFoundError:
            return State()
        except ValueError, KeyError:  # encrypted: only the program can read it
            return State.parse(runner.ask("state", "pull"))

    def in_state(self, runner: Runner) -> list[str]:
        """List the addresses in the state. Raise TerraformError if it cannot be read."""
        try:
            return sorted(resource.address for resource in State.parse((self.directory / STATE).read_text()).resources)
        except FileNotFoundError:
            return []
        except ValueError, KeyError:  # encrypted, or being written
            return runner.ask("state", "list").splitlines()

    def await_state(self, deadline: Deadline) -> None:
        """Wait until the program of a killed process has written the state. Raise WaitTimeout."""
        with (self.directory / STATE).open("r+") as file:

            def probe() -> Ok[None] | Pending:

                try:
                    fcntl.lockf(file, fcntl.LOCK_EX | fcntl.LOCK_NB)  # the lock of the local backend
                except OSError:
                    return Pending("it is locked")
                return Ok(None)

            wait_until(f"the state of {self.origin}", probe, deadline=deadline)

    def final_state(self, runner: Runner, deadline: Deadline) -> State:
        """Read the state once the program of a killed process has written it. Raise TerraformError and WaitTimeout."""
        with suppress(FileNotFoundError):
            self.await_state(deadline)
            if (self.directory / STATE).stat().st_size:  # the program creates it empty, for its lock
                return self.state(runner)
        return State()

    def state_document(self, runner: Runner) -> dict[str, Any]:
        """Return the whole state as JSON, with secrets. Raise TerraformError."""
        with suppress(OSError, ValueError):
            if "resources" in (document := json.loads((self.directory / STATE).read_text())):
                return dict(document)
        return dict(json.loads(runner.ask("state", "pull", *_early_variables(self, runner))))  # it is encrypted

    def take_back_forgotten(self, top: Path, runner: Runner, *, deadline: Deadline, progress: Progress) -> None:
        """Put what the run's plans have dropped into the state again; `top` is the folder of its first workspace.

        Raise TeardownError if that fails.
        """
        if not (files := forgotten_files(top)):
            return
        try:
            self.await_state(deadline)
            state = with_forgotten(self.state_document(runner), forgotten_in(files))
            runner.ask("state", "push", _LOCK_TIMEOUT, *_early_variables(self, runner), "-", stdin=json.dumps(state))
            self.prepare(runner, deadline=deadline, progress=progress)  # the configuration may have lost their provider
        except (TestkitError, OSError, ValueError, KeyError) as error:
            raise TeardownError(
                f"what a removed block has dropped from the state cannot be put back: {error}\n"
                f"Nothing was destroyed. The resources are listed in {', '.join(map(str, files))}."
            ) from error
        for file in files:
            file.unlink()

    def forget(self, addresses: Sequence[str], runner: Runner, deadline: Deadline) -> None:
        """Drop resources from the state, so that `destroy` leaves them. Raise TerraformError."""
        arguments = ["state", "rm", "-no-color", _LOCK_TIMEOUT, *_early_variables(self, runner), *addresses]
        status, said = runner.work(arguments, deadline=deadline, progress=logger.debug)
        if status:
            raise TerraformError(f"{', '.join(addresses)} cannot be dropped from the state:\n{said.own_words()}")

    def destroy(
        self, runner: Runner, *, remedy: str, deadline: Deadline, progress: Progress, embedded: bool = False
    ) -> list[str]:
        """Destroy everything in the state, prove that it is empty, and return what was destroyed.

        What an `embedded` cloud has no operation to delete is dropped from the state, with a warning.
        Raise TeardownError, with how to try again, and keep the state, if something is left.
        """
        try:
            # The apply of a killed process may not have written its state yet; only `destroy` waits for its lock.
            locked = (self.directory / f".{STATE}.lock.info").exists()
            before = self.in_state(runner)
            if not before and not locked:
                return []
            arguments = ["destroy", "-auto-approve", *self.options()]
            # Only the state knows what has to go before a forgotten resource, and a refresh would drop that.
            no_refresh = ["-refresh=false"] if any(FORGOTTEN in address for address in before) else []
            status, said = runner.work([*arguments, *no_refresh], deadline=deadline, progress=progress)
            if status and no_refresh:
                status, said = runner.work(arguments, deadline=deadline, progress=progress)
            if status and said.failures and not said.has_plan:
                # It first reads every data source, also those that made the apply fail.
                arguments.append("-refresh=false")
                status, said = runner.work(arguments, deadline=deadline, progress=progress)
            while status and embedded and (stuck := _undeletable(said, self.in_state(runner))):
                logger.warning("warning: the embedded EC2 cannot delete %s; that ends with the cloud", ", ".join(stuck))
                self.forget(stuck, runner, deadline)
                before = [address for address in before if address not in stuck]
                status, said = runner.work(arguments, deadline=deadline, progress=progress)
            left = self.in_state(runner)
        except TerraformError as error:
            raise TeardownError(f"{error}\nThe state is kept in {self.directory}. {remedy}") from error
        if status or left:
            lines = "".join(f"\n  - {address}" for address in left)
            raise TeardownError(
                f"{runner.tool.product} could not destroy its resources; left in its state:{lines}\n"
                f"Its own words:\n{said.own_words()}\nThe state is kept in {self.directory}. {remedy}"
            )
        return before

    def elsewhere(self, top: Path | None = None) -> list[str]:
        """List the addresses in the state that did not end with an embedded cloud, such as files.

        With `top`, as for `take_back_forgotten`, also list those that a plan has dropped.
        """
        try:
            # The program creates the file empty, for its lock, and empties it again before each write.
            text = (self.directory / STATE).read_text() or (self.directory / f"{STATE}.backup").read_text()
            state = json.loads(text)
            dropped = forgotten_in(forgotten_files(top) if top else [])
            resources = [*state["resources"], *(entry["resource"] for entry in dropped)]
        except FileNotFoundError:
            return []
        except ValueError, KeyError, OSError:
            return [f"everything in {self.directory / STATE}, which cannot be read here"]
        return [
            ".".join(part for part in (resource.get("module"), resource["type"], resource["name"]) if part)
            for resource in resources
            if resource.get("mode") == "managed" and not resource["type"].startswith(_OF_THE_CLOUD)
            if not self._is_a_file_here(resource)
        ]

    def options(self) -> list[str]:
        """Return the options of `apply`, `plan` and `destroy`."""
        return ["-input=false", "-json", "-no-color", _LOCK_TIMEOUT, *self.var_files()]

    def var_files(self) -> list[str]:
        """Return the options that name the files of variables; later ones win."""
        return [f"-var-file={file}" for file in (*self.users_var_files(), self.folder / _GIVEN)]

    def users_var_files(self) -> list[Path]:
        """List the copies of the user's var files, in their order."""
        return sorted(self.folder.glob(f"{_VAR_FILES}/*"))

    @property
    def _workspace_dir(self) -> str | None:
        """The argument of the local backend. It is relative, since a run's folder may move."""
        return None if self.selected == DEFAULT_WORKSPACE else os.path.relpath(self.folder / _STATES, self.directory)

    def _write_backend(self) -> None:
        """Choose the local backend, and select the workspace for every later command."""
        arguments = ""
        if self._workspace_dir:
            arguments = f' workspace_dir = "{self._workspace_dir}" '
            (self.directory / SELECTION).parent.mkdir()
            write_private(self.directory / SELECTION, self.selected)
        write_private(self.directory / _OVERRIDE, f'terraform {{\n  backend "local" {{{arguments}}}\n}}\n')

    def _is_a_file_here(self, resource: Mapping[str, Any]) -> bool:
        names = [one.get("attributes", {}).get("filename") for one in resource.get("instances") or [{}]]
        inside = all(name and self.contains(self.directory / name) for name in names)
        return inside and resource["type"] in ("local_file", "local_sensitive_file")

    def _refused(self, command: str, tool: Tool, said: Output) -> ExampleError:
        words = said.own_words()
        error = ExampleError(f"{self.origin}: `{tool.path.name} {command}` refuses it; its output:\n{words}")
        if command == "validate" and (hint := self.version_hint(words)):
            error.add_note(hint)
        return error


def _undeletable(said: Output, addresses: Sequence[str]) -> list[str]:
    """List the resources whose deletion has failed because of the embedded cloud, and not of the configuration."""
    return [address for address in addresses if address in said.errored and all(map(_UNSUPPORTED.search, said.errors))]


def _copy_var_files(files: Sequence[Path], folder: Path) -> None:
    """Keep the user's var files for `destroy`, in their order and in the encoding and suffix that Terraform needs."""
    for number, file in enumerate(files, start=1):
        folder.mkdir(mode=0o700, exist_ok=True)
        text = read_text(file)
        name = file.name.removesuffix(".json").removesuffix(".tfvars")
        write_private(folder / f"{number:03}-{name}.tfvars{'.json' if is_json(file, text) else ''}", text)


def _left_out(folder: str, names: list[str]) -> set[str]:
    """Return the names not to copy: states, plugins, caches, dangling links, and links to a parent folder."""
    here = Path(folder).resolve()
    links = [here / name for name in names if (here / name).is_symlink()]
    moot = [link.name for link in links if not link.exists() or here.is_relative_to(link.resolve())]
    # The repository that has the configuration often has the virtual environment of its tests too.
    environments = [name for name in names if os.path.exists(here / name / "pyvenv.cfg")]  # noqa: PTH110 - never raises
    return {*shutil.ignore_patterns(*_LEFT_OUT, *_CACHES)(folder, names), *moot, *environments}


def _refuse_large(folder: Path, top: Path) -> None:
    total = 0
    for place, folders, names in os.walk(top):
        left_out = _left_out(place, folders)
        folders[:] = [name for name in folders if name not in left_out]
        total += sum((Path(place) / name).lstat().st_size for name in names)
        if total > _MOST_BYTES:
            why = "" if top == folder.resolve() else ", which holds its modules,"
            raise ExampleError(
                f"{folder}: found more than {_MOST_BYTES // 2**20} MiB in {top}{why} to copy for each run; "
                "expected a folder with only the configuration and its modules"
            )


def saved_plan(
    workspace: Workspace,
    runner: Runner,
    file: Path,
    deadline: Deadline,
    targets: Sequence[str] = (),
    options: Sequence[str] = (),
) -> dict[str, Any] | None:
    """Write a plan, of `targets` or of everything, to a file; return it as JSON, with secrets, or None if it is empty.

    Raise ExampleError if a configuration that was never applied is invalid, and TerraformError for other failures.
    """
    arguments = ["plan", "-detailed-exitcode", "-lock=false", f"-out={file}", *workspace.options(), *options]
    # Terraform ignores a target that selects nothing, so a job is named both as it is written and as its stand-in.
    arguments += [f"-target={address}" for address in dict.fromkeys([*targets, *map(stand_in_address, targets)])]
    status, said = runner.work(arguments, deadline=deadline, progress=lambda line: None)
    if status == 0:
        return None
    if status != _CHANGES:
        workspace.refuse_invalid(runner, deadline=deadline, progress=lambda line: None)
        raise _failed("plan", workspace, runner, said.own_words(), again=bool(workspace.in_state(runner)))
    shown = runner.ask("show", "-json", *_early_variables(workspace, runner), str(file), deadline=deadline)
    plan = dict(json.loads(shown))
    # Before any apply, so that neither a kill nor the loss of this machine leaves them in the account.
    if dropped := forgotten_by(plan):
        note_forgotten(workspace.folder, workspace.state_document(runner), dropped)
    return plan


def partial_plan(workspace: Workspace, runner: Runner, deadline: Deadline) -> tuple[dict[str, Any], str]:
    """Return as JSON, with secrets, what could be planned, and the errors in one line. Raise TerraformError."""
    file = workspace.folder / PLAN
    status, said = runner.work(["plan", f"-out={file}", *workspace.options()], deadline=deadline, progress=logger.debug)
    errors = " ".join(said.own_words().split()) if status else ""
    if not file.exists():
        return {}, errors
    shown = runner.ask("show", "-json", *_early_variables(workspace, runner), str(file), deadline=deadline)
    return dict(json.loads(shown)), errors


def _early_variables(workspace: Workspace, runner: Runner) -> list[str]:
    """OpenTofu needs variables that are part of the sources of modules, and older versions refuse the option."""
    needed = runner.tool.product == "OpenTofu" and not runner.tool.version.startswith(("1.6.", "1.7."))
    return workspace.var_files() if needed else []


def apply_plan(workspace: Workspace, runner: Runner, deadline: Deadline, progress: Progress) -> None:
    """Apply exactly the plan that was checked, and delete it. Raise TerraformError."""
    # Ephemeral variables are not part of a plan; versions without them refuse the option.
    version = tuple(int(part) for part in runner.tool.version.split(".")[:2])
    has_ephemerals = version >= ((1, 11) if runner.tool.product == "OpenTofu" else (1, 10))
    options = [one for one in workspace.options() if has_ephemerals or one not in workspace.var_files()]
    again, file = bool(workspace.in_state(runner)), workspace.folder / PLAN
    status, said = runner.work(["apply", *options, str(file)], deadline=deadline, progress=progress)
    file.unlink(missing_ok=True)
    if status:
        raise _failed("apply", workspace, runner, said.own_words(), again=again)


def _failed(verb: str, workspace: Workspace, runner: Runner, words: str, *, again: bool) -> TerraformError:
    what = f"{verb} {workspace.origin}"
    if again:
        what += " again"
    return TerraformError(f"{runner.tool.product} could not {what}; its output:\n{words}")
