"""End a wait for agents that the cloud keeps apart: they would retry for ever, and their units never fail."""

import re
import time
from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from typing import Any

from nomad_testkit.cluster.agent_logs import last_messages
from nomad_testkit.cluster.check import Verdict
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.host_watch import USER_DATA_UNIT
from nomad_testkit.cluster.missing_rules import CONSUL_SERF, missing_rules, unused_ports
from nomad_testkit.cluster.responses import agents_on
from nomad_testkit.cluster.stuck_hosts import forbidden
from nomad_testkit.errors import AgentApiError, Cause, HostError, NeedsAccess, stable
from nomad_testkit.targets.base import as_target
from nomad_testkit.wait import Broken, Clock, Pending

LOOK_SECONDS = 15.0
LASTING_SECONDS = 60.0
"""Two of the agents' default `retry_interval`: they may have another way to join, such as Consul or a fixed address."""
_AUTO_JOIN = "discover-aws"
_LINES_OF_AN_ATTEMPT = 10
"""So many include the error of the last attempt, also while the next one is under way."""


class JoinObstacles:
    """Watches one wait, for `what`. Only on the embedded EC2: in an account, others may still change a rule."""

    def __init__(self, cluster: Cluster, what: str, clock: Clock = time.monotonic) -> None:
        self._cluster, self._what, self._clock = cluster, what, clock
        self._looked = self._since = clock()
        self._state: tuple[str, list[str]] = ("", [])
        self._lost: list[str] = []

    def applied_to(self, verdict: Verdict, hosts: Sequence[Host]) -> Verdict:
        """Turn Pending into Broken once it has not changed for LASTING_SECONDS, with an obstacle for these hosts."""
        now = self._clock()
        if not isinstance(verdict, Pending) or now - self._looked < LOOK_SECONDS or not self._cluster.has("embedded"):
            return verdict
        self._looked = now
        found = obstacles(self._cluster, hosts) if hosts else []
        lost = [why for host in hosts if (why := _knows_no_server(host))]
        # At two looks, since the user data may restart the agent.
        if lost and lost == self._lost:
            return Broken(f"{lost[0]}; {verdict.seen}", verdict.causes or Cause("timeout", stable(self._what)))
        self._lost = lost
        if (verdict.seen, found) != self._state:
            self._state, self._since = (verdict.seen, found), now
        if not found or now - self._since < LASTING_SECONDS:
            return verdict
        # The causes of a time-out, so that a trial with a shorter wait fails in the same way.
        return Broken(f"{found[0]}; {verdict.seen}", verdict.causes or Cause("timeout", stable(self._what)))


def obstacles(cluster: Cluster, hosts: Sequence[Host]) -> list[str]:
    """List the closed ports and refused look-ups that keep hosts out; none while user data may still repair that."""
    with suppress(HostError):
        found = [*_closed_ports(cluster), *(refusal for host in hosts for refusal in _refusals(cluster, host))]
        if found and all(host.unit_state(USER_DATA_UNIT).active == "active" for host in cluster.hosts):
            return sorted(set(found))
    return []


def _knows_no_server(host: Host) -> str:
    """Describe a Nomad client that has no way to find a server, by the configuration that it reports."""
    with suppress(HostError, AgentApiError, NeedsAccess, KeyError):
        consul = host.survey().get("consul")  # an image may have the program, and never start it
        if (consul and (consul.pid or consul.unit)) or host.unit_state(USER_DATA_UNIT).active != "active":
            return ""
        with closing(host.connect_through_shell("nomad")) as client:
            config = client.agent()["config"]
        if has_no_way_to_servers(config):
            why = "it has no `servers`, no `server_join` within `client`, and no Consul"
            return f"the Nomad client on {host.instance_id} knows no server: {why}"
    return ""


def has_no_way_to_servers(config: Mapping[str, Any]) -> bool:
    """Return whether the configuration that Nomad reports has no servers for a client, and only a local Consul."""
    client, join = config["Client"], config["Client"].get("ServerJoin") or {}
    if not client["Enabled"] or config["Server"]["Enabled"]:
        return False
    consuls = config.get("Consuls") or [config.get("Consul") or {}]
    is_remote = any(not re.search(r"^(\w+://)?(127\.0\.0\.1|localhost):", one.get("Addr", "")) for one in consuls)
    return not (client.get("Servers") or join.get("RetryJoin") or join.get("StartJoin") or is_remote)


def _closed_ports(cluster: Cluster) -> list[str]:
    unused = unused_ports(agent for host in cluster.hosts for agent in host.known_agents.values())
    # Consul's gossip forms a cluster over a part of its connections.
    unused |= {port.number for port in CONSUL_SERF}
    return missing_rules(as_target(cluster.target).client, cluster.run_id, cluster.roles, unused=unused)


def _refusals(cluster: Cluster, host: Host) -> list[str]:
    """List why the last attempts of a host's agents have found no server."""
    found = []
    for agent in agents_on(cluster, host):
        attempts = [message.text for message in last_messages(host, agent) if _AUTO_JOIN in message.text]
        found += forbidden("\n".join(attempts[-_LINES_OF_AN_ATTEMPT:])) or _empty_lookups("\n".join(attempts))
    return found


def _empty_lookups(log: str) -> list[str]:
    r"""Report a tag for which repeated attempts have found nothing.

    >>> _empty_lookups("Filter instances with Role=srv: agent_mode=client\n" * 2)
    ['auto-join finds no instance with the tag Role=srv']
    >>> _empty_lookups("Filter instances with Role=srv\nInstance i-0a has private ip 10.0.0.1\n" * 2)
    []
    """
    tags = re.findall(r"(?m)Filter instances with (.+?)(?:: |$)", log)
    if len(tags) < 2 or re.search(r"(?i)\binstance i-", log):
        return []
    return [f"auto-join finds no instance with the tag {tags[-1]}"]
