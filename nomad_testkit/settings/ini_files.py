"""Find and read a repository's settings: those in pytest's configuration file, then those in nomad-testkit.ini."""

import json
import os
import re
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

lazy import iniconfig

from nomad_testkit.errors import SettingsError, did_you_mean
from nomad_testkit.settings import Setting, Settings, one_spelling, table
lazy from nomad_testkit.files.toml import parse_toml

WAIVERS = "nomad_audit_waivers"
REVIEW_IGNORE = "nomad_review_ignore"
_LINE = re.compile(r"""^[ \t]*\[(?P<section>[^\n"']+)\][ \t]*(?:[#;].*)?$|^(?P<key>[\w-]+)\s*[=:]""", re.MULTILINE)
_WAIVER_KEY = re.compile(r"(nomad|audit)[\w-]*waivers?")
_OWN_SECTION = re.compile(r"(tool[.:])?nomad[-_]testkit")
"""Where users expect the settings, by the habit of other tools."""
_COMMENT = re.compile(r"\s[#;]")
_QUOTED = re.compile(r"""(["']).*\1""")
OWN_INI = "nomad-testkit.ini"
_ALWAYS = ("pytest.toml", ".pytest.toml", "pytest.ini", ".pytest.ini")
"""The files that pytest chooses even if they have no section for it."""
_PYTEST = (*_ALWAYS, "pyproject.toml", "tox.ini", "setup.cfg")

_BUILD = "NAME TEMPLATE [GLOB] [cwd=DIRECTORY] [var_file=FILE]..."
_WAIVER = "RULE [on HOST,GROUP,...] [until YYYY-MM-DD]: REASON"
INI_ONLY = {
    setting.key: setting
    for setting in (
        Setting(
            "template", None, str, "PATH", "Packer template of the project's AMI: a file or directory", common=True
        ),
        Setting("template_only", None, str, "GLOB", "glob that selects the build, if the template has several"),
        Setting("template_var_file", None, str, "FILE", "variable file for the template; repeatable", repeatable=True),
        Setting(
            "template_cwd",
            None,
            str,
            "FOLDER",
            "directory in which Packer runs, if the template has paths relative to it",
        ),
        Setting("builds", None, str, "BUILD", f"an AMI for each role; repeatable: {_BUILD}", repeatable=True),
        Setting(
            "audit_waivers", None, str, "TEXT", f"waivers of audit rules, one per line: {_WAIVER}", repeatable=True
        ),
        Setting("review_ignore", None, str, "GLOB", "paths that a review ignores, one per line", repeatable=True),
    )
}
"""The keys that are no fields of `Settings` and have no environment variable; see also `template_options`."""
KEYS = {f"nomad_{word}": setting for setting in table() for word in setting.words} | INI_ONLY
"""The setting of each ini key, also of a second name."""


