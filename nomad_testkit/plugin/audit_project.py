"""Load the waivers and the rules of the project in the current folder, for the command `audit`."""

from __future__ import annotations

import os
import re
import sys
from contextlib import redirect_stdout
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from _pytest.config.findpaths import locate_config

from nomad_testkit.errors import SettingsError
from nomad_testkit.plugin.asking import configuration
from nomad_testkit.plugin.session import load_settings
from nomad_testkit.settings import Settings

if TYPE_CHECKING:
    from nomad_testkit.audit.waivers import Waiver

_STRICT = "NOMAD_TESTKIT_AUDIT_STRICT"
_MENTIONED = re.compile(rb"nomad[_-](testkit|audit)")


@dataclass(frozen=True)
class Project:
    """What a project adds to an audit; its rules have registered themselves."""

    strict: bool
    waivers: tuple[Waiver, ...] = ()
    read: tuple[Path, ...] = ()
    """The ini file and each conftest.py."""
    ignored: tuple[Path, ...] = ()
    """The conftest.py files of a project that does not mention nomad_testkit."""


def load_project() -> Project:
    """Read the files that `pytest --pyargs nomad_testkit.suite` would read here. Raise SettingsError.

    The command often runs as root, and importing a conftest.py runs it. So an unrelated project is left alone, and
    another user's file is refused.
    """
    here = Path.cwd()
    environ = {_STRICT: os.environ.get(_STRICT, "")}
    try:
        ini = locate_config(here, [here])[1]
        root = ini.parent if ini else here
        conftests = _conftests(root, here)
        files = [*([ini] if ini else []), *conftests]
        if not any(_MENTIONED.search(file.read_bytes()) for file in files):
            return Project(Settings.load(environ=environ).audit_strict, ignored=tuple(conftests))
        _refuse_foreign(files, here)
    except (OSError, UnicodeError, pytest.UsageError, pytest.fail.Exception) as error:
        raise SettingsError(f"cannot read the pytest configuration of {here}: {error}") from error
    with redirect_stdout(sys.stderr):  # scripts read standard output
        config = configuration("--pyargs", "nomad_testkit.suite", f"--confcutdir={root}", "-p", "nomad_testkit.plugin")
    from nomad_testkit.plugin.audit_hooks import waivers_of  # after pytest has loaded it as a plugin

    plugins = [name for name, _ in config.pluginmanager.list_name_plugin()]
    read = [config.inipath, *(Path(name) for name in plugins if name.endswith("conftest.py"))]
    return Project(load_settings(config, environ).audit_strict, waivers_of(config), tuple(filter(None, read)))


def _conftests(root: Path, here: Path) -> list[Path]:
    """List the conftest.py files that pytest imports at its start."""
    above = [folder for folder in reversed(here.parents) if folder.is_relative_to(root)]
    folders = [*above, here, *sorted(here.glob("test*"))]
    return [file for folder in folders if os.path.isfile(file := folder / "conftest.py")]  # noqa: PTH113 - never raises


def _refuse_foreign(files: list[Path], here: Path) -> None:
    """Refuse a file that someone else has put into a shared folder, such as /tmp."""
    trusted = {"0", str(os.getuid()), os.environ.get("SUDO_UID"), str(here.stat().st_uid)}
    for file in files:
        if str(owner := file.lstat().st_uid) not in trusted:
            raise SettingsError(
                f"{file}: found a file of the user {owner}, expected one of yours or of the owner of {here}, since "
                "it can run code. Change its owner, or run the audit in another folder"
            )
