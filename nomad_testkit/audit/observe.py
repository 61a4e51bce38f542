"""Observe a cluster for an audit: first the agents' APIs, then one script on each host."""

import time
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from dataclasses import asdict, replace
from functools import partial
from typing import Any, cast

from nomad_testkit.agents.agent import Agent, AgentName
from nomad_testkit.agents.installation import SCRIPT, parse
from nomad_testkit.audit.connections import Connection, connections
from nomad_testkit.audit.facts import AgentFacts, Cloud, ClusterFacts, HostFacts, at
from nomad_testkit.audit.on_disk import OnDisk
from nomad_testkit.audit.rule import NotChecked
from nomad_testkit.audit.script import Wanted, script
from nomad_testkit.audit.served import served_certificates
from nomad_testkit.audit.tokenless import ANONYMOUS_ID, Tokenless, ask_tokenless
from nomad_testkit.checks.agent_token import is_accepted
from nomad_testkit.cluster.answers import FORBIDDEN
from nomad_testkit.errors import AgentApiError, HostError, NeedsAccess
from nomad_testkit.files.scripts import sections
from nomad_testkit.targets.base import as_target
lazy from nomad_testkit.agents.clients.consul import ConsulClient
lazy from nomad_testkit.cluster.cluster import Cluster
lazy from nomad_testkit.cluster.host import Host

PEERS, AUTOPILOT, TOKENS = "/v1/status/peers", "/v1/operator/autopilot/configuration", "/v1/acl/tokens"
ANONYMOUS, RAFT = "/v1/acl/policy/anonymous", "/v1/operator/raft/configuration"
ANONYMOUS_TOKEN = f"/v1/acl/token/{ANONYMOUS_ID}?expanded=true"
PATHS: dict[AgentName, tuple[str, ...]] = {
    "consul": (PEERS, RAFT, AUTOPILOT, TOKENS, ANONYMOUS_TOKEN),
    "nomad": (PEERS, RAFT, AUTOPILOT, TOKENS, ANONYMOUS),
}
CONSUL_NAME = "consul.service.{domain}"
AWS_NAME = "ec2.{region}.amazonaws.com"
_THREADS = 16
"""Hosts that are looked at at the same time."""
_SCRIPT_SECONDS = 120.0


def observe(cluster: Cluster) -> ClusterFacts:
    """Observe the hosts of a cluster, but not those of other teams that only share its Consul. Never raises."""
    cloud = (
        Cloud(as_target(cluster.target).client, cluster.run_id, cluster.target.region)
        if cluster.has("ec2")
        else Cloud()
    )
    own, groups = set(cluster.own_hosts), asdict(cluster.roles)
    hosts = []
    for host in (host for host in cluster.hosts if host in own or host in cluster.consul_servers):
        roles = frozenset(role for role in groups if host.instance.group in groups[role])
        hosts.append(HostFacts(host, cluster.names[host.instance_id], roles, cloud))
        if not (host.has_ssh and host in own):
            hosts[-1].sections = NotChecked("needs SSH")
    asked = [(agent, path) for agent in cluster.agents for path in PATHS[agent]]
    with ThreadPoolExecutor(_THREADS, thread_name_prefix="nomad-testkit-audit") as pool:
        responses = [pool.submit(_of_leader, cluster, *request) for request in asked]
        list(pool.map(partial(_query, cluster), hosts))
        facts = ClusterFacts(hosts, cloud, {key: one.result() for key, one in zip(asked, responses, strict=True)})
        sent: dict[HostFacts, list[Connection]] = {host: [] for host in hosts}
        for connection in connections(facts):
            with suppress(NotChecked):
                if cloud.obstacle(connection.sender, connection.receiver, connection.port):
                    continue  # the probe would only wait
            sent[connection.sender].append(connection)
        list(pool.map(_run_script, sent, sent.values()))
    return facts


def observe_image(host: Host) -> ClusterFacts:
    """Observe a host that has booted without user data. Raises HostError."""
    facts = HostFacts(host, "image", frozenset(), Cloud(), is_image=True)
    for name, agent in host.agents.items():
        facts.agents[name] = AgentFacts(facts, agent, NotChecked("needs a running agent"))
    _run_script(facts, ())
    return ClusterFacts([facts], facts.cloud)


def _attempt[T](look: Callable[[], T]) -> T | NotChecked:
    try:
        return look()
    except NeedsAccess as error:
        return NotChecked(f"needs {error.needs}")
    except AgentApiError as error:
        return NotChecked("needs a token with more rights" if error.status == FORBIDDEN else str(error))
    except HostError as error:
        return NotChecked(str(error).partition("`")[0].rstrip(": ") or "the host does not respond")


def _of_leader(cluster: Cluster, agent: AgentName, path: str) -> Any:
    def get() -> Any:
        try:
            return getattr(cluster, agent).get(path)
        except AgentApiError as error:
            if error.status == 404 or "ACL support disabled" in str(error):
                return None
            raise

    return _attempt(get) if getattr(cluster, f"{agent}_servers") else NotChecked(f"no {agent} server runs")


