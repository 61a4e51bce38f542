"""Wait until a host is what it was before a reboot, or what its predecessor was, and name what is missing."""

import shlex
import time
from contextlib import suppress

from nomad_testkit.checks import BatchCompleted
from nomad_testkit.checks.host_state import (
    abilities,
    belongings,
    has_booted,
    identity,
    lasting_abilities,
    lost_agent_token,
    node_of,
    units,
)
from nomad_testkit.checks.probe_tasks import drivers_of
from nomad_testkit.checks.retries import once_started, settled
from nomad_testkit.cluster.agent_failure import AGENT_FAILED, AgentFailure
from nomad_testkit.cluster.agent_logs import last_errors
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.responses import agents_on, nodes_of, response_of
from nomad_testkit.errors import AgentApiError, BrokenError, Cause, CheckFailed, HostError, WaitTimeout
from nomad_testkit.events import CheckEvent, emit
from nomad_testkit.jobs.probes import DRIVERS, Probe, pinned_job
from nomad_testkit.redaction import redact
from nomad_testkit.scenarios.reboot.expected import (
    Expected,
    does_not_start,
    failed_units,
    judge_agent_failure,
    judge_boot,
    judge_failed_units,
    judge_identity,
    judge_losses,
    losses,
    with_logged_errors,
)
from nomad_testkit.wait import Broken, Deadline, Ok, Pending, either, wait_until

_INTERVAL = 0.5


def expected_of(cluster: Cluster, host: Host) -> Expected:
    """Look at a host whose agents run. Raises AgentApiError and HostError."""

    def look() -> Expected:
        identities = {agent: identity(host, agent) for agent in agents_on(cluster, host)}
        able, own = frozenset(lasting_abilities(cluster, host)), frozenset(belongings(cluster, host))
        return Expected(able, identities, units(host), own, has_booted(host))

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
        return judge_boot(host.name, _boot_jobs(host), response)
    if not isinstance(response, Ok):
        return response
    if expected.has_booted and not has_booted(host):
        return judge_boot(host.name, _boot_jobs(host), None)
    now = units(host) if expected.units else {}
    if failed := failed_units(expected, now):
        causes = [AgentFailure.read(host, state.unit, state).cause for state in host.unit_states(*failed)]
        return judge_failed_units({name: _last_line(host, name) for name in failed}, causes)
    able = abilities(cluster, host)
    own = belongings(cluster, host) if expected.belongings else set()
    if lost := losses(expected, able, now, own):
        return _missing(cluster, host, lost)
    return Ok(None)


def token_failure(cluster: Cluster, host: Host, within: float) -> Broken | None:
    """Wait for proof that a host has its agent token again. That takes longer than all of `failure_of`."""

    def look() -> Pending | None:
        lost = lost_agent_token(cluster, host)
        return _missing(cluster, host, lost) if lost else None

    wrong = settled(look, within)
    if wrong is None:
        return None
    return _with_errors(cluster, host, Broken(wrong.seen, wrong.causes))


def _missing(cluster: Cluster, host: Host, lost: list[str]) -> Pending:
    drivers = node_of(cluster, host).get("Drivers") if host in cluster.nomad_clients else None
    return judge_losses(host.name, lost, drivers or {})


def _boot_jobs(host: Host) -> str:
    return host.run("systemctl list-jobs --no-legend", sudo=True).stdout


def _other_identity(host: Host, expected: Expected) -> Broken | None:
    for agent, before in expected.identities.items():
        with suppress(AgentApiError):  # the other agent may answer, and have the cause
            failure = judge_identity(host.name, agent, before, identity(host, agent))
            if failure is not None:
                return failure
    return None


def _crashing(cluster: Cluster, host: Host) -> Broken | None:
    """Describe an agent that systemd has given up, or never will."""
    agents = agents_on(cluster, host)
    for agent, state in zip(agents, host.unit_states(*agents), strict=True):
        if does_not_start(state):
            return judge_agent_failure(agent, state, AgentFailure.read(host, agent, state))
    return None


def _last_line(host: Host, unit: str) -> str:
    command = f"journalctl -b -q -o cat -n 1 _SYSTEMD_UNIT={shlex.quote(unit)}"
    return redact(host.run(command, sudo=True, check=False).stdout.strip())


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
    return with_logged_errors(wrong, {agent: last_errors(host, agent) for agent in agents_on(cluster, host)})
