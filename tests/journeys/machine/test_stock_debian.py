"""The main job on machines like users': stock Debian, with systemd as its init and only cgroups v2."""

import tempfile
from pathlib import Path

from support.labs.stock_machine import KERNEL_PACKAGES, add_job, booted, install_debian, passed_job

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


def run_on(release: str, job: str) -> None:
    """Run a script on a new machine that has this checkout and the cache."""
    # Not in /tmp, which is in memory on newer Debian machines.
    with tempfile.TemporaryDirectory(prefix="stock-machine-", dir="/var/tmp") as name:
        root = Path(name, "root")
        install_debian(release, root, *KERNEL_PACKAGES, install=Path(__file__).with_name("install.sh"))
        add_job(root, BEGINNING + job)
        passed_job(booted(root))


def test_the_main_job() -> None:
    run_on("trixie", MAIN_JOB.format(options=""))


def test_small_clusters_on_an_older_kernel() -> None:
    """Debian 12's kernel cannot give hosts their own user ids."""
    run_on("bookworm", MAIN_JOB.format(options="--nomad-servers 1 --nomad-clients 1") + BY_HAND)
