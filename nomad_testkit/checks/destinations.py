"""Whether a connection to an address arrives at a certain host. That it is accepted does not tell by whom."""

import shlex
from collections.abc import Sequence
from enum import Enum, auto
from ipaddress import ip_address

from nomad_testkit.cluster.calls import is_loopback
from nomad_testkit.cluster.host import Host
from nomad_testkit.errors import NeedsAccess

_NOT_FOUND = 127


class Route(Enum):
    """Where a host sends the packets for an address."""

    LOCAL = auto()
    """To itself."""
    INNER = auto()
    """Straight to a network that the other hosts are not on, such as the bridge of its containers."""
    OUTWARD = auto()
    """To a gateway, to the network of the hosts, or nowhere."""


def why_elsewhere(address: str, caller: Host, home: Host, hosts: Sequence[Host], *, may_log_in: bool) -> str:
    """Say why a connection from `caller` may not have arrived at `home`; empty if it has.

    `may_log_in` is whether the routes of `home` may be read. Raises HostError, such as NeedsAccess.
    """
    for number in _resolved(caller, address):
        owners = [host for host in hosts if number in host.addresses]
        if owners == [home] and number == home.private_ip and not is_loopback(number):
            continue
        if owners and home not in owners:
            return f"that is the address of {owners[0]}, not of the instance's host"
        at_caller = _route(caller, number, home)
        if owners == [home]:  # such as its public address, which only a gateway has
            at_home = Route.LOCAL
        elif may_log_in:
            at_home = _route(home, number, caller)
        else:
            at_home = Route.OUTWARD
        if why := judge_routes(at_caller, at_home):
            return why
    return ""


def judge_routes(at_caller: Route, at_home: Route) -> str:
    """Say why an address with these routes does not lead from the caller to the instance's host; empty if it does."""
    if at_caller is Route.LOCAL:
        return "that address leads to the caller itself"
    if at_home is Route.LOCAL:  # the caller's route may be that of a VPN
        return ""
    if at_caller is Route.INNER:
        return "that address leads to the caller's own containers"
    if at_home is Route.OUTWARD:
        return "the connection is accepted, but that is no address of the instance's host or its containers"
    return ""


def _resolved(caller: Host, address: str) -> list[str]:
    """List the IP addresses that a caller may connect to; a service can register a name."""
    try:
        return [str(ip_address(address))]
    except ValueError:
        lines = _output(caller, "getent", f"ahosts {shlex.quote(address)}").splitlines()
        return list(dict.fromkeys(line.split()[0] for line in lines if line.strip())) or [address]


def _route(host: Host, address: str, other: Host) -> Route:
    """Ask the kernel of a host; `other` shows which device leads to the hosts."""
    words = _output(host, "ip", f"route get {shlex.quote(address)}").split()
    if words[:1] == ["local"]:
        return Route.LOCAL
    if "dev" not in words or "via" in words:
        return Route.OUTWARD
    to_hosts = _output(host, "ip", f"route get {shlex.quote(other.private_ip)}").split()
    return Route.OUTWARD if words[words.index("dev") + 1] in to_hosts else Route.INNER


def _output(host: Host, program: str, arguments: str) -> str:
    done = host.run(f'PATH="$PATH:/usr/sbin:/sbin" {program} {arguments}', check=False)
    if done.status == _NOT_FOUND:
        raise NeedsAccess(str(host), f"`{program}` on the hosts")
    return done.stdout
