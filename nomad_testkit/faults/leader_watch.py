"""Watch whether a cluster ever has two leaders, by asking every server all the time."""

import threading
import time
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import groupby

from nomad_testkit.agents.agent import AGENTS, AgentName
from nomad_testkit.checks.per_agent import servers_of
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.errors import AgentApiError, CheckFailed
from nomad_testkit.events import CheckEvent, emit
from nomad_testkit.slips import with_block

INTERVAL = 0.5
"""Seconds between two requests to the same server."""


@dataclass(frozen=True, slots=True, order=True)
class LeadershipClaim:
    """A server that claimed to lead in a Raft term."""

    agent: AgentName
    term: int
    instance_id: str


def rivals(claims: Iterable[LeadershipClaim]) -> list[str]:
    """List the terms in which several servers claimed to lead, which Raft rules out.

    A leader that is cut off may claim to lead for a while in its own, older term. That is harmless: without a majority
    it acknowledges no write.

    >>> claims = [LeadershipClaim("consul", term, server) for term, server in ((2, "i-1"), (3, "i-2"), (3, "i-3"))]
    >>> rivals(claims)
    ['consul, term 3: i-2 and i-3']
    """
    leaders: dict[tuple[AgentName, int], set[str]] = {}
    for claim in claims:
        leaders.setdefault((claim.agent, claim.term), set()).add(claim.instance_id)
    return [
        f"{agent}, term {term}: {' and '.join(sorted(ids))}"
        for (agent, term), ids in sorted(leaders.items())
        if len(ids) > 1
    ]


class LeaderWatch:
    """The claims of all servers; see `watching_leaders`."""

    def __init__(self, agents: Sequence[AgentName] = AGENTS) -> None:
        self.agents = agents
        """Those that the cluster runs."""
        self.claims: set[LeadershipClaim] = set()
        self.answers = 0
        self._stop = threading.Event()

    def leaders(self, agent: AgentName) -> tuple[str, ...]:
        """List the instances that have led, in order; one that is elected again at once is listed once."""
        claims = sorted(claim for claim in self.claims if claim.agent == agent)
        return tuple(instance_id for instance_id, _ in groupby(claims, key=lambda claim: claim.instance_id))

    def verify(self) -> None:
        """Raise CheckFailed if two servers led in the same term, or no leader was seen."""
        if clashes := rivals(self.claims):
            raise CheckFailed("two leaders at once: " + "; ".join(clashes))
        if unseen := [agent for agent in self.agents if not self.leaders(agent)]:
            raise CheckFailed(
                f"no leader of {' and '.join(unseen)} was seen in {self.answers} answers, so nothing is proven"
            )

    def verify_throughout(self, *agents: AgentName) -> None:
        """Raise CheckFailed if the leader of an agent changed; by default of any."""
        for agent in agents or self.agents:
            leaders = self.leaders(agent)
            if len(leaders) != 1:
                raise CheckFailed(f"{agent} did not keep one leader: {', then '.join(leaders) or 'nobody'} led")

    def follow(self, cluster: Cluster, failed: list[BaseException]) -> None:
        """Ask every server of a cluster, including new ones, until the watch ends."""
        watched: dict[tuple[AgentName, Host], threading.Thread] = {}
        while not self._stop.is_set():
            now = {(agent, host) for agent in self.agents for host in servers_of(cluster, agent)}
            for agent, host in now - watched.keys():
                watched[agent, host] = threading.Thread(
                    target=self._watch, args=(cluster, agent, host, failed), daemon=True
                )
                watched[agent, host].start()
            self._stop.wait(INTERVAL)
        for thread in watched.values():
            thread.join()

    def _watch(self, cluster: Cluster, agent: AgentName, host: Host, failed: list[BaseException]) -> None:
        try:
            while host in cluster.hosts and not self._stop.is_set():
                self.ask(agent, host)
                self._stop.wait(INTERVAL)
        except Exception as error:
            failed.append(error)

    def ask(self, agent: AgentName, host: Host) -> None:
        """Ask one server once (GET /v1/agent/self)."""
        try:
            raft = host.consul.agent()["Stats"]["raft"] if agent == "consul" else host.nomad.agent()["stats"]["raft"]
        except AgentApiError:
            return  # it claims nothing
        self.answers += 1
        if raft["state"] == "Leader":
            self.claims.add(LeadershipClaim(agent, int(raft["term"]), host.instance_id))

    def stop(self) -> None:
        """End the watch."""
        self._stop.set()


@with_block
def watching_leaders(cluster: Cluster) -> Iterator[LeaderWatch]:
    """Watch the agents' leaders during a `with` block. Raises CheckFailed if two ever led at the same time.

    >>> with watching_leaders(nomad_cluster), nomad_faults.isolate(leader):  # doctest: +SKIP
    ...     nomad_cluster.require(LeaderReelected("consul", leader))
    >>> with watching_leaders(nomad_cluster) as watch:  # doctest: +SKIP
    ...     scale(nomad_cluster, "servers", 5)
    ...     watch.verify_throughout()
    """
    watch, began = LeaderWatch(cluster.agents), time.time()
    failed: list[BaseException] = []
    thread = threading.Thread(target=watch.follow, args=(cluster, failed), name="nomad-testkit-leaders", daemon=True)
    thread.start()
    try:
        yield watch
    finally:
        watch.stop()
        thread.join()
    if failed:
        raise failed[0]
    _tell(cluster, watch, began)
    watch.verify()


def _tell(cluster: Cluster, watch: LeaderWatch, began: float) -> None:
    clashes = rivals(watch.claims)
    terms = "; ".join(f"{claim.agent}, term {claim.term}: {claim.instance_id}" for claim in sorted(watch.claims))
    seen = f"{'; '.join(clashes) or terms or 'no leader'} ({watch.answers} answers)"
    held = all(watch.leaders(agent) for agent in watch.agents) and not clashes
    wanted = "never two leaders in the same term of Raft"
    emit(CheckEvent(cluster.run_id, "LeaderWatch", wanted, seen, held, began, time.time() - began, watch.answers))
