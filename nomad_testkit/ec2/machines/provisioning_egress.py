"""Internet access for builds and for the set-up of hosts, but not for the jobs that a scheduler starts on them.

No moment separates the two: user data may download after it has started the scheduler, and in a rollout a job may start
before the user data ends. So the cloud drops a host's first packet, looks at who has sent it, and admits the connection
when TCP tries again, a second later. If the cloud is late, a download waits; no job gets through.
"""

import re
import threading
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import dataclass

from nomad_testkit.ec2.machines.nspawn.guest import NspawnGuest
from nomad_testkit.ec2.machines.processes import HostProcess, TcpConnection, read_connections, read_processes
from nomad_testkit.ec2.vpc.network import INTERNET_LINK, apply_rules

_INTERVAL = 0.25
_CLOUD_INIT = re.compile(r"\S*python\S* (-\S+ )*\S*/cloud-init(-stages)? ")
"""The base image runs all of its stages in one process."""


@dataclass(frozen=True, slots=True)
class Admissions:
    """What may reach the internet now; nothing else does."""

    builds: frozenset[str] = frozenset()
    """The addresses of builds, which run no jobs."""
    provisioning: frozenset[str] = frozenset()
    """The addresses of the hosts whose connections are looked at."""
    connections: frozenset[TcpConnection] = frozenset()

    def ruleset(self) -> str:
        """Return nftables rules that replace all earlier ones in one transaction."""
        rules = [f'oifname != "{INTERNET_LINK}" accept', "ct state established,related accept"]
        rules += [f"ip saddr {address} accept" for address in self.builds]
        for one in self.connections:
            rules.append(f"ip saddr {one.source} tcp sport {one.source_port} ip daddr {one.destination} accept")
        for address in self.provisioning:
            rules += [f"ip saddr {address} udp dport 53 accept", f"ip saddr {address} meta l4proto tcp drop"]
        rules.append("reject with icmp net-unreachable")
        chain = "\n".join(["type filter hook forward priority filter + 30;", *rules])
        removal = "table ip provisioning\ndelete table ip provisioning\n"
        return f"{removal}table ip provisioning {{\nchain hosts {{\n{chain}\n}}\n}}\n"


class ProvisioningEgress:
    """Decides for all hosts of a cloud. Virtual machines get nothing, since the cloud cannot see their processes.

    `scheduler` matches the command lines of the scheduler and of its helpers, which run before any job does.
    """

    def __init__(self, containers: Callable[[], Iterable[NspawnGuest]], scheduler: str) -> None:
        self._containers, self._scheduler = containers, re.compile(scheduler)
        self._with_jobs: set[NspawnGuest] = set()
        """The hosts on which the scheduler has ever run: its jobs may outlive it."""

    def start(self) -> None:
        """Close the way to the internet, and admit connections from now on. Raises Ec2Error."""
        apply_rules(Admissions().ruleset())
        threading.Thread(target=self._admit, name="provisioning egress", daemon=True).start()

    def resolves_for(self, address: str) -> bool:
        """Return whether the host at an address may look up the internet's names."""
        return any(self._is_provisioning(host) for host in self._at(address))

    def admits(self, address: str, port: int) -> bool:
        """Return whether the connection from a host's port is that of a build or of its set-up."""
        for host in self._at(address):
            if host.spec.is_build or any(one.source_port == port for one in self._admitted(host)):
                return True
        return False

    def _admit(self) -> None:
        applied = Admissions()
        while not threading.Event().wait(_INTERVAL):
            if (wanted := self._admissions()) != applied:
                apply_rules(wanted.ruleset())
                applied = wanted

    def _admissions(self) -> Admissions:
        hosts = list(filter(self._is_provisioning, self._containers()))
        others = [host for host in hosts if not host.spec.is_build]
        return Admissions(
            frozenset(address for host in hosts if host.spec.is_build for address in host.spec.addresses),
            frozenset(address for host in others for address in host.spec.addresses),
            frozenset(one for host in others for one in self._admitted(host) if one.is_opening),
        )

    def _at(self, address: str) -> list[NspawnGuest]:
        return [host for host in self._containers() if address in host.spec.addresses]

    def _is_provisioning(self, host: NspawnGuest) -> bool:
        return not (host in self._with_jobs and host.has_booted())

    def _admitted(self, host: NspawnGuest) -> list[TcpConnection]:
        """List all connections of a host that cannot have a job yet, and of any other those of its user data."""
        if (init := host.leader) is None:
            return []
        connections = read_connections(init)  # first, so that the scheduler of any job among them is seen below
        processes = read_processes(host.pids())
        of_scheduler = {one.pid for one in processes if self._scheduler.match(one.command)}
        if of_scheduler:
            self._with_jobs.add(host)
        if host not in self._with_jobs:
            return connections
        sockets = {name for one in user_data_processes(processes, init, of_scheduler) for name in one.sockets()}
        return [one for one in connections if one.socket in sockets]


def user_data_processes(processes: Sequence[HostProcess], init: int, without: Collection[int]) -> list[HostProcess]:
    """List cloud-init and its descendants, but not the processes `without` and theirs."""
    found = [one for one in processes if one.parent == init and _CLOUD_INIT.match(one.command)]
    for parent in found:  # which grows
        found += [one for one in processes if one.parent == parent.pid and one.pid not in without]
    return found
