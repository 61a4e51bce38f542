"""`Faults`, which has a method for each kind of fault."""

import sys
from collections.abc import Iterable

from nomad_testkit.agents.agent import AgentName
from nomad_testkit.changes.log import changes_hosts
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.errors import UsageError
from nomad_testkit.faults import agents, clock, disk, instances, network, traffic
from nomad_testkit.faults.fault import Fault, checked_hosts
from nomad_testkit.faults.repairs import raise_left
from nomad_testkit.slips import expect_entry


@changes_hosts
class Faults:
    """The faults that can be made in one cluster; the fixture `nomad_faults` is one of these.

    Each method returns a `Fault` for a `with` block, and does nothing itself. It raises UsageError for wrong arguments,
    such as a host of another cluster; the block raises FaultError for a fault that cannot be made or undone.
    """

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._made: list[Fault] = []

    def __enter__(self) -> Faults:
        return self

    def __exit__(self, _: object, error: BaseException | None, __: object) -> None:
        raise_left(self._undo(), error)

    # -- agents

    def stop(self, agent: AgentName, *hosts: Host) -> Fault:
        """Stop an agent with `systemctl stop`, and start it again at the end."""
        return self._keep(agents.stop(self._cluster, agent, hosts))

    def kill(self, agent: AgentName, *hosts: Host, respawn: bool = False) -> Fault:
        """Kill an agent with SIGKILL; systemd starts it again at the end of the block, or at once with `respawn`.

        The tasks of a client go on running if its unit has KillMode=process, as it should.
        """
        return self._keep(agents.kill(self._cluster, agent, hosts, respawn=respawn))

    def freeze(self, agent: AgentName, *hosts: Host) -> Fault:
        """Freeze an agent with SIGSTOP: its ports stay open, and nothing answers."""
        return self._keep(agents.freeze(self._cluster, agent, hosts))

    # -- instances

    def reboot_instance(self, *hosts: Host) -> Fault:
        """Reboot instances at the same time (RebootInstances), and wait at the end until SSH answers again."""
        return self._keep(instances.reboot(self._cluster, hosts))

    def stop_instance(self, *hosts: Host, replaced: bool = False) -> Fault:
        """Stop instances (StopInstances), and start them again at the end.

        Their auto scaling groups do not replace them meanwhile. With `replaced` they do, and the end waits for that.
        """
        return self._keep(instances.stop(self._cluster, hosts, replaced=replaced))

    def terminate_instance(self, *hosts: Host, power_cut: bool = False) -> Fault:
        """Terminate instances (TerminateInstances), with `power_cut` without their own shutdown (SkipOsShutdown).

        The end waits until their auto scaling groups have replaced them; the cluster then has the new hosts.
        """
        return self._keep(instances.terminate(self._cluster, hosts, power_cut=power_cut))

    def spot_interruption(self, *hosts: Host, notice: float = 120) -> Fault:
        """Interrupt Spot Instances: their metadata announces it, and they are terminated `notice` seconds later.

        On the embedded target, On-Demand instances can be interrupted too. The end waits until the instances are
        terminated and their auto scaling groups have replaced them.
        """
        return self._keep(instances.interrupt_spot(self._cluster, hosts, notice=notice))

    # -- the network

    def partition(self, side: Iterable[Host], other: Iterable[Host], *, one_way: bool = False) -> Fault:
        """Cut hosts off from others; with `one_way` only packets from `side` to `other` are lost."""
        return self._keep(network.partition(self._cluster, list(side), list(other), one_way=one_way))

    def isolate(self, *hosts: Host) -> Fault:
        """Cut hosts off from all others of the cluster, but not from each other."""
        chosen = checked_hosts(self._cluster, hosts)
        rest = [host for host in self._cluster.hosts if host not in chosen]
        if not rest:
            raise UsageError(f"expected hosts to leave others in {self._cluster.run_id}, found all of its hosts")
        return self._keep(network.partition(self._cluster, chosen, rest, one_way=False))

    def block_port(self, port: int, *hosts: Host) -> Fault:
        """Drop all TCP and UDP packets to a port of hosts, except those of the host itself."""
        return self._keep(network.block_port(self._cluster, port, hosts))

    def lose(self, share: float, *hosts: Host) -> Fault:
        """Lose a share, from 0 to 1, of the packets that hosts receive from others of the cluster."""
        return self._keep(network.lose(self._cluster, share, hosts))

    def throttle(self, kilobytes: int, *hosts: Host) -> Fault:
        """Limit what hosts receive from others of the cluster to some kilobytes per second, by dropping packets."""
        return self._keep(network.throttle(self._cluster, kilobytes, hosts))

    def delay(self, seconds: float, *hosts: Host) -> Fault:
        """Delay the packets that hosts send to others of the cluster, by a millisecond to a minute.

        It uses netem (tc-netem(8)) if the kernel has it, else a program on the host, which needs python3 there.
        """
        return self._keep(traffic.delay(self._cluster, seconds, hosts))

    # -- disk and clock

    def fill_disk(self, host: Host, folder: str = "/", *, most: int = disk.MOST) -> Fault:
        """Fill the disk of a folder on a host, such as an agent's data, with at most `most` bytes.

        If more are free, the folder gets a small file system first, and agents that use it are restarted.
        """
        return self._keep(disk.fill_disk(self._cluster, host, folder, most=most))

    def shift_clock(self, seconds: float, *hosts: Host) -> Fault:
        """Set the clocks of hosts forward, or back by negative seconds; containers have no clock of their own."""
        return self._keep(clock.shift_clock(self._cluster, seconds, hosts))

    def undo(self) -> None:
        """Undo whatever is left of the faults, the last one first. Raises FaultError that lists what could not be."""
        raise_left(self._undo())

    def _undo(self) -> list[str]:
        return [line for fault in reversed(self._made) for line in fault.repairs.run()]

    def _keep(self, fault: Fault) -> Fault:
        fault.run_id = self._cluster.run_id
        self._made.append(fault)
        expect_entry(f"the fault `{fault.what}`", lambda: fault._began is not None, sys._getframe(2))
        return fault
