"""State of one pytest session that hooks and fixtures share: settings, workers, progress."""

import logging
import os
import sys
import threading
from collections.abc import Callable, Iterable, Mapping
from contextlib import AbstractContextManager, nullcontext
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, TextIO

import pytest

from nomad_testkit.errors import ExampleError, SettingsError, errors_as, near_miss
from nomad_testkit.plugin.lost_ini import given_paths, lost_ini
from nomad_testkit.plugin.night_request import request_of
from nomad_testkit.settings import (
    STARTS,
    VARIABLES,
    Settings,
    empty_variables,
    mistyped_variables,
    refuse_mistakes,
    table,
)
from nomad_testkit.settings.ini_files import KEYS, IniFiles, mistyped_keys, own_ini, read_keys
from nomad_testkit.settings.template_options import with_template_options

if TYPE_CHECKING:
    from nomad_testkit.amis.recipe import Recipe
    from nomad_testkit.events import Progress
    from nomad_testkit.plugin.xdist_workers import WorkerGroup
    from nomad_testkit.results.result import Result

logger = logging.getLogger(__name__)

SETTINGS = pytest.StashKey[Settings | SettingsError]()
ENVIRON = pytest.StashKey[Mapping[str, str]]()
"""The environment at the session's start; tests may change it."""
_MISTAKES = pytest.StashKey[list[str]]()
WORKERS = pytest.StashKey["WorkerGroup"]()
FINISHING = pytest.StashKey[pytest.Session]()
"""The session, once it is finishing."""
ASKED_FOR = pytest.StashKey[tuple[str, ...]]()
"""The topologies of the current test's marks."""
CURRENT_TEST = pytest.StashKey[pytest.Item]()
"""The test that is running, for the session's fixtures that it is the first to use."""
FINDINGS = pytest.StashKey[list[dict[str, Any]]]()
"""The entries of an audit that a test has recorded."""
RESULTS = pytest.StashKey["list[Result]"]()
"""What a test has judged since its last report, besides its events and its error."""
JUDGED_ALL = pytest.StashKey[bool]()
"""Whether a test has judged everything before it has failed."""
_PROGRESS = pytest.StashKey["Progress"]()
CLUSTER_FIXTURES = ("nomad_target", "nomad_cluster")
"""The fixtures that open a target."""
LINES = "nomad_testkit"
"""The key of the channel for progress in a worker's input, and of the lines left for the end in its output."""


class Excused(pytest.skip.Exception):  # type: ignore[misc,name-defined]
    """Skips a test for a reason that says nothing about what is tested, so that a night counts no loss."""

    # pytest puts the type's name before the reason, and its readers remove only this one.
    __module__, __qualname__ = "builtins", "Skipped"


class LeftToNight(Excused):
    """Skips a test that a review's change cannot affect."""

    __module__, __qualname__ = "builtins", "Skipped"


def ini_files_of(config: pytest.Config, *, with_own: bool = True) -> IniFiles:
    """Return pytest's file as pytest has read it, and nomad-testkit.ini unless -c names a file. Raise SettingsError."""
    start = config.invocation_params.dir
    # pytest gives each key of TOML one type, while users may write 3 as well as "3".
    toml = read_keys(config.inipath) if config.inipath and config.inipath.suffix == ".toml" else None
    files: dict[Path, Callable[[str], object]] = {
        config.inipath or start / "the ini file": partial(_ini_value, config, toml)
    }
    # Without the paths of tests, only the value of an option can have moved pytest's root directory.
    is_elsewhere = (given_paths(config) or config.option.rootdir) and not start.is_relative_to(config.rootpath)
    here = config.rootpath if is_elsewhere else start
    if with_own and not config.option.inifilename and (own := own_ini(here, config.inipath)):
        files[own] = (read_keys(own) or {}).get
    return with_template_options(IniFiles(files), vars(config.option), start)


def _ini_value(config: pytest.Config, toml: Mapping[str, object] | None, key: str) -> object:
    """Return the value of an ini key. pytest's -o overrides the file, also if the two use different names."""
    overridden = _overridden_keys(config)
    if key in overridden:
        return config.getini(key)
    if any(KEYS.get(other) is KEYS[key] for other in overridden):
        return None
    return config.getini(key) if toml is None else toml.get(key)


