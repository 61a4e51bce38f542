"""One look at one host: everything that a record has of it, but for the audit."""

import shlex
from collections.abc import Collection, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from nomad_testkit.agents.configuration import read_files
from nomad_testkit.baseline import wording
from nomad_testkit.baseline.record import (
    AT_TIMES,
    CONFIG,
    ERRORS,
    FIREWALL,
    HOST,
    LIMITS,
    NODE,
    PORTS,
    ROUTES,
    TASK,
    UNITS,
    WARNINGS,
    Facts,
)
from nomad_testkit.baseline.settings import agent_names
from nomad_testkit.baseline.sources import agents, firewall, logs
from nomad_testkit.baseline.sources import host as shell
from nomad_testkit.baseline.sources.directives import Directives
from nomad_testkit.cluster.agent_logs import logged
from nomad_testkit.cluster.log_lines import from_journal, messages
from nomad_testkit.errors import AgentApiError, HostError, NeedsAccess, headline
from nomad_testkit.files.scripts import sections
from nomad_testkit.redaction import redact
lazy from nomad_testkit.agents.agent import Agent, AgentName
lazy from nomad_testkit.cluster.cluster import Cluster
lazy from nomad_testkit.cluster.host import Host

USER_DATA = "user data"
_OF_THE_SHELL = (UNITS, LIMITS, PORTS, ROUTES, FIREWALL, HOST, TASK, ERRORS, WARNINGS)
_SCRIPT_SECONDS = 120.0
_LOG_LINES = 20_000
"""Enough to go back to an agent's start at the level DEBUG."""


@dataclass
class Look:
    """What a host has shown at one moment."""

    sections: dict[str, Facts] = field(default_factory=dict)
    unseen: dict[str, str] = field(default_factory=dict)
    clock: float = 0.0
    """The host's time."""
    units: Sequence[shell.Unit] = ()
    definitions: Mapping[str, str] = field(default_factory=dict)
    last_lines: dict[str, str] = field(default_factory=dict)
    """The end of each failed unit's journal."""
    logs: dict[str, list[logs.Kind]] = field(default_factory=dict)
    """By the program that has logged them."""
    written: dict[str, Facts] = field(default_factory=dict)
    context: Mapping[str, Facts] = field(default_factory=dict)
    unapplied: set[str] = field(default_factory=set)
    """The settings that this machine has not put into effect."""


def general_for(host: Host) -> agents.General:
    """Return the function that takes one host's identity out of a text."""
    names = [agent.node_name for agent in host.known_agents.values()]
    return partial(wording.general, own_names=sorted(filter(None, names), key=len, reverse=True))


def agents_of(cluster: Cluster, host: Host) -> list[AgentName]:
    """List the agents of the cluster that run on a host, or should."""
    running = [name for name, agent in host.known_agents.items() if agent.pid]
    needed = ["nomad"] if host in (*cluster.nomad_servers, *cluster.nomad_clients) else []
    needed += ["consul"] if host in cluster.consul_servers else []
    return [name for name in cluster.agents if name in running or name in needed]


def look_at(cluster: Cluster, host: Host, probes: Mapping[str, str], since: float | None) -> Look:
    """Look at a host with these allocations of `probes` by driver; the first look was at `since`. Never raises."""
    look = Look()
    try:
        _through_shell(look, cluster, host, probes, since)
    except (HostError, NeedsAccess) as error:
        look = Look(unseen=dict.fromkeys(_OF_THE_SHELL, _why(error, host)))
    for agent in agents_of(cluster, host):
        try:
            _through_api(look, cluster, host, agent)
        except (AgentApiError, HostError, NeedsAccess) as error:
            look.unseen[f"{CONFIG} {agent}"] = _why(error, host)
            if agent == "nomad":
                look.unseen[NODE] = _why(error, host)
    return look


def metrics_of(host: Host, agent: AgentName, probes: Collection[str] = ()) -> tuple[str, Facts] | str:
    """Return when an agent's last whole interval of metrics began, and its gauges; or why they cannot be read."""
    try:
        with closing(host.connect_through_shell(agent)) as client:
            answer = client.get("/v1/metrics" if agent == "nomad" else "/v1/agent/metrics")
    except (AgentApiError, HostError, NeedsAccess) as error:
        return _why(error, host)
    return str(answer.get("Timestamp")), agents.gauges(answer, general_for(host), probes)


def _why(error: Exception, host: Host) -> str:
    return general_for(host)(redact(headline(error)))[:200]


def _through_api(look: Look, cluster: Cluster, host: Host, agent: AgentName) -> None:
    general = general_for(host)
    with closing(host.connect_through_shell(agent)) as client:
        answer = client.agent()
    if (config := agents.configuration(agent, answer, general)) is None:
        look.unseen[f"{CONFIG} {agent}"] = "the token may not read it"
    else:
        look.sections[f"{CONFIG} {agent}"] = config
    if agent == "nomad" and (node_id := (answer.get("stats") or {}).get("client", {}).get("node_id")):
        node = cluster.nomad.node(node_id)
        look.sections[NODE] = {**agents.node(node, general), **_writers_of_volumes(host, node)}
        _doubt_what_tasks_cause(look, cluster.nomad.get(f"/v1/node/{node_id}/allocations") or ())


