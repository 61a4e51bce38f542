"""Look at one route of a load balancer: its targets' health, what they respond, and a request through it.

The health check is repeated on the host itself. A balancer may take minutes for its verdict, and rarely gives a reason.
"""

import socket
from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace
from http import HTTPStatus

from nomad_testkit.cluster.calls import CONNECT_SECONDS, Page, Response, connect, request, request_by
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.missing_rules import (
    Party,
    dropped_by,
    group_rules,
    missing_rule,
    network_acls,
    security_groups,
)
from nomad_testkit.faults.balancers import balancers_of, target_states
from nomad_testkit.modules.ports import Port
from nomad_testkit.scenarios.balancers.routes import CLASSIC, ENCRYPTED, HTTP, NETWORK, Balancer, Node, Pool, Route
from nomad_testkit.targets.aws.scaling_groups import scaling_groups
from nomad_testkit.targets.base import as_target, find_instances
from nomad_testkit.targets.embedded.target import EmbeddedTarget

_REQUEST_SECONDS = 5.0
_CONNECTED = Response()


@dataclass(frozen=True)
class Member:
    """A registered target. Of one that is no host of the cluster, only the health is known."""

    port: int
    is_healthy: bool
    host: str = ""
    listens: bool = False
    """Whether the port that gets the traffic is open."""
    check: Response | None = None
    """What the health check gets on the host itself; None if its port is closed."""
    check_rule: str = ""
    """The security group or network ACL that drops the health check."""
    traffic_rule: str = ""
    is_in_zone: bool = True


@dataclass(frozen=True)
class Observation:
    """One look at a route."""

    members: Sequence[Member] = ()
    is_detached: bool = False
    """Whether hosts serve its port, while the whole balancer has no target and no auto scaling group."""
    is_closed: bool = False
    """Whether the balancer's security groups admit nobody to the listener."""
    direct: Response | None = None
    """What a host in service responds without the balancer; None unless it speaks HTTP."""
    scheme: str = ""
    """The one that this host speaks."""
    through: Response | None = None
    """What a request through the listener gets, without a status for a mere connection; None if none can be sent."""


