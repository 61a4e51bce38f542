"""Wait until a host is what it was before a reboot, or what its predecessor was, and name what is missing."""

from __future__ import annotations

import shlex
import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

from nomad_testkit.agents.agent import AgentName
from nomad_testkit.checks import BatchCompleted
from nomad_testkit.checks.host_state import (
    Unit,
    abilities,
    belongings,
    has_booted,
    identity,
    lasting_abilities,
    lost_agent_token,
    node_of,
    remedy_for_loss,
    units,
)
from nomad_testkit.checks.probe_tasks import drivers_of
from nomad_testkit.checks.retries import once_started, settled
from nomad_testkit.cluster.agent_failure import AGENT_FAILED, AgentFailure
from nomad_testkit.cluster.agent_logs import last_errors
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.host_watch import CRASHES
from nomad_testkit.cluster.log_lines import FOLLOWS
from nomad_testkit.cluster.responses import agents_on, nodes_of, response_of
from nomad_testkit.errors import AgentApiError, BrokenError, Cause, CheckFailed, HostError, WaitTimeout, stable
from nomad_testkit.events import CheckEvent, emit
from nomad_testkit.jobs.probes import DRIVERS, Probe, pinned_job
from nomad_testkit.redaction import redact
from nomad_testkit.wait import Broken, Deadline, Ok, Pending, either, wait_until

_INTERVAL = 0.5


@dataclass(frozen=True, slots=True)
class Expected:
    """What a host has to have; a successor has only the abilities."""

    abilities: frozenset[str]
    identities: Mapping[AgentName, Mapping[str, Any]] = field(default_factory=dict)
    units: Mapping[str, Unit] = field(default_factory=dict)
    belongings: frozenset[str] = frozenset()
    has_booted: bool = False

    @classmethod
    def of(cls, cluster: Cluster, host: Host) -> Expected:
        """Look at a host whose agents run. Raises AgentApiError and HostError."""

        def look() -> Expected:
            identities = {agent: identity(host, agent) for agent in agents_on(cluster, host)}
            able, own = frozenset(lasting_abilities(cluster, host)), frozenset(belongings(cluster, host))
            return cls(able, identities, units(host), own, has_booted(host))

        return once_started(look)


def failure_of(cluster: Cluster, host: Host, expected: Expected, within: float) -> Broken | None:
    """Wait until a host is as expected and, if it is a client, has run a job.

    Return what is wrong with its agents' errors, the cause on the first line; None if nothing is.
    """

    def probe() -> Ok[None] | Pending | Broken:
        try:
            return _look(cluster, host, expected)
        except (AgentApiError, HostError) as error:
            return Pending(str(error), Cause("host-silent", host=host.name))

    try:
        wait_until(str(host), probe, deadline=Deadline.after(within), interval=_INTERVAL)
        if host in cluster.nomad_clients and _run_job(cluster, host, within):
            # Only now is the servers' entry for the node certain to be newer than the boot.
            wait_until(str(host), probe, deadline=Deadline.after(within), interval=_INTERVAL)
    except (BrokenError, WaitTimeout) as error:
        return _with_errors(cluster, host, Broken(error.seen, error.causes))
    except CheckFailed as error:
        return _with_errors(cluster, host, Broken(f"it cannot run a job: {error}", error.causes))
    return None


def _look(cluster: Cluster, host: Host, expected: Expected) -> Ok[None] | Pending | Broken:
    if (broken := _other_identity(host, expected)) is not None:
        return broken
    if (broken := _crashing(cluster, host)) is not None:
        return broken
    response = response_of(cluster, nodes_of(cluster), host)
    if isinstance(response, Broken):  # systemd has given the agent up since it was asked above
        return either(_crashing(cluster, host), response)
    if isinstance(response, Pending) and not has_booted(host):
        return Pending(f"{_awaited(host)}; {response.seen}", response.cause)
    if not isinstance(response, Ok):
        return response
    if expected.has_booted and not has_booted(host):
        return Pending(_awaited(host), Cause("boot-unfinished", host=host.name))
    now, absent = units(host) if expected.units else {}, Unit("inactive", stays=False)
    active = [name for name, unit in expected.units.items() if unit.active == "active"]
    if failed := [name for name in active if now.get(name, absent).active == "failed"]:
        causes = tuple(AgentFailure.read(host, state.unit, state).cause for state in host.unit_states(*failed))
        return Broken("; ".join(f"{name} was active and has failed{_last_line(host, name)}" for name in failed), causes)
    lost = sorted(expected.abilities - abilities(cluster, host))
    lost += [
        f"the unit {name}" for name in active if expected.units[name].stays and now.get(name, absent).active != "active"
    ]
    lost += sorted(expected.belongings - belongings(cluster, host)) if expected.belongings else []
    return _missing(cluster, host, lost) if lost else Ok(None)


