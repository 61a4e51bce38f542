"""A remedy specifies the setting of the unit that explains a failure, and no other."""

from collections.abc import Callable
from unittest.mock import MagicMock

import pytest

from nomad_testkit.scenarios.basics.remedies import Properties, for_ended_task, for_orphan, for_staying_down
from nomad_testkit.scenarios.basics.supervisors import Supervised
from nomad_testkit.wait import Pending

SOUND = {"Id": "nomad.service", "Restart": "on-failure", "RestartUSec": "2s", "KillMode": "process"}


@pytest.mark.parametrize(
    ("remedy", "unit", "start"),
    [
        (for_ended_task, {"KillMode": "mixed"}, "Set KillMode=process"),
        (for_ended_task, {"RestartUSec": "2min"}, "Lower RestartSec=120"),
        (for_ended_task, {"RestartUSec": "0"}, "Check that whatever starts Nomad"),
        (for_ended_task, {"ExecStopPost": "pkill"}, "Check that the ExecStopPost of nomad.service"),
        (for_orphan, {"ExecStartPre": "rm"}, "Check that the ExecStartPre of nomad.service"),
        (for_staying_down, {"Restart": "no"}, "Set Restart=on-failure"),
        (for_staying_down, {"Result": "start-limit-hit", "StartLimitBurst": "1"}, "Raise StartLimitBurst=1"),
        (for_staying_down, {"RestartPreventExitStatus": "KILL"}, "Remove RestartPreventExitStatus=KILL"),
        (for_staying_down, {"Result": "success"}, "systemd saw no failure"),
        (for_staying_down, {"Result": "exit-code"}, "Read `journalctl"),
    ],
)
def test_a_remedy_rests_on_the_unit(remedy: Callable[[Properties], str], unit: dict[str, str], start: str) -> None:
    assert remedy(SOUND | unit).startswith(start)
    assert "=" not in remedy({})


@pytest.mark.parametrize(
    ("delay", "is_client", "grace", "outcome"),
    [
        ("2s", True, 0, "waits"),
        ("20s", True, 0, "waits"),
        ("2min", True, 0, "fails"),
        ("2min", True, 300, "waits"),
        ("2min", False, 0, "passes"),
        ("1h", False, 0, "fails"),
    ],
)
def test_a_scheduled_restart_is_awaited_only_while_its_outcome_is_open(
    delay: str, is_client: bool, grace: int, outcome: str
) -> None:
    unit = SOUND | {"RestartUSec": delay, "ActiveState": "activating", "SubState": "auto-restart"}
    host, server = MagicMock(**{"survey.return_value": {"nomad": MagicMock(pid=0)}}), MagicMock()
    host.run.return_value.stdout = "\n".join(map("=".join, unit.items()))
    server.nomad.agent.return_value = {"config": {"Server": {"HeartbeatGrace": grace * 10**9}}}
    cluster = MagicMock(nomad_servers=[server], nomad_clients=[host] if is_client else [])
    agent = Supervised(cluster, host, "nomad", 7, "nomad.service")
    seen = agent._respawn_failures(agent._tolerated_absence())
    assert (isinstance(seen, Pending), seen == []) == (outcome == "waits", outcome == "passes")
