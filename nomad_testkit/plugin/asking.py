"""The settings that pytest would have in this folder."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from nomad_testkit.errors import SettingsError
from nomad_testkit.plugin.mistyped import mistyped_keys, mistyped_variables
from nomad_testkit.plugin.session import ini_files_of, load_settings
from nomad_testkit.settings import Settings
from nomad_testkit.settings.ini_files import KEYS, read_keys


class _Asked:
    """Ends a session as soon as pytest has read its configuration."""

    config: pytest.Config | None = None

    @pytest.hookimpl(tryfirst=True)
    def pytest_cmdline_main(self, config: pytest.Config) -> int:
        self.config = config
        return 0


def ask_pytest(config: pytest.Config | None = None) -> tuple[Path | None, Settings, list[str]]:
    """Return the file that pytest reads its ini values from, the settings in force, and those that it ignores.

    Raises SettingsError, also if pytest refuses its configuration; it has then said why.
    """
    config = config or configuration()
    file = config.inipath.name if config.inipath else "the ini values"
    ignored = [*mistyped_keys(config._get_unknown_ini_keys(), file), *mistyped_variables(os.environ)]
    for own in ini_files_of(config).files.keys() - {config.inipath}:
        ignored += mistyped_keys((read_keys(own) or {}).keys() - KEYS.keys(), own.name)
    return config.inipath, load_settings(config), ignored


def configuration(*arguments: str) -> pytest.Config:
    """Let pytest read its ini file and import conftest.py, as with these arguments. Raises SettingsError."""
    asked = _Asked()
    # The plugin is imported already: pytest would warn that it cannot rewrite it, which a project may make an error.
    if pytest.main([*arguments, "--assert=plain"], plugins=[asked]) or asked.config is None:
        raise SettingsError("pytest cannot use its configuration in this folder; see above")
    return asked.config
