"""Notice that pytest has chosen its configuration file by the value of an option.

pytest looks for that file before it knows the options of plugins. So it takes the ``../report.html`` of
``--nomad-report ../report.html`` for a test's path, as soon as that file exists.
"""

import os
import shlex
from itertools import pairwise
from pathlib import Path

import pytest

from nomad_testkit.settings.ini_files import KEYS, pytest_file, read_keys


def given_paths(config: pytest.Config) -> list[Path]:
    """List the existing paths of tests on the command line."""
    words = getattr(config.option, "file_or_dir", None) or ()
    return [path for word in words if (path := _existing(config, str(word)))]


def lost_ini(config: pytest.Config, prefix: str = "-") -> list[str]:
    """Report an option with this prefix whose value has changed which settings apply. Raise SettingsError."""
    if config.option.inifilename or not (mistaken := _mistaken_for_tests(config, prefix)):
        return []
    paths = given_paths(config) or [config.invocation_params.dir]
    folders = [path if path.is_dir() else path.parent for path in paths]
    starts = (Path(os.path.commonpath(folders)), *folders)
    found = (pytest_file(folder) for start in starts for folder in (start, *start.parents))
    expected = next(filter(None, found), None)
    if expected == config.inipath:
        return []
    keys = [key for file in (expected, config.inipath) if file for key in (read_keys(file) or {}).items()]
    changes_settings = any(key in KEYS or "--nomad-" in str(value) for key, value in keys)
    ours = [option for option in mistaken if option.startswith("--nomad-")]
    # Other keys are our concern only if our own option has dropped them.
    if not (changes_settings or (ours and expected and read_keys(expected))):
        return []
    outcome = f"would not read {expected}" if expected else f"would read {config.inipath}"
    options = ours or list(mistaken)
    spelled = " ".join(shlex.quote(f"{option}={mistaken[option]}") for option in options)
    return [f"pytest takes the value of {', '.join(options)} for a test's path, and {outcome}; write {spelled}"]


def _mistaken_for_tests(config: pytest.Config, prefix: str) -> dict[str, str]:
    """Return the options whose value is a separate word and an existing path, with that value."""
    words = [*shlex.split(os.environ.get("PYTEST_ADDOPTS", "")), *map(str, config.invocation_params.args)]
    tests = getattr(config.option, "file_or_dir", None) or ()
    return {
        option: value
        for option, value in pairwise(words)
        if option.startswith(prefix) and "=" not in option and words.count(value) > tests.count(value)
        if _existing(config, value)
    }


def _existing(config: pytest.Config, word: str) -> Path | None:
    path = os.path.normpath(config.invocation_params.dir / word.partition("::")[0])
    return Path(path) if os.path.exists(path) else None  # noqa: PTH110 - never raises
