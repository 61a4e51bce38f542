#!/usr/bin/env python3
"""Install dnsmasq and let it forward Consul's names to Consul, so that every program on this host can resolve them.

In an image or in user data, before or after Consul's installation. It can be repeated at any time:

    python3 install_dnsmasq.py
"""

from __future__ import annotations

import os
import sys
from pathlib import Path

from host_commons import HostFault, log
from host_dns import RESOLV_CONF, dns_parser, require_package, write_files
from host_options import dns_server, ip_address
from host_systemd import script_main, systemctl, write_file

TYPE_CHECKING = False
if TYPE_CHECKING:
    import argparse
    from collections.abc import Sequence

    from host_systemd import LocalHost

UNIT = "dnsmasq.service"
VPC_RESOLVER = "169.254.169.253"
"""Where every VPC has its DNS server (https://docs.aws.amazon.com/vpc/latest/userguide/AmazonDNS-concepts.html)."""
CONFIG = "etc/dnsmasq.d/10-consul"
DROP_IN = "etc/systemd/system/dnsmasq.service.d/consul.conf"
RESOLVED_DROP_IN = "etc/systemd/resolved.conf.d/dnsmasq.conf"
DHCLIENT = "etc/dhcp/dhclient.conf"


def parse(arguments: Sequence[str] | None) -> argparse.Namespace:
    """Parse the command line; exit with usage and status 2 for a wrong value."""
    made = dns_parser("install-dnsmasq", "Install dnsmasq and let it forward Consul's names to Consul.")
    made.add_argument(
        "--dnsmasq-listen-address",
        type=ip_address,
        default="127.0.0.1",
        metavar="IP",
        help="where dnsmasq answers (default: 127.0.0.1)",
    )
    own = made.add_argument_group("not among upstream's options")
    own.add_argument(
        "--dns-server",
        type=dns_server,
        action="append",
        metavar="IP",
        help=f"the server for all other names; repeatable (default: {VPC_RESOLVER}, that of every VPC)",
    )
    return made.parse_args(arguments)


def render(options: argparse.Namespace) -> str:
    """Return dnsmasq's configuration (dnsmasq(8))."""
    others = options.dns_server or [VPC_RESOLVER]
    lines = [
        "# Written by install_dnsmasq.",
        f"server=/{options.consul_domain}/{options.consul_ip}#{options.consul_dns_port}",
        "no-resolv",
        *(f"server={_with_port(server)}" for server in others),
        f"listen-address={options.dnsmasq_listen_address}",
        "bind-interfaces",
    ]
    return "\n".join(lines) + "\n"


def render_drop_in(address: str) -> str:
    """Return a drop-in that puts dnsmasq before the servers that a DHCP client wrote to resolv.conf at boot."""
    line = f"nameserver {address}"
    command = f"grep -qxF '{line}' {RESOLV_CONF} || sed -i '1i {line}' {RESOLV_CONF}"
    return (
        "# Written by install_dnsmasq.\n"
        "[Unit]\nAfter=network-online.target\nWants=network-online.target\n\n"
        f'[Service]\nExecStartPost=/bin/sh -c "{command}"\n'
    )


def render_for_resolved(options: argparse.Namespace) -> str:
    """Return a drop-in by which systemd-resolved lists dnsmasq first in its file, and asks it for Consul's names."""
    return (
        "# Written by install_dnsmasq.\n"
        f"[Resolve]\nDNS={options.dnsmasq_listen_address}\nDomains=~{options.consul_domain}\n"
    )


def configure_dhclient(path: Path, address: str, host: LocalHost) -> None:
    """Let dhclient put dnsmasq first whenever it writes /etc/resolv.conf."""
    if not path.is_file():
        return
    text = path.read_text(encoding="utf-8")
    line = f"prepend domain-name-servers {address};"
    if line not in text.splitlines():
        write_file(host, path, f"{text.rstrip()}\n{line}\n", mode=0o644)


def install(options: argparse.Namespace, host: LocalHost, root: Path = Path("/")) -> None:
    """Install and configure dnsmasq. Raise HostFault if a step fails."""
    has_resolved = "/run/systemd/resolve/" in os.path.realpath(root / str(RESOLV_CONF).lstrip("/"))
    require_package(host, "dnsmasq", UNIT)
    address = options.dnsmasq_listen_address
    write_files(host, root, {CONFIG: render(options)})
    status, said = host.run(["dnsmasq", "--test"])
    if status != 0:
        raise HostFault(f"dnsmasq refuses its configuration: {said}")
    if has_resolved:
        write_files(host, root, {RESOLVED_DROP_IN: render_for_resolved(options)})
    else:
        write_files(host, root, {DROP_IN: render_drop_in(address)})
        configure_dhclient(root / DHCLIENT, address, host)
    systemctl(host, "daemon-reload")
    systemctl(host, "enable", UNIT)
    systemctl(host, "restart", UNIT)
    if has_resolved:
        systemctl(host, "restart", "systemd-resolved.service")
    log(f"names below {options.consul_domain} are forwarded to {options.consul_ip} port {options.consul_dns_port}")


def _with_port(server: str) -> str:
    # dnsmasq expects # before a port.
    host, colon, port = server.rpartition(":")
    if not colon or (":" in host and not host.endswith("]")):
        return server
    return f"{host.strip('[]')}#{port}"


main = script_main(UNIT, parse, install)

if __name__ == "__main__":
    sys.exit(main())
