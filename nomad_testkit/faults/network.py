"""Faults of the network between hosts: partitions, blocked ports, lost packets, slow links.

Each fault is an nftables table of its own on the hosts, which is removed to undo it, so several faults do not disturb
each other. Hosts drop arriving packets, so that the sender notices nothing, as in a lossy network. They do so before
connection tracking, and also drop packets that are forwarded to a task's network namespace. Except for blocked ports,
only packets from the cluster's own hosts are dropped, so SSH from this machine goes on. On a cluster that `connect`
found SSH may come from one of them, so it is let through.
"""

import ipaddress
import secrets
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial

from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.errors import FaultError, UsageError
from nomad_testkit.faults import impact
from nomad_testkit.faults.agents import at_once
from nomad_testkit.faults.arguments import boolean, integer, number
from nomad_testkit.faults.fault import Fault, checked_hosts, listed
from nomad_testkit.faults.repairs import Repairs, UndoOrder, undoes

_TABLE = "nomad_testkit_fault_"


def partition(cluster: Cluster, side: Sequence[Host], other: Sequence[Host], *, one_way: bool) -> Fault:
    """Make the fault that cuts `side` off from `other`, or with `one_way` drops only packets from `side` to `other`."""
    boolean("one_way", one_way)
    side, other = checked_hosts(cluster, side), checked_hosts(cluster, other)
    if both := [host for host in side if host in other]:
        raise UsageError(
            f"a partition cannot have a host on both sides: {listed(both)} is in ({listed(side)}) and in "
            f"({listed(other)})"
        )
    rules = {host: _from(side, "drop") for host in other}
    if not one_way:
        rules |= {host: _from(other, "drop") for host in side}
    arrow = "no longer reaches" if one_way else "is cut off from"
    what = f"partition: {listed(side)} {arrow} {listed(other)}"
    return filtered(cluster, rules, what, partial(impact.note_partition, cluster, side, other))


def block_port(cluster: Cluster, port: int, hosts: Sequence[Host]) -> Fault:
    """Make the fault that drops TCP and UDP packets to a port, except those of the host itself."""
    chosen = checked_hosts(cluster, hosts)
    port = integer("port", port, least=1, most=65535)
    if closed := [host for host in chosen if host.ssh.port == port]:
        raise UsageError(
            f"port {port} is the SSH port of {listed(closed)}, without which the fault could not be undone"
        )
    rule = f'iifname != "lo" meta l4proto {{ tcp, udp }} th dport {port} drop'
    note = partial(impact.note_blocked_port, cluster, chosen, port)
    return filtered(cluster, dict.fromkeys(chosen, rule), f"block port {port} on {listed(chosen)}", note)


def lose(cluster: Cluster, share: float, hosts: Sequence[Host]) -> Fault:
    """Make the fault that drops a random share of the packets that hosts receive from others of the cluster."""
    chosen = checked_hosts(cluster, hosts)
    lost = round(number("share of packets to lose", share, least=0.001, most=1) * 1000)
    # nft refuses to compare with a number that numgen cannot draw.
    drop = "drop" if share == 1 else f"numgen random mod 1000 < {min(lost, 999)} drop"
    rules = {host: _from(others(cluster, host), drop) for host in chosen}
    note = partial(impact.note_partition, cluster, chosen, cluster.hosts) if share == 1 else None
    return filtered(cluster, rules, f"lose {share:.1%} of what {listed(chosen)} gets from the cluster", note)


def throttle(cluster: Cluster, kilobytes: int, hosts: Sequence[Host]) -> Fault:
    """Make the fault that limits the rate at which hosts receive from others of the cluster."""
    chosen = checked_hosts(cluster, hosts)
    kilobytes = integer("kilobytes a second", kilobytes, least=1)
    # The burst is a second's worth, but at least a few full packets, without which TCP makes no progress.
    limit = f"limit rate over {kilobytes} kbytes/second burst {max(kilobytes, 16)} kbytes"
    rules = {host: _from(others(cluster, host), f"{limit} drop") for host in chosen}
    return filtered(cluster, rules, f"throttle what {listed(chosen)} gets from the cluster to {kilobytes} kB/s")


