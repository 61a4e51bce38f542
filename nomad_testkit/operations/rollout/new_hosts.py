"""Wait until the hosts that a group has launched are healthy; fail at once if they can no longer become so."""

from collections.abc import Collection
from contextlib import closing

from nomad_testkit.checks import Verdict
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.groups import LaunchFailures
from nomad_testkit.cluster.host import Host
from nomad_testkit.errors import Cause
from nomad_testkit.faults.scaling import LAUNCH_SECONDS, members, scaling_group
from nomad_testkit.operations.joining import Joining, seconds_to_boot
from nomad_testkit.targets.base import as_target, group_of
from nomad_testkit.wait import Broken, Deadline, Ok, Pending


class _Launches:
    """The members that an auto scaling group launches besides the `known` ones."""

    def __init__(self, cluster: Cluster, group: str, known: Collection[str], count: int, joining: Joining) -> None:
        self._cluster = cluster
        self._group = group
        self._known = known
        self._count = count
        self._joining = joining
        self.name = group_of(scaling_group(cluster, group)) or group
        """The example's name of the group."""
        self._retries = Deadline.after(LAUNCH_SECONDS)  # AWS repeats a failed launch, such as in another zone
        self._failures = LaunchFailures(as_target(cluster.target).client, cluster.run_id, self._retries.clock)

    def probe(self) -> Verdict:
        """Return Ok once all of them run, have joined and are in service."""
        states = self._states()
        if ended := [str(host) for host in self._joining.hosts if host.instance_id not in states]:
            return Broken(f"{self._group} has terminated {', '.join(ended)}", Cause("host-ended"))
        if len(self._joining.hosts) < self._count:
            self._add_running(states)
            stopped = self._stopped(states)
            return self._still_launching(states) if stopped is None else stopped
        verdict = self._joining.verdict()
        if not isinstance(verdict, Ok):
            return verdict
        if waiting := [f"{one} is {state} in {self._group}" for one, state in states.items() if state != "InService"]:
            return Pending(", ".join(waiting))
        return verdict

    def _states(self) -> dict[str, str]:
        """Return the lifecycle state of each new member, by instance id."""
        states = members(scaling_group(self._cluster, self._group))
        return {instance_id: state for instance_id, state in states.items() if instance_id not in self._known}

    def _add_running(self, new_ids: Collection[str]) -> None:
        self._cluster.refresh()
        for host in self._cluster.hosts:
            if host.instance_id in new_ids and host not in self._joining.hosts:
                self._joining.add(host)

    def _stopped(self, new_ids: Collection[str]) -> Broken | None:
        """Describe a new member that has stopped before it could join."""
        for instance in self._cluster.stopped:
            if instance.instance_id in new_ids and instance.state != "pending":
                console = as_target(self._cluster.target).console(instance)[-1500:].strip()
                reason = f"{instance.instance_id} is {instance.state}; its console ends with:\n{console}"
                return Broken(reason, Cause("host-ended", host=instance.instance_id))
        return None

    def _still_launching(self, new_ids: Collection[str]) -> Pending | Broken:
        """Count the hosts that run; Broken if the group keeps failing to launch the others."""
        seen = f"{len(self._joining.hosts)} of {self._count} new hosts run"
        if len(new_ids) >= self._count:
            return Pending(seen)
        why = self._failures.why([self.name])
        if why and self._retries.passed:
            return Broken(seen + why, Cause("no-capacity", self.name))
        return Pending(seen + why)


def await_new_hosts(
    cluster: Cluster, group: str, known: Collection[str], count: int, *, drivers: Collection[str], within: float
) -> list[Host]:
    """Wait for `count` members of an auto scaling group besides the `known` ones, and return their hosts.

    They have to be in service and to have joined, and all servers have to be healthy voters. Raises DeployError with
    the cause. They get `within` seconds, or more if the cluster's first hosts needed that.
    """
    deadline = Deadline.after(max(within, seconds_to_boot(cluster.timeline)))
    with closing(Joining(cluster, deadline, drivers)) as joining:
        launches = _Launches(cluster, group, known, count, joining)
        joining.wait(f"healthy new {launches.name}", launches.probe)
    return joining.hosts
