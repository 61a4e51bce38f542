"""The main job and a night on machines like users': stock Debian, with systemd as its init and only cgroups v2."""

import tempfile
from pathlib import Path

from opentofu import cli_configuration, get_opentofu, get_provider_mirror
from stock_machine import ENDED, booted, install_machine
from tutorial import write_tutorial

from nomad_testkit.downloads.cache import Cache

CACHE_THERE = Path("/root/.cache/nomad-testkit")
BEGINNING = """\
test "$(cat /proc/1/comm)" = systemd
test "$(findmnt --noheadings --types cgroup,cgroup2 --output FSTYPE)" = cgroup2
"""
MAIN_JOB = """\
cd nomad_testkit
python3 -m nomad_testkit.setup tox -e colocated -- -v {options}
"""
BY_HAND = ".tox/colocated/bin/pytest -s tests/machine/by_hand.py\n"
FIRST_NIGHT = """\
export PATH=$PWD/nomad_testkit/.tox/colocated/bin:$PATH TF_CLI_CONFIG_FILE=$PWD/tofurc
cd tutorial
nomad-testkit doctor --fix
echo nomad-artifacts > .gitignore
git init --quiet --initial-branch main
git add --all
git -c user.name=me -c user.email=me@example.com commit --quiet --message "Add a Nomad cluster"
nomad-testkit nightly -v
grep '"releasable": true' nomad-artifacts/night.json
"""


def run_on(release: str, job: str, home: Path) -> None:
    """Run a script on a new machine that has this checkout, the cache, and the files of `home`."""
    # Not in /tmp, which is in memory on newer Debian machines.
    with tempfile.TemporaryDirectory(prefix="stock-machine-", dir="/var/tmp") as name:
        install = Path(__file__).with_name("install.sh")
        install_machine(release, Path(name), install=install, job=BEGINNING + job, home=home)
        ends = []
        with booted(Path(name)) as console:
            for line in console:
                print(line, flush=True)
                ends += line.split(ENDED)[1:]
    assert ends == [" 0"]


def test_the_main_job(tmp_path: Path) -> None:
    run_on("trixie", MAIN_JOB.format(options=""), tmp_path)


def test_small_clusters_on_an_older_kernel(tmp_path: Path) -> None:
    """Debian 12's kernel cannot give hosts their own user ids."""
    run_on("bookworm", MAIN_JOB.format(options="--nomad-servers 1 --nomad-clients 1") + BY_HAND, tmp_path)


def test_the_tutorials_first_night(tmp_path: Path) -> None:
    write_tutorial(tmp_path / "tutorial")
    get_opentofu(Cache(), print)
    cli_configuration(CACHE_THERE / get_provider_mirror(Cache(), print).relative_to(Cache().root), tmp_path)
    run_on("trixie", FIRST_NIGHT, tmp_path)
