"""Wait for gossip between two servers of a rollout.

Nomad's gossip suspects a terminated server within about 10 s, and gives it up 30 s later. Until then clients try it in
vain. On AWS each attempt takes 10 s, all of a heartbeat's grace, so the next server waits until it is given up. The
embedded EC2 rejects the attempt, and the client turns to another server within 3 s. There it may know two such servers.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass

from nomad_testkit.agents.agent import AgentName, serf_status
from nomad_testkit.checks.per_agent import servers_of
from nomad_testkit.cluster.agent_logs import last_messages
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.matching import HostIndex, gone_ids
from nomad_testkit.cluster.steps import step
from nomad_testkit.errors import AgentApiError, WaitTimeout
from nomad_testkit.wait import Deadline, Ok, Pending, wait_until

_SECONDS = 120.0
_MEMBERS_INTERVAL, _LOGS_INTERVAL = 0.5, 1.5
_FEW_SERVERS = 3
"""With more, a suspicion may miss a server, and lasts up to three minutes if its witnesses are terminated."""


@dataclass(frozen=True, slots=True)
class _Member:
    """A terminated host in the gossip of one agent."""

    agent: AgentName
    name: str
    host: str


class Gossip:
    """The gossip of the servers on some hosts. All waits together take `within` seconds at most, and raise nothing."""

    def __init__(self, cluster: Cluster, hosts: Sequence[Host], within: float) -> None:
        self._cluster = cluster
        self._agents = [agent for agent in cluster.agents if set(hosts) & set(servers_of(cluster, agent))]
        self._deadline = Deadline.after(min(within, _SECONDS))
        self._first_read: dict[Host, float] = {}
        """The time of each log's last message when it was first read."""

    def before_launch(self) -> None:
        """Wait until a new server would not hear of a terminated one, whose response it might await for a minute.

        A server that joins ignores the suspected members (`mergeState` in hashicorp/memberlist). Only the log shows a
        suspicion, so at the level ``warn`` this waits as long as `await_removal`.
        """
        if self._cluster.has("embedded") and len(self._cluster.nomad_servers) <= _FEW_SERVERS:
            self._await("suspect", self._unsuspected, _LOGS_INTERVAL)
        else:
            self.await_removal()

    def before_termination(self) -> None:
        """Wait until clients can bear one more terminated server."""
        self._await("miss", self._listed, _MEMBERS_INTERVAL, tolerated=1)

    def await_removal(self) -> None:
        """Wait until the servers have given up all terminated ones."""
        self._await("miss", self._listed, _MEMBERS_INTERVAL)

    def _await(self, verb: str, remaining: Callable[[], list[_Member]], interval: float, tolerated: int = 0) -> None:
        def probe() -> Ok[None] | Pending:
            hosts = sorted({member.host for member in remaining()})
            if len(hosts) > tolerated:
                return Pending(", ".join(hosts))
            return Ok(None)

        if self._cluster.former_hosts and isinstance(waits := probe(), Pending):
            with step(self._cluster, f"wait for gossip to {verb} {waits.seen}"), suppress(WaitTimeout):
                wait_until("gossip", probe, deadline=self._deadline, interval=interval)

    def _listed(self) -> list[_Member]:
        """List the former hosts that a server still takes for reachable; force-leave only marks them as leaving."""
        cluster = self._cluster
        index, gone = HostIndex.of(cluster), gone_ids(cluster)
        listed: set[_Member] = set()
        for agent in self._agents:
            for server in servers_of(cluster, agent):
                with suppress(AgentApiError):  # the health checks of the replacement name such a server
                    for key, member in index.current(server.api(agent).members()).items():
                        if key in gone and serf_status(member) in ("alive", "leaving"):
                            listed.add(_Member(agent, member["Name"], cluster.names.get(key, key)))
        return list(listed)

    def _unsuspected(self) -> list[_Member]:
        """List the members that a new server would hear of. Consul gives its own up within seconds."""
        listed = self._listed()
        if not any(member.agent == "nomad" for member in listed):
            return listed
        # One server is enough: its suspicion reaches the others sooner than a host boots.
        news = "\n".join(map(self._news, self._cluster.nomad_servers))
        return [member for member in listed if member.agent != "nomad" or not self._is_suspected(member, news)]

    def _is_suspected(self, member: _Member, news: str) -> bool:
        if f"memberlist: Suspect {member.name} has failed" in news:
            return True
        with suppress(AgentApiError):  # the last successor has joined without hearing of it
            known = [{one["Name"] for one in server.nomad.members()} for server in self._cluster.nomad_servers]
            return any(member.name not in names for names in known)
        return False

    def _news(self, server: Host) -> str:
        """Return what a Nomad server has logged since the first call: a member may have refuted an older suspicion."""
        if not (log := last_messages(server, "nomad")):
            return ""
        since = self._first_read.setdefault(server, log[-1].at)
        return "\n".join(message.text for message in log if message.at > since)
