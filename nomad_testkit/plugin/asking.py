"""Ask pytest for the settings, waivers and rules of the project in this folder."""

import os
import re
import sys
from contextlib import redirect_stdout
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from nomad_testkit.errors import SettingsError, errors_as
from nomad_testkit.plugin.session import ini_files_of, mistakes_in
from nomad_testkit.settings import ini_files, mistyped_variables, refuse_mistakes, table

if TYPE_CHECKING:
    from nomad_testkit.audit.waivers import Waiver

_STRICT = "NOMAD_TESTKIT_AUDIT_STRICT"
_SUITE = ("--pyargs", "nomad_testkit.suite", "-p", "nomad_testkit.plugin")
_MENTIONED = re.compile(rb"nomad[_-](testkit|audit)")


class _Asked:
    """Ends a session as soon as pytest has read its configuration."""

    config: pytest.Config | None = None

    @pytest.hookimpl(tryfirst=True)
    def pytest_cmdline_main(self, config: pytest.Config) -> int:
        self.config = config
        return 0


def configuration(*arguments: str) -> pytest.Config:
    """Let pytest read its ini file and import conftest.py, as with these arguments. Raises SettingsError."""
    asked = _Asked()
    # The plugin is imported already: pytest would warn that it cannot rewrite it, which a project may make an error.
    if pytest.main([*arguments, "--assert=plain"], plugins=[asked]) or asked.config is None:
        raise SettingsError("pytest cannot use its configuration in this folder; see above")
    return asked.config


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
    ini, environ, options = ini_files.IniFiles.find(here), {_STRICT: os.environ.get(_STRICT, "")}, {}
    own = [file for file in ini.files if file.name == ini_files.OWN_INI]
    # Without a configuration, pytest takes the nearest pyproject.toml for one.
    likely = (*ini.files, *(folder / "pyproject.toml" for folder in (here, *here.parents)))
    pytests = [file for file in likely if file not in own and file.is_file()][:1]
    code = ini_files.conftests(root := pytests[0].parent if pytests else here, here)
    with errors_as(SettingsError, f"cannot read the pytest configuration of {here}", OSError):
        related = any(_MENTIONED.search(file.read_bytes()) for file in (*pytests, *code))
    ini_files.refuse_foreign([*own, *pytests, *code] if related else own, here)
    read = own
    if related:
        with redirect_stdout(sys.stderr):  # scripts read standard output
            config = configuration(*_SUITE, f"--confcutdir={root}")
        ini, options = ini_files_of(config), vars(config.option)
        imported = [Path(name) for name, _ in config.pluginmanager.list_name_plugin() if name.endswith("conftest.py")]
        read = [*filter(Path.exists, ini.files), *imported]
    refuse_mistakes([*(mistakes_in(config, {}) if related else ini.mistyped(here)), *mistyped_variables(os.environ)])
    from nomad_testkit.plugin.audit_hooks import waivers_of  # after pytest has loaded it as a plugin

    settings = ini.settings(options, environ, skip=[one.name for one in table() if one.variable != _STRICT])
    return Project(settings.audit_strict, waivers_of(ini), tuple(read), () if related else tuple(code))
