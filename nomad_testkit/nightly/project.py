"""Ask pytest for the project's configuration; the first half of the step `preflight`."""

import io
import os
import re
import sys
from collections.abc import Mapping, Sequence
from contextlib import redirect_stderr, redirect_stdout
from dataclasses import dataclass, replace
from pathlib import Path
from types import ModuleType
from typing import Any

from nomad_testkit.amis.recipe import Recipe
from nomad_testkit.baseline.record_files import read_record
from nomad_testkit.errors import SettingsError, UsageError
from nomad_testkit.nightly.request import Places, Request
from nomad_testkit.results.acceptances import Accepted
from nomad_testkit.results.accepted_file import acceptances_in
from nomad_testkit.settings import Settings, refuse_mistakes
lazy from nomad_testkit.jobs.files import check_var_files
lazy from nomad_testkit.jobs.search import job_files
lazy from nomad_testkit.plugin.asking import configuration
lazy from nomad_testkit.plugin.audit_hooks import waivers_of
lazy from nomad_testkit.plugin.session import ini_files_of, load_settings, mistakes_in, row_of
lazy from nomad_testkit.plugin.usage_hooks import no_suite, unknown_marks

SUITE = "nomad_testkit.suite"
_MEANT = {
    "*.tf": "--infrastructure",
    "*.tofu": "--infrastructure",
    "example.toml": "--infrastructure",
    "*.pkr.*": "--template",
    "*.nomad*": "--jobs",
}
"""The option for a directory with such files."""


@dataclass(frozen=True)
class Project:
    """What a repository and the command line say about a night."""

    name: str
    settings: Settings
    places: Places
    recipes: Mapping[str, Recipe]
    """How its AMIs are built, by their names; a single one has the empty name."""
    overrides_example: bool
    """Whether a conftest.py chooses the example."""
    allows_workers: bool
    """Whether the night may choose pytest-xdist's workers."""
    mistakes: Sequence[str] = ()
    """The keys of the ini files that the options have replaced."""
    acceptances: Sequence[Accepted] = ()
    row: str = ""
    """The name of the further example that these settings are for; empty for the first."""
    needs_terminal: bool = False
    """Whether pytest may wait for the user, or was told to print at once."""
    ini_files: Sequence[Path] = ()
    conftests: Sequence[Path] = ()
    plugins: Sequence[Path] = ()
    """The files of its other plugins for pytest."""

    @property
    def has_template(self) -> bool:
        """Whether the project builds its own AMIs."""
        return any(recipe.template for recipe in self.recipes.values())

    def require_subject(self) -> None:
        """Raise UsageError if no setting names anything to test: the bundled cluster would pass in its place."""
        settings = self.settings
        names_amis = self.has_template or settings.ami or settings.amis
        if not (names_amis or settings.example or self.overrides_example or settings.jobs or settings.tests):
            raise UsageError(
                f"no setting in {Path.cwd()} names anything to test; change to your project's directory, "
                "run `nomad-testkit init` there, or pass --infrastructure, --template or --jobs"
            )


def read_project(request: Request) -> Project:
    """Read the settings as the suites' session will. Raise UsageError."""
    name = request.kept_name()
    config = _configuration(request)
    # The lazy imports of the plugin come after pytest has loaded it.
    settings = load_settings(config)
    _refuse_directories(config)
    # Wrong ones are refused before the build.
    refuse_mistakes([*mistakes_in(config), *_unknown_suites(request, config, settings)])
    check_var_files(settings.job_var_file, job_files(settings.jobs))
    waivers_of(config)
    if settings.baseline and settings.baseline.exists():
        read_record(settings.baseline)
    for moot in ("attach", "keep"):
        if getattr(settings, moot):
            raise UsageError(f"{settings.source(moot)}: a nightly run deploys and destroys its clusters; leave it out")
    conftests = [plugin for file, plugin in config.pluginmanager.list_name_plugin() if file.endswith("conftest.py")]
    places = Places.within(settings.artifacts, settings.report, _chosen_junit(request, config))
    recipes = Recipe.every(ini_files_of(config))
    inputs = [*settings.var_file, *settings.job_var_file, *(file for one in recipes.values() for file in one.var_files)]
    if settings.baseline:
        inputs.append(settings.baseline)
    places = replace(places, inputs=frozenset(file.resolve() for file in inputs))
    if request.base is not None and not row_of(config):  # a row's places are below the first example's
        places = places.for_review()
    return Project(
        name=name,
        settings=settings,
        places=places,
        recipes=recipes,
        overrides_example=any(hasattr(conftest, "nomad_example") for conftest in conftests),
        acceptances=acceptances_in(Path.cwd(), settings, row_of(config)),
        row=row_of(config),
        needs_terminal=_needs_terminal(config, settings),
        ini_files=[file for file in ini_files_of(config).files if file.is_file()],
        conftests=[Path(conftest.__file__) for conftest in conftests],
        plugins=_own_plugins(config),
        allows_workers=_allows_workers(config, settings),
        mistakes=[*ini_files_of(config).set_aside],
    )