def token_failure(cluster: Cluster, host: Host, within: float) -> Broken | None:
    """Wait for proof that a host has its agent token again. That takes longer than all of `failure_of`."""

    def look() -> Pending | None:
        lost = lost_agent_token(cluster, host)
        return _missing(cluster, host, lost) if lost else None

    wrong = settled(look, within)
    return None if wrong is None else _with_errors(cluster, host, Broken(wrong.seen, wrong.causes))


def _missing(cluster: Cluster, host: Host, lost: list[str]) -> Pending:
    causes = tuple(Cause("missing-after-boot", stable(what), host.name, remedy_for_loss(what)) for what in lost)
    return Pending(f"it is missing {'; '.join(lost)}{_driver_reasons(cluster, host, lost)}", causes)


def _awaited(host: Host) -> str:
    jobs = host.run("systemctl list-jobs --no-legend", sudo=True).stdout.splitlines()
    return f"its boot waits for {', '.join(job.split()[1] for job in jobs if 'running' in job) or 'systemd'}"


def _other_identity(host: Host, expected: Expected) -> Broken | None:
    for agent, before in expected.identities.items():
        with suppress(AgentApiError):  # the other agent may answer, and have the cause
            now = identity(host, agent)
            changed = [name for name in before if now.get(name) not in (None, "", before[name])]
            if changed:
                said = "; ".join(f"{agent}'s {name} was {before[name]} and is {now[name]}" for name in changed)
                return Broken(said, tuple(Cause("identity-changed", f"{agent}: {name}", host.name) for name in changed))
    return None


def _crashing(cluster: Cluster, host: Host) -> Broken | None:
    """Describe an agent that systemd has given up, or never will."""
    agents = agents_on(cluster, host)
    for agent, state in zip(agents, host.unit_states(*agents), strict=True):
        if state.failed or (state.restarts >= CRASHES and state.active != "active"):
            failure = AgentFailure.read(host, agent, state)
            return Broken(f"{agent} does not start: {next(iter(failure.errors), state)}", failure.cause)
    return None


def _last_line(host: Host, unit: str) -> str:
    command = f"journalctl -b -q -o cat -n 1 _SYSTEMD_UNIT={shlex.quote(unit)}"
    line = redact(host.run(command, sudo=True, check=False).stdout.strip())
    return f": {line}" if line else ""


def _driver_reasons(cluster: Cluster, host: Host, lost: list[str]) -> str:
    drivers = (node_of(cluster, host).get("Drivers") or {}) if host in cluster.nomad_clients else {}
    return "".join(
        f" ({name}: {its['HealthDescription']})" for name, its in drivers.items() if f"the driver {name}" in lost
    )


def not_tried(cluster: Cluster, what: str, why: str) -> None:
    """List something among the checks that were not looked at, in the terminal and in the report."""
    seen = f"not looked at: {why}"
    emit(CheckEvent(cluster.run_id, what, what, seen, False, time.time(), 0.0, looked_at=False, why_not=why))


def _run_job(cluster: Cluster, client: Host, within: float) -> bool:
    """Run a probe job on a client, and return whether it has a driver for one. Raises CheckFailed."""
    node = once_started(lambda: node_of(cluster, client))
    if not (drivers := drivers_of(node)) or node["SchedulingEligibility"] != "eligible":
        not_tried(cluster, f"job on {client.name}", f"needs an eligible client with {' or '.join(DRIVERS)}")
        return False
    with pinned_job(cluster, "batch", [Probe(node, drivers[0])]) as job:
        cluster.require(BatchCompleted(job), within=within)
    return True


def _with_errors(cluster: Cluster, host: Host, wrong: Broken) -> Broken:
    """Add what the agents log, unless the failure of one of them is the cause."""
    if any(cause.kind == AGENT_FAILED for cause in wrong.causes):
        return wrong
    errors = [(agent, error) for agent in agents_on(cluster, host) for error in last_errors(host, agent)]
    first, *details = wrong.reason.splitlines()
    news = [(agent, error) for agent, error in errors if not FOLLOWS.search(error) and error not in wrong.reason]
    return Broken("\n".join([first, *(f"    {agent} logs: {error}" for agent, error in news), *details]), wrong.cause)
