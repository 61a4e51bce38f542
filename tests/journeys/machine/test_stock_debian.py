"""The main job on machines like users': stock Debian, with systemd as its init and only cgroups v2."""

import tempfile
from pathlib import Path

from support.labs.stock_machine import KERNEL_PACKAGES, add_job, booted, install_debian, passed_job

from nomad_testkit import Example
from nomad_testkit.settings import Settings
from nomad_testkit.targets.embedded.target import EmbeddedTarget

BEGINNING = """\
set -x
test "$(cat /proc/1/comm)" = systemd
test "$(findmnt --noheadings --types cgroup,cgroup2 --output FSTYPE)" = cgroup2
"""
MAIN_JOB = """\
cd nomad_testkit
python3 -m nomad_testkit.setup tox -e colocated -- -v {options}
"""
BY_HAND = ".tox/colocated/bin/pytest -s tests/journeys/machine/by_hand.py\n"
WITH_DOCKER = """\
cd nomad_testkit
.tox/colocated/bin/pytest -sv tests/journeys/machine/with_docker.py
"""


def run_on(release: str, job: str, *packages: str) -> None:
    """Run a script on a new machine that has this checkout and the cache."""
    # Not in /tmp, which is in memory on newer Debian machines.
    with tempfile.TemporaryDirectory(prefix="stock-machine-", dir="/var/tmp") as name:
        root = Path(name, "root")
        install_debian(release, root, *KERNEL_PACKAGES, *packages, install=Path(__file__).with_name("install.sh"))
        add_job(root, BEGINNING + job)
        passed_job(booted(root))


def test_the_main_job() -> None:
    run_on("trixie", MAIN_JOB.format(options=""))


def test_small_clusters_on_an_older_kernel() -> None:
    """Debian 12's kernel cannot give hosts their own user ids."""
    run_on("bookworm", MAIN_JOB.format(options="--nomad-servers 1 --nomad-clients 1") + BY_HAND)


def test_a_docker_job_in_a_bridge_network() -> None:
    # The machine has no network, so the cache has to bring the AMI with Docker.
    with EmbeddedTarget.open(Settings(), progress=print) as target:
        target.own_image_for(Example.load("nomad-consul-docker-cluster"))
    run_on("trixie", WITH_DOCKER, "busybox-static", "skopeo")