@dataclass(frozen=True, slots=True)
class IniFiles:
    """The files with a repository's settings. Each key comes from the first file that sets it."""

    files: Mapping[Path, Callable[[str], object]]
    """For each file, the function that returns the value of a key."""
    set_aside: tuple[str, ...] = ()
    """A line for each key of the files that does not fit the options."""

    @classmethod
    def find(cls, folder: Path) -> IniFiles:
        """Read the files that apply in a folder, without running any of its code. Raise SettingsError."""
        found = next(filter(None, map(pytest_file, (folder, *folder.parents))), None)
        return cls({file: (read_keys(file) or {}).get for file in (found, own_ini(folder, found)) if file})

    def mistyped(self, folder: Path | None = None, registered: Callable[[str], bool] | None = None) -> list[str]:
        """Report keys that look like settings and would be ignored, and values with a comment or quotes.

        With a `folder`, files that pytest does not choose are searched too: those in it, and beside the chosen ones.
        `registered` recognizes the keys of other plugins; by default, those that a conftest.py adds.
        """
        lines: list[str] = []
        chosen = list(filter(os.path.isfile, self.files))
        for file in chosen:
            keys = read_keys(file) or {}
            is_foreign = registered or partial(_is_added_by_conftest, file.parent, folder or file.parent)
            unknown = [key for key in keys if key not in KEYS and not is_foreign(key)]
            lines += mistyped_keys(unknown, file.name)
            lines += _odd_values(keys, file)
            lines += _unread_keys(file, None)
        places = dict.fromkeys([*(file.parent for file in chosen), folder] if folder else [])
        for file in (place / name for place in places for name in _PYTEST):
            if file not in chosen and os.path.isfile(file):  # noqa: PTH113 - never raises
                lines += _unread_keys(file, next((one for one in chosen if one.name != OWN_INI), None))
        return lines

    def get(self, key: str) -> tuple[list[str], Path]:
        """Return the values of a key and their file; no values if it is not set. Raise SettingsError.

        Either name of a renamed setting finds both.
        """
        _, texts, file = self._written(key)
        return texts, file

    def _written(self, key: str) -> tuple[str, list[str], Path]:
        """Return a key as its file spells it, its values, and that file."""
        setting = KEYS[key]
        for file in self.files:
            found = {f"nomad_{word}": self._texts(f"nomad_{word}", file) for word in setting.words}
            one_spelling(setting, {f"{name} in {file.name}": texts for name, texts in found.items()})
            for name, texts in found.items():
                if texts:
                    return name, texts, file
        return key, [], Path("the ini file")

    def _texts(self, key: str, file: Path) -> list[str]:
        setting, value = KEYS[key], self.files[file](key) or []
        if isinstance(value, str):
            value = value.splitlines() if setting.repeatable else [value]
        elif isinstance(value, dict) and setting.repeatable and "=" in str(setting.metavar):
            value = [
                f"{name}={text if isinstance(text, str) else json.dumps(text, default=str)}"
                for name, text in value.items()
            ]
        if not (isinstance(value, list) and all(isinstance(one, str) for one in value)):
            raise SettingsError(f"{key} in {file.name}: expected a string, a number, a boolean or a list of these")
        if len(value) > 1 and not setting.repeatable:
            if "," not in str(setting.metavar):
                raise SettingsError(f"{key} in {file.name}: expected one value, found a list of {len(value)}")
            value = [",".join(value)]
        return setting.texts(value)

    def paths(self, key: str, *, folders: bool = False) -> list[Path]:
        """Return the paths of a key, which are relative to its file. Raise SettingsError if one does not exist."""
        texts, file = self.get(key)
        for text in texts:
            if not (os.path.isdir if folders else os.path.exists)(file.parent / text):
                expected = f"an existing {'directory' if folders else 'path'} relative to {file.parent}"
                raise SettingsError(f"{key} in {file.name}: found {text!r}, expected {expected}")
        return [file.parent / text for text in texts]

    def additions(self, key: str, values: Sequence[str]) -> tuple[str, list[str]]:
        """Return where to paste which lines, so that a key gets these values too. Raise SettingsError."""
        texts, file = self.get(key)
        if not texts:
            existing = list(filter(os.path.isfile, self.files))
            file = existing[-1] if existing else Path("pytest.ini")
        toml = file.suffix == ".toml"
        if not KEYS[key].repeatable:
            return f"set in {file.name}", [f"{key} = {json.dumps(values[0]) if toml else values[0]}"]
        lines = [f"    {json.dumps(value)}," if toml else f"    {value}" for value in values]
        if texts:
            return f"add to {key} in {file.name}", lines
        header = [] if file.is_file() else ["[pytest]"]
        if toml:
            return f"add to {file.name}", [*header, f"{key} = [", *lines, "]"]
        return f"add to {file.name}", [*header, f"{key} =", *lines]

    def settings(self, options: Mapping[str, Any], environ: Mapping[str, str], skip: Collection[str] = ()) -> Settings:
        """Combine options, the environment and these files, whose settings in `skip` are not read."""
        ini, files = {}, {}
        for setting in table():
            key, texts, file = (setting.key, [], Path()) if setting.name in skip else self._written(setting.key)
            ini[key], files[setting.key] = texts, file
        return Settings.load(options=options, environ=environ, ini=ini, ini_file=files.__getitem__)


def pytest_file(folder: Path) -> Path | None:
    """Return the file of a folder from which pytest would read its configuration."""
    files = [folder / name for name in _PYTEST if os.path.isfile(folder / name)]  # noqa: PTH113 - never raises
    return next((file for file in files if read_keys(file) is not None or file.name in _ALWAYS), None)


def own_ini(folder: Path, pytests: Path | None) -> Path | None:
    """Return the nearest nomad-testkit.ini in or above a folder, but none above pytest's own file."""
    places = [one for one in (folder, *folder.parents) if pytests is None or one.is_relative_to(pytests.parent)]
    return next(filter(os.path.isfile, (place / OWN_INI for place in places)), None)


def read_keys(file: Path) -> dict[str, object] | None:
    """Return the keys of a file's section for pytest, or None without one.

    Raise SettingsError if the file is broken, unless it has nothing to do with Nomad.
    """
    data = b""
    try:
        text = (data := file.read_bytes()).decode("utf-8-sig")
        if file.suffix == ".toml":
            keys: Any = parse_toml(text)
            keys = (keys if file.name in _ALWAYS else keys.get("tool", {})).get("pytest")
            keys = keys.get("ini_options", keys) if keys else None
        else:
            keys = iniconfig.IniConfig(file, text).sections.get("tool:pytest" if file.suffix == ".cfg" else "pytest")
        if keys is not None:
            return {key: _as_text(value) for key, value in keys.items()}
        if file.name == OWN_INI:
            raise ValueError("expected the section [pytest]")
    except (OSError, ValueError, AttributeError, iniconfig.ParseError) as error:
        if file.name == OWN_INI or b"nomad_" in data:
            why = f"line {error.lineno + 1}: {error.msg}" if isinstance(error, iniconfig.ParseError) else error
            raise SettingsError(f"cannot read {file}: {why}") from error
    return None


