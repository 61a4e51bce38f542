"""The addresses through which a connected cluster's users reach it, such as a load balancer in NOMAD_ADDR."""

from collections.abc import Mapping
from contextlib import closing
from dataclasses import dataclass
from typing import Any, ClassVar

from nomad_testkit.agents.agent import AGENTS, AgentName
from nomad_testkit.cluster.check import Check, ClusterView, Verdict
from nomad_testkit.errors import AgentApiError, NeedsAccess
from nomad_testkit.wait import Ok, Pending

_OF_THE_AGENT = (403, 500)
"""An agent that refuses the token or has lost its servers has answered; other checks report that."""


@dataclass(frozen=True)
class EntryAnswers(Check[Mapping[str, str]]):
    """An agent of the cluster answers at each address that `connect` was given.

    Every other check falls back on the servers' own addresses, and so passes while no user can reach the cluster.
    """

    survives_lost_hosts: ClassVar[bool] = True

    @property
    def wanted(self) -> str:
        return "an agent that answers at each address that `connect` was given"

    def observe(self, cluster: ClusterView) -> Mapping[str, str]:
        """Map each address to its failure; empty if it answers."""
        source: Any = getattr(cluster, "target", None)
        if not hasattr(source, "connection"):
            raise NeedsAccess("the cluster's address", "a connected cluster")
        return {url: _failure(source, agent, url) for agent in AGENTS if (url := source.connection.url(agent))}

    def judge(self, observed: Mapping[str, str]) -> Verdict:
        if failures := [failure for failure in observed.values() if failure]:
            return Pending(f"the address that `connect` was given is dead: {'; '.join(failures)}")
        return Ok(f"an agent answers at {' and '.join(observed)}")


def _failure(source: Any, agent: AgentName, url: str) -> str:
    try:
        with closing(source.nomad_at(url) if agent == "nomad" else source.consul_at(url)) as client:
            client.get("/v1/status/peers", stale="true")
    except AgentApiError as error:
        return "" if error.status in _OF_THE_AGENT else " ".join(str(error).split())[:300]
    return ""
