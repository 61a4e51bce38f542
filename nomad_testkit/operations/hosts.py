"""Replace servers, scale groups, and cut the power."""

from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any

from nomad_testkit.changes.log import changes_hosts
from nomad_testkit.cluster.arrivals import await_sizes
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.steps import step
from nomad_testkit.errors import DeployError, Lacking, UsageError, did_you_mean
from nomad_testkit.faults import instances as instance_faults
from nomad_testkit.faults.arguments import integer
from nomad_testkit.faults.changes import protect, unprotect
from nomad_testkit.faults.repairs import Repairs
from nomad_testkit.operations.health import WITHIN, await_leader, require_healthy
from nomad_testkit.runs.tags import GROUP_TAG
from nomad_testkit.targets.aws.capacity import require_unweighted
from nomad_testkit.targets.aws.errors import aws_errors_as
from nomad_testkit.targets.aws.scaling_groups import scaling_groups
from nomad_testkit.targets.base import as_target
from nomad_testkit.wait import Deadline


@changes_hosts
def replace_servers(cluster: Cluster, *, between: Callable[[], None] | None = None) -> None:
    """Replace all servers one by one, each once the cluster is healthy again.

    The auto scaling group launches the new ones. `between` is called after each. Raises FaultError and CheckFailed.
    """
    servers = dict.fromkeys([*cluster.consul_servers, *cluster.nomad_servers])
    if not servers:
        raise UsageError(f"expected servers to replace in {cluster.run_id}, found none that run")
    cluster.needs("ec2")
    cluster.changes.before_change()
    instance_faults.require_replaceable(cluster, list(servers))
    for server in servers:
        with step(cluster, f"replace {server}", server):
            with instance_faults.terminate(cluster, [server], power_cut=False):
                pass  # the block ends once the server is replaced and `cluster` knows the new host
            require_healthy(cluster)
        if between is not None:
            between()


@changes_hosts
def scale(cluster: Cluster, group: str, count: int) -> None:
    """Scale a group of the example to `count` instances, and wait until the cluster is healthy at that size.

    Servers are taken away one by one, and never so many that the others have no quorum.

    Leaders are protected from scale-in while other servers can be terminated, which saves an election. Raises
    UsageError for an unknown group, one without auto scaling or one with weights, DeployError if AWS refuses,
    WaitTimeout and CheckFailed.

    >>> scale(cluster, "servers", 5)  # doctest: +SKIP
    """
    servers = group in {*cluster.roles.nomad_servers, *cluster.roles.consul_servers}
    count = integer(f"hosts of {group}", count, least=1 if servers else 0)
    cluster.needs("ec2")
    cluster.changes.before_change()
    autoscaling: Any = as_target(cluster.target).client("autoscaling")
    with aws_errors_as(DeployError, f"{group} could not be scaled to {count}"):
        groups = scaling_groups(autoscaling, cluster.run_id)
        named = {tag["Value"]: asg for asg in groups for tag in asg["Tags"] if tag["Key"] == GROUP_TAG}
        if group not in named and group in cluster.sizes:
            raise Lacking(f"expected an auto scaling group for {group} in {cluster.run_id}, found only instances")
        if group not in named:
            raise UsageError(
                f"there is no group {group!r}; expected one of {', '.join(sorted(named))}{did_you_mean(group, named)}"
            )
        require_unweighted(named[group])
        for size in _steps(group, len(cluster.in_groups(group)), count, servers=servers):
            leaders = _leaders(cluster, group) if servers and size < len(cluster.in_groups(group)) else []
            with (
                step(cluster, f"scale {group} to {size}", *cluster.in_groups(group)),
                _protected(cluster, named[group], leaders if len(leaders) <= size else []),
            ):
                autoscaling.update_auto_scaling_group(
                    AutoScalingGroupName=named[group]["AutoScalingGroupName"],
                    MinSize=min(size, named[group]["MinSize"]),
                    MaxSize=max(size, named[group]["MaxSize"]),
                    DesiredCapacity=size,
                )
                cluster.resize(group, size)
                await_sizes(cluster, f"{size} {group}", {group: size}, Deadline.after(WITHIN), exactly=True)
            require_healthy(cluster)


def _steps(group: str, running: int, count: int, *, servers: bool) -> Sequence[int]:
    """Return the sizes on the way from `running` hosts to `count`: servers go one by one, each with a quorum left.

    Raises UsageError for a size without one: of two servers, neither can be spared.

    >>> _steps("servers", 5, 3, servers=True)
    [4, 3]
    """
    if not servers or count >= running:
        return [count]
    if count < _LEAST_LEFT:
        raise UsageError(
            f"{group} cannot be scaled from {running} to {count}: the cluster would lose its quorum; "
            f"expected {_LEAST_LEFT} or more"
        )
    return list(range(running - 1, count - 1, -1))


_LEAST_LEFT = 2
"""Servers that remain once all that a quorum can spare have gone."""


def _leaders(cluster: Cluster, group: str) -> list[Host]:
    """List the leaders in a group, unless their protection would make it take a server from an emptier zone."""
    hosts, leaders = cluster.in_groups(group), {await_leader(cluster, agent) for agent in cluster.agents}
    zones = Counter(host.instance.availability_zone for host in hosts)
    fullest = [host for host in hosts if zones[host.instance.availability_zone] == max(zones.values())]
    if leaders.issuperset(fullest):
        leaders.remove(fullest[0])
    return [host for host in hosts if host in leaders]


@contextmanager
def _protected(cluster: Cluster, group: Mapping[str, Any], hosts: Sequence[Host]) -> Iterator[None]:
    """Protect some instances of a group from scale-in (SetInstanceProtection); those that were protected stay so."""
    name = group["AutoScalingGroupName"]
    protected = {instance["InstanceId"] for instance in group["Instances"] if instance.get("ProtectedFromScaleIn")}
    hosts = [host for host in hosts if host.instance_id not in protected]
    with Repairs() as repairs:
        if hosts:
            ids = [host.instance_id for host in hosts]
            repairs.plan(f"unprotect {', '.join(ids)} in {name}", unprotect, cluster, hosts, group=name)
            protect(cluster, name, ids, protected=True)
        yield


@changes_hosts
def cut_power(cluster: Cluster) -> None:
    """Stop all hosts at once, start them again, and wait until the cluster is healthy (a total power loss).

    Raises FaultError if a host does not come back, and CheckFailed.
    """
    with instance_faults.stop(cluster, cluster.hosts, replaced=False):
        pass
    require_healthy(cluster)
