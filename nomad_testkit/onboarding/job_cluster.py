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
from nomad_testkit.onboarding.repository.clusters import find_clusters, may_start_hosts
from nomad_testkit.onboarding.repository.files import text_of
from nomad_testkit.onboarding.repository.parsed_jobs import find_nomad, parsed_jobs
from nomad_testkit.onboarding.repository.settings import RepositorySettings
from nomad_testkit.onboarding.repository.templates import find_templates
from nomad_testkit.settings.ini_files import OWN_INI, pytest_file, read_keys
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
    if _has_own_settings(root) or any(map(may_start_hosts, find_clusters(root))) or find_templates(root, root):
        return None
    found = RepositorySettings(root)
    found.add_jobs()
    if not found.jobs:
        return None
    settings = found.read()[1]
    nomad, jobs = find_nomad(settings.nomad_version, settings.nomad_binary, progress), []
    if isinstance(nomad, Path):
        progress("reading the jobs with Nomad's parser")
        jobs = [job for _, job in parsed_jobs(nomad, settings) if not isinstance(job, str)]
    declared = declare(jobs) if isinstance(nomad, Path) else _WITHOUT_NOMAD
    found.example = f"./{FOLDER}"
    found.files[root / FOLDER / FILE] = "\n".join([*_HEADER, *declared.lines(), ""])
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
    clients = counted(sum(client.count for client in declared.clients.values()), "client")
    found.notes += [
        f"{found.example}/{FILE} declares {clients} for these jobs; check it against your cluster, and commit it",
        f"the test runs Nomad {settings.nomad_version}; for your own version, set nomad_nomad_version in the settings",
        "the jobs cannot reach the internet, unless you set nomad_egress",
    ]
    return found


def names_declared_cluster(file: Path) -> bool:
    """Return whether the infrastructure of an ini file is a declared cluster. Raise SettingsError."""
    named = (read_keys(file) or {}).get("nomad_infrastructure")
    if not named or not os.path.isfile(file.parent / str(named) / FILE):  # noqa: PTH113 - never raises
        return False
    with suppress(TestkitError):
        return Example.load(file.parent / str(named)).declared is not None
    return True  # its error is then listed as an obstacle


def _has_own_settings(root: Path) -> bool:
    """Return whether the repository says already how its jobs are tested."""
    file = pytest_file(root)
    if file and not {"nomad_jobs", "nomad_infrastructure", "nomad_example"}.isdisjoint(read_keys(file) or {}):
        return True
    return any(os.path.lexists(root / name) for name in (OWN_INI, FOLDER)) or _chooses_example(root)


def _chooses_example(root: Path) -> bool:
    with suppress(OSError):
        return "nomad_example" in text_of(root / "conftest.py")
    return False