def filtered(
    cluster: Cluster, rules: Mapping[Host, str], what: str, note_impact: Callable[[Repairs], None] | None = None
) -> Fault:
    """Make the fault that adds a table with a rule for arriving packets to each host.

    Without `note_impact`, it affects what runs on these hosts, but cuts off no agent.
    """

    def make(repairs: Repairs) -> None:
        table = _TABLE + secrets.token_hex(4)
        # Check all hosts first: half a partition would isolate nothing.
        at_once(list(rules), _require_nft)
        ssh = "" if cluster.has("dedicated") else _ssh_goes_on(list(rules))

        def close(host: Host) -> None:
            hook = "type filter hook prerouting priority -310; policy accept;"
            chain = f"  chain arriving {{\n    {hook}\n    {ssh}{rules[host]}\n  }}\n"
            repairs.plan(f"remove the nftables table {table} on {host}", _open, cluster, [host], table=table)
            host.run(f"nft -f - <<'EOF'\ntable inet {table} {{\n{chain}}}\nEOF", sudo=True)

        at_once(list(rules), close)
        if note_impact is not None:
            note_impact(repairs)

    return Fault(what, make)


def _ssh_goes_on(hosts: Sequence[Host]) -> str:
    """Return the rules that let SSH to some hosts through: their jump host may be one of them, or this machine."""
    ports: set[str] = set()
    at_once(hosts, lambda host: ports.add(host.run("echo $SSH_CONNECTION").stdout.split()[3]))
    numbers = f"{{ {', '.join(sorted(ports))} }}"
    return f"tcp dport {numbers} accept\n    tcp sport {numbers} accept\n    "


@undoes("remove nftables table", UndoOrder.NETWORK)
def _open(cluster: Cluster, hosts: Sequence[Host], *, table: str) -> None:
    """Remove a table, and prove that it is gone; a reboot has removed it already."""
    (host,) = hosts
    # The list comes last, so that a failure of nft itself is an error.
    tables = host.run(f"nft delete table inet {table} 2>/dev/null; nft list tables", sudo=True).stdout
    if f"table inet {table}" in tables.splitlines():
        raise FaultError(f"nft still lists table inet {table}")


def _require_nft(host: Host) -> None:
    if why := cannot_filter(host):
        raise FaultError(why)


def cannot_filter(host: Host) -> str:
    """Return why a host cannot have network faults; empty if it can."""
    result = host.run("nft list tables", sudo=True, check=False)
    if not result.status:
        return ""
    return (
        f"{host} cannot filter its network: `nft list tables` ended with status {result.status}: "
        f"{result.stderr.strip()}; install the package nftables on its image, and use a kernel that has nf_tables"
    )


def others(cluster: Cluster, host: Host) -> list[Host]:
    """List the other hosts of a cluster. Raises UsageError if there are none."""
    rest = [other for other in cluster.hosts if other is not host]
    if not rest:
        raise UsageError(f"expected other hosts than {host} in {cluster.run_id}, found none")
    return rest


def addresses_of(hosts: Sequence[Host], version: int) -> list[str]:
    """List the addresses of one IP version at which other hosts reach some hosts, the advertised ones first."""
    advertised = [agent.address for host in hosts for agent in host.known_agents.values()]
    found = []
    for text in dict.fromkeys([*advertised, *(host.private_ip for host in hosts)]):
        with suppress(ValueError):  # unknown, or a name
            address = ipaddress.ip_address(text)
            found += [text] if address.version == version and not address.is_loopback else []
    return found


def _from(hosts: Sequence[Host], statement: str) -> str:
    """Return the rules that apply a statement to packets from some hosts. Raises UsageError if none has an address."""
    families = {"ip": addresses_of(hosts, 4), "ip6": addresses_of(hosts, 6)}
    rules = [f"{family} saddr {{ {', '.join(found)} }} {statement}" for family, found in families.items() if found]
    if not rules:
        raise UsageError(f"expected hosts with addresses other than loopback, found none for {listed(hosts)}")
    return "\n    ".join(rules)
