"""The hosts of a cluster as the page names and maps them: by group and number, and by zone."""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import groupby
from typing import Any

from nomad_testkit.bundled_suites import ROLLOUT
from nomad_testkit.cluster.groups import group_names
from nomad_testkit.report.model import ClusterRecord, RunReport
from nomad_testkit.report.words import short
from nomad_testkit.targets.source import CONNECTED

FEW = 12
"""The most hosts that are shown each with its allocations."""


def host_names(cluster: ClusterRecord) -> dict[str, str]:
    """Return the name of every host that a cluster has ever had, by its id: ``servers-0``, as on the command line."""
    groups = {
        str(host["instance_id"]): str(host["group"])
        for hosts in (cluster.timeline, *(facts.get("hosts", ()) for facts in (*cluster.states, *cluster.sightings)))
        for host in sorted(hosts, key=servers_first)
    }
    if cluster.target == CONNECTED:
        return {name: name for name in groups}
    # The texts of steps have the names that the test knew.
    known = {
        host["instance_id"]: host["name"] for facts in cluster.sightings for host in facts["hosts"] if host["name"]
    }
    names = group_names([*groups.items()], known)
    return {instance_id: names[instance_id] for instance_id in groups}


def servers_first(host: Mapping[str, Any]) -> tuple[bool, str, str]:
    """Return what hosts are sorted by."""
    return "server" not in host["group"], host["group"], host["instance_id"]


def titles(report: RunReport) -> dict[str, str]:
    """Return a title for each run id: its purpose, or outside a night the example if no other cluster has that."""
    examples = [cluster.example for cluster in report.clusters]
    by_title: dict[str, list[str]] = {}
    for cluster in report.clusters:
        is_telling = cluster.example and examples.count(cluster.example) == 1 and not report.planned
        by_title.setdefault(cluster.example if is_telling else _purpose(cluster, report), []).append(cluster.run_id)
    return {
        run_id: f"{title} {number}" if len(runs) > 1 else title
        for title, runs in by_title.items()
        for number, run_id in enumerate(runs, 1)
    }


def _purpose(cluster: ClusterRecord, report: RunReport) -> str:
    tests = [test for test in report.tests if test.run_id == cluster.run_id or test.nodeid == cluster.failed_in]
    modules = {test.bundled_module for test in tests}
    if cluster.ready_seconds is None and cluster.states and cluster.outcome != "failed":
        return "Existing cluster"
    if modules == {ROLLOUT.name}:
        return "Upgraded cluster"
    if any(modules):
        return "Fresh cluster"
    if len(tests) == 1:
        return f"Cluster of {short(tests[0].nodeid)}"
    return "Shared cluster" if tests else "Cluster"


@dataclass(frozen=True)
class MappedHost:
    """One host in its zone."""

    instance_id: str
    name: str
    role: str
    """``server`` or ``client``."""
    roles: str
    private_ip: str
    leads: tuple[str, ...]
    trouble: tuple[str, ...]
    """The states of its agents that are not well."""
    allocations: Sequence[Mapping[str, Any]]
    down: bool
    """Whether none of its agents is alive."""

    @property
    def group(self) -> str:
        """The host's group in the example."""
        return self.name.rpartition("-")[0]

    @property
    def words(self) -> str:
        """The host in one line."""
        facts = [self.instance_id, self.private_ip, *self.leads, *self.trouble]
        return f"{self.name}: {', '.join([*facts, f'{len(self.allocations)} allocations'])}"


@dataclass(frozen=True)
class Topology:
    """The state of a cluster at one moment."""

    at: float
    zones: Mapping[str, Sequence[MappedHost]]
    problems: Sequence[str]

    @property
    def is_large(self) -> bool:
        """Whether there are too many hosts to show each with its allocations."""
        return sum(map(len, self.zones.values())) > FEW

    @property
    def statuses(self) -> list[str]:
        """The statuses of all allocations."""
        hosts = [host for zone in self.zones.values() for host in zone]
        return sorted({allocation["status"] for host in hosts for allocation in host.allocations})

    @property
    def most(self) -> int:
        """The most allocations that one host has."""
        return max((len(host.allocations) for hosts in self.zones.values() for host in hosts), default=0)

    def heat(self, host: MappedHost) -> int:
        """Return a host's share of `most` in quarters, rounded up: 0 only for a host without allocations."""
        return math.ceil(4 * len(host.allocations) / self.most) if self.most else 0


def by_group(hosts: Sequence[MappedHost]) -> dict[str, list[MappedHost]]:
    """Return the hosts of a zone by group, the servers first."""
    return {group: list(members) for group, members in groupby(hosts, key=lambda host: host.group)}


def topology(cluster: ClusterRecord) -> Topology | None:
    """Return a cluster's last state by zone, with its leaders and allocations, or None without a state."""
    if not cluster.states:
        return None
    state, names = cluster.states[-1], host_names(cluster)
    zones: dict[str, list[MappedHost]] = {name: [] for name in sorted({host["zone"] for host in state["hosts"]})}
    for host in sorted(state["hosts"], key=servers_first):
        allocations = [allocation for allocation in state["allocations"] if allocation["node"] == host["instance_id"]]
        zones[host["zone"]].append(_mapped(host, names[host["instance_id"]], allocations))
    return Topology(state["at"], zones, state.get("problems", ()))


def _mapped(host: Mapping[str, Any], name: str, allocations: Sequence[Mapping[str, Any]]) -> MappedHost:
    states = {"Consul": host["consul"], "Nomad": host["nomad"]}
    well = ("alive", "ready", "")
    return MappedHost(
        instance_id=host["instance_id"],
        name=name,
        role="server" if any(role.endswith("server") for role in host["roles"]) else "client",
        roles=_roles(host["roles"]),
        private_ip=host["private_ip"],
        leads=tuple(f"{agent} leader" for agent in host["leads"]),
        trouble=tuple(f"{agent}: {state}" for agent, state in states.items() if state not in well),
        allocations=allocations,
        down=any(states.values()) and not set(states.values()) & {"alive", "ready"},
    )


def _roles(roles: Sequence[str]) -> str:
    """Describe the roles of a host.

    >>> _roles(("Consul server", "Nomad server"))
    'Consul and Nomad server'
    """
    if {"Consul server", "Nomad server"} <= set(roles):
        return ", ".join(["Consul and Nomad server", *(role for role in roles if not role.endswith("server"))])
    return ", ".join(roles)
