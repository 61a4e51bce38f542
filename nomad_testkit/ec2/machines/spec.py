"""The types by which a cloud's API, machines and metadata service exchange data."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from typing import Protocol

lazy from nomad_testkit.ec2.vpc.network import HostLink

EXPLANATION = "embedded EC2: "
"""The beginning of each line on a console by which the cloud, not the host, explains something."""
POWERED_ON = f"{EXPLANATION}the virtual machine is powered on"
"""Begins the console output of each boot of a virtual machine."""
NO_EGRESS = "hosts reach the internet only with --nomad-egress or --nomad-provisioning-egress"
ONLY_PROVISIONING = "only builds and the set-up of hosts reach the internet; for jobs, use --nomad-egress"
USUAL_MHZ = 2500
"""For the oldest instance types, whose speed AWS does not state."""
RUNTIME_TAG, QEMU = "nomad-testkit-runtime", "qemu"
"""An instance that is launched with this tag and value is a virtual machine; any other is a container."""


@dataclass(frozen=True, slots=True)
class Size:
    """The size of an instance type."""

    memory_mib: int
    processors: int
    mhz: int = USUAL_MHZ
    """The sustained speed of each processor."""


@dataclass(frozen=True, slots=True)
class Volume:
    """A volume, without its content."""

    volume_id: str
    gib: int
    snapshot_id: str | None = None
    """The snapshot that it is made from, if any."""


@dataclass(frozen=True, slots=True)
class MachineSpec:
    """The properties of an instance that its machine needs."""

    instance_id: str
    image_id: str
    link: HostLink
    """Its first network interface."""
    hostname: str
    """The private DNS name, for example ip-172-31-0-4.ec2.internal."""
    root_volume_gib: int
    is_virtual: bool = field(default=False, kw_only=True)
    """Whether it boots its AMI's own kernel, in a virtual machine."""
    is_build: bool = field(default=False, kw_only=True)
    """Whether a build of an AMI has launched it."""
    instance_type: str = field(default="", kw_only=True)
    image_gib: int = field(default=0, kw_only=True)
    """The size of its AMI's snapshot."""
    size: Size | None = None
    """None for the whole machine."""
    volumes: Mapping[str, Volume] = field(default_factory=dict)
    """All volumes but the root volume, by device name."""
    links: tuple[HostLink, ...] = ()
    """All others."""
    nvme: bool = False
    """Whether its volumes also have the names of NVMe devices, as on the Nitro hypervisor."""
    device_nodes: bool = False
    """Whether the names of its volumes lead to block device nodes, rather than to their folders."""
    uefi: bool = False
    """Whether EC2 would boot its AMI on its instance type with UEFI, rather than with a BIOS."""

    @property
    def addresses(self) -> list[str]:
        """The private addresses that it was launched with."""
        return [link.private_ip for link in (self.link, *self.links)]


class MachineEvents(Protocol):
    """Callbacks by which machines report their state to the API; thread-safe and quick."""

    def running(self, instance_id: str) -> None:
        """The host's init has started, at the first boot or after a reboot."""

    def stopped(self, instance_id: str, reason: str | None) -> None:
        """The host is down and its disk is kept; `reason` ("Code: text") explains an unrequested stop."""

    def terminated(self, instance_id: str, reason: str | None) -> None:
        """The host and its disk are gone; `reason` explains an unrequested termination."""

    def reachable(self, instance_id: str, ok: bool) -> None:
        """The host's sshd answers or does not, which status checks show."""


Tree = Mapping[str, "Tree | str | bytes | Callable[[], str]"]
"""A folder of metadata. A leaf that takes time to make is a function. A listing of another form has the name ""."""


@dataclass(frozen=True, slots=True)
class InstanceView:
    """What an instance's metadata service and the resolver know about it."""

    instance_id: str
    private_ip: str
    hostname: str
    public_hostname: str | None
    tree: Tree = field(repr=False)
    """Everything below a version's folder of its metadata."""
    credentials_end: datetime | None = None
    """When the credentials in it expire; None if it has none."""
    metadata_enabled: bool = True
    token_required: bool = False
    hop_limit: int = 1
