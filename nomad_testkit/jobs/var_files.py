"""Recognize the var files of jobs by their keys, whatever they are called."""

import re
from collections.abc import Collection, Sequence
from contextlib import suppress
from pathlib import Path

from nomad_testkit.errors import UsageError
from nomad_testkit.hcl.var_files import may_assign
from nomad_testkit.hcl.variables import names_in
from nomad_testkit.jobs.files import assignments, declared_variables, read_source

_LARGEST = 1_000_000
_NO_VALUES = re.compile(
    r"^[.#]|~$|\.pkr|\.(tf|tofu)(\.json)?$"
    r"|\.(md|rst|sh|py|rb|js|ts|ya?ml|toml|ini|tfstate|bak|backup|old|orig|rej)[\d._-]*$",
    re.IGNORECASE,
)
"""Backups, and the files of other programs whose syntax may be that of assignments."""
_NAMED = re.compile(r"(?<![a-z])(vars?|variables|values)(?![a-z])", re.IGNORECASE)


def declared_by(jobs: Sequence[Path]) -> set[str]:
    """Return the variables of all job files that can be read."""
    declared: set[str] = set()
    for job in jobs:
        with suppress(UsageError):
            declared.update(declared_variables(read_source(job)))
    return declared


def job_variables_in(file: Path, declared: Collection[str]) -> set[str]:
    """Return all keys of a var file for jobs with these variables; none for any other file. Never raise.

    Most of its keys have to be theirs, so a file with a mistyped key still counts. Half is enough if its name has a
    word such as `vars`. A file that cannot be parsed, or that is for the Terraform beside it, does not count.
    """
    if not declared or _NO_VALUES.search(file.name):
        return set()
    with suppress(OSError, UsageError, RecursionError):
        if not file.is_file() or file.stat().st_size > _LARGEST:
            return set()
        text = file.read_text("utf-8-sig", errors="replace")
        if not may_assign(text, declared):
            return set()
        keys = set(assignments(file))
        own, foreign = len(keys.intersection(declared)), len(keys.difference(declared))
        fits = own > foreign or (own == foreign and _NAMED.search(file.name))
        if fits and not _is_for_terraform(file, keys):
            return keys
    return set()


def _is_for_terraform(file: Path, keys: set[str]) -> bool:
    """Return whether a tfvars file sets the variables of a configuration in its directory or one of the two above."""
    if "tfvars" not in file.name:
        return False
    sources = [one for folder in file.parents[:3] for kind in ("*.tf", "*.tofu") for one in folder.glob(kind)]
    texts = [one.read_text("utf-8-sig", errors="replace") for one in sources if one.is_file()]
    return keys <= {name for text in texts for name in names_in(text, "variable")}
