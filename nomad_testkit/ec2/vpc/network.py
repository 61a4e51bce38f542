"""The cloud's network: a namespace that routes between the hosts, this machine and the cloud's own services.

Every host has its own veth pair and a /32 route. So all traffic between hosts passes the cloud's namespace, which
filters it.

This machine reaches the hosts through one more veth pair. Their public addresses are 127.31.A.B (127.32.A.B for a
second cloud, and so on), which no other machine can reach. A route in this machine's ``local`` table, more specific
than 127.0.0.0/8, sends them to the cloud's namespace, which translates them to 172.31.A.B. So this machine has only a
link, and a route and sysctls of that link, and all of them disappear with the cloud's namespace. The rules on who may
use the link (`vpc.callers`) disappear with a process of the cloud.
"""

import ipaddress
import socket
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from nomad_testkit.errors import Ec2Error
from nomad_testkit.programs import run

VPC = ipaddress.IPv4Network("172.31.0.0/16")
API_ADDRESS = "172.31.255.1"
METADATA_ADDRESS = "169.254.169.254"
RESOLVER_ADDRESSES = ("169.254.169.253", "172.31.0.2")
_FIRST_PUBLIC = 31
MOST_CLOUDS = 32
MACHINE_LINK = "machine"
"""The name of the link to the machine, within the cloud."""
HOST_LINKS = "eni-"
"""How the names of the links to hosts begin, within the cloud."""
INTERNET_LINK = "internet"
"""The name of the link to everything else, in clouds that have it."""
_DEAD_END = "dead-end"
"""The name of the link to which a host's address leads once the host is gone."""
_TCP_BUCKETS = 16384
"""The size of a host's table of connections, as Linux chooses it for 2 GiB of memory."""


@dataclass(frozen=True, slots=True)
class CloudAddresses:
    """The addresses of the cloud with this index; several can run on one machine.

    >>> CloudAddresses(0).endpoint_url
    'http://127.31.255.1'
    >>> CloudAddresses(1).public("172.31.16.5")
    '127.32.16.5'
    >>> last = CloudAddresses(MOST_CLOUDS - 1)
    >>> str(last.public_block), last.machine_address
    ('127.62.0.0/16', '169.254.253.125')
    """

    index: int

    @property
    def link(self) -> str:
        """The name of the veth's end on the machine."""
        return f"nomadtk{self.index}"

    @property
    def public_block(self) -> ipaddress.IPv4Network:
        """The block that the hosts' public addresses are from."""
        return ipaddress.IPv4Network(f"127.{_FIRST_PUBLIC + self.index}.0.0/16")

    @property
    def machine_address(self) -> str:
        """The source address that hosts see on connections from this machine."""
        return f"169.254.253.{4 * self.index + 1}"

    @property
    def cloud_address(self) -> str:
        """The address of the veth's end in the cloud."""
        return f"169.254.253.{4 * self.index + 2}"

    @property
    def endpoint_url(self) -> str:
        """The URL of the cloud's AWS API on this machine."""
        return f"http://{self.public(API_ADDRESS)}"

    def public(self, private: str) -> str:
        """Return the public address that belongs to a private one of the default VPC."""
        offset = int(ipaddress.IPv4Address(private)) & int(self.public_block.hostmask)
        return str(self.public_block.network_address + offset)


def in_use(addresses: CloudAddresses) -> bool:
    """Whether this machine already has a link of this name, or a route for this block."""
    if Path(f"/sys/class/net/{addresses.link}").exists():
        return True
    routes = run("ip", "-4", "route", "show", "table", "local", "root", str(addresses.public_block), error=Ec2Error)
    return bool(routes.strip())


def join_machine(addresses: CloudAddresses, cloud_pid: int) -> None:
    """On the machine: link it to the network namespace of the process `cloud_pid`."""
    link = addresses.link
    ip_commands(
        f"link add {link} type veth peer name {MACHINE_LINK} netns {cloud_pid}",
        f"addr add {addresses.machine_address}/30 dev {link}",
        f"link set {link} up",
    )
    conf = Path(f"/proc/sys/net/ipv4/conf/{link}")
    # Otherwise the kernel drops packets with a loopback address that arrive on a link.
    (conf / "route_localnet").write_text("1")
    (conf / "rp_filter").write_text("0")
    ipv6 = Path(f"/proc/sys/net/ipv6/conf/{link}/disable_ipv6")
    if ipv6.exists():
        ipv6.write_text("1")
    ip_commands(
        f"route add {addresses.public_block} via {addresses.cloud_address} dev {link} "
        f"src {addresses.machine_address} table local",
    )


