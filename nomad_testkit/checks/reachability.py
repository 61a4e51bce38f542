"""A service as its callers see it. Its health checks run on its own host, so they pass behind any firewall."""

import logging
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, ClassVar

from nomad_testkit.checks.destinations import why_elsewhere
from nomad_testkit.checks.own_instances import Objection, unless
from nomad_testkit.checks.per_agent import own_hosts
from nomad_testkit.checks.registration import ServiceInstance, unresolved
from nomad_testkit.checks.service_check import ServiceCheck
from nomad_testkit.checks.services import ServiceHealthy
from nomad_testkit.cluster.calls import NO_RESPONSE, callers, connect, is_loopback
from nomad_testkit.cluster.check import ClusterView, HostRef, Verdict, ask_every
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.matching import HostIndex, Listed
from nomad_testkit.cluster.needs import unmet
from nomad_testkit.errors import NeedsAccess
from nomad_testkit.modules.ports import Port
from nomad_testkit.wait import Ok, Pending, either
from nomad_testkit.words import limited
lazy from nomad_testkit.cluster.missing_rules import Party, dropped_by, missing_rule, network_acls, security_groups
lazy from nomad_testkit.targets.aws.errors import AWS_ERRORS, describe_error
lazy from nomad_testkit.targets.base import find_instances

logger = logging.getLogger(__name__)

_MOST_SHOWN = 3


@dataclass(frozen=True, slots=True)
class Call:
    """An attempt to connect to an instance of a service."""

    caller: HostRef
    instance: ServiceInstance
    error: str
    """Empty if the instance's host has accepted the connection."""
    missing_rule: str = ""
    """The security group or network ACL rule that explains the error."""
    objections: tuple[Objection, ...] = ()


@dataclass(frozen=True)
class ServiceReachable(ServiceCheck[tuple[Call, ...]]):
    """Every instance of a service accepts a TCP connection from another host, at its registered address and port.

    The caller is another client, or a server if there is only one client. If a security group or network ACL drops
    the connection, the error names it. The address has to lead to the instance's own host or to a container on it, and
    not to the caller or a third host. The service may be registered in Consul or in Nomad.

    >>> require(cluster, ServiceReachable("web"))  # doctest: +SKIP
    """

    service: str

    cluster_needs: ClassVar[tuple[str, ...]] = ("shell",)

    @property
    def wanted(self) -> str:
        return f"every instance of service {self.service} accepts a connection from another host"

    def observe(self, cluster: ClusterView) -> tuple[Call, ...]:
        """Ask the servers for the instances, and connect to each from one other host."""
        view = ServiceHealthy(self.service).observe(cluster)
        known = {(one.listed, one.address, one.port): one for answer in view.answers for one in answer.value}
        index, own = HostIndex(cluster.hosts), set(own_hosts(cluster))
        clients, servers = ([host for host in hosts if host in own] for hosts in (cluster.clients, cluster.servers))
        planned: dict[Host, list[tuple[ServiceInstance, Host | None]]] = {}
        for instance in known.values():
            home = index.host(instance.listed) or index.host(Listed(instance.node, instance.address))
            planned.setdefault(_caller(home, clients, servers), []).append((instance, home))
        if not planned:
            return ()

        def call(caller: Host) -> list[Call]:
            return [_call(cluster, caller, instance, home) for instance, home in planned[caller]]

        calls = [one for answer in ask_every(list(planned), call) for one in answer.value]
        return tuple(replace(one, objections=view.objections) for one in calls)

    def judge(self, observed: tuple[Call, ...]) -> Verdict:
        if not observed:
            return either(unresolved(self.service), Pending(f"service {self.service} has no instances"))
        failed = [
            f"{call.caller} cannot reach {call.instance.node} at {call.instance.address}, tcp {call.instance.port}: "
            + ", ".join(filter(None, (call.error, call.missing_rule)))
            for call in observed
            if call.error
        ]
        if failed:
            return unless(Pending("; ".join(limited(failed, _MOST_SHOWN))), observed[0].objections)
        reached = Ok(f"{len(observed)} instances of service {self.service} accept connections from other hosts")
        return unless(reached, observed[0].objections)


def _caller(home: Host | None, clients: Sequence[Host], servers: Sequence[Host]) -> Host:
    """Return the client after `home`, so that each makes a share of the calls, or else a server."""
    if not (others := callers(home, clients, servers)):
        raise NeedsAccess(str(home), "a second host")
    return others[0]


def _call(cluster: ClusterView, caller: Host, instance: ServiceInstance, home: Host | None) -> Call:
    if not instance.port:
        return Call(HostRef.of(caller), instance, "the service is registered without a port")
    error = connect(caller, instance.address, instance.port)
    rule = _missing_rule(cluster, caller, home, instance.port) if home and error == NO_RESPONSE else ""
    return Call(HostRef.of(caller), instance, error or _why_unproven(cluster, caller, instance, home), rule)


def _why_unproven(cluster: ClusterView, caller: Host, instance: ServiceInstance, home: Host | None) -> str:
    """Say why a connection that was accepted is no answer from the instance's host; empty if it is one."""
    if home is not None:
        return why_elsewhere(instance.address, caller, home, cluster.hosts, may_log_in=home in own_hosts(cluster))
    # Consul's catalog can also have external nodes, of which only the address is known.
    if instance.address == instance.node_address and not is_loopback(instance.address):
        return ""
    return "the connection is accepted, but the instance's host is unknown"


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

        way = (self._parties[caller], self._parties[home], Port("tcp", number, "job"))
        return missing_rule(self._groups, *way) or dropped_by(self._acls, *way) or ""


@dataclass(frozen=True, slots=True)
class Reach:
    """Whether other hosts reach a port."""

    caller: Host | None
    """The host that got through."""
    errors: tuple[str, ...] = ()
    """What the others got, each with its name."""
    rule: str = ""
    """The security group or network ACL rule that keeps all of them away."""


def reach(home: Host, port: int, others: Sequence[Host], rules: CloudRules, call: Callable[[Host], str]) -> Reach:
    """Call a port of `home` from one of the `others` in each group, until a `call` returns no error."""
    admitted = [host for host in others if not rules.obstacle(host, home, port)]
    first_of_group: dict[str, Host] = {}
    # A call that gets through beats a reading of the rules, so there is one even if they admit nobody.
    for host in admitted or others[:1]:
        first_of_group.setdefault(host.instance.group, host)
    errors = []
    for caller in first_of_group.values():
        if not (error := call(caller)):
            return Reach(caller)
        errors.append(f"from {caller.name}: {error}")
    return Reach(None, tuple(errors), "" if admitted else rules.obstacle(others[0], home, port))