class Observer:
    """Looks at the routes of one balancer. Its methods raise AWS_ERRORS and HostError.

    Behind a TCP listener only `http_ports` get a request, since other servers would log it as an error.
    """

    def __init__(self, cluster: Cluster, balancer: Balancer, http_ports: Collection[int]) -> None:
        self._cluster, self._balancer, self._http_ports = cluster, balancer, http_ports
        self._target = as_target(cluster.target)
        ec2 = self._target.client("ec2")
        facts = find_instances(ec2, ids=[host.instance_id for host in cluster.hosts])
        self._hosts = {one: Party.of(one.name, one.private_ip, facts.get(one.instance_id, {})) for one in cluster.hosts}
        parties = [*self._hosts.values(), *(node.party for node in balancer.nodes)]
        self._groups, self._acls = security_groups(ec2, parties), network_acls(ec2, parties)

    def look(self, route: Route) -> Observation:
        """Look once."""
        seen, pool = Observation(is_closed=self._is_closed(route.port)), route.pool
        if pool is None:
            return replace(seen, through=self._through(route, Page(scheme=route.protocol.lower()), ()))
        members = [self._member(pool, *target) for target in self._targets(pool)]
        seen = replace(seen, members=members, is_detached=not members and self._is_detached(pool))
        serving = [one for one in members if one.is_healthy and one.listens]
        if not serving or route.page is None:
            return seen
        page = None
        if pool.protocol in HTTP or (route.protocol not in HTTP and serving[0].port in self._http_ports):
            scheme, direct = self._direct(serving[0], pool, route.page)
            if direct.status:
                seen = replace(seen, direct=direct, scheme=scheme)
                is_passed_on = route.protocol not in HTTP and pool.protocol not in ENCRYPTED
                is_secure = route.protocol in ENCRYPTED or (is_passed_on and scheme == "https")
                page = replace(route.page, scheme="https" if is_secure else "http")
        return replace(seen, through=self._through(route, page, serving))

    def _targets(self, pool: Pool) -> list[tuple[str, int, str]]:
        """List the id, port and state of each target."""
        if self._balancer.kind == CLASSIC:
            return [(one, pool.port, state) for one, state in target_states(self._cluster, pool.id).items()]
        found = self._target.client("elbv2").describe_target_health(TargetGroupArn=pool.id)["TargetHealthDescriptions"]
        return [(one["Target"]["Id"], one["Target"].get("Port", 0), one["TargetHealth"]["State"]) for one in found]

    def _member(self, pool: Pool, target: str, port: int, state: str) -> Member:
        member = Member(port, state == "healthy")
        host = next((one for one in self._hosts if target in (one.instance_id, one.private_ip)), None)
        if host is None:
            return member
        check_port, listens, check = pool.check.port or port, _listens(host, port), None
        if listens if check_port == port else _listens(host, check_port):
            check = _CONNECTED
            if pool.check.protocol in HTTP and not member.is_healthy:
                page = Page(pool.check.path, {"User-Agent": "ELB-HealthChecker/2.0"}, pool.check.protocol.lower())
                check = request(host, host.private_ip, check_port, page, timeout=_REQUEST_SECONDS)
        node = self._node_for(host)
        return replace(
            member,
            host=host.name,
            listens=listens,
            check=check,
            check_rule=self._obstacle(node.party, self._hosts[host], check_port),
            # A network balancer may connect from the address of its client.
            traffic_rule="" if self._balancer.kind == NETWORK else self._obstacle(node.party, self._hosts[host], port),
            is_in_zone=member.is_healthy or node.zone == host.instance.availability_zone,
        )

    def _is_detached(self, pool: Pool) -> bool:
        if not pool.takes_instances or any(map(self._targets, self._balancer.pools)):
            return False
        groups = scaling_groups(self._target.client("autoscaling"), self._cluster.run_id)
        if any(pool.id in balancers_of(group) for group in groups):
            return False
        return any(_listens(host, pool.port) for host in self._hosts)

    def _is_closed(self, port: int) -> bool:
        groups = self._balancer.nodes[0].party.security_groups
        rules = [rule for group in groups for rule in group_rules(self._groups[group], is_inbound=True)]
        return bool(groups) and not any(rule.covers("tcp", port) for rule in rules)

    def _direct(self, member: Member, pool: Pool, page: Page) -> tuple[str, Response]:
        """Return the scheme that a target speaks, and its response."""
        host = self._host_of(member)

        def get(scheme: str) -> Response:
            return request(host, host.private_ip, member.port, replace(page, scheme=scheme), timeout=_REQUEST_SECONDS)

        expected, other = ("https", "http") if pool.protocol in ENCRYPTED else ("http", "https")
        misunderstood = (0, HTTPStatus.BAD_REQUEST)
        first = get(expected)
        if first.status in misunderstood and (second := get(other)).status not in misunderstood:
            return other, second
        return expected, first

    def _through(self, route: Route, page: Page | None, serving: Sequence[Member]) -> Response | None:
        """Call a listener from a host that it admits, or else from this machine."""
        homes = [self._host_of(one) for one in serving]
        node = self._node_for(homes[0]) if homes else self._balancer.nodes[0]
        callers = [host for host, party in self._hosts.items() if not self._obstacle(party, node.party, route.port)]
        if self._balancer.kind == NETWORK:
            # Its targets may see the caller's own address: they have to admit that, and cannot call themselves.
            for home, member in zip(homes, serving, strict=True):
                others = [one for one in callers if one != home]
                callers = [
                    one for one in others if not self._obstacle(self._hosts[one], self._hosts[home], member.port)
                ]
        if not callers:
            return self._from_this_machine(node, route.port, page)
        if error := connect(callers[0], node.party.address, route.port):
            return Response(error=error)
        return (
            request(callers[0], node.party.address, route.port, page, timeout=_REQUEST_SECONDS) if page else _CONNECTED
        )

    def _from_this_machine(self, node: Node, port: int, page: Page | None) -> Response | None:
        """Return None without a response, since this machine need not be admitted."""
        address = node.public_address
        if isinstance(self._target, EmbeddedTarget):
            address = self._target.ec2.public_address(node.party.address)
        if not address:
            return None
        try:
            connection = socket.create_connection((address, port), CONNECT_SECONDS)
        except OSError:
            return None
        with connection:
            if page is None:
                return _CONNECTED
            response = request_by(lambda *_: connection, address, port, page, timeout=_REQUEST_SECONDS)
        return response if response.status else None

    def _host_of(self, member: Member) -> Host:
        return next(host for host in self._hosts if host.name == member.host)

    def _node_for(self, host: Host) -> Node:
        """Without cross-zone balancing, only the node in a host's zone forwards to it."""
        nodes = self._balancer.nodes
        return next((node for node in nodes if node.zone == host.instance.availability_zone), nodes[0])

    def _obstacle(self, sender: Party, receiver: Party, port: int) -> str:
        way = (sender, receiver, Port("tcp", port, "load balancer"))
        return missing_rule(self._groups, *way) or dropped_by(self._acls, *way) or ""


def _listens(host: Host, port: int) -> bool:
    return not connect(host, host.private_ip, port)
