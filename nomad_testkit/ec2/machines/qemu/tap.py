"""The link of a virtual machine. It has the name of a container's, so the cloud's rules and services apply to it."""

import fcntl
import os
import struct

from nomad_testkit.ec2.machines.qemu.image import TUN
from nomad_testkit.ec2.vpc.dhcp import DhcpServer
from nomad_testkit.ec2.vpc.network import HostLink

_TUNSETIFF, _IFF_TAP, _IFF_NO_PI = 0x400454CA, 0x0002, 0x1000


class Tap:
    """A tap device with its DHCP server; the device disappears with its last descriptor."""

    def __init__(self, link: HostLink, hostname: str, domain: str) -> None:
        link.detach()
        self.descriptor = os.open(TUN, os.O_RDWR | os.O_CLOEXEC)
        try:
            fcntl.ioctl(
                self.descriptor, _TUNSETIFF, struct.pack("16sH22x", link.device.encode(), _IFF_TAP | _IFF_NO_PI)
            )
            link.route()
            self._dhcp = DhcpServer(link, hostname, domain)
        except BaseException:
            os.close(self.descriptor)
            raise

    def close(self) -> None:
        """Remove the device."""
        self._dhcp.close()
        os.close(self.descriptor)
