"""A cluster whose servers answer while the address that its users have does not."""

import json
import sys
from pathlib import Path

import pytest
from support.eventually import eventually
from support.labs.plain_agents import LOAD_BALANCER, call, kill, network, start_nomad


def test_check_reports_a_dead_load_balancer(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("NOMAD_TESTKIT_STATE", str(tmp_path / "state"))
    env = {"NOMAD_ADDR": "http://127.0.0.9:4646"}
    with network(tmp_path) as made:
        start_nomad(made)
        balancer = made.start(sys.executable, str(LOAD_BALANCER), "127.0.0.9", "4646", "127.0.0.1")
        eventually("the balancer", lambda: call(made, env, "connect", "prod").returncode, lambda code: code == 0)
        assert call(made, env, "check", "entry-answers").returncode == 0
        kill(balancer)
        done = call(made, env, "check", "--within", "0", "--json")
        call(made, env, "down")
    checks = {check["name"]: check for check in json.loads(done.stdout)["checks"]}
    assert (done.returncode, next(iter(checks))) == (1, "entry-answers")
    assert "http://127.0.0.9:4646" in checks["entry-answers"]["seen"]
    assert checks["leader"]["verdict"] == "ok", "the server's own address answers"
