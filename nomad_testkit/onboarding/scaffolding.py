"""Write the files that `init` adds to a repository: settings, a workflow, or an example with a test."""

import os
import shutil
from pathlib import Path

from nomad_testkit.errors import TestkitError, UsageError, near_miss
from nomad_testkit.files.ownership import inherit_owner, user_folder
from nomad_testkit.onboarding.own_requirement import own_requirement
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


def adopt(
    folder: Path, found: RepositorySettings, ci: str | None, configured: Path | None = None
) -> tuple[list[Path], str]:
    """Write the settings and the workflows of a repository; list them, and return the command of its nights.

    If it is `configured` already, only missing workflows are written; without a `ci`, only missing reviews.
    """
    ini = configured or new_ini(folder)
    files = {} if configured else {ini: found.text()}
    files |= {folder / path.relative_to(found.root): text for path, text in found.files.items()}
    options = f" -- -c {OWN_INI}" if ini.name == OWN_INI else ""
    if ci != "none":
        files |= missing_workflows(folder, found, ci, options, is_configured=configured is not None)
    return _write(folder, files) if files else [], NIGHTLY + options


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


def scaffold(folder: Path, example: str, ci: str, found: RepositorySettings | None = None) -> list[Path]:
    """Write all files, with settings for the jobs that were `found`, or none, and list them.

    Raises UsageError if one exists.
    """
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
    return _write(folder, files | _job_settings(folder, found), bundled[example])


def _write(folder: Path, files: dict[Path, str], example: Path | None = None) -> list[Path]:
    """Write some files, a missing requirements.txt and a copy of an example: all of them or none."""
    cluster = folder / "my-cluster"
    if taken := [path for path in (*files, *([cluster] if example else [])) if os.path.lexists(path)]:
        raise UsageError(f"found {', '.join(map(str, taken))}, expected a folder without these; nothing was written")
    written: list[Path] = []
    places = {place.absolute() for path in (cluster, *files) for place in path.parents}
    made = sorted((place for place in places if not place.exists()), reverse=True)
    try:
        user_folder(folder)
        if example:
            written.append(cluster)
            shutil.copytree(example, cluster)
            inherit_owner(cluster, *sorted(cluster.rglob("*")))
        if not os.path.lexists(folder / "requirements.txt"):
            files[folder / "requirements.txt"] = own_requirement().text()
        for path, text in files.items():
            user_folder(path.parent)
            written.append(path)
            path.write_text(text)
            inherit_owner(path)
    except OSError as error:
        for path in written:
            shutil.rmtree(path) if path.is_dir() else path.unlink(missing_ok=True)
        for parent in made:
            if parent.is_dir() and not any(parent.iterdir()):
                parent.rmdir()
        raise TestkitError(f"{folder} cannot be written: {error}; the files written so far were removed") from error
    return sorted(written)
