"""A checksum of the inputs of each part of a project. Equal ones need no second build, and no second test."""

import hashlib
import os
import re
import secrets
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import fields
from operator import attrgetter

from nomad_testkit.baseline.wording import checksum
from nomad_testkit.files.formats import this_release
from nomad_testkit.nightly.project import Project
from nomad_testkit.nightly.request import Request
from nomad_testkit.nightly.review.outside_git import MOST_INPUTS
from nomad_testkit.nightly.review.reach import ACCEPTANCES, BASELINE, TEMPLATE, TESTS
from nomad_testkit.nightly.review.tree import LITTER, Repository, Tree
from nomad_testkit.report.closing import listed
from nomad_testkit.results.acceptances import Accepted, utc_today
from nomad_testkit.results.values import digest
from nomad_testkit.settings import JOBS, OF_EXAMPLE, STARTS, SUBJECTS, VARIABLES
from nomad_testkit.settings.ini_files import KEYS

Fingerprint = Mapping[str, str]
_NO_INPUTS = ("artifacts", "report", "record", "accept_losses", "target", *STARTS)  # each target has its own store
_NOT_FOR_BUILDS = (
    *("servers", "clients", "var", "var_file", "provider_version", "terraform", "more_examples"),
    *("tests", "baseline", "audit_strict", "audit_waivers", *JOBS),
)
_MOST_BYTES = 2**30
_THIS_PROCESS = secrets.token_hex()
"""Stands for more than that, such as all of /tmp around a template, so that nothing is reused."""
_OF_WORKFLOWS = {*SUBJECTS, *OF_EXAMPLE} - {*_NO_INPUTS, "ami", "amis"}
"""The settings that describe the project, and not the machine."""
_MEANING = attrgetter(*(one.name for one in fields(Accepted) if one.compare))
_OF_TOOLS = {"PKR_VAR_": TEMPLATE, "ANSIBLE_": TEMPLATE, "TF_VAR_": TESTS, "NOMAD_VAR_": TESTS}
_OF_ANY_SHELL = re.compile(r"_|HOME|PATH|(OLD)?PWD|USER|SHELL|TERM|LANG|HOSTNAME|TMPDIR|AWS_(ACCESS|SECRET|SESSION)_.*")


def fingerprint_of(repository: Repository, tree: Tree, request: Request) -> Fingerprint:
    """Return the checksums of a tree's inputs and the request's options. Raise TestkitError and OSError."""
    inputs = {part: [this_release(), *_beyond_git(repository, part)] for part in repository.rule.reaches}
    inputs[BASELINE] = []
    for name, entry in tree.files.items():
        for part in repository.parts_with(name, entry):
            inputs[part].append(f"{name} {entry}")

    of_files = [(key, repr(value)) for key, value in tree.keys.items()]
    for name, value in (*of_files, *_of_the_caller(repository.project, request)):
        for part in (TESTS, TEMPLATE) if needs_build(name) else (TESTS,):
            inputs[part].append(f"{name}={value}")
    chosen = [*request.suites, *request.pytest_options, os.environ.get("PYTEST_ADDOPTS", "")]
    inputs[TESTS] += [*map(digest, chosen), f"own settings: {tree.has_own_settings}"]
    inputs[ACCEPTANCES] = meanings_of(tree.acceptances)
    return {part: checksum("\n".join(sorted(texts)), 16) for part, texts in inputs.items()}


def meanings_of(acceptances: Iterable[Accepted]) -> list[str]:
    """Return a text for each acceptance that is in force, whichever file has it."""
    return [repr(_MEANING(one)) for one in acceptances if not one.is_expired(utc_today())]


def needs_build(setting: str) -> bool:
    """Return whether a build may use a setting, given by its name or its key."""
    return (KEYS[setting].name if setting in KEYS else setting) not in _NOT_FOR_BUILDS


def not_compared(repository: Repository) -> Iterator[str]:
    """Yield a line for each kind of input of which the base gets today's value."""
    reaches = repository.rule.reaches
    names = {os.path.relpath(file, repository.top) for file in repository.inputs_outside_git()}
    outside = {name for name in names if name.startswith("../")}
    variables = {name for part in reaches for name in _variables(repository, part)}
    variables |= {name for name, setting in VARIABLES.items() if setting.name in _OF_WORKFLOWS} & os.environ.keys()
    kinds = {
        "ignored by git": {name for name in names - outside if not LITTER.search(name)} | _dotenv_files(repository),
        "outside the repository": outside | _libraries(repository.project),
        "from the environment": variables,
    }
    for kind, names in kinds.items():
        if names:
            yield f"{listed(sorted(names), 200)} ({kind}); the base gets today's"


def _dotenv_files(repository: Repository) -> set[str]:
    """Name the files that `load_dotenv()` may read. It searches upwards from the module that calls it."""
    project, top = repository.project, repository.top
    starts = [path.absolute() for path in (*project.conftests, *project.plugins, *project.settings.tests)]
    folders = {folder for path in starts for folder in (path, *path.parents) if folder.is_relative_to(top)}
    names = {os.path.relpath(folder / ".env", top) for folder in folders if (folder / ".env").is_file()}
    return {name for name in names if name not in repository.tracked}


def _libraries(project: Project) -> set[str]:
    has_own_code = project.conftests or project.plugins or project.settings.tests
    return {"the installed libraries that your tests import"} if has_own_code else set()


def _variables(repository: Repository, part: str) -> list[str]:
    """List the variables of the environment that a part may read."""
    prefixes = tuple(prefix for prefix, reader in _OF_TOOLS.items() if reader == part)
    mentioned = {name for name in repository.rule.reaches[part].variables if not _OF_ANY_SHELL.fullmatch(name)}
    return [name for name in os.environ if name.startswith(prefixes) or name in mentioned]


def _beyond_git(repository: Repository, part: str) -> Iterator[str]:
    """These may be secret, so each adds only a short digest."""
    yield from (f"{name}={digest(os.environ[name])}" for name in _variables(repository, part))
    files = repository.inputs_outside_git(part)
    if len(files) == MOST_INPUTS or sum(file.stat().st_size for file in files) > _MOST_BYTES:
        yield _THIS_PROCESS
        return
    for file in files:
        with file.open("rb") as content:
            short = digest(hashlib.file_digest(content, "sha256").hexdigest())
        yield f"{os.path.relpath(file, repository.top)} {os.access(file, os.X_OK)} {short}"


def _of_the_caller(project: Project, request: Request) -> Iterator[tuple[str, str]]:
    """Yield a digest of each setting from the command line and the environment."""
    ignored = set(_NO_INPUTS)
    if project.has_template:  # whose base is then built, whichever AMI is given
        ignored |= {"ami", "amis"}
    given = {setting.name: os.environ[variable] for variable, setting in VARIABLES.items() if variable in os.environ}
    for name, value in (*given.items(), *request.settings.items()):
        if value and name not in ignored:
            yield name, digest(str(value))
    for option in request.pytest_options:
        if "nomad" in option:
            yield "option", digest(option)