def _doubt_what_tasks_cause(look: Look, allocations: Sequence[Mapping[str, Any]]) -> None:
    """Mark the facts that a host may only have because the scheduler has put a task there."""
    # A program such as nginx overwrites the variables by which the script knows a task, and a runtime may hold a port.
    ports = {f"{protocol} {port}" for port in agents.ports_of_tasks(allocations) for protocol in ("tcp", "udp")}
    # A database takes its directory for itself.
    writers = {f"host_volume.{wording.safe_key(name)} writers" for name in agents.volumes_of_tasks(allocations)}
    for section, keys in ((PORTS, ports), (NODE, writers)):
        if facts := look.sections.get(section):
            look.sections[section] = {key: AT_TIMES if key in keys else value for key, value in facts.items()}


def _writers_of_volumes(host: Host, node: Mapping[str, Any]) -> Facts:
    """Return who may write to each host volume: Nomad mounts it whether or not a task's user may."""
    facts = {}
    for name, volume in agents.static_volumes(node).items():
        command = shlex.join(["stat", "-L", "-c", shell.WRITERS_FORMAT, "--", volume["Path"]])
        if status := host.run(command, sudo=True, check=False).stdout.strip():
            facts[f"host_volume.{wording.safe_key(name)} writers"] = shell.writers(status)
    return facts


def _through_shell(look: Look, cluster: Cluster, host: Host, probes: Mapping[str, str], since: float | None) -> None:
    installed = host.discover() if since is None else host.survey()
    running = {name: installed[name] for name in agents_of(cluster, host) if name in installed}
    script = shell.script([agent.pid for agent in running.values() if agent.pid], probes, _names(cluster, host))
    result = host.run(script, sudo=True, check=False, timeout=_SCRIPT_SECONDS)
    output = sections(result.stdout)
    if "end" not in output:
        raise HostError(f"needs root: {result.stderr.strip()[:100]}")

    general = general_for(host)
    look.clock = float(output["clock"])
    since = look.clock if since is None else since
    every_unit = shell.units_of(output)
    # An agent may move to another unit or supervisor, so its facts have its own name.
    of_agents = {agent.unit for agent in running.values()}
    look.units = [unit for unit in every_unit if unit.name not in of_agents]
    look.sections[UNITS] = shell.active_units(look.units, general)
    look.definitions = shell.definitions(output, look.units, general)
    look.sections[HOST] = shell.settings(output, general)
    _add_written(look, host, output, running)
    for unit in look.units:
        if unit.is_wanted and unit.pid:
            limits = shell.process_limits(output, unit.pid) | shell.unit_limits(output, unit)
            look.sections[f"{LIMITS} {general(unit.name)}"] = limits
        if journal := from_journal(output.get(f"journal {unit.name}", "")):
            look.last_lines[unit.name] = redact(journal[-1].text)
            if unit.name.endswith(".service"):
                look.logs[general(unit.name)] = logs.program_kinds(journal, since, general, unit.name)
    printed = messages((0.0, line) for line in output["user-data"].splitlines())
    look.logs[USER_DATA] = logs.program_kinds(printed, since, general)

    for name, agent in running.items():
        limits = shell.process_limits(output, agent.pid)
        for unit in every_unit:
            if unit.name == agent.unit:
                limits |= shell.unit_limits(output, unit)
        look.sections[f"{LIMITS} {name}"] = limits
        log = logged(host, name, _LOG_LINES)
        if logs.has_start(log):
            look.logs[name] = logs.agent_kinds(log, since, general)
        else:
            for kind in (ERRORS, WARNINGS):
                look.unseen[f"{kind} {name}"] = "the log that can be read does not go back to the agent's start"

    if PORTS in output:
        look.sections[PORTS] = shell.ports(output)
    else:
        look.unseen[PORTS] = "needs `ss` on the host"
    if ROUTES in output:
        look.sections[ROUTES] = shell.routes(output, host.private_ip)
    else:
        look.unseen[ROUTES] = "needs `ip` on the host"
    look.sections[FIREWALL] = firewall.rules(output["nftables"], output["iptables"], general)
    for driver in probes:
        if (seen := shell.task(output, driver, general)) is None:
            look.unseen[f"{TASK} {driver}"] = "the probe's process was not found"
        else:
            look.sections[f"{TASK} {driver}"] = seen


def _add_written(look: Look, host: Host, output: shell.Output, running: Mapping[AgentName, Agent]) -> None:
    general = general_for(host)
    loaded = [unit.name for unit in look.units if unit.properties.get("LoadState") == "loaded"]
    names = {unit: wording.safe_key(general(unit)) for unit in loaded}
    names |= {agent.unit: name for name, agent in running.items() if agent.unit}
    directives = Directives(output, names, general)
    look.written, look.context, look.unapplied = directives.written, directives.context, directives.unapplied
    files = read_files(host.ssh, [path for agent in running.values() for path in agent.config_paths])
    for name, agent in running.items():
        look.written[f"{CONFIG} {name}"] = agent_names.written(agent, files, general)


def _names(cluster: Cluster, host: Host) -> list[str]:
    """List the names that hosts and tasks commonly resolve."""
    names = ["localhost"]
    if cluster.has("ec2"):
        names.append(f"ec2.{cluster.target.region}.amazonaws.com")
    if consul := host.known_agents.get("consul"):
        names.append(f"consul.service.{consul.dns_domain or 'consul'}")
    return names
