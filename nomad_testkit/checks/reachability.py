"""A service as its callers see it. Its health checks run on its own host, so they pass behind any firewall."""

from __future__ import annotations

import logging
import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, ClassVar

from nomad_testkit.checks.per_agent import own_hosts
from nomad_testkit.checks.registration import ServiceInstance, unresolved
from nomad_testkit.checks.services import ServiceHealthy
from nomad_testkit.cluster.check import Check, ClusterView, HostRef, Verdict, ask_every
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.matching import HostIndex, Listed
from nomad_testkit.cluster.needs import unmet
from nomad_testkit.errors import NeedsAccess
from nomad_testkit.modules.ports import Port
from nomad_testkit.wait import Ok, Pending

logger = logging.getLogger(__name__)

CONNECT_SECONDS = 3
_TIMED_OUT, _NOT_FOUND = 124, 127  # exit statuses of timeout(1)
# Not `ssh.dial`: sshd cannot abandon an attempt that gets no response, short of dropping the connection that all share.
_CONNECT = f"LC_ALL=C timeout {CONNECT_SECONDS} bash -c ': </dev/tcp/$0/$1'"
_MOST_SHOWN = 3


@dataclass(frozen=True, slots=True)
class Call:
    """An attempt to connect to an instance of a service."""

    caller: HostRef
    instance: ServiceInstance
    error: str
    """Empty if the connection was accepted."""
    missing_rule: str = ""
    """The security group or network ACL rule that explains the error."""


@dataclass(frozen=True)
class ServiceReachable(Check[tuple[Call, ...]]):
    """Every instance of a service accepts a TCP connection from another host, at its registered address and port.

    The caller is another client, or a server if there is only one client. If a security group or network ACL drops
    the connection, the error names it. The service may be registered in Consul or in Nomad.

    >>> ServiceReachable("web").wanted
    'every instance of service web accepts a connection from another host'
    """

    service: str

    cluster_needs: ClassVar[tuple[str, ...]] = ("shell",)

    @property
    def wanted(self) -> str:
        return f"every instance of service {self.service} accepts a connection from another host"

    def observe(self, cluster: ClusterView) -> tuple[Call, ...]:
        """Ask the servers for the instances, and connect to each from one other host."""
        answers = ServiceHealthy(self.service).observe(cluster).answers
        known = {(one.address, one.port): one for answer in answers for one in answer.value}
        index, own = HostIndex(cluster.hosts), set(own_hosts(cluster))
        clients, servers = ([host for host in hosts if host in own] for hosts in (cluster.clients, cluster.servers))
        by_id = {host.instance_id: host for host in cluster.hosts}
        planned: dict[Host, list[tuple[ServiceInstance, Host | None]]] = {}
        for instance in known.values():
            found = index.find(instance.listed) or index.find(Listed(instance.node, instance.address))
            home = by_id[found.instance_id] if found else None
            planned.setdefault(_caller(home, clients, servers), []).append((instance, home))
        if not planned:
            return ()

        def call(caller: Host) -> list[Call]:
            return [_call(cluster, caller, instance, home) for instance, home in planned[caller]]

        return tuple(one for answer in ask_every(list(planned), call) for one in answer.value)

    def judge(self, observed: tuple[Call, ...]) -> Verdict:
        if not observed:
            return unresolved(self.service) or Pending(f"service {self.service} has no instances")
        failed = [
            f"{call.caller} cannot reach {call.instance.node} at {call.instance.address}, tcp {call.instance.port}: "
            + ", ".join(filter(None, (call.error, call.missing_rule)))
            for call in observed
            if call.error
        ]
        more = [f"and {len(failed) - _MOST_SHOWN} more"] if len(failed) > _MOST_SHOWN else []
        if failed:
            return Pending("; ".join([*failed[:_MOST_SHOWN], *more]))
        return Ok(f"{len(observed)} instances of service {self.service} accept connections from other hosts")


def _caller(home: Host | None, clients: Sequence[Host], servers: Sequence[Host]) -> Host:
    """Return the client after `home`, so that each makes a share of the calls, or else a server."""
    start = clients.index(home) if home in clients else 0
    for host in (*clients[start:], *clients[:start], *servers):
        if host != home:
            return host
    raise NeedsAccess(str(home), "a second host")


def _call(cluster: ClusterView, caller: Host, instance: ServiceInstance, home: Host | None) -> Call:
    call = Call(HostRef.of(caller), instance, "")
    if not instance.port:
        return replace(call, error="the service is registered without a port")
    done = caller.run(f"{_CONNECT} {shlex.quote(instance.address)} {instance.port}", check=False)
    if done.status == _NOT_FOUND:
        raise NeedsAccess(str(caller), "bash and timeout")
    if done.status == _TIMED_OUT:
        rule = _missing_rule(cluster, caller, home, instance.port) if home else ""
        return replace(call, error=f"no response within {CONNECT_SECONDS} s", missing_rule=rule)
    if done.status:
        return replace(call, error=done.stderr.strip().rpartition(": ")[2] or f"exit status {done.status}")
    return call


def _missing_rule(cluster: ClusterView, caller: Host, home: Host, number: int) -> str:
    """Describe the rule that keeps one host from a port of another; empty if there is no API to ask."""
    rules = CloudRules(cluster, (caller, home))
    allowed = "though the security groups and network ACLs allow it; see the hosts' own firewalls"
    return rules.obstacle(caller, home, number) or (allowed if rules.known else "")


class CloudRules:
    """The security groups and network ACLs of some hosts, read once."""

    def __init__(self, cluster: Any, hosts: Sequence[Host]) -> None:
        self.known = False
        """Whether there is an EC2 API, and it has responded."""
        if unmet(cluster, "ec2"):
            return
        # Slow imports, which most checks do without.
        from nomad_testkit.cluster.missing_rules import Party, network_acls, security_groups
        from nomad_testkit.targets.aws.errors import AWS_ERRORS, describe_error
        from nomad_testkit.targets.base import find_instances

        ec2 = cluster.target.client("ec2")
        self._acls: Mapping[str, Mapping[str, Any]] = {}
        try:
            facts = find_instances(ec2, ids=[host.instance_id for host in hosts])
            self._parties = {one: Party.of(one.name, one.private_ip, facts.get(one.instance_id, {})) for one in hosts}
            self._groups = security_groups(ec2, self._parties.values())
            self.known = True
            self._acls = network_acls(ec2, self._parties.values())
        except AWS_ERRORS as error:
            logger.warning("the security groups and network ACLs: %s", describe_error(error))

    def obstacle(self, caller: Host, home: Host, number: int) -> str:
        """Describe the rule that keeps one host from a TCP port of another; empty if none is known."""
        if not self.known:
            return ""
        from nomad_testkit.cluster.missing_rules import dropped_by, missing_rule

        way = (self._parties[caller], self._parties[home], Port("tcp", number, "job"))
        return missing_rule(self._groups, *way) or dropped_by(self._acls, *way) or ""