def leave_machine(addresses: CloudAddresses) -> None:
    """On the machine: remove the link now, since the kernel may keep that of a dead namespace for a while."""
    if Path(f"/sys/class/net/{addresses.link}").exists():
        _remove_link(addresses.link)


def open_cloud(addresses: CloudAddresses, machine_ports: Sequence[int] = ()) -> None:
    """In the cloud's namespace, which is already linked to the machine: set up routing and address translation.

    Hosts can reach only the `machine_ports` of the machine. As on AWS, the rest of it does not exist for them.
    """
    route_hosts()
    ip_commands(
        f"addr add {addresses.cloud_address}/30 dev {MACHINE_LINK}",
        f"link set {MACHINE_LINK} up",
        *(f"addr add {address}/32 dev lo" for address in (API_ADDRESS, METADATA_ADDRESS, *RESOLVER_ADDRESSES)),
    )
    for name, value in (("route_localnet", "1"), ("rp_filter", "0")):
        Path(f"/proc/sys/net/ipv4/conf/{MACHINE_LINK}/{name}").write_text(value)
    apply_rules(f"""
        table ip cloud {{
            chain public_addresses {{
                type nat hook prerouting priority dstnat; policy accept;
                iifname "{MACHINE_LINK}" dnat ip prefix to ip daddr map {{ {addresses.public_block} : {VPC} }}
            }}
        }}
        table ip machine {{
            chain from_hosts {{
                type filter hook forward priority filter + 20; policy accept;
                oifname != "{MACHINE_LINK}" accept
                ct state established,related accept
                {_open_ports(machine_ports)}
                meta l4proto udp reject
                reject with icmp net-unreachable
            }}
            chain from_public_addresses {{
                type nat hook postrouting priority srcnat; policy accept;
                oifname "{MACHINE_LINK}" snat ip prefix to ip saddr map {{ {VPC} : {addresses.public_block} }}
            }}
        }}
    """)


def _open_ports(ports: Sequence[int]) -> str:
    return f"meta l4proto {{ tcp, udp }} th dport {{ {', '.join(map(str, ports))} }} accept" if ports else ""


def translation(addresses: Mapping[str, str]) -> str:
    """Return nftables rules that translate further public addresses, before those that belong to private ones.

    Connections from a private address with several public ones come from the last of them.
    """
    inward = ", ".join(f"{public} : {private}" for public, private in addresses.items())
    last = {private: public for public, private in addresses.items()}
    outward = ", ".join(f"{private} : {public}" for private, public in last.items())
    rules = f"""
        chain arriving {{
            type nat hook prerouting priority dstnat - 1;
            iifname "{MACHINE_LINK}" dnat to ip daddr map {{ {inward} }}
        }}
        chain leaving {{
            type nat hook postrouting priority srcnat - 1;
            oifname "{MACHINE_LINK}" snat to ip saddr map {{ {outward} }}
        }}
    """
    return f"table ip elastic\ndelete table ip elastic\ntable ip elastic {{ {rules if addresses else ''} }}\n"


def add_addresses(addresses: Iterable[str]) -> None:
    """In the cloud's namespace: answer at these addresses too."""
    if commands := [f"addr replace {address}/32 dev lo" for address in addresses]:
        ip_commands(*commands)


def apply_rules(ruleset: str) -> None:
    """In the cloud's namespace: apply nftables rules, all or none. Raises Ec2Error."""
    run("nft", "-f", "-", stdin=ruleset, error=Ec2Error)


def route_hosts() -> None:
    """In a new network namespace: route between the hosts that `HostLink` links to it."""
    ip_commands("link set lo up")
    ipv4 = Path("/proc/sys/net/ipv4")
    (ipv4 / "ip_forward").write_text("1")
    (ipv4 / "conf/default/proxy_arp").write_text("1")
    for which in ("all", "default"):
        (ipv4 / f"conf/{which}/send_redirects").write_text("0")
    (ipv4 / "conf/all/rp_filter").write_text("0")
    (ipv4 / "conf/default/rp_filter").write_text("1")  # a host cannot use the address of another
    # Otherwise hosts share the machine's table of connections, and each read of /proc/net/tcp searches all of it.
    with suppress(OSError):  # new in Linux 6.1, and it only saves time
        (ipv4 / "tcp_child_ehash_entries").write_text(str(_TCP_BUCKETS))
    _reject_for_gone_hosts()