def _overridden_keys(config: pytest.Config) -> set[str]:
    return {text.partition("=")[0] for text in config.getoption("override_ini", None) or ()}


def mistakes_in(config: pytest.Config, environ: Mapping[str, str] = os.environ) -> list[str]:
    """Report the keys and variables that a session would ignore, and so test something else. Raise SettingsError."""

    def registered(key: str) -> bool:
        return key in config._parser._inidict

    folder = None if config.option.inifilename else config.invocation_params.dir  # with -c, no other file is meant
    return [
        *lost_ini(config),
        *ini_files_of(config).mistyped(folder, registered),
        *mistyped_keys((key for key in _overridden_keys(config) if not registered(key)), "the option -o"),
        *mistyped_variables(environ),
        *empty_variables(environ, vars(config.option)),
    ]


def load_settings(config: pytest.Config, environ: Mapping[str, str] = os.environ, *, with_own: bool = True) -> Settings:
    """Combine the options, the environment and the ini files of a session. Raises SettingsError."""
    refuse_mistakes(lost_ini(config, "--nomad-"))
    ini = ini_files_of(config, with_own=with_own)
    skipped = STARTS if config.getoption("nomad_own_start", False) else ()
    unread = {variable for variable, setting in VARIABLES.items() if setting.name in skipped}
    environ = {name: value for name, value in environ.items() if name not in unread}
    settings = ini.settings(vars(config.option), environ, skip=skipped)
    if row := row_of(config):
        settings = _of_row(settings, row)
    if settings.amis or settings.from_amis:
        from nomad_testkit.amis.sets import with_ami_labels

        settings = with_ami_labels(settings, ini)
    if settings.example and Path(settings.example).is_dir():
        from nomad_testkit.provision.terraform.settings import with_region, with_sensitive
        from nomad_testkit.provision.terraform.stored import as_stored

        return with_region(with_sensitive(as_stored(settings, Path(settings.example))))
    return settings


def with_absolute_paths(settings: Settings, start: Path) -> Settings:
    """Resolve the relative paths of the settings, since a test may change the current directory."""
    values = {setting.name: getattr(settings, setting.name) for setting in table()}
    paths: dict[str, Any] = {name: start / value for name, value in values.items() if isinstance(value, Path)}
    if settings.example and (start / settings.example).is_dir():
        paths["example"] = str(start / settings.example)
    return replace(settings, **paths)


def row_of(config: pytest.Config) -> str:
    """Return the name of the further example that a night's session tests; empty for any other session."""
    return str(config.getoption("nomad_row", ""))


def _of_row(settings: Settings, name: str) -> Settings:
    """The night gives the directory as an option, since it may be an earlier version of the line's."""
    from nomad_testkit.provision.terraform.settings import settings_of_line

    lines = {line.name: line for line in settings.more_examples}
    if name not in lines:
        raise SettingsError(f"--nomad-row: nomad_more_examples has no line {name}; {near_miss(name, lines)}")
    with errors_as(SettingsError, settings.source("more_examples"), ExampleError):
        return replace(settings_of_line(settings, lines[name]), example=settings.example)


def recipe_of(config: pytest.Config) -> Recipe:
    """Return how the project's AMI is built. Raise SettingsError."""
    from nomad_testkit.amis.recipe import Recipe

    return Recipe.of(ini_files_of(config))


def usable_settings(config: pytest.Config) -> Settings:
    """Return the settings. Raise pytest.UsageError if they are invalid, or if a key or variable would be ignored."""
    settings = config.stash[SETTINGS]
    if isinstance(settings, SettingsError):
        raise pytest.UsageError(str(settings))
    try:
        if _MISTAKES not in config.stash:  # a night has checked them itself, with the user's options
            config.stash[_MISTAKES] = [] if is_night(config) else mistakes_in(config, config.stash[ENVIRON])
        refuse_mistakes(config.stash[_MISTAKES])
    except SettingsError as error:
        raise pytest.UsageError(str(error)) from None
    return settings


def note_results(item: pytest.Item, results: Iterable[Result]) -> None:
    """Add results to a test's next report."""
    item.stash.setdefault(RESULTS, []).extend(results)


