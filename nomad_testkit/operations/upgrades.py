"""Upgrade an agent in place, host by host."""

import logging
import shlex
import time
import warnings
from collections.abc import Callable
from functools import cache
from pathlib import Path
from typing import Any

from nomad_testkit.agents.agent import AgentName
from nomad_testkit.changes.log import changes_hosts
from nomad_testkit.checks import Check, RunsVersion
from nomad_testkit.checks.per_agent import hosts_of, servers_of
from nomad_testkit.checks.retries import once_started
from nomad_testkit.cluster.agent_failure import AgentFailure
from nomad_testkit.cluster.check import Unanswered, ask_every
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.steps import step
from nomad_testkit.downloads.agents import Agent, identify
from nomad_testkit.downloads.agents.versions import is_newer, upgrade_steps
from nomad_testkit.downloads.architecture import machine_architecture
from nomad_testkit.errors import (
    AgentApiError,
    BrokenError,
    CommandFailed,
    DeployError,
    UsageError,
    WaitTimeout,
    errors_as,
)
from nomad_testkit.events import CheckEvent, emit
from nomad_testkit.faults.agent_config import RESTART_SECONDS
from nomad_testkit.operations.health import WITHIN, await_leader, client_checks, require_healthy, server_checks
from nomad_testkit.wait import Broken, Deadline, Ok, Pending, wait_until

logger = logging.getLogger(__name__)

ANSWER_SECONDS = 60.0
"""How long a new program that was started may take until it answers."""
_GUIDES = {
    "consul": "https://developer.hashicorp.com/consul/docs/upgrading/instructions",
    "nomad": "https://developer.hashicorp.com/nomad/docs/upgrade",
}


@changes_hosts
def upgrade(cluster: Cluster, binary: Agent | Path, *, between: Callable[[Host], None] | None = None) -> None:
    """Upgrade one agent of a cluster in place: all servers but the leader, the leader, then all clients.

    The order is that of https://developer.hashicorp.com/consul/docs/upgrading/instructions/general-process and of
    https://developer.hashicorp.com/nomad/docs/upgrade . On each host the program is replaced at once, its unit is
    restarted, and the cluster has to be healthy before the next host; `between` is called then. Hosts that run this
    version already are skipped, so an interrupted upgrade can be continued. If the new program ends or does not answer,
    the host gets the old one back.

    Before it changes anything it warns if Nomad does not support so large a step, and names smaller ones. It raises
    UsageError for a downgrade or a program for another architecture, and AgentSourceError for a program that is neither
    Consul nor Nomad; HostError for an agent without a unit; afterwards DeployError and CheckFailed.

    >>> upgrade(cluster, get_agent("consul", "1.14.0", cache=Cache(), progress=print))  # doctest: +SKIP
    """
    cluster.require_faults_allowed()
    agent = identify(binary) if isinstance(binary, Path) else binary
    cluster.needs(agent.name)
    servers = list(servers_of(cluster, agent.name))
    clients = [host for host in hosts_of(cluster, agent.name) if host not in servers]
    with errors_as(DeployError, "nothing was upgraded, since the version on some hosts is unknown", Unanswered):
        old = _check_program(agent, [*servers, *clients])
    for host in old:
        host.unit_of(agent.name)  # a host without one must not end the upgrade halfway
    for version in set(old.values()):
        if text := _skipped_versions(agent.name, version, agent.version):
            warnings.warn(text, stacklevel=2)  # nothing has changed yet, so ``-W error`` may stop it
    require_healthy(cluster)
    while servers:
        leader = await_leader(cluster, agent.name)
        host = next((server for server in servers if server != leader), leader)
        servers.remove(host)
        _one(cluster, agent, host, old, between)
    for host in clients:
        _one(cluster, agent, host, old, between)
    require_healthy(cluster)


@cache
def warn_of_skipped_versions(run_id: str, agent: AgentName, running: str, wanted: str) -> None:
    """Warn if an upgrade skips more minor versions than the guide allows, which a test may do on purpose.

    The warning goes to the log, to pytest's summary and to the report, once for each cluster. Never raises.
    """
    if not (text := _skipped_versions(agent, running, wanted)):
        return
    logger.warning("%s", text)
    name, expected = f"SupportedUpgrade {agent}", "an upgrade that the guide allows"
    # It neither passes nor fails: one rehearsal cannot show that an unsupported step is safe.
    emit(CheckEvent(run_id, name, expected, f"warning: {text}", False, time.time(), 0.0, looked_at=False, why_not=text))
    try:
        warnings.warn(text, stacklevel=2)
    except UserWarning:  # ``-W error`` must not end a rollout halfway
        warnings.showwarning(text, UserWarning, __file__, 0)


