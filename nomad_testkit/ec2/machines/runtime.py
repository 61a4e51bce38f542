"""What differs between the kinds of host. `Machine` keeps what they share: power states, console and events."""

import contextlib
import enum
import os
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import IO, Protocol

from nomad_testkit.ec2.machines.boot_budget import BootBudget
from nomad_testkit.ec2.machines.cgroups import CgroupTree
from nomad_testkit.ec2.machines.isolation import IdPool, Isolation
from nomad_testkit.ec2.machines.kernel.record import Record
from nomad_testkit.ec2.machines.layers import ImageStore
from nomad_testkit.ec2.machines.sizes import HostSizes
from nomad_testkit.ec2.machines.spec import EXPLANATION, MachineEvents, Volume
from nomad_testkit.ec2.machines.storage_disks import StorageDisks
from nomad_testkit.ec2.vpc.network import HostLink
from nomad_testkit.ssh import CommandResult

SHUTDOWN_GRACE = 240.0
"""Seconds that a host may take to shut down before it is killed: as on EC2, enough for a unit that drains."""
REACHABLE_GRACE = 180.0
"""Seconds after which a host fails its status checks if its sshd has not answered."""
CONSOLE_BYTES = 64 * 1024  # what GetConsoleOutput returns on AWS


def log_end(path: Path, most_bytes: int) -> str:
    """Return the end of a log that a host writes; empty if there is none yet."""
    with contextlib.suppress(FileNotFoundError), path.open("rb") as file:
        file.seek(max(0, file.seek(0, os.SEEK_END) - most_bytes))
        return file.read(most_bytes).decode(errors="replace")
    return ""


def explain_on(console: Path, text: str) -> None:
    """Tell on a host's console why something fails; only once, because programs try again."""
    if text not in log_end(console, CONSOLE_BYTES):
        with console.open("a") as file:
            file.write(f"\n{EXPLANATION}{text}\n")


class PowerAction(enum.Enum):
    """The API's last request to a machine."""

    RUN = "run"
    STOP = "stop"
    TERMINATE = "terminate"
    REBOOT = "reboot"


@dataclass(slots=True)
class Cloud:
    """The parts of a cloud that all its machines share."""

    folder: Path
    """Holds disks and console logs, and disappears with the cloud."""
    cgroups: CgroupTree
    boots: BootBudget
    ca_pem: str
    search_domain: str
    ids: IdPool
    isolation: Isolation = Isolation.FULL
    sizes: HostSizes | None = None
    """None if hosts may use the whole machine."""
    egress: bool = False
    """Whether hosts reach the internet."""
    trusts_images: bool = False
    """Whether any image boots although the isolation is not full."""
    storage: StorageDisks = field(default_factory=StorageDisks)
    events: MachineEvents = field(init=False)
    """Set once there is an API, which needs the machines first."""


@dataclass(frozen=True, slots=True)
class Exit:
    """How one boot of a host has ended."""

    status: int
    wants_reboot: bool = False


class Guest(Protocol):
    """One host, from its launch to its termination. Its constructor returns at once: the API waits meanwhile."""

    simulated: Record
    """What it only pretends to do."""
    reachable_grace: float
    """The seconds that its sshd may take to answer."""

    def prepare(self) -> None:
        """Create its disk in the machine's empty folder, once. Raises TestkitError and OSError."""

    def boot(self, console: IO[bytes], started: Callable[[], None]) -> Exit:
        """Run it until it powers off or reboots. `started` is called as soon as `power` has an effect."""

    def has_booted(self) -> bool:
        """Whether its boot is known to be over, so that another host may begin one."""

    def power(self, action: PowerAction, *, force: bool) -> None:
        """Make `boot` return: at once with `force`, else after a shutdown. It does not wait for that."""

    def plug_volume(self, device: str, volume: Volume, content: Path) -> None:
        """Attach a volume, whose files are in `content`; also before `prepare`."""

    def plug_link(self, link: HostLink) -> None:
        """Attach a further network interface; also before `prepare`."""

    def unplug(self, name: str) -> None:
        """Detach a volume by its device, or an interface by its name."""

    def run(self, script: str, *, timeout: float) -> CommandResult:
        """Run a shell script as its root, and wait for the end. Raises MachineError."""

    def snapshot(self, images: ImageStore, image_id: str) -> None:
        """Add an image of its disk to the store. Raises ImageError."""

    def uses_layers(self) -> bool:
        """Whether it still reads the folders of its image."""

    def destroy(self) -> None:
        """Remove its disk and its network interface; it does not run."""