def _unknown_suites(request: Request, config: Any, settings: Settings) -> list[str]:
    """Report the names of --suite that are neither markers nor marks in the project's own tests."""
    if not (unknown := list(unknown_marks(request.suites, config))):
        return []
    files = [file for path in settings.tests for file in (path, *path.rglob("*.py")) if file.is_file()]
    used = {name for file in files for name in re.findall(r"\bmark\.(\w+)", file.read_text(errors="replace"))}
    return [f"option --suite: {no_suite(name)}" for name in unknown if name not in used]


def _own_plugins(config: Any) -> list[Path]:
    """List all but pytest's, ours, and those of installed packages that override none of our fixtures."""
    installed = [plugin for plugin, _ in config.pluginmanager.list_plugin_distinfo()]
    packages = {plugin.__name__.partition(".")[0] for plugin in installed if isinstance(plugin, ModuleType)}
    files = []
    for plugin in config.pluginmanager.get_plugins():
        if not isinstance(plugin, ModuleType) or not plugin.__file__ or plugin.__file__.endswith("conftest.py"):
            continue
        file, package = Path(plugin.__file__), plugin.__name__.partition(".")[0]
        is_library = package in packages and not {"site-packages", "dist-packages"}.isdisjoint(file.parts)
        overrides = any(name.startswith("nomad_") for name in vars(plugin))
        if package not in ("_pytest", "nomad_testkit") and (overrides or not is_library):
            files.append(file)
    return sorted(files)


def _refuse_directories(config: Any) -> None:
    """Refuse `nightly DIRECTORY`, as one would call `up`: pytest would only look for tests in that directory."""
    for name in config.args:
        if name == SUITE or not os.path.isdir(name):  # noqa: PTH112 - never raises
            continue
        folder = Path(name)
        meant = next((option for pattern, option in _MEANT.items() if any(folder.glob(pattern))), "")
        if meant:
            raise UsageError(f"{name} would only be searched for tests; did you mean {meant} {name}?")
        if not any(folder.rglob("*.py")) or (_has_settings(folder) and not folder.samefile(config.rootpath)):
            raise UsageError(f"{name} would only be searched for tests; to test the project there, `cd {name}` first")


def _has_settings(folder: Path) -> bool:
    return any((folder / name).exists() for name in ("pytest.ini", "nomad-testkit.ini"))


def _configuration(request: Request) -> Any:
    """Return pytest's configuration. Its complaints become part of the error, since a report has no "above"."""
    said = io.StringIO()
    try:
        with redirect_stdout(said), redirect_stderr(said):
            config = configuration("--pyargs", SUITE, *request.session_options())
    except SettingsError as error:
        words = [line for line in said.getvalue().splitlines() if not line.startswith("ERROR: usage:")]
        raise SettingsError("\n".join(["pytest cannot use its configuration:", *words]).strip()) from error
    sys.stderr.write(said.getvalue())
    return config


def _chosen_junit(request: Request, config: Any) -> Path | None:
    if not any(option.startswith("--junit") for option in request.pytest_options) or not config.option.xmlpath:
        return None
    return Path(os.path.expandvars(config.option.xmlpath)).expanduser()


def _allows_workers(config: Any, settings: Settings) -> bool:
    if not config.pluginmanager.has_plugin("xdist") or config.option.numprocesses is not None:
        return False
    if config.option.maxfail:  # the other worker would finish its whole rollout first
        return False
    return not _needs_terminal(config, settings) and config.option.dist == "no"  # workers have no terminal


def _needs_terminal(config: Any, settings: Settings) -> bool:
    debugs = config.getoption("usepdb", False) or config.getoption("trace", False)
    return bool(settings.pause or debugs or config.getoption("capture", "") == "no")
