"""Delayed packets: by netem if the host's kernel has it, else by a program on the host."""

import re
import secrets
from collections.abc import Sequence
from pathlib import Path

from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.errors import FaultError, Lacking
from nomad_testkit.faults.agents import WITHIN, at_once
from nomad_testkit.faults.arguments import number
from nomad_testkit.faults.fault import Fault, checked_hosts, listed
from nomad_testkit.faults.network import addresses_of, others
from nomad_testkit.faults.repairs import Repairs, UndoOrder, undoes

# Only filters send packets to the fourth band of prio, so only those to the cluster's hosts are delayed.
_BAND = "1:4"
_DEVICE = "dev=$(ip -o route get {address} | sed 's/.* dev \\([^ ]*\\).*/\\1/')"
_HAS_NETEM = "nomad-testkit: netem works"

_PROGRAM = Path(__file__).with_name("delay_packets.py")
_PROGRAM_NEEDS = ("python3", "ip", "nft", "systemd-run")
_MISSING = f"for name in {' '.join(_PROGRAM_NEEDS)}; do command -v $name >/dev/null || echo $name; done"
_TABLE = "nomad_testkit_fault_delay_"
# Marks of packets: the first one routes a packet to the program, the second one is set on packets that it has held. A
# route by destination would do the same, but a kernel with reverse path filtering then drops what those hosts send.
_HOLD, _HELD = 0x04000000, 0x08000000


def delay(cluster: Cluster, seconds: float, hosts: Sequence[Host]) -> Fault:
    """Make the fault that delays what hosts send to others of the cluster.

    The kernel's netem (tc-netem(8)) does it, or else a program on the host that receives the packets by a tun device.
    The fault raises FaultError if a host has neither, or delays packets already, before it changes any host.
    """
    chosen = checked_hosts(cluster, hosts)
    seconds = number("seconds of delay", seconds, least=0.001, most=60, unit="s")
    peers = {host: others(cluster, host) for host in chosen}
    addresses = {host: addresses_of(peers[host], 4) for host in chosen}
    for host in chosen:
        if (ipv6 := addresses_of(peers[host], 6)) or not addresses[host]:
            found = ipv6[0] if ipv6 else "no address but loopback"
            raise Lacking(f"expected a cluster on IPv4 for a delay, found {found}; throttle() and lose() work on IPv6")

    def make(repairs: Repairs) -> None:
        netem: dict[Host, bool] = {}

        def look(host: Host) -> None:
            netem[host] = _has_netem(host)
            if not netem[host] and (missing := host.run(_MISSING, sudo=True).stdout.split()):
                raise FaultError(
                    f"{host} cannot delay packets: that needs either tc and a kernel with netem "
                    f"(CONFIG_NET_SCH_NETEM), or {', '.join(_PROGRAM_NEEDS)}; found no usable netem and no "
                    f"{' and no '.join(missing)}. throttle() and lose() need only nftables"
                )

        def slow(host: Host) -> None:
            by = _delay_by_netem if netem[host] else _delay_by_program
            by(cluster, host, repairs, seconds, addresses[host])

        at_once(chosen, look)
        at_once(chosen, slow)

    return Fault(f"delay what {listed(chosen)} sends to the cluster by {seconds:g} s", make)


def _has_netem(host: Host) -> bool:
    """Return whether netem can be used on a host. Raises FaultError if the host delays packets already."""
    # Tried in a network namespace that ends with the shell, so that no attempt leaves anything.
    trial = _netem("lo", 0.001, ["127.0.0.1"])
    lines = host.run(
        "tc qdisc show 2>/dev/null; nft list tables 2>/dev/null; "
        f"if unshare --net sh -c '{trial}' 2>/dev/null; then echo '{_HAS_NETEM}'; fi",
        sudo=True,
    ).stdout.splitlines()
    if other := next((line for line in lines if line.startswith("qdisc netem ") or _TABLE in line), None):
        raise FaultError(f"{host} delays packets already ({other.strip()}); end that fault first")
    # The kernel's own qdiscs have the handle 0:. One that an operator has set up would be lost with netem's removal.
    configured = any(re.match(r"qdisc \S+ (?!0:)\w+: dev \S+ root", line) for line in lines)
    return _HAS_NETEM in lines and not configured


def _netem(device: str, seconds: float, addresses: Sequence[str]) -> str:
    """Return the command that delays packets to some addresses on a device."""
    commands = [
        f"tc qdisc add dev {device} root handle 1: prio bands 4",
        f"tc qdisc add dev {device} parent {_BAND} netem delay {round(seconds * 1000)}ms",
    ]
    for address in addresses:
        match = f"u32 match ip dst {address}/32"
        commands.append(f"tc filter add dev {device} parent 1: protocol ip {match} flowid {_BAND}")
    return " && ".join(commands)


