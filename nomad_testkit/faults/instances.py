"""Faults of whole instances, by the EC2 API: rebooted, stopped, terminated."""

from collections import Counter
from collections.abc import Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any

from nomad_testkit.cluster.arrivals import await_sizes
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.host_watch import sshd_answers
from nomad_testkit.ec2.machines.spec import QEMU, RUNTIME_TAG
from nomad_testkit.errors import CommandFailed, HostError, Lacking
from nomad_testkit.faults import impact
from nomad_testkit.faults.agents import at_once
from nomad_testkit.faults.arguments import boolean, number
from nomad_testkit.faults.fault import Fault, checked_hosts, listed
from nomad_testkit.faults.repairs import Repairs, UndoOrder, is_terminated, undoes
from nomad_testkit.runs.tags import RUN_TAG
from nomad_testkit.targets.aws.errors import AWS_ERRORS, is_unsure
from nomad_testkit.targets.aws.scaling_groups import find_scaling_group
from nomad_testkit.targets.base import as_target, find_instances
from nomad_testkit.wait import Broken, Deadline, Ok, Pending, wait_until

if TYPE_CHECKING:
    from mypy_boto3_ec2 import EC2Client

WITHIN = 300.0
"""Seconds for each change of instances, or twice the target's time for a teardown if that is more: on AWS a termination
may take minutes, and a replacement is launched and booted after it."""
_LONGEST_NOTICE = 200.0  # seconds; the end of the fault waits for the termination, at most WITHIN
# The first notices a stopped member, the second replaces it.
_HEALING = ["HealthCheck", "ReplaceUnhealthy"]
_BOOT_ID = "cat /proc/sys/kernel/random/boot_id"


def _on_ec2(cluster: Cluster, hosts: Sequence[Host]) -> list[Host]:
    """Return the hosts as `checked_hosts` does. Raises Lacking for a cluster without the EC2 API that undoes faults."""
    cluster.needs("ec2")
    return checked_hosts(cluster, hosts)


def reboot(cluster: Cluster, hosts: Sequence[Host], *, by_shell: bool = False) -> Fault:
    """Make the fault that reboots instances (RebootInstances), or hosts without an EC2 API `by_shell`."""
    chosen = checked_hosts(cluster, hosts) if by_shell else _on_ec2(cluster, hosts)

    def make(repairs: Repairs) -> None:
        boots = {host: host.run(_BOOT_ID).stdout for host in chosen}
        for host in chosen:
            wait = partial(_await_boot, cluster, host, boots)
            repairs.plan(f"wait until {host} is up again", _up_again, cluster, [host], instead=wait)
        try:
            if by_shell:
                at_once(chosen, _reboot_by_shell)
            else:
                _ec2(cluster).reboot_instances(InstanceIds=_ids(chosen))
        except (CommandFailed, *AWS_ERRORS) as error:
            if isinstance(error, CommandFailed) or not is_unsure(error):
                boots.clear()  # no new boot will come
            raise
        for host in chosen:
            _await_down(host, boots[host])
        impact.note_restart(cluster, chosen, repairs)

    return Fault(f"reboot {listed(chosen)}", make)


def _reboot_by_shell(host: Host) -> None:
    # Delayed, so that the command's status arrives before sshd stops.
    host.run("systemd-run --quiet --on-active=1 --timer-property=AccuracySec=100ms systemctl reboot", sudo=True)


def stop(cluster: Cluster, hosts: Sequence[Host], *, replaced: bool) -> Fault:
    """Make the fault that stops instances (StopInstances) and starts them again, or lets them be `replaced`.

    Unless they are to be replaced, their auto scaling groups ignore unhealthy instances meanwhile.
    """
    chosen = _on_ec2(cluster, hosts)
    boolean("replaced", replaced)

    def make(repairs: Repairs) -> None:
        if replaced:
            _plan_replacement(cluster, chosen, repairs)
        else:
            for group in _groups(cluster, chosen):
                suspend(cluster, group, _HEALING, repairs)
            repairs.plan(f"start {listed(chosen)}", _start, cluster, chosen)
        _ec2(cluster).stop_instances(InstanceIds=_ids(chosen))
        _await_states(cluster, chosen, "stopped", *(("shutting-down", "terminated") if replaced else ()))
        if replaced:
            impact.note_loss(cluster, chosen)
        else:
            impact.note_down(cluster, chosen, repairs)

    return Fault(f"stop {listed(chosen)}", make)


