#!/usr/bin/env python3
"""Let systemd-resolved forward Consul's names to Consul, so that every program on this host can resolve them.

In an image or in user data, before or after Consul's installation. It can be repeated at any time:

    python3 setup_systemd_resolved.py
"""

from __future__ import annotations

import re
import sys
from pathlib import Path

from host_commons import HostFault, Waiting, log, wait_until
from host_dns import RESOLV_CONF, dns_parser, require_package, write_files
from host_systemd import script_main, systemctl

TYPE_CHECKING = False
if TYPE_CHECKING:
    import argparse
    from collections.abc import Sequence

    from host_systemd import LocalHost

UNIT = "systemd-resolved.service"
STUB = "/run/systemd/resolve/stub-resolv.conf"
DROP_IN = "etc/systemd/resolved.conf.d/consul.conf"
ANCHOR = "etc/dnssec-trust-anchors.d/consul.negative"
NO_STUB = "systemd/resolved.conf.d/resolved-disable-stub-listener.conf"
"""Amazon Linux 2023 has it in /usr/lib. Its name sorts after that of `DROP_IN`, so it would win."""
PORT_SINCE = 246
START_SECONDS = 15.0


def parse(arguments: Sequence[str] | None) -> argparse.Namespace:
    """Parse the command line; exit with usage and status 2 for a wrong value."""
    return dns_parser("setup-systemd-resolved", "Let systemd-resolved forward Consul's names to Consul.").parse_args(
        arguments
    )


def render(options: argparse.Namespace) -> str:
    """Return the drop-in for resolved.conf(5); ~ makes a domain one for routing, not for searching."""
    address = f"[{options.consul_ip}]" if ":" in options.consul_ip else options.consul_ip
    server = options.consul_ip if options.consul_dns_port == 53 else f"{address}:{options.consul_dns_port}"
    return (
        "# Written by setup_systemd_resolved.\n"
        f"[Resolve]\nDNS={server}\nDomains=~{options.consul_domain}\nDNSStubListener=yes\n"
    )


def check_version(host: LocalHost, options: argparse.Namespace) -> None:
    """Raise HostFault if this systemd supports no other DNS port than 53, but Consul has one."""
    _, said = host.run(["systemctl", "--version"])
    match = re.match(r"systemd (\d+)", said)
    if match is None:
        raise HostFault(f"`systemctl --version` says {said[:100]!r}, which is not systemd's version")
    if options.consul_dns_port != 53 and int(match[1]) < PORT_SINCE:
        raise HostFault(
            f"the systemd-resolved of this host is version {match[1]}, and only {PORT_SINCE} and newer support another "
            "port than 53: let Consul answer on port 53 and give --consul-dns-port 53, or use install_dnsmasq"
        )


def require_link_servers(host: LocalHost) -> None:
    """Raise HostFault if resolved has no server but Consul, which would then get the queries for every name."""

    def probe() -> None:
        status, said = host.run(["resolvectl", "dns"])
        if status != 0:
            raise Waiting(said)
        if not re.search(r"(?m)^Link \d+ \([^)]+\): \S", said):
            raise Waiting("no network link has a DNS server, so Consul would get the queries for every name")

    wait_until("systemd-resolved to know the network's DNS servers", probe, START_SECONDS, clock=host.clock)


def setup(options: argparse.Namespace, host: LocalHost, root: Path = Path("/")) -> None:
    """Configure systemd-resolved. Raise HostFault if a step fails; the host then resolves names as before."""
    require_package(host, "systemd-resolved", UNIT)
    check_version(host, options)
    systemctl(host, "enable", "--now", UNIT)
    require_link_servers(host)
    write_files(host, root, {DROP_IN: render(options), ANCHOR: f"{options.consul_domain}\n"})
    if (root / "usr/lib" / NO_STUB).exists() and not (root / "etc" / NO_STUB).exists():
        write_files(host, root, {f"etc/{NO_STUB}": "# Written by setup_systemd_resolved, to hide that in /usr/lib.\n"})
    systemctl(host, "restart", UNIT)
    require_link_servers(host)
    path = root / str(RESOLV_CONF).lstrip("/")
    # Even if resolved manages it already: its other file lists the network's servers without Consul.
    fresh = path.with_name(f"{path.name}.new")
    if fresh.is_symlink():
        fresh.unlink()
    fresh.symlink_to(STUB)
    fresh.replace(path)
    log(f"names below {options.consul_domain} are forwarded to {options.consul_ip} port {options.consul_dns_port}")


main = script_main(UNIT, parse, setup)

if __name__ == "__main__":
    sys.exit(main())