def _delay_by_netem(cluster: Cluster, host: Host, repairs: Repairs, seconds: float, addresses: Sequence[str]) -> None:
    device = _DEVICE.format(address=addresses[0])
    repairs.plan(f"remove netem from {host}", _remove, cluster, [host], device=device)
    host.run(f"{device} && {_netem('$dev', seconds, addresses)}", sudo=True)


@undoes("remove netem", UndoOrder.NETWORK)
def _remove(cluster: Cluster, hosts: Sequence[Host], *, device: str) -> None:
    (host,) = hosts
    # Only some of the commands may have worked.
    left = host.run(
        f"{device} && {{ tc qdisc del dev $dev root handle 1: 2>/dev/null; tc qdisc show dev $dev; }}", sudo=True
    ).stdout
    if "netem" in left or "prio 1:" in left:
        raise FaultError(f"tc still shows {left.strip()}")


class _Holder:
    """The names and commands of one delay by the program on a host."""

    def __init__(self, suffix: str) -> None:
        self.suffix = suffix
        self.unit = f"nomad-testkit-fault-{suffix}"
        self.path = f"/run/{self.unit}.py"
        self.table = _TABLE + suffix
        self.device = f"ntfault{suffix}"
        self.number = 10000 + int(suffix, 16) % 20000
        """The number of its routing table and of the rule for that table."""
        self.rule = f"pref {self.number} fwmark {_HOLD}/{_HOLD} lookup {self.number}"

    def start(self, first: str, seconds: float) -> str:
        """Return the command that starts the program and waits until it is ready."""
        mtu = "$(cat /sys/class/net/$dev/mtu)"
        return (
            f"{_DEVICE.format(address=first)} && systemd-run --quiet --unit={self.unit} "
            "-p Type=notify -p NotifyAccess=main -p Restart=on-failure "
            f"python3 {self.path} {self.device} {self.number} {mtu} {_HELD} {seconds} "
            f"|| {{ journalctl -u {self.unit} -t python3 -o cat -n 1 >&2; exit 1; }}"
        )

    def send(self, addresses: Sequence[str]) -> str:
        """Return the command that routes packets for some addresses to the program, including those of tasks.

        Packets that it sends on are not tracked again, or a masqueraded connection would clash with itself.
        """
        to = f"ip daddr {{ {', '.join(addresses)} }}"
        return f"""ip rule add {self.rule} && nft -f - <<'EOF'
table ip {self.table} {{
  chain sent {{
    type route hook output priority mangle; policy accept;
    {to} meta mark & {_HOLD | _HELD} == 0 meta mark set meta mark | {_HOLD}
  }}
  chain sent_on {{
    type filter hook output priority raw; policy accept;
    meta mark & {_HELD} != 0 notrack
  }}
  chain forwarded {{
    type filter hook prerouting priority mangle; policy accept;
    iifname != "lo" {to} meta mark set meta mark | {_HOLD}
  }}
}}
EOF"""

    def end(self) -> str:
        """Return the idempotent command that ends the delay, and lists what is on the host afterwards."""
        return (
            f"nft delete table ip {self.table} 2>/dev/null; "
            f"while ip rule del {self.rule} 2>/dev/null; do :; done; "
            f"systemctl stop {self.unit} 2>/dev/null; systemctl reset-failed {self.unit} 2>/dev/null; "
            f"rm -f {self.path}; nft list tables && ip rule && ip -o link"
        )


def _delay_by_program(cluster: Cluster, host: Host, repairs: Repairs, seconds: float, addresses: Sequence[str]) -> None:
    holder = _Holder(secrets.token_hex(4))
    repairs.plan(f"end the delay of packets on {host}", _end, cluster, [host], suffix=holder.suffix)
    host.put(_PROGRAM, holder.path, sudo=True)
    started = host.run(holder.start(addresses[0], seconds), sudo=True, check=False, timeout=WITHIN * 2)
    if started.status:
        raise FaultError(
            f"{host} cannot delay packets: its kernel has no netem (CONFIG_NET_SCH_NETEM), and the program for other "
            "kernels, which needs Python 3.8 and /dev/net/tun, does not start. throttle() and lose() need "
            "only nftables. "
            f"{started.stderr.strip()}"
        )
    host.run(holder.send(addresses), sudo=True)


@undoes("end delay", UndoOrder.NETWORK)
def _end(cluster: Cluster, hosts: Sequence[Host], *, suffix: str) -> None:
    """End the program, and prove that its device and its rules are gone."""
    (host,) = hosts
    holder = _Holder(suffix)
    left = host.run(holder.end(), sudo=True, timeout=WITHIN * 2).stdout.splitlines()
    ours = (holder.table, holder.device, f"lookup {holder.number}")
    if lines := [line.strip() for line in left if any(mark in line for mark in ours)]:
        raise FaultError(f"there is still {'; '.join(lines)}")
