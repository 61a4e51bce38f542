"""`check --against`: what held before a change and does not now."""

import json
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import click
import pytest
from support.cases.verdicts import Scripted
from support.command_line import call, json_answer
from support.fakes.account_run import left_up

from nomad_testkit.checks import CHECKS
from nomad_testkit.cli import check as command
from nomad_testkit.cli.watching import show
from nomad_testkit.cluster.check import NotLookedAt
from nomad_testkit.errors import AgentApiError
from nomad_testkit.wait import Broken, Ok, Pending

Says = Callable[..., None]


@pytest.fixture
def says(monkeypatch: pytest.MonkeyPatch) -> Says:
    """Let checks say what a test wants; one that is not named holds."""

    def set_verdicts(**verdicts: Any) -> None:
        for name in CHECKS:
            check = Scripted(name, [verdicts.get(name.replace("-", "_"), Ok("fine"))])
            monkeypatch.setitem(CHECKS, name, Mock(return_value=check))

    left_up("dev")
    set_verdicts()
    return set_verdicts


@pytest.fixture
def before(says: Says, tmp_path: Path) -> Path:
    """The results of a cluster on which only autopilot was unhealthy."""
    says(autopilot_healthy=Pending("i-1 is no voter"))
    file = tmp_path / "before.json"
    file.write_text(call("check", "--within", "0", "--json").stdout)
    return file


def test_only_what_held_before_counts(before: Path, says: Says) -> None:
    again = call("check", "--against", str(before))
    assert (again.exit_code, again.stderr) == (0, "")  # what did not hold before is not waited for
    assert again.stdout.startswith("all 16 checks that held in before.json hold\n")
    assert "FAILED  autopilot-healthy: i-1 is no voter; it did not hold in before.json either\n" in again.stdout

    says(autopilot_healthy=Broken("i-1 is no voter"), nodes_ready=Pending("2 nodes are ready"))
    after = call("check", "--against", str(before), "--within", "0")
    assert after.exit_code == 1
    head, first, *_ = after.stdout.splitlines()
    assert head == "1 of 16 checks that held in before.json failed; nodes-ready: 2 nodes are ready"
    assert first == "FAILED  nodes-ready: 2 nodes are ready"

    says()
    assert (
        "ok      autopilot-healthy: fine; it did not hold in before.json\n"
        in call("check", "--against", str(before)).stdout
    )


def test_an_unknown_verdict_is_refused(before: Path) -> None:
    before.write_text(before.read_text().replace('"pending"', '"OK"'))
    result = call("check", "--against", str(before))
    assert result.exit_code == 2
    assert f"{before}: found the verdict 'OK' for autopilot-healthy, expected one of ok, pending, " in result.stderr


def test_a_check_that_held_and_that_the_cluster_no_longer_has_is_refused(before: Path, fake: Any) -> None:
    fake(command, all_checks=lambda _: [name for name in CHECKS if name != "leader"])
    result = call("check", "--against", str(before))
    assert (result.exit_code, "cannot be asked for leader, which held" in result.stderr) == (2, True)


def test_scripts_read_both_verdicts_and_the_format(before: Path, says: Says) -> None:
    says(leader=Pending("none"))
    told = json_answer("check", "--against", str(before), "--within", "0", exits=1)
    assert (told["format"], told["holds"]) == (1, False)
    verdicts = {one["name"]: (one["before"], one["verdict"]) for one in told["checks"]}
    assert (verdicts["leader"], verdicts["autopilot-healthy"]) == (("ok", "pending"), ("pending", "ok"))


def test_what_cannot_be_looked_at_is_listed_last_and_fails_only_if_asked_for(before: Path, says: Says) -> None:
    says(units_active=NotLookedAt("SSH"), own_node_ids=NotLookedAt("SSH"))
    result = call("check")
    first, *_, last = result.stdout.splitlines()
    assert (result.exit_code, first) == (0, "15 checks hold; 2 not looked at")
    assert last == "2 of 17 checks not looked at: units-active, own-node-ids; needs SSH"
    assert call("check", "--against", str(before)).exit_code == 1
    alone = call("check", "units-active")
    assert (alone.exit_code, alone.stdout.splitlines()[0]) == (1, "no check could be made from here")
    assert call("check", "leader", "units-active").exit_code == 1
    before.write_text(call("check", "--json").stdout)
    says(units_active=Pending("it crashes"))
    assert "it crashes; it was not looked at in before.json\n" in call("check", "--against", str(before)).stdout


def test_a_watch_outlasts_a_cluster_that_does_not_answer(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(time, "sleep", Mock())
    told: list[str] = []
    monkeypatch.setattr(click, "echo", told.append)
    gone = AgentApiError("nomad", "http://x", None, "refused")
    with pytest.raises(KeyboardInterrupt):
        show(Mock(side_effect=[gone, ("all checks hold", False), KeyboardInterrupt]), watch=True)
    assert told == ["nomad at http://x did not answer: refused", "all checks hold"]
    with pytest.raises(AgentApiError):
        show(Mock(side_effect=gone), watch=False)


def test_a_file_of_release_0_2_with_some_checks_is_read(says: Says, tmp_path: Path) -> None:
    old = tmp_path / "old.json"
    rows = [{"name": name, "verdict": "ok", "wanted": "", "seen": ""} for name in ("leader", "renamed-since")]
    old.write_text(json.dumps({"run_id": "nt-1", "holds": True, "checks": rows, "faults": []}))
    says(nodes_ready=Pending("none"))  # it is not in the file
    result = call("check", "--against", str(old))
    assert result.exit_code == 0
    assert result.stderr == f"{old} also has checks that this cluster cannot be asked for: renamed-since\n"
    refused = call("check", "nodes-ready", "--against", str(old))
    assert refused.exit_code == 2
    assert refused.stderr.endswith("expected a result of nodes-ready, found only leader, renamed-since\n")


@pytest.mark.parametrize(
    ("text", "found"),
    [
        ("", "found an empty file; did that command fail?"),
        ("all 16 checks hold\n", "found no JSON"),
        ('{"runs": [], "other": 1}', "found the keys runs, other"),
        ("[]", "found other JSON"),
        ('{"checks": [{"name": "leader"}]}', "found checks without a name or a verdict"),
        ('{"checks": ["leader"]}', "found checks without a name or a verdict"),
        ('{"checks": [{"name": "leader", "verdict": "pending"}]}', "found none, so there is nothing to compare with"),
        ('{"checks": [{"name": "gone", "verdict": "ok"}]}', "expected a check of this cluster that held, found gone"),
        ('{"format": 2, "release": "9.0", "checks": []}', "install nomad_testkit 9.0 or later, which reads it"),
    ],
)
def test_any_other_file_is_refused(text: str, found: str, says: Says, tmp_path: Path) -> None:
    file = tmp_path / "before.json"
    file.write_text(text)
    result = call("check", "--against", str(file))
    assert result.exit_code == 2, result.output
    assert result.stderr.startswith(f"Error: {file}")
    assert found in result.stderr
