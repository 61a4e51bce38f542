"""Which agents the lasting faults have cut off from their servers."""

import time
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field

from nomad_testkit.agents.agent import AGENTS, AgentName


@dataclass(frozen=True, eq=False)
class Outage:
    """What one fault does to agents. Hosts are given by their instance ids."""

    hosts: frozenset[str]
    is_over: Callable[[], bool]
    agents: tuple[AgentName, ...] = AGENTS
    apart_from: frozenset[str] | None = None
    """The hosts that these cannot exchange packets with; None if they reach nobody, as when they do not run."""
    begins_at: float = field(default_factory=time.monotonic)

    def separates(self, one: str, other: str) -> bool:
        """Return whether it keeps the agents of two hosts from working together; both may be the same host."""
        if self.apart_from is None:
            return one in self.hosts or other in self.hosts
        if one == other:
            return False
        return (one in self.hosts and other in self.apart_from) or (other in self.hosts and one in self.apart_from)


def is_cut_off(host: str, agent: AgentName, servers: Collection[str], outages: Sequence[Outage]) -> bool:
    """Return whether an agent is down, or is separated from each of its `servers` that still has a quorum.

    >>> partition = Outage(frozenset({"client", "a"}), lambda: False, apart_from=frozenset({"b", "c"}))
    >>> [is_cut_off(host, "nomad", ("a", "b", "c"), [partition]) for host in ("client", "a", "b", "other")]
    [True, True, False, False]
    """
    own = [outage for outage in outages if agent in outage.agents]

    def reached_by(one: str) -> list[str]:
        return [server for server in servers if not any(outage.separates(one, server) for outage in own)]

    if any(outage.separates(host, host) for outage in own):
        return True
    if len(reached_by(host)) == len(servers):
        return False
    return not any(len(reached_by(server)) > len(servers) / 2 for server in reached_by(host))
