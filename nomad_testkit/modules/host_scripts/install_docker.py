#!/usr/bin/env python3
"""Install the distribution's Docker and CNI plugins, for Nomad's docker driver and its bridge networks.

For Debian, Ubuntu and Amazon Linux; in an image, or in user data before run-nomad. It can be repeated at any time:

    python3 install_docker.py
"""

from __future__ import annotations

import shutil
import sys
from pathlib import Path

from host_commons import HostFault, log
from host_options import absolute_path, new_parser
from host_systemd import script_main, systemctl

TYPE_CHECKING = False
if TYPE_CHECKING:
    import argparse
    from collections.abc import Sequence

    from host_systemd import LocalHost

UNIT = "docker.service"
CNI_PATH = "opt/cni/bin"
"""Where Nomad looks for the plugins."""
PACKAGED_CNI_PATHS = ("usr/lib/cni", "usr/libexec/cni")
CONFIG = "etc/docker/daemon.json"
SETTINGS = '{"live-restore": true}\n'
"""Without it, a restart of Docker takes the network from every allocation in bridge mode."""
CLEANUP = "nomad-pause-cleanup.service"
CLEANUP_TEXT = """[Unit]
Description=Remove Nomad's pause containers of the last boot
Wants=docker.service
After=docker.service
Before=nomad.service

[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=/bin/sh -c 'docker ps -aq --filter name=nomad_init_ | xargs -r docker rm -f'
ExecStart=/bin/rm -rf /var/lib/cni/networks/nomad

[Install]
WantedBy=multi-user.target
"""
"""Docker restarts them without a network, and Nomad notices that only with CNI plugins 1.3 or newer (nomad#24292)."""
_QUIET = ("env", "DEBIAN_FRONTEND=noninteractive")


def parse(arguments: Sequence[str] | None) -> argparse.Namespace:
    """Parse the command line; exit with usage and status 2 for a wrong value."""
    made = new_parser("install-docker", "Install the distribution's Docker and CNI plugins.")
    made.add_argument(
        "--package-dir", type=absolute_path, metavar="DIR", help="install the *.deb in it, and download nothing"
    )
    return made.parse_args(arguments)


def commands(package_dir: Path | None) -> list[list[str]]:
    """Return the commands that install the packages. Raise HostFault if there are none for this host."""
    if package_dir:
        files = sorted(map(str, package_dir.glob("*.deb")))
        if not files:
            raise HostFault(f"--package-dir: found no *.deb in {package_dir}")
        return [[*_QUIET, "dpkg", "--install", *files]]
    if shutil.which("apt-get"):
        apt = [*_QUIET, "apt-get", "-q", "-y", "-o", "DPkg::Lock::Timeout=300"]
        return [[*apt, "update"], [*apt, "install", "docker.io", "containernetworking-plugins"]]
    if shutil.which("dnf"):
        return [["dnf", "install", "-q", "-y", "docker", "cni-plugins"]]
    raise HostFault("found neither apt-get nor dnf; install Docker and the CNI plugins in this distribution's own way")


def install(options: argparse.Namespace, host: LocalHost, root: Path = Path("/")) -> None:
    """Install, configure and start Docker. Raise HostFault if a step fails."""
    steps = commands(options.package_dir)
    config, link = root / CONFIG, root / CNI_PATH
    if not config.exists():  # before the package starts Docker
        config.parent.mkdir(parents=True, exist_ok=True)
        config.write_text(SETTINGS)
    for command in steps:
        status, said = host.run(command, seconds=1500)
        if status != 0:
            raise HostFault(f"Docker could not be installed (status {status}): {said[-2000:]}")
    if not (link / "bridge").exists():
        packaged = next((path for path in PACKAGED_CNI_PATHS if (root / path / "bridge").exists()), None)
        if packaged is None:
            raise HostFault(f"found no CNI plugin bridge in /{' or /'.join(PACKAGED_CNI_PATHS)}")
        link.parent.mkdir(parents=True, exist_ok=True)
        if link.is_dir():
            link.rmdir()
        link.symlink_to(f"/{packaged}")
    (units := root / "etc/systemd/system").mkdir(parents=True, exist_ok=True)
    (units / CLEANUP).write_text(CLEANUP_TEXT)
    systemctl(host, "enable", CLEANUP)  # not now: allocations may run
    systemctl(host, "enable", "--now", UNIT)
    log(f"Docker is running, and the CNI plugins are in /{CNI_PATH}")


main = script_main(UNIT, parse, install)

if __name__ == "__main__":
    sys.exit(main())