def _query(cluster: Cluster, facts: HostFacts) -> None:
    host, has_shell = facts.host, not isinstance(facts.sections, NotChecked)
    installed = _attempt(lambda: host.agents) if has_shell else host.known_agents
    if isinstance(installed, NotChecked):
        facts.sections, installed, has_shell = installed, host.known_agents, False
    for name in cluster.agents:
        # Among the hosts of a connected cluster, some may do without Consul.
        one = installed.get(name) or Agent(name)
        has_consul = cluster.has("dedicated") or one.pid or one.enabled or one.node_name
        if any(role.startswith(name) for role in facts.roles) or (name == "consul" and has_consul):
            observed = _attempt(partial(_self, host, name, has_shell))
            agent = facts.agents[name] = AgentFacts(facts, one, observed)
            with suppress(NotChecked):  # the rules report an agent whose settings are unknown
                agent.served = served_certificates(agent) if has_shell else {}
                if has_shell and name == "consul" and agent.setting("ACLsEnabled", False):
                    agent.tokenless = _attempt(partial(_tokenless, cluster, host))
                    agent.is_token_accepted = _attempt(partial(is_accepted, host))
    if "nomad_clients" in facts.roles:
        nomad = facts.agents["nomad"]
        node_id = at(nomad.observed, "stats.client.node_id") or nomad.installed.node_id
        unknown = NotChecked("the id of its node is unknown")
        facts.observed_node = _attempt(lambda: cluster.nomad.node(node_id)) if node_id else unknown


def _self(host: Host, agent: AgentName, has_shell: bool) -> Any:
    if has_shell:  # security groups usually close the API of clients, which would cost a time-out
        with suppress(AgentApiError), closing(host.connect_through_shell(agent)) as client:
            return client.agent()
    return host.api(agent).agent()


def _tokenless(cluster: Cluster, host: Host) -> Tokenless:
    with closing(cast("ConsulClient", host.api_with("consul", None))) as local:
        return ask_tokenless(local, cluster.consul)


def _run_script(facts: HostFacts, sent: Sequence[Connection]) -> None:
    if isinstance(facts.sections, NotChecked):
        return
    probes = dict.fromkeys(
        (one.receiver.host.private_ip, one.port.number) for one in sent if one.port.protocol == "tcp"
    )
    wanted = _attempt(partial(_as_running, facts))
    if isinstance(wanted, NotChecked):
        facts.sections = wanted
        return
    text = script(wanted, probes, names_to_resolve(facts))
    started = time.time()
    result = _attempt(lambda: facts.host.run(text, sudo=True, check=False, timeout=_SCRIPT_SECONDS))
    if isinstance(result, NotChecked):
        facts.sections = result
    elif "end" not in (found := sections(result.stdout)):
        facts.sections = NotChecked(f"needs root: {result.stderr.strip()[:200] or f'exit status {result.status}'}")
    else:
        clock = int(found["clock"])
        facts.sections, facts.clock_offset = found, max(clock - time.time(), 0) or min(clock + 1 - started, 0)


def _as_running(host: HostFacts) -> list[Wanted]:
    """Read the agents' files as they are now: the inventory may be older than a restart. Raises HostError."""
    installation, wanted = parse(host.host.run(SCRIPT, sudo=True, check=False).stdout), []
    for name, facts in host.agents.items():
        process = installation.process(name, facts.installed.unit)
        agent = replace(process, unit=facts.installed.unit) if process else replace(facts.installed, pid=0)
        data_dir, state_dir, certificates = _reported_paths(facts)
        facts.on_disk = on_disk = OnDisk.read(host.host.ssh, agent, data_dir)
        keys = [value for path, value in on_disk.values if path.endswith("key_file")]
        wanted.append(Wanted(agent, state_dir or data_dir, certificates, keys, list(on_disk.needed(name).values())))
    return wanted


def names_to_resolve(host: HostFacts) -> list[str]:
    """List the names that a host should be able to resolve."""
    names = [AWS_NAME.format(region=host.cloud.region)] if host.cloud.exists else []
    with suppress(NotChecked, KeyError):
        names.append(CONSUL_NAME.format(domain=host.agents["consul"].setting("DNSDomain", "consul").strip(".")))
    return names


def _reported_paths(agent: AgentFacts) -> tuple[str, str, list[str]]:
    """Return an agent's data directory, the directory of its state if that is another, and its certificates."""
    try:
        if agent.name == "nomad":
            tls = agent.setting("TLSConfig", {})
            blocks = [tls] if tls.get("EnableHTTP") or tls.get("EnableRPC") else []
        else:
            blocks = [agent.setting(f"TLS.{name}", {}) for name in ("InternalRPC", "HTTPS", "GRPC")]
            blocks.append({name: agent.setting(name, "") for name in ("CAFile", "CAPath", "CertFile")})  # before 1.12
        state_dir = agent.setting("Server.DataDir" if agent.is_server else "Client.StateDir", "")
        return agent.setting("DataDir", ""), state_dir, _paths(blocks, "CAFile", "CAPath", "CertFile")
    except NotChecked:
        return agent.installed.data_dir, "", []


def _paths(blocks: Iterable[Any], *keys: str) -> list[str]:
    return list(dict.fromkeys(path for block in blocks for key in keys if (path := block.get(key))))
