"""Take hosts out of the load balancers of their auto scaling group, and put them back.

A balancer is the ARN of a target group, or the name of a classic load balancer.
"""

from collections.abc import Sequence
from contextlib import suppress
from typing import Any

from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.errors import WaitTimeout
from nomad_testkit.faults.repairs import UndoOrder, undoes
from nomad_testkit.faults.scaling import Json, members, scaling_group
from nomad_testkit.targets.aws.errors import INTERVAL, probe_aws
from nomad_testkit.targets.base import as_target
from nomad_testkit.wait import Deadline, Ok, Pending, wait_until

RETURN_SECONDS = 60.0
"""How long an undo waits for a host to pass its health checks again."""


def balancers_of(group: Json) -> list[str]:
    """List the balancers with which an auto scaling group registers its members."""
    return [*group.get("TargetGroupARNs", ()), *group.get("LoadBalancerNames", ())]


def _is_classic(balancer: str) -> bool:
    return not balancer.startswith("arn:")


def _client(cluster: Cluster, balancer: str) -> Any:
    return as_target(cluster.target).client("elb" if _is_classic(balancer) else "elbv2")


def target_states(cluster: Cluster, balancer: str) -> dict[str, str]:
    """Return the state of each instance in a balancer, which is ``healthy`` if it gets requests. Raises AWS_ERRORS."""
    client = _client(cluster, balancer)
    if _is_classic(balancer):
        found = client.describe_instance_health(LoadBalancerName=balancer)["InstanceStates"]
        return {one["InstanceId"]: "healthy" if one["State"] == "InService" else one["State"] for one in found}
    found = client.describe_target_health(TargetGroupArn=balancer)["TargetHealthDescriptions"]
    return {one["Target"]["Id"]: one["TargetHealth"]["State"] for one in found}


def target_ports(cluster: Cluster, balancer: str) -> set[int]:
    """Return the ports of the hosts to which a balancer forwards. Raises AWS_ERRORS."""
    client = _client(cluster, balancer)
    if _is_classic(balancer):
        (found,) = client.describe_load_balancers(LoadBalancerNames=[balancer])["LoadBalancerDescriptions"]
        return {one["Listener"]["InstancePort"] for one in found["ListenerDescriptions"]}
    found = client.describe_target_health(TargetGroupArn=balancer)["TargetHealthDescriptions"]
    return {one["Target"]["Port"] for one in found}


def deregister(cluster: Cluster, balancer: str, ids: Sequence[str]) -> None:
    """Let a balancer send no new requests to some instances. Raises AWS_ERRORS."""
    if _is_classic(balancer):
        _client(cluster, balancer).deregister_instances_from_load_balancer(
            LoadBalancerName=balancer, Instances=[{"InstanceId": one} for one in ids]
        )
    else:
        _client(cluster, balancer).deregister_targets(TargetGroupArn=balancer, Targets=[{"Id": one} for one in ids])


def await_deregistration(cluster: Cluster, balancer: str, ids: Sequence[str], deadline: Deadline) -> None:
    """Wait until a balancer has drained the connections to some instances. Raises WaitTimeout and AWS_ERRORS."""

    def probe() -> Ok[None] | Pending:
        states = target_states(cluster, balancer)
        left = [f"{one} is {states[one]}" for one in ids if states.get(one, "unused") not in ("unused", "OutOfService")]
        return Pending(", ".join(left)) if left else Ok(None)

    wait_until("the deregistration", lambda: probe_aws(probe), deadline=deadline, where=balancer, interval=INTERVAL)


def await_healthy_targets(cluster: Cluster, balancer: str, count: int, besides: Sequence[str], within: float) -> None:
    """Wait until a balancer has so many healthy instances besides some. Raises WaitTimeout and AWS_ERRORS."""

    def probe() -> Ok[None] | Pending:
        states = {one: state for one, state in target_states(cluster, balancer).items() if one not in besides}
        if list(states.values()).count("healthy") >= count:
            return Ok(None)
        return Pending(", ".join(f"{one} is {state}" for one, state in states.items()) or "it has no other target")

    what, deadline = f"{count} healthy targets, as before,", Deadline.after(within)
    wait_until(what, lambda: probe_aws(probe), deadline=deadline, where=balancer, interval=INTERVAL)


@undoes("register targets", UndoOrder.CLUSTER, ssh=False)
def register(cluster: Cluster, hosts: Sequence[Host], *, group: str, balancer: str, healthy: int) -> None:
    """Put the hosts that their group still has back into a balancer, in which so many were `healthy`."""
    facts = scaling_group(cluster, group)
    present = members(facts) if balancer in balancers_of(facts) else {}
    if not (ids := [host.instance_id for host in hosts if host.instance_id in present]):
        return
    if _is_classic(balancer):
        _client(cluster, balancer).register_instances_with_load_balancer(
            LoadBalancerName=balancer, Instances=[{"InstanceId": one} for one in ids]
        )
    else:
        _client(cluster, balancer).register_targets(TargetGroupArn=balancer, Targets=[{"Id": one} for one in ids])
    others = [one for one in target_states(cluster, balancer) if one not in ids]
    with suppress(WaitTimeout):  # its service may have moved for good
        await_healthy_targets(cluster, balancer, healthy, others, RETURN_SECONDS)
