"""Runs whose record a later release has written, or that is damaged: named, never destroyed, and in nobody's way."""

import json
from typing import Any

import pytest
from support.command_line import call, json_answer
from support.fakes.account_run import AccountTarget, left_up

from nomad_testkit.cli.lookup import chosen_run
from nomad_testkit.runs.run import Run

TOO_NEW = "has format 2, expected at most 1; install nomad_testkit 0.9.0 or later, which reads it"


@pytest.mark.parametrize(
    ("facts", "said"),
    [
        ({"format": 2, "release": "0.9.0"}, TOO_NEW),
        ({"hosts": [1]}, "is damaged: "),
        ({"target": "embedded"}, "is damaged: expected a table of the target's facts, found 'embedded'"),
    ],
)
def test_a_record_that_cannot_be_read_is_named_and_in_nobodys_way(
    facts: dict[str, Any], said: str, account: AccountTarget
) -> None:
    later, dev = left_up("later"), left_up("dev")
    path = later.folder / "run.json"
    path.write_text(json.dumps({**json.loads(path.read_text()), **facts}))
    before = path.read_bytes()
    found = {run["name"]: run for run in json_answer("status", exits=1)["runs"]}
    assert (found["later"]["state"], found["dev"]["state"]) == ("unreadable", "up")
    assert f"{path} {said}" in found["later"]["meaning"]
    for command in ("down later", "ssh --name later servers-0 true", "env --name later"):
        result = call(*command.split())
        assert result.exit_code != 0
        assert said in result.stderr
        assert "Traceback" not in result.output
    assert chosen_run(None) == dev  # the only one that can be meant
    assert call("down", "dev").exit_code == 0
    assert account.ended == 0  # `later` is in the same target
    assert Run.every() == [later]
    assert path.read_bytes() == before
