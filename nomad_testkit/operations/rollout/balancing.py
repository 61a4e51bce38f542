"""Hand a load balancer's requests over from old hosts to their successors."""

from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass

from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.steps import step
from nomad_testkit.errors import WaitTimeout
from nomad_testkit.faults import balancers
from nomad_testkit.faults.instances import suspend
from nomad_testkit.faults.repairs import Repairs
from nomad_testkit.faults.scaling import TERMINATION_SECONDS, Json
from nomad_testkit.wait import Deadline


@dataclass(frozen=True)
class Handover:
    """The load balancers of a group, as they were before some of its hosts got successors."""

    cluster: Cluster
    group: Json
    old: Sequence[Host]
    states: Mapping[str, Mapping[str, str]]
    """For each balancer, the state of each target."""

    @classmethod
    def observe(cls, cluster: Cluster, group: Json, old: Sequence[Host]) -> Handover:
        """Read the state of all targets. Raises AWS_ERRORS."""
        states = {one: balancers.target_states(cluster, one) for one in balancers.balancers_of(group)}
        return cls(cluster, group, old, states)

    def await_system_jobs(self, allocations: Iterable[Json], within: float) -> None:
        """Wait until the successors serve the balancers that forward to one of the old hosts' system jobs.

        A service reaches its next host only by the drain, so its balancer cannot be awaited before that.
        """
        ports = {
            port["Value"]
            for alloc in allocations
            if alloc["Job"]["Type"] == "system"
            for port in alloc["AllocatedResources"]["Shared"].get("Ports") or ()
        }
        self._await([one for one in self.states if ports & balancers.target_ports(self.cluster, one)], within)

    def await_all(self, within: float) -> None:
        """Wait until each balancer has as many healthy targets without the old hosts as it had with them."""
        self._await(self.states, within)

    def _await(self, names: Iterable[str], within: float) -> None:
        for name in names:
            if self._healthy(name):
                count = list(self.states[name].values()).count("healthy")
                with step(self.cluster, f"wait for {count} healthy targets in {_short(name)}"):
                    balancers.await_healthy_targets(self.cluster, name, count, _ids(self.old), within)

    def _healthy(self, name: str) -> int:
        return sum(self.states[name].get(one) == "healthy" for one in _ids(self.old))

    def leave(self, repairs: Repairs) -> None:
        """Take the old hosts out of all balancers, as their group would before it shuts them down."""
        cluster, group = self.cluster, self.group["AutoScalingGroupName"]
        if self.states and "ELB" in self.group["HealthCheckType"]:  # it would replace them as unhealthy
            suspend(cluster, group, ["HealthCheck"], repairs)
        for name, states in self.states.items():
            if hosts := [host for host in self.old if host.instance_id in states]:
                what = f"put {', '.join(_ids(hosts))} back into {_short(name)}"
                facts = {"group": group, "balancer": name, "healthy": self._healthy(name)}
                repairs.plan(what, balancers.register, cluster, hosts, instead=None, **facts)
        _leave(cluster, list(self.states), self.old, TERMINATION_SECONDS)

    def give_up(self, new: Sequence[Host], within: float) -> None:
        """Take successors out of all balancers, and wait for their connections for a while."""
        with suppress(WaitTimeout):
            _leave(self.cluster, list(self.states), new, within)


def _leave(cluster: Cluster, names: Sequence[str], hosts: Sequence[Host], within: float) -> None:
    known = {name: [one for one in balancers.target_states(cluster, name) if one in _ids(hosts)] for name in names}
    if not (known := {name: ids for name, ids in known.items() if ids}):
        return
    with step(cluster, f"take {', '.join(map(str, hosts))} out of {', '.join(map(_short, known))}"):
        deadline = Deadline.after(within)
        for name, ids in known.items():
            balancers.deregister(cluster, name, ids)
        for name, ids in known.items():
            balancers.await_deregistration(cluster, name, ids, deadline)


def _ids(hosts: Sequence[Host]) -> list[str]:
    return [host.instance_id for host in hosts]


def _short(balancer: str) -> str:
    """Name a balancer.

    >>> _short("arn:aws:elasticloadbalancing:r:1:targetgroup/web/5f"), _short("classic")
    ('web', 'classic')
    """
    return balancer.split("/")[1] if "/" in balancer else balancer
