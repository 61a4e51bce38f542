"""Write the files that `init` adds to a repository: settings, a workflow, or an example with a test."""

import os
from collections.abc import Iterable
from pathlib import Path

from nomad_testkit.errors import UsageError, near_miss
from nomad_testkit.onboarding.ci.layout import Layout
from nomad_testkit.onboarding.ci.requirements import installing_workflows, why_not_installable
from nomad_testkit.onboarding.job_cluster import FOLDER
from nomad_testkit.onboarding.new_files import NewFiles
from nomad_testkit.onboarding.own_requirement import FILE, own_requirement
from nomad_testkit.onboarding.repository.settings import RepositorySettings
from nomad_testkit.onboarding.workflows import NIGHTLY, missing_workflows, own_tests_workflow
from nomad_testkit.settings.ini_files import OWN_INI, pytest_file, read_keys
lazy from nomad_testkit.examples.example import Example
lazy from nomad_testkit.modules.bundle import examples_dir

_SIZES = "num_servers=1, num_clients=2"
"""What the bundled conftest.py changes of an example whose servers run both agents."""


def new_ini(folder: Path) -> Path:
    """Return the file for new settings. A pytest.ini would hide the repository's own configuration of pytest."""
    return folder / (OWN_INI if pytest_file(folder) else "pytest.ini")


def adopt(new: NewFiles, found: RepositorySettings, ci: str | None, configured: Path | None = None) -> str:
    """Write the settings and the workflows of a repository, and return the command of its nights.

    If it is `configured` already, only missing workflows are written; without a `ci`, only missing reviews.
    """
    folder = new.folder
    ini = configured or new_ini(folder)
    files = {folder / path.relative_to(found.root): text for path, text in found.files.items()}
    if not configured:
        files[ini] = found.text()
    options = f" -- -c {OWN_INI}" if ini.name == OWN_INI else ""
    if ci != "none":
        files |= missing_workflows(folder, found, ci, options, is_configured=configured is not None)
    _refuse_existing(files)
    for path, text in files.items():
        new.write(path, text)
    _add_requirement(new, found, is_first=not configured)
    return NIGHTLY + options


def _job_settings(folder: Path, found: RepositorySettings) -> dict[Path, str]:
    """Return the ini file for a repository that has jobs but no cluster, unless it has settings already."""
    if not found.jobs:
        return {}
    configured = pytest_file(folder)
    if os.path.lexists(folder / OWN_INI) or (configured and "nomad_jobs" in (read_keys(configured) or {})):
        found.notes.append("the repository has settings already, which apply instead of these")
        return {}
    found.notes.append("`pytest --pyargs nomad_testkit.suite -m colocated` runs these jobs")
    return {folder / OWN_INI: found.text()}


def scaffold(new: NewFiles, example: str, ci: str, found: RepositorySettings | None = None) -> None:
    """Write an example and its tests, with settings for the jobs that were `found`. Raises UsageError if one exists."""
    folder = new.folder
    bundled = {path.parent.name: path.parent for path in examples_dir().glob("*/example.toml")}
    if example not in bundled:
        raise UsageError(f"--example: there is no bundled example {example!r}; {near_miss(example, bundled)}")
    roles, own = Example.load(example).roles, examples_dir() / "own-tests"
    conftest = (own / "conftest.py").read_text()
    if roles.topology == "separate":
        conftest = conftest.replace(_SIZES, "num_consul_servers=1, num_nomad_servers=1, num_nomad_clients=2")
    test = "test_cluster.py" if "nomad" in roles.agents else "test_consul.py"
    files = {folder / "conftest.py": conftest, folder / "test_cluster.py": (own / test).read_text()}
    found = found or RepositorySettings(folder)
    if ci != "none":
        files |= own_tests_workflow(folder, found, ci)
    files |= _job_settings(folder, found)
    _refuse_existing([*files, folder / FOLDER])
    for file in filter(Path.is_file, sorted(bundled[example].rglob("*"))):
        mode = 0o777 if os.access(file, os.X_OK) else 0o666
        new.write(folder / FOLDER / file.relative_to(bundled[example]), file.read_bytes(), mode)
    for path, text in files.items():
        new.write(path, text)
    _add_requirement(new, found, is_first=True)


def _refuse_existing(paths: Iterable[Path]) -> None:
    if taken := list(filter(os.path.lexists, paths)):
        raise UsageError(f"found {', '.join(map(str, taken))}, expected a folder without these; nothing was written")


def _add_requirement(new: NewFiles, found: RepositorySettings, *, is_first: bool) -> None:
    """Write a missing requirements.txt, and the wheel that it names, or that the remedy for an existing one names."""
    layout, is_missing = Layout.of(new.folder), not os.path.lexists(new.folder / FILE)
    if not (is_first and is_missing) and not (installing_workflows(layout) and why_not_installable(layout)):
        return
    requirement = own_requirement()
    if requirement.wheel and not os.path.lexists(new.folder / requirement.line):
        new.write(new.folder / requirement.line, requirement.wheel)
        found.notes.append(f"{requirement.line} is this copy of nomad-testkit, for CI to install; commit it")
    if is_missing:
        new.write(new.folder / FILE, requirement.text())