def _as_text(value: object) -> object:
    """Return a value of TOML as an ini file would have it; a table stays as it is."""
    if isinstance(value, list):
        return [_as_text(item) for item in value]
    if isinstance(value, bool):
        return str(value).lower()
    return value if isinstance(value, dict) else str(value)


def _is_added_by_conftest(root: Path, here: Path, key: str) -> bool:
    """Return whether a project registers a key for its own use, without running its code."""
    added = re.compile(rf"""addini\(\s*(name\s*=\s*)?["']{re.escape(key)}["']""")
    with suppress(OSError):
        return any(added.search(file.read_text(errors="replace")) for file in conftests(root, here))
    return False


def _sections_of(file: Path) -> tuple[str, ...]:
    """Return the sections that pytest reads in a file."""
    if file.suffix == ".toml" and file.name not in _ALWAYS:
        return "tool.pytest.ini_options", "tool.pytest"
    return ("tool:pytest",) if file.suffix == ".cfg" else ("pytest",)


def _unread_keys(file: Path, instead: Path | None) -> Iterator[str]:
    """Report the settings in other sections than pytest's; all of them if pytest reads another file `instead`."""
    try:
        text = file.read_text(encoding="utf-8-sig", errors="replace")
    except OSError:
        return
    section, read = "", _sections_of(file)
    for line in _LINE.finditer(text):
        section, key = (line["section"] or section).strip(), line["key"]
        if key and (meant := _meant_key(key, section)):
            found = f"found {key} in {file.name}, where it has no effect"
            if instead:
                yield f"{found}; pytest reads only {instead}, so move it there"
            elif section not in read:
                yield f"{found}; expected {meant} in [{read[0]}], not in [{section}]"


def _meant_key(key: str, section: str) -> str | None:
    """Return the setting that a key in any section stands for, or None if it belongs to another tool."""
    if key in KEYS:
        return key
    if _WAIVER_KEY.fullmatch(key) or (key == "waivers" and re.search("nomad|pytest", section)):
        return WAIVERS
    if not _OWN_SECTION.fullmatch(section):
        return None
    prefixed = "nomad_" + key.replace("-", "_").removeprefix("nomad_")
    return KEYS[prefixed].key if prefixed in KEYS else "settings"


def _odd_values(keys: Mapping[str, object], file: Path) -> Iterator[str]:
    """Report comments and quotes that an ini file keeps as part of a value, without the value: it may be secret."""
    if file.suffix == ".toml":
        return
    for key in (key for key in keys if key in KEYS and key != WAIVERS):
        for text in filter(None, str(keys[key]).splitlines()):
            name, value = key, text
            if KEYS[key].repeatable and not KEYS[key].listed and (pair := re.match(r"([\w:-]+)\s*=\s*(.*)", text)):
                name, value = f"{pair[1]} of {key}", pair[2]
            if _COMMENT.search(value):
                yield (
                    f"found a comment after {name} in {file.name}, which would be part of the value; give it its own "
                    "line, or give such a value as an option or in a var file"
                )
            elif _QUOTED.fullmatch(value):
                yield f"found quotes around {name} in {file.name}, which would be part of the value; remove them"


def conftests(root: Path, here: Path) -> list[Path]:
    """List the conftest.py files that pytest imports at its start; they register a project's audit rules."""
    above = [folder for folder in reversed(here.parents) if folder.is_relative_to(root)]
    folders = [*above, here, *sorted(here.glob("test*"))]
    return list(filter(os.path.isfile, (folder / "conftest.py" for folder in folders)))


def refuse_foreign(files: Iterable[Path], here: Path) -> None:
    """Refuse a file that someone else has put into a shared folder, such as /tmp."""
    trusted = {"0", str(os.getuid()), os.environ.get("SUDO_UID"), str(here.stat().st_uid)}
    for file in files:
        if str(owner := file.lstat().st_uid) not in trusted:
            raise SettingsError(
                f"{file}: found a file of the user {owner}, expected one of yours or of the owner of {here}, since "
                "it can run code. Change its owner, or run the command in another folder"
            )


def mistyped_keys(unknown: Iterable[str], file: str) -> Iterator[str]:
    """Report those of an ini file's unknown keys that look like settings.

    >>> list(mistyped_keys(["NOMAD_CLIENTS", "asyncio_mode"], "tox.ini"))
    ['found the unknown key NOMAD_CLIENTS in tox.ini; did you mean nomad_clients?']
    """
    for key in sorted(unknown):
        plain = key.lower().lstrip("-").replace("-", "_").replace("nomad_testkit_", "nomad_")
        if plain != WAIVERS and re.search(r"wa[iy]?ve?r|wiave", plain):
            yield f"found the unknown key {key} in {file}; did you mean {WAIVERS}?"
        elif plain.startswith("nomad"):
            hint = f"; did you mean {plain}?" if plain in KEYS else did_you_mean(plain, KEYS)
            hint = hint or "; `nomad-testkit config show --all` lists the settings"
            yield f"found the unknown key {key} in {file}{hint}"
