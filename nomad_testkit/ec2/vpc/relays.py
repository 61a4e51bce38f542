"""Routes for relays: load balancers that connect to their targets from the address of the client.

A target responds to that address. The cloud marks such connections, and routes their responses back to the relay.
"""

import ipaddress
from pathlib import Path

from nomad_testkit.ec2.vpc.network import HostLink, apply_rules, ip_commands
from nomad_testkit.ec2.vpc.nftables import identifier


def open_relay(link: HostLink, namespace: str) -> None:
    """Let the network namespace at the other end of a link use any source address. Raises Ec2Error."""
    mark = _mark(link)
    Path(f"/proc/sys/net/ipv4/conf/{link.device}/rp_filter").write_text("0")
    ip_commands(f"rule add iif {link.name} lookup 100", "route add local default dev lo table 100", namespace=namespace)
    apply_rules(f"""
        table ip {identifier(link.device)} {{
            chain marking {{
                type filter hook prerouting priority mangle;
                iifname "{link.device}" ip saddr != {link.private_ip} ct state new ct mark set {mark}
                iifname != "{link.device}" ct mark {mark} meta mark set {mark}
            }}
        }}
    """)
    ip_commands(
        f"rule add fwmark {mark} lookup {mark}",
        f"route add default via {link.private_ip} dev {link.device} onlink table {mark}",
    )


def close_relay(link: HostLink) -> None:
    """Remove what does not disappear with a relay's link. Raises Ec2Error."""
    apply_rules(f"delete table ip {identifier(link.device)}")
    ip_commands(f"rule del fwmark {_mark(link)}")


def _mark(link: HostLink) -> int:
    """Return the mark of a relay's connections, which is also the number of their routing table."""
    return int(ipaddress.IPv4Address(link.private_ip))