def terminate(cluster: Cluster, hosts: Sequence[Host], *, power_cut: bool) -> Fault:
    """Make the fault that terminates instances (TerminateInstances), with `power_cut` without their own shutdown."""
    chosen = _on_ec2(cluster, hosts)
    boolean("power_cut", power_cut)

    def make(repairs: Repairs) -> None:
        _plan_replacement(cluster, chosen, repairs)
        how: dict[str, Any] = {"SkipOsShutdown": True} if power_cut else {}
        _ec2(cluster).terminate_instances(InstanceIds=_ids(chosen), **how)
        _await_states(cluster, chosen, "terminated")
        impact.note_loss(cluster, chosen)

    return Fault(f"{'cut the power of' if power_cut else 'terminate'} {listed(chosen)}", make)


def interrupt_spot(cluster: Cluster, hosts: Sequence[Host], *, notice: float) -> Fault:
    """Make the fault that announces the interruption of Spot Instances, and terminates them `notice` seconds later."""
    chosen = _on_ec2(cluster, hosts)
    notice = number("notice", notice, least=0, most=_LONGEST_NOTICE, unit="s")

    def make(repairs: Repairs) -> None:
        _plan_replacement(cluster, chosen, repairs)
        as_target(cluster.target).interrupt_spot(_ids(chosen), notice=notice)
        impact.note_loss(cluster, chosen, after=notice)
        ended = partial(_await_states, cluster, chosen, "terminated")
        repairs.add(f"wait for the end of {listed(chosen)}", ended)

    return Fault(f"interrupt {listed(chosen)}", make)


def suspend(cluster: Cluster, group: str, processes: Sequence[str], repairs: Repairs) -> None:
    """Suspend processes of an auto scaling group until the repairs; those that are suspended already stay so."""
    if running := [name for name in processes if name not in _suspended(cluster, group)]:
        repairs.plan(f"resume {', '.join(running)} of {group}", _resume, cluster, [], group=group, processes=running)
        as_target(cluster.target).client("autoscaling").suspend_processes(
            AutoScalingGroupName=group, ScalingProcesses=running
        )


def require_replaceable(cluster: Cluster, hosts: Sequence[Host]) -> None:
    """Raise Lacking for hosts that no auto scaling group would replace."""
    if alone := [host for host in hosts if not _groups(cluster, [host])]:
        raise Lacking(f"expected hosts that an auto scaling group replaces, found {listed(alone)} in none")


def _plan_replacement(cluster: Cluster, hosts: Sequence[Host], repairs: Repairs) -> None:
    require_replaceable(cluster, hosts)
    sizes = dict(Counter(host.instance.group for host in cluster.hosts))
    what = f"wait until {listed(hosts)} is replaced by its auto scaling group"
    repairs.plan(what, _await_replacement, cluster, hosts, sizes=sizes)


@undoes("up again", UndoOrder.INSTANCE, ssh=False)
def _up_again(cluster: Cluster, hosts: Sequence[Host]) -> None:
    """Wait until SSH answers; a killed process may have died before the reboot."""
    for host in hosts:
        if not is_terminated(cluster, host):
            _await_ssh(host)


@undoes("replaced", UndoOrder.INSTANCE, ssh=False)
def _await_replacement(cluster: Cluster, hosts: Sequence[Host], *, sizes: Mapping[str, int]) -> None:
    """Wait until the groups have as many running instances as before, and `cluster` their hosts."""
    await_sizes(cluster, f"{listed(hosts)} to be replaced", sizes, _deadline(cluster), exactly=False)


@undoes("start instances", UndoOrder.INSTANCE, ssh=False)
def _start(cluster: Cluster, hosts: Sequence[Host]) -> None:
    left = [host for host in hosts if not is_terminated(cluster, host)]
    if not left:
        return
    _await_states(cluster, left, "stopped", "running")  # a stopping instance cannot be started
    _ec2(cluster).start_instances(InstanceIds=_ids(left))
    _await_states(cluster, left, "running")
    now = {instance.instance_id: instance for instance in cluster.target.instances(cluster.run_id)}
    for host in left:
        host.move(now[host.instance_id], cluster.target.address(now[host.instance_id]))
        _await_ssh(host)


