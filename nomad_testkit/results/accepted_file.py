"""The repository's files with the accepted failures."""

import hashlib
import json
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from dataclasses import replace
from datetime import date
from pathlib import Path
from typing import Any

from nomad_testkit.errors import TestkitError, UsageError, errors_as, near_miss
from nomad_testkit.files.ownership import replace_user_file, user_folder
from nomad_testkit.files.toml import parse_toml
from nomad_testkit.results.acceptances import EVERY_LOSS, Accepted
from nomad_testkit.results.result import id_of
from nomad_testkit.results.rewordings import reworded
from nomad_testkit.settings import Settings
from nomad_testkit.settings.ini_files import own_ini, pytest_file

NAME = "nomad-accepted.toml"
"""A file with several acceptances. It is read, and never written."""
FOLDER = "nomad-accepted"
"""The directory beside that file. It has one file for each acceptance, so that branches merge without a conflict."""
MOST_BYTES = 4 * 2**20
_HEADER = "# This failure does not stop a release. Delete the file to withdraw that."
_KEYS = {
    "id": (str, "a string"),
    "subject": (str, "a string"),
    "example": (str, "a name of nomad_more_examples"),
    "values": (list, "a list of strings"),
    "reason": (str, "a string"),
    "until": (date, "a date without quotes, such as 2030-12-31"),
    "once": (str, "a string"),
    "recurring": (bool, "true or false, without quotes"),
}


def accepted_file(folder: Path) -> Path:
    """Return the file that applies in a directory, which is beside the settings. Raise SettingsError."""
    pytests = next(filter(None, map(pytest_file, (folder, *folder.parents))), None)
    ini = own_ini(folder, pytests) or pytests
    return (ini.parent if ini else folder) / NAME


def acceptances_in(folder: Path, settings: Settings, example: str = "") -> list[Accepted]:
    """Return what a project accepts for one of its examples. Raise UsageError."""
    # The file is about the clusters of nights, and must not silence the audit of production.
    found = [] if settings.attach else read_accepted(accepted_file(folder))
    found = [one for one in found if one.example == example]
    return [*found, EVERY_LOSS] if settings.accept_losses else found


def read_accepted(file: Path) -> list[Accepted]:
    """Read a file and the directory beside it; both may be missing. Raise UsageError."""
    files = [file, *_files_in(file.with_name(FOLDER))]
    return [entry for one in files for entry in parse_accepted(_content_of(one), one)]


def add_accepted(file: Path, acceptances: Sequence[Accepted]) -> list[Accepted]:
    """Write each new acceptance to the directory beside a file, and return those. Raise TestkitError."""
    folder = file.with_name(FOLDER)
    known = {replace(one, reason="") for one in read_accepted(file)}
    with errors_as(TestkitError, f"{folder} cannot be written", OSError, UnicodeError):
        return _add_files(folder, [one for one in acceptances if replace(one, reason="") not in known])


def _add_files(folder: Path, acceptances: Sequence[Accepted]) -> list[Accepted]:
    added: list[Accepted] = []
    with ExitStack() as undo:
        for one in acceptances:
            text = f"{_HEADER}\n{as_toml(one)}"
            # Two branches choose the same name only for the same content, which git merges.
            path = folder / f"{one.id}-{hashlib.sha256(text.encode()).hexdigest()[:8]}.toml"
            while path.exists():  # it was edited since
                path = path.with_stem(f"{path.stem}-2")
            added += parse_accepted(text.encode(), path)  # a file that no night can read is never written
            if not folder.is_dir():
                user_folder(folder)
            undo.callback(path.unlink, missing_ok=True)
            replace_user_file(path, text)
            path.chmod(0o644)
        undo.pop_all()
    return added


def _files_in(folder: Path) -> list[Path]:
    try:
        names = sorted(path.name for path in folder.iterdir())
    except FileNotFoundError:
        return []
    except OSError as error:
        raise UsageError(f"{folder} cannot be read: {error.strerror}") from error
    return [folder / name for name in names if name.endswith(".toml") and not name.startswith(".")]


def _content_of(file: Path) -> bytes:
    try:
        with file.open("rb") as stream:
            return stream.read(min(file.stat().st_size, MOST_BYTES) + 1)
    except FileNotFoundError:
        return b""
    except OSError as error:
        raise UsageError(f"{file} cannot be read: {error.strerror}") from error


def parse_accepted(content: bytes, file: Path) -> list[Accepted]:
    """Return the entries in the content of one file. Raise UsageError."""
    if len(content) > MOST_BYTES:
        remedy = "delete spent entries"
        raise UsageError(f"{file}: expected at most {MOST_BYTES // 2**20} MiB, found more; {remedy}")
    try:
        document = parse_toml(content.decode("utf-8-sig"))
    except UnicodeError:
        raise UsageError(f"{file}: expected UTF-8, found another encoding") from None
    except ValueError as error:
        raise UsageError(f"{file}: expected TOML, found an error: {error}") from None
    if unknown := sorted(document.keys() - {"accepted"}):
        raise UsageError(f"{file}: expected only [[accepted]] tables, found {unknown[0]}")
    entries = document.get("accepted", [])
    if not (isinstance(entries, list) and all(isinstance(entry, dict) for entry in entries)):
        raise UsageError(f"{file}: expected [[accepted]] tables with double brackets, found another value")
    return [_entry(entry, file, number) for number, entry in enumerate(entries, 1)]


def _entry(entry: Mapping[str, Any], file: Path, number: int) -> Accepted:
    place = f"{file}: entry {number}"
    for key, value in entry.items():
        if key not in _KEYS:
            raise UsageError(f"{place}: found the key {key}; {near_miss(key, _KEYS)}")
        kind, expected = _KEYS[key]
        if type(value) is not kind or (isinstance(value, list) and not all(isinstance(one, str) for one in value)):
            raise UsageError(f"{place}: {key}: expected {expected}, found {value!r}")
    for key in ("id", "subject", "values", "reason"):
        if not entry.get(key):
            raise UsageError(f"{place}: found no {key}, expected {_KEYS[key][1]}")
    # A reviewer reads the subject, so it has to be what is matched.
    kind_of_id = entry["id"].partition("-")[0]
    if entry["id"] != (right := id_of(kind_of_id, entry["subject"])):
        raise UsageError(f"{place}: found the id {entry['id']}, expected {right} for its subject")
    subject, values = reworded(entry["subject"]), tuple(map(reworded, entry["values"]))
    today = {"id": id_of(kind_of_id, subject), "subject": subject, "values": values}
    return Accepted(**{**entry, **today}, file=file, may_have_sentences=file.name == NAME)


def as_toml(one: Accepted) -> str:
    """Return the text of one entry."""
    lines = ["[[accepted]]", f"id = {_quoted(one.id)}", f"subject = {_quoted(one.subject)}"]
    if one.example:
        lines.append(f"example = {_quoted(one.example)}")
    lines += ["values = [", *(f"    {_quoted(value)}," for value in one.values or ()), "]"]
    lines.append(f"reason = {_quoted(one.reason)}")
    if one.until:
        lines.append(f"until = {one.until.isoformat()}")
    if one.once:
        lines.append(f"once = {_quoted(one.once)}")
    if one.recurring:
        lines.append("recurring = true")
    return "\n".join([*lines, ""])


def _quoted(text: str | None) -> str:
    """A string of JSON is one of TOML, but for the character DEL."""
    return json.dumps(text, ensure_ascii=False).replace("\x7f", "\\u007f")
