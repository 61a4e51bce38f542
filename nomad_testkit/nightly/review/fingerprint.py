"""A checksum of the inputs of each part of a project. Equal ones need no second build, and no second test."""

from __future__ import annotations

import hashlib
import os
import re
import secrets
from collections.abc import Iterator, Mapping
from itertools import chain, islice

from nomad_testkit.baseline.wording import checksum
from nomad_testkit.files.formats import this_release
from nomad_testkit.nightly.project import Project
from nomad_testkit.nightly.request import Request
from nomad_testkit.nightly.review.reach import TEMPLATE, TESTS, Reach
from nomad_testkit.nightly.review.tree import Repository, Tree
from nomad_testkit.nightly.revisions.untracked import files_in
from nomad_testkit.results.acceptances import utc_today
from nomad_testkit.results.values import digest
from nomad_testkit.settings import JOBS, STARTS, every_spelling
from nomad_testkit.settings.ini_files import KEYS

__all__ = ["ACCEPTANCES", "TEMPLATE", "TESTS", "Fingerprint", "fingerprint"]

Fingerprint = Mapping[str, str]
ACCEPTANCES = "acceptances"
"""One more part, besides those of `reach`."""
_NO_INPUTS = ("artifacts", "report", "record", "accept_losses", *STARTS)
_NOT_FOR_BUILDS = (
    *("servers", "clients", "var", "var_file", "provider_version", "terraform", "more_examples"),
    *("tests", "baseline", "audit_strict", "audit_waivers", *JOBS),
)
_MOST_FILES, _MOST_BYTES = 5000, 2**30
_THIS_PROCESS = secrets.token_hex()
"""Stands for more than that, such as all of /tmp around a template, so that nothing is reused."""
_VALUES = re.compile(r"\.(tfvars|pkrvars|tf|tofu|pkr)\b")
"""The ignored files that count although nothing names them. Others, such as logs, would only prevent any reuse."""


def fingerprint(repository: Repository, tree: Tree, request: Request) -> Fingerprint:
    """Return that of a version, as a request would test it on this machine. Raise TestkitError and OSError."""
    inputs = {part: [this_release(), *_beyond_git(repository, reach)] for part, reach in repository.reaches.items()}
    for name, entry in tree.files.items():
        for part in repository.parts_with(name, entry):
            inputs[part].append(f"{name} {entry}")

    of_files = [(KEYS[key].name if key in KEYS else key, repr(value)) for key, value in tree.keys.items()]
    for name, value in (*of_files, *_of_the_caller(repository.project, request)):
        for part in (TESTS,) if name in _NOT_FOR_BUILDS else (TESTS, TEMPLATE):
            inputs[part].append(f"{name}={value}")
    chosen = [*request.suites, *request.pytest_options, os.environ.get("PYTEST_ADDOPTS", "")]
    inputs[TESTS] += [*map(digest, chosen), f"own settings: {tree.has_own_settings}"]
    inputs[ACCEPTANCES] = [repr(one) for one in tree.acceptances if not one.is_expired(utc_today())]
    return {part: checksum("\n".join(sorted(texts)), 16) for part, texts in inputs.items()}


def _beyond_git(repository: Repository, reach: Reach) -> Iterator[str]:
    """These may be secret, so each adds only a short digest."""
    ignored = [name for name in repository.ignored if reach.names(name) or (reach.has(name) and _VALUES.search(name))]
    paths = [*(repository.top / name for name in ignored), *reach.outside]
    files = list(islice(chain.from_iterable(map(files_in, paths)), _MOST_FILES))
    if len(files) == _MOST_FILES or sum(file.stat().st_size for file in files) > _MOST_BYTES:
        yield _THIS_PROCESS
        return
    for file in files:
        with file.open("rb") as content:
            yield digest(hashlib.file_digest(content, "sha256").hexdigest())


def _of_the_caller(project: Project, request: Request) -> Iterator[tuple[str, str]]:
    """Yield a digest of each setting from the command line and the environment."""
    ignored = {*_NO_INPUTS, "target"}  # each target has its own store
    if project.has_template:  # whose base is then built, whichever AMI is given
        ignored |= {"ami", "amis"}
    given = {
        setting.name: os.environ.get(setting.variable) for setting in every_spelling() if setting.variable in os.environ
    }
    for name, value in (*given.items(), *request.settings.items()):
        if value and name not in ignored:
            yield name, digest(str(value))
    for name, value in os.environ.items():
        if name.startswith(("TF_VAR_", "PKR_VAR_")):
            yield "var" if name.startswith("TF_") else name, digest(f"{name}={value}")
    for option in request.pytest_options:
        if "nomad" in option:
            yield "option", digest(option)
