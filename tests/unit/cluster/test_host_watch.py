"""When the units of a booting host end a deployment."""

import subprocess
from itertools import count
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest
from support.eventually import eventually

from nomad_testkit.cluster import host_watch
from nomad_testkit.cluster.host import UnitState
from nomad_testkit.errors import HostError
from nomad_testkit.ssh import CommandResult
from nomad_testkit.wait import Deadline

USAGE = "".join(f"  -option-{number}\n" for number in range(100))
JOURNAL = (
    f"Starting\n==> invalid config key telemetry.old\n{USAGE}Failed with result 'exit-code'.\n"
    "Start request repeated too quickly.\nFailed with result 'exit-code'.\n"
)


@pytest.mark.parametrize(
    ("user_data", "consul", "crashes", "broken"),
    [
        ("active", "failed", False, True),
        ("active", "activating", True, True),
        ("active", "active", False, False),
        ("activating", "failed", False, False),  # enabled in the image, and not configured yet
        ("activating", "activating", True, False),
    ],
)
def test_a_failing_agent_counts_after_the_user_data(
    monkeypatch: pytest.MonkeyPatch, user_data: str, consul: str, crashes: bool, broken: bool
) -> None:
    monkeypatch.setattr(host_watch, "_FIRST_LOOK", 0)
    monkeypatch.setattr(host_watch, "USER_DATA_SECONDS", 1e6)
    restarts, polls = count(7, crashes), list[str]()

    def state(unit: str) -> UnitState:
        active = {"consul.service": consul, "cloud-final.service": user_data}.get(unit, "inactive")
        return UnitState(unit, active, "", "success", 0, next(restarts) if unit == "consul.service" else 0)

    def run(command: str, **_: Any) -> CommandResult:
        if "is-failed" in command:
            polls.append(command)
        return CommandResult(9 * (consul == "failed" and "consul.service" in command), "", "")

    host: Any = SimpleNamespace(
        instance_id="i-1",
        name="",
        ssh=SimpleNamespace(ensure=lambda *_, **__: None, patience=1.0),
        discover=dict,
        known_agents={},
        unit_state=state,
        unit_states=lambda *units: [state(unit) for unit in units],
        journal=lambda *_: JOURNAL,
        run=run,
    )
    watch = host_watch.HostWatch(Deadline.after(600))
    watch.add(host)
    eventually("a verdict", lambda: watch.broken is not None or len(polls) > 3 * host_watch.CRASHES)
    watch.stop()
    assert ("invalid config key telemetry.old" in str(watch.broken), watch.broken is not None) == (broken, broken)


@pytest.mark.parametrize(("hosts", "seconds"), [(1, 3), (9, 3), (45, 15), (500, 30)])
def test_each_of_many_hosts_is_polled_less_often(monkeypatch: pytest.MonkeyPatch, hosts: int, seconds: int) -> None:
    watch = host_watch.HostWatch(Deadline.after(600))
    host = Mock(discover=dict, known_agents={})
    host.unit_states.return_value = [UnitState("cloud-final.service", "activating", "", "success", 0, 0)]
    monkeypatch.setattr(watch, "_watch", lambda _: None)
    for _ in range(hosts):
        watch.add(host)
    watch._failed(host, {}, 0.0)
    assert f"sleep {seconds};" in host.run.call_args.args[0]


@pytest.mark.parametrize(
    ("listed", "glances"), [("", 2), ("my-nomad.service loaded activating auto-restart Nomad", 1)], ids=["sound", "ill"]
)
def test_the_inventory_waits_while_no_unit_is_in_trouble(
    monkeypatch: pytest.MonkeyPatch, listed: str, glances: int
) -> None:
    monkeypatch.setattr(host_watch, "_FIRST_LOOK", 0)
    monkeypatch.setattr(host_watch, "_LOOK_INTERVAL", 0)
    monkeypatch.setattr(host_watch, "_WARNED", "false")
    watch, steps = host_watch.HostWatch(Deadline.after(600)), list[str]()

    def run(command: str, **_: Any) -> CommandResult:
        steps.append("glance")
        shell = subprocess.run(["sh", "-c", f"systemctl() {{ printf '{listed}'; }}; {command}"], check=False)
        return CommandResult(shell.returncode, "", "")

    def discover() -> None:
        watch.stop()
        steps.append("inventory")
        raise HostError("it reboots")

    watch.add(Mock(ssh=Mock(patience=1.0), run=run, discover=discover))
    eventually("the inventory", lambda: "inventory" in steps)
    assert steps == ["glance"] * glances + ["inventory"]


@pytest.mark.parametrize(
    ("units", "expected"),
    [
        ([], False),
        ([("active", 5), ("active", 1), ("active", 1)], True),
        ([("failed", 5), ("active", 1), ("active", 1)], True),
        ([("inactive", 0), ("inactive", 0), ("inactive", 0)], False),
        ([("activating", 5), ("active", 10), ("active", 1)], False),
        ([("activating", 5), ("active", 10), ("failed", 1)], True),
    ],
)
def test_agents_are_configured_if_started_after_the_user_data(units: list[tuple[str, int]], expected: bool) -> None:
    shown = "\n".join(f"ActiveState={state}\nInactiveExitTimestampMonotonic={start}\n" for state, start in units)
    host = Mock(units=lambda *names: names, run=lambda *_, **__: CommandResult(0, shown, ""))
    assert host_watch.is_configured(host) == expected
