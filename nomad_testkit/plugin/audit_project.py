"""Load the waivers and the rules of the project in the current folder, for the command `audit`."""

from __future__ import annotations

import os
import re
import sys
from contextlib import redirect_stdout
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from nomad_testkit.errors import SettingsError
from nomad_testkit.plugin.asking import configuration
from nomad_testkit.plugin.session import ini_files_of
from nomad_testkit.settings import table
from nomad_testkit.settings.ini_files import OWN_INI, IniFiles, conftests, refuse_foreign

if TYPE_CHECKING:
    from nomad_testkit.audit.waivers import Waiver

_STRICT = "NOMAD_TESTKIT_AUDIT_STRICT"
_SUITE = ("--pyargs", "nomad_testkit.suite", "-p", "nomad_testkit.plugin")
_MENTIONED = re.compile(rb"nomad[_-](testkit|audit)")


@dataclass(frozen=True)
class Project:
    """What a project adds to an audit; its rules have registered themselves."""

    strict: bool
    waivers: tuple[Waiver, ...] = ()
    read: tuple[Path, ...] = ()
    """The ini files and each conftest.py."""
    ignored: tuple[Path, ...] = ()
    """The conftest.py files of a project that does not mention nomad_testkit."""


def load_project() -> Project:
    """Read the files that `pytest --pyargs nomad_testkit.suite` would read here. Raise SettingsError.

    The command often runs as root, and importing a conftest.py runs it. So an unrelated project is left alone, and
    another user's file is refused.
    """
    here = Path.cwd()
    ini, environ, options = IniFiles.find(here), {_STRICT: os.environ.get(_STRICT, "")}, {}
    own = [file for file in ini.files if file.name == OWN_INI]
    # Without a configuration, pytest takes the nearest pyproject.toml for one.
    likely = (*ini.files, *(folder / "pyproject.toml" for folder in (here, *here.parents)))
    pytests = [file for file in likely if file not in own and file.is_file()][:1]
    code = conftests(root := pytests[0].parent if pytests else here, here)
    try:
        related = any(_MENTIONED.search(file.read_bytes()) for file in (*pytests, *code))
    except OSError as error:
        raise SettingsError(f"cannot read the pytest configuration of {here}: {error}") from error
    refuse_foreign([*own, *pytests, *code] if related else own, here)
    read = own
    if related:
        with redirect_stdout(sys.stderr):  # scripts read standard output
            config = configuration(*_SUITE, f"--confcutdir={root}")
        ini, options = ini_files_of(config), vars(config.option)
        imported = [Path(name) for name, _ in config.pluginmanager.list_name_plugin() if name.endswith("conftest.py")]
        read = [*filter(Path.exists, ini.files), *imported]
    from nomad_testkit.plugin.audit_hooks import waivers_in  # after pytest has loaded it as a plugin

    settings = ini.settings(options, environ, skip=[one.name for one in table() if one.variable != _STRICT])
    return Project(settings.audit_strict, waivers_in(ini), tuple(read), () if related else tuple(code))