def _reject_for_gone_hosts() -> None:
    """Let each connection to a host that is gone fail at once, which a rollout relies on.

    Without a route it would fail after 3 s in the same subnet, time out if there are many, or leave through the egress.
    """
    ip_commands(f"link add {_DEAD_END} up type veth peer name {_DEAD_END}-peer")
    Path("/proc/sys/net/ipv4/icmp_ratemask").write_text("0")
    apply_rules(f"""
        table ip gone {{
            chain hosts {{
                type filter hook forward priority filter - 30;
                oifname "{_DEAD_END}" reject with icmp net-unreachable
            }}
        }}
    """)


def link_device(private_ip: str) -> str:
    """Return the name of the link to an address, within the cloud."""
    return f"{HOST_LINKS}{int(ipaddress.IPv4Address(private_ip)):08x}"


@dataclass(frozen=True, slots=True)
class HostLink:
    """A host's link to the cloud.

    >>> HostLink("172.31.255.254", "172.31.240.0/20", "02:00:00:00:00:01").device
    'eni-ac1ffffe'
    """

    private_ip: str
    subnet: str
    mac: str
    index: int = 0
    renamed: str = ""
    """Its name on the host instead of ethN. An alternative name would not do: Go programs, such as Nomad, see none."""

    @property
    def name(self) -> str:
        """The name of the interface on the host."""
        return self.renamed or f"eth{self.index}"

    @property
    def device(self) -> str:
        """The name of the link in the cloud; the kernel allows 15 characters."""
        return link_device(self.private_ip)

    @property
    def gateway(self) -> ipaddress.IPv4Address:
        """The router of its subnet."""
        return ipaddress.IPv4Network(self.subnet).network_address + 1

    def attach(self, namespace: str) -> None:
        """Link the network namespace at this path, and configure the host's address and default route."""
        self.detach()  # the kernel may keep the link of the last boot for a while
        self.route(f"link add {self.device} type veth peer name {self.name} netns {namespace} address {self.mac}")
        prefix = ipaddress.IPv4Network(self.subnet).prefixlen
        ip_commands(*self._routes(prefix, str(self.gateway)), namespace=namespace)

    def route(self, *creation: str) -> None:
        """Route the host's address to its device, after the commands of `ip` that create the device, if any."""
        ip_commands(
            *creation,
            f"link set {self.device} up",
            f"addr replace {self.gateway}/32 dev lo",
            f"route add {self.private_ip}/32 dev {self.device}",
            f"route replace {self.private_ip}/32 dev {_DEAD_END} metric 1",  # it outlasts the device
        )
        # By default the kernel delays proxy ARP replies by up to 0.8 s.
        Path(f"/proc/sys/net/ipv4/neigh/{self.device}/proxy_delay").write_text("0")

    def _routes(self, prefix: int, gateway: str) -> tuple[str, ...]:
        address, up = f"addr add {self.private_ip}/{prefix} brd + dev {self.name}", f"link set {self.name} up"
        if self.index == 0:
            return "link set lo up", address, up, f"route add default via {gateway} dev {self.name}"
        # As Amazon Linux and cloud-init do it: what has this address as its source uses this interface.
        table = 10000 + self.index
        return (
            f"{address} noprefixroute",
            up,
            f"route add default via {gateway} dev {self.name} onlink table {table}",
            f"rule add from {self.private_ip} lookup {table}",
        )

    def connect(self, init: int) -> None:
        """Attach it to a running host, whose init has this pid."""
        self.attach(f"/proc/{init}/ns/net")

    def disconnect(self, _: int) -> None:
        """Remove it from its host."""
        self.detach()

    def detach(self) -> None:
        """Remove the link, if it is there."""
        # Not from /sys, which lists the links of the machine's network namespace.
        if self.device in {name for _, name in socket.if_nameindex()}:
            _remove_link(self.device)


def ip_commands(*commands: str, namespace: str = "") -> None:
    """Run commands of `ip`, by default in this network namespace. Raises Ec2Error."""
    # `ip -n` would mount another /sys.
    within = ["nsenter", f"--net={namespace}"] if namespace else []
    run(*within, "ip", "-batch", "-", stdin="\n".join(commands) + "\n", error=Ec2Error)


def _remove_link(name: str) -> None:
    with suppress(Ec2Error):  # the kernel was faster
        run("ip", "link", "del", name, error=Ec2Error)
