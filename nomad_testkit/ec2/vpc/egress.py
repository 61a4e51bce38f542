"""The way from hosts to the internet, for clouds that have one.

slirp4netns connects the cloud's network namespace to this machine in user space: it makes each connection anew, as an
ordinary program. So this machine needs no forwarding, no address translation and no other rule.
"""

import os
import re
import subprocess
from collections.abc import Iterable

from nomad_testkit.ec2.vpc.network import INTERNET_LINK, MACHINE_LINK
from nomad_testkit.errors import Ec2Error
from nomad_testkit.programs import run

_BLOCK = "169.254.252.0/24"
EGRESS_RESOLVER = "169.254.252.3"
"""Where slirp4netns passes queries on to the resolver of this machine."""


def open_egress(cloud_pid: int) -> subprocess.Popen[bytes]:
    """On the machine: connect the network namespace of the process `cloud_pid`, until the returned process ends.

    Raises Ec2Error if slirp4netns fails.
    """
    ready, done = os.pipe()
    with os.fdopen(ready, "rb") as answer:
        with os.fdopen(done, "wb"):
            process = subprocess.Popen(
                [
                    *("setpriv", "--pdeathsig", "KILL"),
                    # Its sandbox mounts over /tmp and detaches the old root, having made only / private. Where
                    # mounts are shared, as systemd makes them, both would happen to the machine too.
                    *("unshare", "--mount", "--propagation=private"),
                    *("slirp4netns", "--configure", "--mtu=1500", f"--cidr={_BLOCK}"),
                    *("--disable-host-loopback", "--enable-sandbox", f"--ready-fd={done}"),
                    *(str(cloud_pid), INTERNET_LINK),
                ],
                stdin=subprocess.DEVNULL,
                pass_fds=(done,),
            )
        if answer.read(1) != b"1":
            raise Ec2Error(f"slirp4netns gives the hosts no internet: it ended with status {process.wait()}")
    return process


def machine_addresses() -> list[str]:
    """List the IPv4 addresses of this machine."""
    return sorted(set(re.findall(r" inet ([\d.]+)", run("ip", "-4", "-oneline", "address", error=Ec2Error))))


def egress_rules(machine: Iterable[str]) -> str:
    """Return nftables rules for the cloud, which keep hosts and their downloads from the addresses of this machine.

    To slirp4netns these would be as reachable as any other.
    """
    closed = ", ".join(["169.254.0.0/16", *(address for address in machine if not address.startswith("169.254."))])
    return f"""
        table ip egress {{
            chain closed {{
                type filter hook forward priority filter - 10;
                oifname "{INTERNET_LINK}" ip daddr {{ {closed} }} reject with icmp net-unreachable
            }}
            chain downloads {{
                type filter hook output priority filter - 10;
                oifname "{INTERNET_LINK}" ip daddr {{ {closed} }} tcp dport {{ 80, 443 }} reject with tcp reset
            }}
            chain leaving {{
                type nat hook postrouting priority srcnat;
                oifname "{INTERNET_LINK}" masquerade
            }}
        }}
    """


def closing_rules(*, is_closed: bool) -> str:
    """Return nftables rules that close the cloud's ways to the internet and to this machine, or open them again."""
    removal = "table ip closed\ndelete table ip closed\n"
    if not is_closed:
        return removal
    return f"""{removal}
        table ip closed {{
            chain hosts {{
                type filter hook forward priority filter - 20;
                oifname "{INTERNET_LINK}" reject with icmp net-unreachable
                oifname "{MACHINE_LINK}" ct state new reject with icmp net-unreachable
            }}
            chain downloads {{
                type filter hook output priority filter - 20;
                oifname "{INTERNET_LINK}" reject with icmp net-unreachable
            }}
        }}
    """