def _groups(cluster: Cluster, hosts: Sequence[Host]) -> list[str]:
    """List the auto scaling groups of some instances (DescribeAutoScalingInstances)."""
    autoscaling = as_target(cluster.target).client("autoscaling")
    answer = autoscaling.describe_auto_scaling_instances(InstanceIds=_ids(hosts))
    return sorted({instance["AutoScalingGroupName"] for instance in answer["AutoScalingInstances"]})


def _suspended(cluster: Cluster, group: str) -> set[str]:
    """Return the suspended processes of an auto scaling group (DescribeAutoScalingGroups)."""
    facts = find_scaling_group(as_target(cluster.target).client("autoscaling"), group) or {}
    return {process["ProcessName"] for process in facts.get("SuspendedProcesses", ())}


@undoes("resume processes", UndoOrder.INSTANCE, ssh=False)
def _resume(cluster: Cluster, hosts: Sequence[Host], *, group: str, processes: Sequence[str]) -> None:
    autoscaling = as_target(cluster.target).client("autoscaling")
    autoscaling.resume_processes(AutoScalingGroupName=group, ScalingProcesses=list(processes))


def _await_states(cluster: Cluster, hosts: Sequence[Host], *wanted: str) -> None:
    def probe() -> Ok[None] | Pending | Broken:
        known = find_instances(_ec2(cluster), ids=_ids(hosts)).values()
        others = {host["InstanceId"]: host["State"]["Name"] for host in known if host["State"]["Name"] not in wanted}
        if not others:
            return Ok(None)
        seen = ", ".join(f"{instance} is {state}" for instance, state in others.items())
        return Broken(seen) if "terminated" in others.values() else Pending(seen)

    what = f"{listed(hosts)} to be {' or '.join(wanted)}"
    wait_until(what, probe, deadline=_deadline(cluster), where=cluster.run_id)


def _await_down(host: Host, boot: str) -> None:
    """Wait until the old boot is over, so that its agents are not taken for restarted ones."""

    def probe() -> Ok[None] | Pending:
        if isinstance(sshd_answers(host), Pending):
            return Ok(None)
        try:
            return Ok(None) if host.run(_BOOT_ID, timeout=5).stdout != boot else Pending("the old boot still runs")
        except HostError:
            return Ok(None)

    wait_until("the end of the old boot", probe, deadline=Deadline.after(WITHIN), where=str(host))


def _await_boot(cluster: Cluster, host: Host, boots: Mapping[Host, str]) -> None:
    """Wait until a host has another boot than in `boots`, if it is there."""

    def probe() -> Ok[None] | Pending | Broken:
        try:
            same = host.run(_BOOT_ID, timeout=10).stdout == boots[host]
            return Pending("the old boot still runs") if same else Ok(None)
        except HostError as error:
            return Broken("its instance is terminated") if is_terminated(cluster, host) else Pending(str(error))

    if host in boots:
        wait_until("a new boot", probe, deadline=Deadline.after(WITHIN), where=str(host), interval=0.5)


def _await_ssh(host: Host) -> None:
    deadline = Deadline.after(WITHIN)
    wait_until("SSH to answer", lambda: sshd_answers(host), deadline=deadline, where=str(host))
    host.connect(deadline)


def _deadline(cluster: Cluster) -> Deadline:
    return Deadline.after(max(WITHIN, 2 * as_target(cluster.target).teardown_seconds))


def _ids(hosts: Sequence[Host]) -> list[str]:
    return [host.instance_id for host in hosts]


def _ec2(cluster: Cluster) -> EC2Client:
    client: EC2Client = as_target(cluster.target).client("ec2")
    return client


@undoes("terminate virtual machines", UndoOrder.INSTANCE, ssh=False)
def terminate_virtual_machines(cluster: Cluster, hosts: Sequence[Host]) -> None:
    """Terminate the virtual machines of a run that no group has launched."""
    ec2 = as_target(cluster.target).client("ec2")
    if ids := list(find_instances(ec2, {f"tag:{RUNTIME_TAG}": [QEMU], f"tag:{RUN_TAG}": [cluster.run_id]})):
        ec2.terminate_instances(InstanceIds=ids, SkipOsShutdown=True)
        ec2.get_waiter("instance_terminated").wait(InstanceIds=ids, WaiterConfig={"Delay": 1, "MaxAttempts": 120})
    cluster.refresh()
