"""The substitutions of a deployment or a build, stored in the folder of its run or AMI for later verdicts."""

import json
from collections.abc import Sequence
from contextlib import AbstractContextManager
from pathlib import Path

from nomad_testkit.errors import TestkitError, os_errors_as
from nomad_testkit.files.formats import UNREADABLE, numbered, read_facts
from nomad_testkit.files.private import private_folder, replace_private
from nomad_testkit.redaction import redact

FILE = "substitutions.json"


def store_substitutions(folder: Path, lines: Sequence[str]) -> None:
    """Add lines to those of a folder. Raise TestkitError if they cannot be written."""
    if lines:
        every = dict.fromkeys([*stored_substitutions(folder), *map(redact, lines)])
        with _writing(folder / FILE):
            private_folder(folder)
            replace_private(folder / FILE, json.dumps(numbered({"substitutions": list(every)}), indent=1))


def forget_substitutions(folder: Path) -> None:
    """Delete the lines of a folder. Raises as `store_substitutions`."""
    with _writing(folder / FILE):
        (folder / FILE).unlink(missing_ok=True)


def _writing(path: Path) -> AbstractContextManager[None]:
    return os_errors_as(TestkitError, f"{path} cannot be written")


def stored_substitutions(folder: Path) -> list[str]:
    """Return the lines of a folder. If they cannot be read, one line says so: silence would mean "none"."""
    path = folder / FILE
    try:
        return [str(line) for line in read_facts(path)["substitutions"]]
    except FileNotFoundError:
        return []
    except (*UNREADABLE, TestkitError) as error:
        return [f"more may have been substituted: {path} cannot be read ({error})"]
