"""Changes that operations make for a while, and how they are undone: drains, protected instances, test data."""

from collections.abc import Sequence
from typing import Any

from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.errors import AgentApiError
from nomad_testkit.faults.repairs import UndoOrder, is_terminated, undoes
from nomad_testkit.targets.base import as_target
from nomad_testkit.wait import Deadline, Ok, pending_if_transient, wait_until

WITHIN = 60.0
"""Seconds for Nomad to elect a leader that takes the change."""


@undoes("make node eligible", UndoOrder.CLUSTER, ssh=False)
def make_eligible(cluster: Cluster, hosts: Sequence[Host], *, node: str) -> None:
    """End a drain and make the node eligible again, unless its instance is gone."""
    _end_drain(cluster, hosts, node, eligible=True)


@undoes("end drain", UndoOrder.CLUSTER, ssh=False)
def keep_ineligible(cluster: Cluster, hosts: Sequence[Host], *, node: str) -> None:
    """End the drain of a node that was ineligible before."""
    _end_drain(cluster, hosts, node, eligible=False)


def _end_drain(cluster: Cluster, hosts: Sequence[Host], node: str, *, eligible: bool) -> None:
    @pending_if_transient
    def probe() -> Ok[None]:
        try:
            cluster.nomad.put(f"/v1/node/{node}/drain", {"DrainSpec": None, "MarkEligible": eligible})
        except AgentApiError as error:
            if error.status != 404 or not all(is_terminated(cluster, host) for host in hosts):
                raise
        return Ok(None)

    wait_until("Nomad to end the drain", probe, deadline=Deadline.after(WITHIN), where=node)


@undoes("delete test data", UndoOrder.CLUSTER, ssh=False)
def delete_data(cluster: Cluster, hosts: Sequence[Host], *, prefix: str, variable: bool = False) -> None:
    """Delete the Consul keys with a prefix; with `variable` also the Nomad variable of that path."""

    @pending_if_transient
    def probe() -> Ok[None]:
        if cluster.has("consul"):
            cluster.consul.delete_key(prefix, recurse=True)
        if variable and cluster.has("nomad"):
            cluster.nomad.delete_variable(prefix)
        return Ok(None)

    wait_until(f"the deletion of {prefix}", probe, deadline=Deadline.after(WITHIN), where=cluster.run_id)


@undoes("unprotect instances", UndoOrder.CLUSTER, ssh=False)
def unprotect(cluster: Cluster, hosts: Sequence[Host], *, group: str) -> None:
    """Let an auto scaling group terminate instances again, if they still exist."""
    if left := [host.instance_id for host in hosts if not is_terminated(cluster, host)]:
        protect(cluster, group, left, protected=False)


def protect(cluster: Cluster, group: str, ids: Sequence[str], *, protected: bool) -> None:
    """Protect instances of a group from scale-in, or no longer (SetInstanceProtection)."""
    autoscaling: Any = as_target(cluster.target).client("autoscaling")
    autoscaling.set_instance_protection(
        AutoScalingGroupName=group, InstanceIds=list(ids), ProtectedFromScaleIn=protected
    )
