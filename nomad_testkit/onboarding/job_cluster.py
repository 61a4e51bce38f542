"""The settings and the declared cluster of a repository that has jobs, and no hosts on AWS."""

import os
from contextlib import suppress
from pathlib import Path

from nomad_testkit.errors import TestkitError
from nomad_testkit.events import Progress
from nomad_testkit.examples.declared import DRIVERS, DeclaredClient, DeclaredCluster
from nomad_testkit.examples.example import Example
from nomad_testkit.examples.folders import FILE
from nomad_testkit.jobs.declaring import declare
from nomad_testkit.modules.bundle import examples_dir
from nomad_testkit.onboarding.repository.clusters import find_clusters, may_start_hosts
from nomad_testkit.onboarding.repository.files import folders, ini_path, text_of
from nomad_testkit.onboarding.repository.parsed_jobs import find_nomad, parsed_jobs
from nomad_testkit.onboarding.repository.settings import RepositorySettings
from nomad_testkit.onboarding.repository.templates import find_templates
from nomad_testkit.settings import Settings
from nomad_testkit.settings.ini_files import OWN_INI, IniFiles, pytest_file, read_keys
from nomad_testkit.words import counted

FOLDER = "my-cluster"
_HEADER = (
    "# Our cluster, as the scheduler sees it. `nomad-testkit init` has written what our job files asked for.",
    "# A job that fits none of these clients fails its test, so keep them true of production.",
    "# cpu is in MHz, and memory in MiB. Host volumes are empty directories.",
)
_WITHOUT_NOMAD = DeclaredCluster({"dc1": DeclaredClient(drivers=DRIVERS)}, docker=True)


def settings_for_jobs(root: Path, progress: Progress) -> RepositorySettings | None:
    """Return None for a repository without jobs, and for one that has a cluster or an AMI to test them on."""
    if _has_own_settings(root) or _has_hosts(root):
        return None
    found = RepositorySettings(root)
    found.add_jobs(are_all_it_has=True)
    if not found.jobs:
        return None
    settings = found.read()[1]
    found.example = f"./{FOLDER}"
    if not os.path.lexists(root / FOLDER / FILE):
        _declare(found, root / FOLDER, settings, progress)
    found.lines = [
        "# The clients that the jobs run on.",
        f"nomad_infrastructure = {found.example}",
        *found.lines,
        "# How long a service has to stay healthy. Each review takes that much longer.",
        "nomad_job_settle_time = 10s",
        "# Set the versions that you run.",
        f"# nomad_nomad_version = {settings.nomad_version}",
        f"# nomad_consul_version = {settings.consul_version}",
        "# Jobs do real work with whatever they can reach. Their images are pulled also without this.",
        "# nomad_egress = true",
    ]
    found.notes += [
        f"the test runs Nomad {settings.nomad_version}; for your own version, set nomad_nomad_version in the settings",
        "the jobs cannot reach the internet, unless you set nomad_egress",
    ]
    return found


def declare_anew(found: RepositorySettings, file: Path, progress: Progress) -> None:
    """Declare the cluster that an ini file names, if it was deleted. A mistyped path is left as an obstacle."""
    folder = _missing_cluster(file)
    if not (folder and found.jobs and folder.is_relative_to(found.root)) or _has_hosts(found.root):
        return
    with suppress(TestkitError, OSError):  # it is listed as an obstacle
        if not any((one / FILE).exists() for one in folders(found.root)):
            _declare(found, folder, IniFiles.find(found.root).settings({}, os.environ, skip=["example"]), progress)


def names_declared_cluster(file: Path) -> bool:
    """Return whether an ini file's infrastructure is a declared cluster, or a deleted one. Raise SettingsError."""
    named = (read_keys(file) or {}).get("nomad_infrastructure")
    return bool(named) and (is_declared(file.parent / str(named)) or _missing_cluster(file) is not None)


def _declare(found: RepositorySettings, folder: Path, settings: Settings, progress: Progress) -> None:
    nomad, jobs = find_nomad(settings.nomad_version, settings.nomad_binary, progress), []
    if isinstance(nomad, Path):
        progress("reading the jobs with Nomad's parser")
        jobs = [job for _, job in parsed_jobs(nomad, settings) if not isinstance(job, str)]
    declared = declare(jobs, None, settings.nomad_version) if isinstance(nomad, Path) else _WITHOUT_NOMAD
    found.files[folder / FILE] = "\n".join([*_HEADER, *declared.lines(), ""])
    clients = counted(sum(client.count for client in declared.clients.values()), "client")
    place = ini_path(folder / FILE, found.root)
    found.notes.append(f"{place} declares {clients} for these jobs; check it against your cluster, and commit it")


def is_declared(folder: Path) -> bool:
    """Return whether a directory has a declared cluster, or an example.toml that cannot be read."""
    if not os.path.isfile(folder / FILE):  # noqa: PTH113 - never raises
        return False
    with suppress(TestkitError):
        return Example.load(folder).declared is not None
    return True  # its error is then listed as an obstacle


def _missing_cluster(file: Path) -> Path | None:
    """Return the directory that an ini file names as its infrastructure, if it is missing or empty."""
    named = str((read_keys(file) or {}).get("nomad_infrastructure") or "")
    folder = Path(os.path.normpath(file.parent.resolve() / named))
    is_bundled = "/" not in named and os.path.lexists(examples_dir() / named)
    return None if is_bundled or _has_content(folder) else folder


def _has_content(path: Path) -> bool:
    """Return whether anything but an empty directory is at a path."""
    try:
        return any(not one.name.startswith(".") for one in path.iterdir())
    except OSError:
        return os.path.lexists(path)


def _has_hosts(root: Path) -> bool:
    return any(map(may_start_hosts, find_clusters(root))) or bool(find_templates(root, root))


def _has_own_settings(root: Path) -> bool:
    """Return whether the repository says already how its jobs are tested."""
    file = pytest_file(root)
    if file and not {"nomad_jobs", "nomad_infrastructure", "nomad_example"}.isdisjoint(read_keys(file) or {}):
        return True
    has_example = _has_content(root / FOLDER) and not is_declared(root / FOLDER)
    return has_example or os.path.lexists(root / OWN_INI) or _chooses_example(root)


def _chooses_example(root: Path) -> bool:
    with suppress(OSError):
        return "nomad_example" in text_of(root / "conftest.py")
    return False
