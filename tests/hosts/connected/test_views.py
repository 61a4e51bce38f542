"""What one does with a connected cluster: look at it, run the harmless tests, and compare it before and after."""

import json
import re
import signal
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from support.labs.plain_agents import Done, Network, call, network, programs, start_nomad

Run = Callable[..., Done]

KILLED = """
import os, signal
from nomad_testkit.checks import AllocationsRunning

def test_that_is_killed(nomad_cluster):
    with nomad_cluster.submitted("bundled:exec", driver="raw_exec") as job:
        nomad_cluster.require(AllocationsRunning(job))
        os.kill(os.getpid(), signal.SIGKILL)
"""


@pytest.fixture(name="inside", scope="module")
def _inside(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Network]:
    with network(tmp_path_factory.mktemp("dev")) as made:
        start_nomad(made)
        yield made


@pytest.fixture(name="run")
def _run(inside: Network, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Run]:
    """Call the command line with the cluster `dev`."""
    monkeypatch.setenv("NOMAD_TESTKIT_STATE", str(tmp_path / "state"))
    monkeypatch.chdir(tmp_path)
    assert call(inside, {}, "connect", "dev").returncode == 0
    yield lambda *arguments: call(inside, {}, *arguments)
    assert "nothing was destroyed" in call(inside, {}, "down", "dev").stdout


def test_the_harmless_tests_pass_and_leave_nothing(inside: Network, run: Run) -> None:
    suite = ["--pyargs", "nomad_testkit.suite", "-m", "connected", "--nomad-attach", "dev", "--nomad-report", "r.html"]
    done = inside.run(sys.executable, "-m", "pytest", *suite, check=False)
    assert " 4 passed, 8 skipped" in done.stdout, done.stdout
    assert "UnitsActive; needs SSH" in done.stdout
    assert "<html" in Path("r.html").read_text()
    assert json.loads(run("job", "status", "--json").stdout) == {"jobs": []}


def test_the_audit_and_its_tests_agree(inside: Network, run: Run) -> None:
    found = json.loads(run("audit", "--json").stdout)
    suite = ["--pyargs", "nomad_testkit.suite", "-m", "audit", "--nomad-attach", "dev", "--nomad-audit-strict", "-v"]
    printed = inside.run(sys.executable, "-m", "pytest", *suite, check=False).stdout
    outcomes = dict.fromkeys(found["passed"], "PASSED")
    outcomes |= {one["rule"]: "SKIPPED" for one in found["not_checked"]}
    outcomes |= {one["rule"]: "FAILED" for one in found["findings"]}
    assert set(outcomes.values()) == {"PASSED", "SKIPPED", "FAILED"}  # a development agent, without SSH
    assert dict(re.findall(r"test_rule\[([\w-]+)\] ([A-Z]+)", printed)) == outcomes


def test_the_job_of_a_killed_test_is_named_with_what_removes_it(inside: Network, run: Run) -> None:
    Path("test_killed.py").write_text(KILLED)
    done = inside.run(sys.executable, "-m", "pytest", "test_killed.py", "--nomad-attach", "dev", check=False)
    assert done.returncode in (-signal.SIGKILL, 128 + signal.SIGKILL), done.stdout
    (told,) = json.loads(run("status", "--json").stdout)["runs"][0]["left_jobs"]
    remedy = told.split("`")[1].split()
    assert remedy[0] == "nomad"
    inside.run(programs()["nomad"], *remedy[1:])
    assert json.loads(run("check", "--json").stdout)["left_jobs"] == []


def test_its_state_is_shown_and_compared_with_that_before(inside: Network, run: Run) -> None:
    status = run("status")
    assert (status.returncode, "nomad server leader, nomad client ready" in status.stdout) == (0, True), status
    host = json.loads(run("status", "--json").stdout)["runs"][0]["hosts"][0]["name"]
    assert "Machine    not looked at: needs SSH" in run("describe", host).stdout
    assert "Node registered" in run("events").stdout
    assert run("logs", host).returncode == 0

    Path("before.json").write_text(run("check", "--json").stdout)
    assert run("check", "--against", "before.json").returncode == 0
    nomad = programs()["nomad"]
    inside.run(nomad, "node", "eligibility", "-self", "-disable")
    after = run("check", "--against", "before.json", "--within", "0")
    assert after.returncode == 1
    assert "1 of 9 checks that held in before.json failed; nodes-ready: 0 nodes are ready" in after.stdout
    inside.run(nomad, "node", "eligibility", "-self", "-enable")