def is_night(config: pytest.Config) -> bool:
    """Return whether `nightly` has started the session."""
    return request_of(config).reply_to is not None


def join_workers(config: pytest.Config) -> WorkerGroup:
    """Join the workers of pytest-xdist: what they share stays up until this process leaves them."""
    from nomad_testkit.plugin.xdist_workers import WorkerGroup

    if WORKERS not in config.stash:
        # Workers that run different suites have nothing in common, and none waits for another to destroy its cluster.
        is_apart = request_of(config).workers > 1
        config.stash[WORKERS] = WorkerGroup() if is_apart else WorkerGroup.of(os.environ, _workers_state(config))
    config.stash[WORKERS].join()
    return config.stash[WORKERS]


def _workers_state(config: pytest.Config) -> Path:
    """Return where workers meet. After `sudo -E` the state directory is root's, but the user's copy of a run is not."""
    from nomad_testkit.runs.run import Run, state_path

    attach = getattr(config.stash[SETTINGS], "attach", None)
    granted = (run.folder for run in Run.usable() if run.is_granted and attach in (run.name, run.run_id))
    return next(granted, state_path()) if attach else state_path()


def progress_of(config: pytest.Config) -> Progress:
    """Return what shows progress: on the terminal, through the controller from a worker, or else in the log."""
    if _PROGRESS not in config.stash:  # only one, since a line of another would garble its live area
        config.stash[_PROGRESS] = _new_progress(config)
    return config.stash[_PROGRESS]


def _new_progress(config: pytest.Config) -> Progress:
    from nomad_testkit.deployment.progress import LiveProgress

    quiet = config.get_verbosity() < 0
    if hasattr(config, "workerinput"):
        return LiveProgress(_to_controller(config), lambda: None, quiet=quiet, prefix="")
    reporter = config.pluginmanager.getplugin("terminalreporter")
    if reporter is None:
        return logger.info

    lock = threading.RLock()  # capturing is suspended for the whole process

    def write(text: str) -> None:
        with lock, _uncaptured(config):
            write_lines(reporter, text)

    def terminal() -> TextIO | None:
        if (file := open_terminal(config)) is not None:
            with _uncaptured(config):
                begin_line(reporter)
                reporter.flush()
        return file

    return LiveProgress(write, terminal, quiet=quiet, color=config.getoption("color") != "no")


def _uncaptured(config: pytest.Config) -> AbstractContextManager[object]:
    capture = config.pluginmanager.getplugin("capturemanager")
    return nullcontext() if capture is None else capture.global_and_fixture_disabled()


def open_terminal(config: pytest.Config) -> TextIO | None:
    """Open pytest's terminal a second time, or return None if there is none or if something else would garble it."""
    from nomad_testkit.deployment.progress import duplicate

    reporter = config.pluginmanager.getplugin("terminalreporter")
    if reporter is None or hasattr(config, "workerinput"):
        return None
    if config.getini("log_cli") or config.getoption("log_cli_level") is not None:
        return None  # log records would garble a live area
    with _uncaptured(config):
        reporter.flush()
        return duplicate(sys.stdout)


def redacted(text: str) -> str:
    """Return a text without secrets; the redactor is imported at first use."""
    from nomad_testkit.redaction import redact

    return redact(text)


def write_lines(reporter: pytest.TerminalReporter, text: str) -> None:
    """Write a text on lines of its own, and flush it."""
    begin_line(reporter)
    reporter.write_line(text)
    reporter.flush()


def begin_line(reporter: pytest.TerminalReporter) -> None:
    """End the line that pytest has begun; `ensure_newline` ends a line of dots only once."""
    reporter.ensure_newline()
    if reporter.config.get_terminal_writer().width_of_current_line:
        reporter.write_line("")


def _to_controller(config: pytest.Config) -> Progress:
    """Return what sends a worker's progress to the controller: a single line at once, a block at the end."""
    given, output = config.workerinput, config.workeroutput  # type: ignore[attr-defined]

    def send(text: str) -> None:
        single = "\n" not in text
        try:
            if single:
                given[LINES].send(text)
        except KeyError, OSError:  # the controller does not listen
            single = False
        if not single:
            output.setdefault(LINES, []).append(text)

    return send
