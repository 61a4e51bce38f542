"""Clusters and an AMI that an earlier release left up: this release shows them, takes them down, and loses no AMI."""

import json
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from support.archive.earlier_releases import ARCHIVE, LAST_RELEASE, RELEASES, Release, installed, releases_with
from support.archive.release_states import ACCEPTANCES, check_out, copy_files, turn_red
from support.labs.plain_agents import PlainCluster, call, network
from support.labs.tutorial import with_opentofu, write_tutorial

SMALL = ("--servers", "1", "--timeout", "600")
ATTACHED = """
def test_leader(nomad_cluster):
    assert nomad_cluster.servers[0].nomad.leader()
"""


@pytest.fixture(scope="module", params=RELEASES, ids=lambda release: "last" if release == LAST_RELEASE else release)
def earlier(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Release:
    """Each earlier release."""
    return installed(request.param, tmp_path_factory.mktemp(f"release-{request.param}"))


@pytest.fixture(scope="module")
def today(earlier: Release) -> Release:
    """This release, with the state folder of the earlier one."""
    return Release(Path(sys.executable).parent, earlier.folder, earlier.environment)


@pytest.fixture(scope="module")
def kept(earlier: Release, today: Release) -> Iterator[str]:
    """A cluster that the earlier release has left up."""
    earlier.kit("up", "nomad-consul-colocated-cluster", "--name", "kept", "--clients", "1", *SMALL)
    yield "kept"
    today.kit("sweep")
    assert today.kit("cloud", "list").startswith("no embedded EC2 is up")


@pytest.fixture(scope="module")
def ami(earlier: Release, kept: str) -> str:
    """An AMI that the earlier release has built, in an embedded EC2 of its own."""
    return earlier.kit("ami", "build").strip()


def test_a_cluster_is_shown_and_from_0_10_on_used(earlier: Release, today: Release, kept: str) -> None:
    (run,) = json.loads(today.kit("status", kept, "--json"))["runs"]
    assert (run["state"], run["down"], len(run["hosts"])) == ("up", [], 2)
    if re.search(r"\b0\.\d\.\d", earlier.kit("--version")):
        today.kit("check", "--name", kept, exits=2)
        return
    today.kit("check", "--name", kept)
    assert today.kit("ssh", "--name", kept, "servers-0", "hostname").startswith("ip-172-31-")
    (today.folder / "test_attached.py").write_text(ATTACHED)
    assert "1 passed" in today.run("pytest", "-p", "no:cacheprovider", "--nomad-attach", kept, "test_attached.py")


def test_an_ami_is_deployed_from_and_kept(earlier: Release, today: Release, ami: str) -> None:
    assert f"{ami}  " in today.kit("ami", "list")
    today.kit("up", "nomad-consul-colocated-cluster", "--name", "copy", "--ami", ami, "--clients", "0", *SMALL)
    today.kit("down", "copy")
    for release in (earlier, today):
        (line,) = [line for line in release.kit("ami", "list").splitlines() if line.startswith(ami)]
        assert "available" in line
    today.kit("ami", "delete", ami)


def test_a_cluster_is_taken_down(today: Release, kept: str) -> None:
    assert "is destroyed: " in today.kit("down", kept)
    assert today.kit("cloud", "list").startswith("no embedded EC2 is up")


@pytest.mark.parametrize("release", releases_with("connected"))
def test_a_connected_cluster_is_used_and_forgotten(release: str, tmp_path: Path) -> None:
    """With ACLs and mutual TLS, so that the stored connection has to get the token and the certificates."""
    earlier = installed(release, tmp_path)
    test = earlier.folder / "test_attached.py"
    test.write_text(ATTACHED)
    with network(tmp_path) as inside:
        cluster = PlainCluster(inside)
        state = {"NOMAD_TESTKIT_STATE": earlier.environment["NOMAD_TESTKIT_STATE"]}
        env = {**cluster.environment, **state, "NOMAD_TOKEN": cluster.reader}
        inside.run(str(earlier.programs / "nomad-testkit"), "connect", "prod", "--servers", "3", env=env)
        checked = call(inside, env, "check", "--json")
        assert checked.returncode == 0, checked.stdout + checked.stderr
        not_ok = [check["name"] for check in json.loads(checked.stdout)["checks"] if check["verdict"] != "ok"]
        assert not_ok == ["units-active"]  # it needs SSH
        (run,) = json.loads(call(inside, env, "status", "--json").stdout)["runs"]
        assert (run["state"], run["down"], len(run["hosts"])) == ("up", [], 5)
        attached = ("-m", "pytest", "-p", "no:cacheprovider", "--nomad-attach", "prod", str(test))
        assert "1 passed" in inside.run(sys.executable, *attached, env=env).stdout
        assert "nothing was destroyed" in call(inside, env, "down", "prod").stdout


@pytest.mark.parametrize("release", releases_with("night"))
def test_a_night_goes_on_from_the_last_good_one(release: str, tmp_path: Path) -> None:
    earlier = installed(release, tmp_path)
    write_tutorial(earlier.folder)
    environment = {**earlier.environment, **with_opentofu(tmp_path)}
    first, second = (
        json.loads(Release(programs, earlier.folder, environment).kit("nightly", "--json"))
        for programs in (earlier.programs, Path(sys.executable).parent)
    )
    assert (second["releasable"], second["from_amis"].get("default")) == (True, first["ami"])
    assert second["losses"] == []
    assert [line for line in second["not_compared"] if not line.endswith("which did not record that")] == []


@pytest.mark.parametrize("release", releases_with("red-night"))
def test_a_night_passes_with_what_the_earlier_release_has_accepted(release: str, tmp_path: Path) -> None:
    """The earlier release has the last good night, and this one finds the failures of its archived red night."""
    earlier = installed(release, tmp_path)
    tutorial = check_out(ARCHIVE / release / "repositories", earlier.folder)
    environment = {**earlier.environment, **with_opentofu(tmp_path)}

    def night(programs: Path) -> Any:
        return json.loads(Release(programs, tutorial, environment).kit("nightly", "--culprit-time=0", "--json"))

    night(earlier.programs)
    copy_files(ARCHIVE / release / "red-night", tutorial, *ACCEPTANCES)
    turn_red(tutorial)
    verdict = night(Path(sys.executable).parent)
    assert verdict["releasable"]
    assert {one["state"] for one in verdict["acceptances"]} == {"used"}
