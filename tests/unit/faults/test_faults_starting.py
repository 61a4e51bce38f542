"""A fault may follow the repair of another one at once, while the agent is still starting."""

import time
from collections.abc import Sequence
from functools import partial
from typing import Any

import pytest
from support.fakes.fake_clock import Clock
from support.fakes.recording_host import RecordingHost
from support.labs.fault_lab import cluster_of, refused

from nomad_testkit.cluster.host import UnitState
from nomad_testkit.faults import Faults
from nomad_testkit.faults.repairs import Repairs
from nomad_testkit.slips import collected_blocks
from nomad_testkit.wait import wait_until


def unit(active: str, sub: str, restarts: int = 0, seconds: float | None = None) -> UnitState:
    return UnitState("consul", active, sub, "success", 0, restarts, seconds)


RUNNING, JOINING = unit("active", "running", seconds=0.1), unit("activating", "start")
PREPARING, DEAD = unit("activating", "start-pre"), unit("inactive", "dead")
CRASHED = unit("activating", "auto-restart")
JOB, BOOTING = {"systemctl show -p Job": "Job=71\n"}, {"systemctl is-system-running": "starting\n"}


class ChangingHost(RecordingHost):
    """A host whose Consul unit is in the next state at each look, and stays in the last one."""

    def __init__(self, states: Sequence[UnitState], answers: dict[str, str]) -> None:
        super().__init__(1, "servers")
        self.states, self.answers = list(states), answers

    def unit_state(self, unit: str) -> UnitState:
        if "consul" not in unit:
            return RUNNING
        state = self.states.pop(0) if len(self.states) > 1 else self.states[0]
        self.commands.append(f"saw {state}")
        return state


@pytest.fixture(autouse=True)
def _no_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    def quick(*what: Any, deadline: Any, **how: Any) -> Any:
        clock = Clock()
        return partial(wait_until, sleep=clock.sleep)(*what, deadline=deadline.after(5, clock=clock), **how)

    monkeypatch.setattr("nomad_testkit.faults.agents.wait_until", quick)


STARTING = {
    "has not joined its cluster yet": ([JOINING], {}),
    "runs ExecStartPre": ([PREPARING, PREPARING, RUNNING], {}),
    "waits for another unit": ([DEAD, DEAD, JOINING], JOB),
    "waits for the user data": ([DEAD, DEAD, RUNNING], BOOTING),
    "is restarted": ([unit("deactivating", "stop-sigterm"), RUNNING], JOB),
    "is respawned": ([CRASHED, unit("active", "running", 1, 0.1), unit("active", "running", 1, 9)], {}),
}


@pytest.mark.parametrize("name", STARTING)
@collected_blocks()  # the fault is not entered
def test_an_agent_that_is_starting_is_stopped_once_it_has_a_process(name: str) -> None:
    states, answers = STARTING[name]
    host = ChangingHost(states, answers)
    Faults(cluster_of([host])).stop("consul", host)._make(Repairs())
    assert host.commands[-1].startswith("systemctl stop consul")
    assert host.commands[-2] == f"saw {states[-1]}"


NOT_STARTING = {
    "stopped": ([DEAD], r"consul is inactive \(dead\)"),
    "failed": ([unit("failed", "failed")], "consul is failed"),
    "fails to start": ([PREPARING, unit("failed", "failed")], "consul is failed"),
    "never starts": ([PREPARING], r"consul is activating \(start-pre\)"),
    "crashes again": ([CRASHED, unit("active", "running", 1, 0.1), unit("activating", "auto-restart", 1)], "crash"),
    "crashes before it joins": ([unit("activating", "start", 3), unit("activating", "start", 4)], "crash"),
}


@pytest.mark.parametrize("name", NOT_STARTING)
def test_an_agent_that_does_not_start_is_refused(name: str) -> None:
    states, said = NOT_STARTING[name]
    host = ChangingHost(states, {})
    refused(Faults(cluster_of([host])).stop("consul", host), f"{said}.*; only a running agent can be stopped")
    assert not any(line.startswith("systemctl stop") for line in host.commands)


def test_a_disk_is_replaced_once_a_starting_agent_has_a_process() -> None:
    host = ChangingHost([PREPARING, PREPARING, JOINING], {"stat -f": f"{2**30} 4096\n", "du -sx": "1 /data\n"})
    host.has_agent("consul", pid=7)
    refused(Faults(cluster_of([host])).fill_disk(host, "/data"), "still free")
    asked = next(number for number, line in enumerate(host.commands) if "/fd" in line)
    assert f"saw {JOINING}" in host.commands[:asked]


@collected_blocks()  # the fault is not entered
def test_a_time_daemon_that_is_starting_is_stopped_too() -> None:
    states = "activating\n" + "inactive\n" * 4 + "active\n"
    answers = {"systemd-detect-virt": "none\n", "date +%s.%N": f"{time.time()}\n", "systemctl is-active": states}
    host = ChangingHost([RUNNING], answers)
    Faults(cluster_of([host])).shift_clock(60, host)._make(Repairs())
    assert host.commands[-1].startswith("systemctl stop chrony ntpsec && date")
