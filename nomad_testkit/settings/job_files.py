"""Find the job files that a file, a directory or a glob stands for."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Iterator
from pathlib import Path

SUFFIXES = (".nomad", ".nomad.hcl", ".nomad.json")
_FOREIGN = ("node_modules", "site-packages", "vendor", "nomad-artifacts")
_HCL_JOB = re.compile(rb'(?m)^\s*job\s+("[^"\n]*"|[\w-]+)\s*\{')
_JSON_JOB = re.compile(rb'(?s)\s*\{(\s*"job"\s*:\s*\{.*"group"|.*"TaskGroups"\s*:)')
_MENTION = re.compile(rb'(?m)^\s*(job\b(?!\s*=)|task\b|group\b(?!\s*=))|"(Job|job|TaskGroups)"\s*:')
_READ = 1 << 20
_MARKS = b"\xef\xbb\xbf\xfe\xff"
"""The bytes of byte order marks: a job in another encoding is found, and then refused with the remedy."""


def job_files(patterns: Iterable[str | Path]) -> list[Path]:
    """List the job files of some files, directories and globs, each once. Raises OSError."""
    found: dict[Path, Path] = {}
    for file in (file for pattern in patterns for file in matching(Path(pattern).expanduser().absolute())):
        found.setdefault(file.resolve(), file)
    return list(found.values())


def matching(pattern: Path) -> Iterator[Path]:
    """Yield the job files of an absolute path or glob. A file that is named counts whatever it contains."""
    if pattern.is_file():
        yield pattern
    elif pattern.is_dir():
        yield from _below(pattern)
    else:
        # The directories that exist are no part of the glob, although their names may have brackets.
        base = next(parent for parent in pattern.parents if parent.is_dir())
        for path in sorted(base.glob(str(pattern.relative_to(base)))):
            yield from _below(path) if path.is_dir() else filter(is_job_file, [path])


def _below(folder: Path) -> Iterator[Path]:
    def refuse(error: OSError) -> None:
        raise error

    for name, below, files in os.walk(folder, onerror=refuse):
        below[:] = sorted(one for one in below if not (one.startswith(".") or one in _FOREIGN))
        yield from filter(is_job_file, (Path(name, file) for file in sorted(files) if not file.startswith(".")))


def is_job_file(path: Path) -> bool:
    """Return whether a file is meant as a job, and not as variables, a volume, a policy or an agent's configuration.

    One that is named like a job also counts if it is broken or unreadable, so that it is reported and not dropped.
    """
    named = path.name.endswith(SUFFIXES)
    if not (named or path.suffix in (".hcl", ".json")):
        return False
    if not path.is_file():
        return named and not path.exists()
    try:
        with path.open("rb") as file:
            text = file.read(_READ).replace(b"\0", b"").lstrip(_MARKS)
    except OSError:
        return named
    if named:
        return bool(_MENTION.search(text))
    return bool(_HCL_JOB.search(text) if path.suffix == ".hcl" else _JSON_JOB.match(text))