def _skipped_versions(agent: AgentName, running: str, wanted: str) -> str:
    """Describe the steps that an upgrade needs in between; empty if there are none, or if a version is unknown."""
    try:
        between = upgrade_steps(agent, running, wanted)[:-1]
    except ValueError:
        return ""
    if not between:
        return ""
    return (
        f"{agent} supports an upgrade over two minor versions at most ({_GUIDES[agent]}), and this one is from "
        f"{running} to {wanted}; upgrade to {', then '.join(between)} first"
    )


def _check_program(agent: Agent, hosts: list[Host]) -> dict[Host, str]:
    """Return the version on each host. Raises UsageError if one of them cannot run the new program."""
    versions = once_started(lambda: ask_every(hosts, lambda host: host.api(agent.name).version()))
    running = {answer.host.instance_id: answer.value for answer in versions}
    newer = {name: version for name, version in running.items() if is_newer(version, agent.version)}
    if newer:
        found = ", ".join(f"{version} on {name}" for name, version in newer.items())
        raise UsageError(
            f"{agent.path} is {agent.name} {agent.version}, older than {found}: {agent.name.title()} cannot be "
            "downgraded in place; expected that version or newer"
        )
    machines = {answer.host.instance_id: answer.value for answer in ask_every(hosts, _architecture)}
    # An agent is checked to run on this machine.
    if others := {name: machine for name, machine in machines.items() if machine != machine_architecture()}:
        found = ", ".join(f"{name} is {machine}" for name, machine in others.items())
        raise UsageError(f"{agent.path} is for {machine_architecture()}, but {found}; expected a program for the hosts")
    return {host: running[host.instance_id] for host in hosts}


def _architecture(host: Host) -> str:
    return machine_architecture(host.run("uname -m").stdout.strip())


def _one(
    cluster: Cluster, agent: Agent, host: Host, old: dict[Host, str], between: Callable[[Host], None] | None
) -> None:
    if old[host] == agent.version:
        return
    logger.info("%s: %s %s to %s", host, agent.name, old[host], agent.version)
    checks: list[Check[Any]] = [RunsVersion(agent.name, agent.version, (host,)), *server_checks(cluster)]
    if agent.name == "consul":  # NodesReady expects the same version of Nomad on all nodes
        checks += client_checks(cluster)
    with step(cluster, f"upgrade {agent.name} on {host}", host):
        _replace_program(agent, host, old[host])
        cluster.changes.touch([host])
        cluster.require(*checks, within=WITHIN)
    host.discover()  # `host.agents` has the version
    if between is not None:
        between(host)


def _replace_program(agent: Agent, host: Host, old: str) -> None:
    """Install the new program and restart the unit; restore the old program if that fails."""
    name, unit = agent.name, shlex.quote(host.unit_of(agent.name))
    binary = host.survey()[name].binary
    path = host.run(f"readlink -e {shlex.quote(binary)}", sudo=True).stdout.strip()
    # Not `.old`, which may be an operator's own copy.
    program, new, kept = (shlex.quote(f"{path}{end}") for end in ("", ".new", ".nomad-testkit-old"))
    host.put(agent.path, f"{path}.new", mode=0o755, sudo=True)
    copied = host.run(f"sha256sum {new}", sudo=True).stdout.split()[0]
    if copied != agent.sha256:
        host.run(f"rm -f {new}", sudo=True)
        raise DeployError(f"{host}: {path}.new has SHA-256 {copied}; expected {agent.sha256}, that of {agent.path}")
    # Renamed, so that a start meanwhile finds one complete program.
    host.run(f"chown --reference={program} {new} && ln -f {program} {kept} && mv -fT {new} {program}", sudo=True)
    try:
        host.run(f"systemctl restart {unit}", sudo=True, timeout=RESTART_SECONDS)
        # Nomad's unit is started once its program is executed, which may end a moment later.
        deadline = Deadline.after(ANSWER_SECONDS)
        wait_until(f"{name} {agent.version} to answer", lambda: _answer(agent, host), deadline=deadline)
    except (CommandFailed, BrokenError, WaitTimeout) as error:
        failure = AgentFailure.read(host, name, host.unit_state(name))
        back = f"mv -fT {kept} {program} && systemctl reset-failed {unit}; systemctl restart {unit}"
        host.run(back, sudo=True, timeout=RESTART_SECONDS)
        said = f"{name} {agent.version} does not start on {host}, which has {old} again: {failure.told(error)}"
        raise DeployError(said).with_causes([failure.cause]) from error
    host.run(f"rm -f {kept}", sudo=True)


def _answer(agent: Agent, host: Host) -> Ok[None] | Pending | Broken:
    state = host.unit_state(agent.name)
    if state.active not in ("active", "activating") or state.restarts:  # counted anew since the restart by hand
        return Broken(str(state))
    try:
        version = host.api(agent.name).version()
    except AgentApiError as error:
        return Pending(f"{state}; {error}")
    if version == agent.version:
        return Ok(None)
    return Pending(f"it is {version}")
