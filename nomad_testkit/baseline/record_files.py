"""Read and write the file of a record."""

import json
from pathlib import Path
from typing import Any

from nomad_testkit.baseline.migration import stored_record
from nomad_testkit.baseline.record import Record
from nomad_testkit.errors import TestkitError, UsageError, os_errors_as
from nomad_testkit.files.formats import numbered, require_format
from nomad_testkit.files.ownership import replace_user_file
from nomad_testkit.files.private import private_folder

_LARGEST = 16 << 20
"""The bytes of a file. A group of hosts takes some 40 KiB."""


def _load(file: Path) -> Any:
    with file.open("rb") as opened:
        content = opened.read(_LARGEST + 1)
    if len(content) > _LARGEST:
        raise ValueError(f"more than {_LARGEST >> 20} MiB")
    try:
        return json.loads(content)
    except RecursionError:
        raise ValueError("lists or objects that are nested too deeply") from None


def read_file(file: Path) -> dict[str, Any]:
    """Return the content of a record's file. Raise UsageError."""
    try:
        facts: dict[str, Any] = _load(file)
        require_format(file, facts, error=UsageError)
        stored_record(facts)
    except OSError as error:
        raise UsageError(f"the baseline {file} cannot be read: {error.strerror}") from error
    except (KeyError, TypeError, ValueError, AttributeError, OverflowError) as error:
        found = f"no {error}" if isinstance(error, KeyError) else str(error)
        raise UsageError(
            f"{file}: expected a baseline that nomad_testkit wrote, found {found}; restore or delete it"
        ) from error
    return facts


def read_record(file: Path) -> Record:
    """Read a record. Raise UsageError."""
    return stored_record(read_file(file))


def write_record(record: Record, file: Path, **more: Any) -> None:
    """Write a record with `more` facts, whole or not at all. Raise TestkitError."""
    with os_errors_as(TestkitError, f"the baseline cannot be written to {file}"):
        private_folder(file.parent)
        replace_user_file(file, json.dumps(numbered({**more, **record.describe()}), indent=1) + "\n")
