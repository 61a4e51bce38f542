"""The machine of one instance: its disk, network, boots and end."""

from __future__ import annotations

import contextlib
import enum
import logging
import os
import select
import signal
import socket
import subprocess
import threading
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Protocol

from nomad_testkit.ec2.machines import container_storage
from nomad_testkit.ec2.machines.boot_budget import BootBudget, Slot
from nomad_testkit.ec2.machines.cgroups import CgroupTree
from nomad_testkit.ec2.machines.host_mounts import show_sysfs, unmount
from nomad_testkit.ec2.machines.image_root import ImageRoot
from nomad_testkit.ec2.machines.isolation import IdPool, Isolation, mount_mapped, user_namespace
from nomad_testkit.ec2.machines.kernel.host_kernel import HostKernel
from nomad_testkit.ec2.machines.kernel.record import Record
from nomad_testkit.ec2.machines.kernel.tools import install_kernel_tools
from nomad_testkit.ec2.machines.layers import inject
from nomad_testkit.ec2.machines.nspawn import Container
from nomad_testkit.ec2.machines.sizes import HostSize, HostSizes
from nomad_testkit.ec2.machines.spec import EXPLANATION, MachineEvents, MachineSpec
from nomad_testkit.ec2.machines.syscalls import detach_mount
from nomad_testkit.ec2.machines.volume_tools import install_tools
from nomad_testkit.ec2.machines.volumes import AttachedVolume
from nomad_testkit.errors import MachineError, TestkitError
from nomad_testkit.programs import run
from nomad_testkit.ssh import CommandResult
from nomad_testkit.wait import Broken, Deadline, Ok, Pending, wait_until

log = logging.getLogger(__name__)

SHUTDOWN_GRACE = 240.0
"""Seconds that a host may take to shut down before it is killed: as on EC2, enough for a unit that drains."""
LEFTOVER_GRACE = 5.0
"""Seconds for processes that outlive all units. systemd would wait 90 s for an exec task that ignores SIGTERM."""
REACHABLE_GRACE = 180.0
"""Seconds after which a host fails its status checks if its sshd has not answered."""
_CONSOLE_BYTES = 64 * 1024  # what GetConsoleOutput returns on AWS
_REBOOT = 133  # systemd-nspawn's exit status with --keep-unit if the host wants to reboot
_POWER_OFF = signal.SIGRTMIN + 4  # systemd(1): starts poweroff.target
_REBOOT_SIGNAL = signal.SIGRTMIN + 5
_REPEAT_SECONDS, _SHUTDOWN_LOOK = 5.0, 0.25
"""Seconds between two signals to an init that shuts down, and between two looks at it."""
_PATIENCE = 5.0
"""Seconds that the first connection may wait for a greeting; each further one may wait twice as long."""
_LOOK = 1.0
"""Seconds after which `probe` returns."""


@contextlib.contextmanager
def unless_ended(init: int) -> Iterator[None]:
    """Ignore errors of the block if the host whose init has this pid has ended: it tries again when it boots."""
    try:
        yield
    except (OSError, TestkitError):
        if Path(f"/proc/{init}/ns/mnt").exists():
            raise


class Attachment(Protocol):
    """Something that can be attached to a host."""

    def connect(self, init: int) -> None:
        """Show it to the host whose init has this pid."""

    def disconnect(self, init: int) -> None:
        """Take it from this host."""


class Attachments:
    """What is attached to one host, by name. A host that boots gets everything again."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._attached: dict[str, Attachment] = {}
        self._init: int | None = None

    def all(self) -> list[Attachment]:
        """List what is attached."""
        with self._lock:
            return list(self._attached.values())

    def booted(self, init: int) -> None:
        """Connect everything to the host, whose init has started with this pid."""
        with self._lock:
            self._init = init
            for attachment in self._attached.values():
                with unless_ended(init):
                    attachment.connect(init)

    def ended(self) -> None:
        """Connect nothing until the host boots again."""
        with self._lock:
            self._init = None

    def attach(self, name: str, one: Attachment) -> None:
        """Attach something under a name."""
        with self._lock:
            self._attached[name] = one
            if self._init is not None:
                with unless_ended(self._init):
                    one.connect(self._init)

    def detach(self, name: str) -> Attachment:
        """Detach what has this name, and return it."""
        with self._lock:
            attachment = self._attached.pop(name)
            if self._init is not None:
                with unless_ended(self._init):
                    attachment.disconnect(self._init)
        return attachment


class PowerAction(enum.Enum):
    """The API's last request to a machine."""

    RUN = "run"
    STOP = "stop"
    TERMINATE = "terminate"
    REBOOT = "reboot"


_ENDING = (PowerAction.STOP, PowerAction.TERMINATE)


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
    events: MachineEvents = field(init=False)
    """Set once there is an API, which needs the machines first."""


class Machine:
    """One machine. A thread runs it from each launch or start until it stops."""

    def __init__(self, spec: MachineSpec, layers: tuple[Path, ...], cloud: Cloud) -> None:
        self.spec = spec
        self.layers = layers
        self._cloud = cloud
        self._folder = cloud.folder / spec.instance_id
        self._link = spec.link
        self._lock = threading.Lock()
        self._copying = threading.Lock()
        self._requested = PowerAction.RUN
        self._forced = False
        self._leader: int | None = None
        self._life: threading.Thread | None = None
        self._resting = False
        """Whether it is stopped, with its disk kept."""
        self._size: HostSize | None = None
        self.disks = {self._folder / "disk"}
        """Its file systems in memory."""
        self.attachments = Attachments()
        self.simulated = Record()
        self._kernel: HostKernel
        self.base = 0
        """The first id of its range on this machine; 0 without a user namespace."""

    @property
    def disk(self) -> Path:
        """The instance's own disk, which holds its changes to the image."""
        return self._folder / "disk" / "upper"

    @property
    def root(self) -> Path:
        """The whole root file system."""
        return self._folder / "root"

    @contextlib.contextmanager
    def still(self) -> Iterator[None]:
        """Freeze the host for the block, with all its writes on disk.

        A running host could replace a folder with a link while this machine copies it. A stopped host does not boot
        meanwhile.
        """
        with self._copying, self._cloud.cgroups.frozen(self.spec.instance_id):
            with contextlib.suppress(MachineError):
                run("sync", "-f", self.root, error=MachineError)
            yield

    @property
    def volumes(self) -> list[AttachedVolume]:
        """Its volumes, without the root volume."""
        return [one for one in self.attachments.all() if isinstance(one, AttachedVolume)]

    def attach(self, device: str, volume_id: str, content: Path) -> None:
        """Attach a volume; as an NVMe device it gets the lowest free number."""
        taken = {volume.nvme for volume in self.volumes}
        number = min(set(range(1, len(taken) + 2)) - taken) if self.spec.nvme else 0
        self.disks.add(content)
        self.attachments.attach(device, AttachedVolume(volume_id, content, device, number, self.spec.device_nodes))

    def detach(self, name: str) -> None:
        """Detach a volume or interface."""
        attachment = self.attachments.detach(name)
        if isinstance(attachment, AttachedVolume):
            self.disks.discard(attachment.content)

    def console(self) -> str:
        """Return the last 64 KiB of the host's console output."""
        with contextlib.suppress(FileNotFoundError), (self._folder / "console.log").open("rb") as file:
            file.seek(max(0, file.seek(0, os.SEEK_END) - _CONSOLE_BYTES))
            return file.read().decode(errors="replace").replace("\r\n", "\n")
        return ""

    def explain(self, text: str) -> None:
        """Tell on the console why something fails on this host; only once, because programs try again."""
        if text not in self.console():
            with (self._folder / "console.log").open("a") as file:
                file.write(f"\n{EXPLANATION}{text}\n")

    def run(self, script: str, *, timeout: float) -> CommandResult:
        """Run a shell script as the host's root, and wait for its end. Raises MachineError.

        The host's own systemd runs it, so it is confined like everything on the host.
        """
        leader = self._leader
        if leader is None:
            raise MachineError(f"{self.spec.instance_id} does not run")
        if not self.base:  # the program systemd-run of the host would have this process's capabilities
            raise MachineError("commands need hosts with their own user ids, which this machine does not support")
        unit = ["systemd-run", "--quiet", "--pipe", "--wait", "--collect", f"--property=RuntimeMaxSec={timeout:.0f}"]
        done = subprocess.run(  # noqa: TID251 - the output keeps its line ends
            ["nsenter", f"--target={leader}", "--all", *unit, "/bin/sh", "-c", script],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            check=False,
            env={"PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"},
        )
        return CommandResult(done.returncode, *(text.decode(errors="replace") for text in (done.stdout, done.stderr)))

    def start(self) -> None:
        """Boot this machine; returns at once."""
        with self._lock:
            self._requested, self._forced, self._resting = PowerAction.RUN, False, False
            self._begin(self._live)

    def end(self, action: PowerAction, *, force: bool) -> None:
        """Ask this machine to stop, terminate or reboot; returns at once."""
        with self._lock:
            self._requested = action
            self._forced = self._forced or force
            if not self._resting:
                self._signal()
            elif action is PowerAction.TERMINATE:
                self._resting = False
                self._begin(lambda: self._bury(None))

    def _begin(self, part: Callable[[], None]) -> None:
        """Run `part` in a thread, once the previous part has ended."""
        before = self._life

        def run() -> None:
            if before is not None:
                before.join()
            part()

        self._life = threading.Thread(target=run, name=f"machine {self.spec.instance_id}", daemon=True)
        self._life.start()

    def _signal(self) -> None:
        if self._leader is None or self._requested is PowerAction.RUN:
            return
        number = _REBOOT_SIGNAL if self._requested is PowerAction.REBOOT else _POWER_OFF
        with contextlib.suppress(ProcessLookupError):
            os.kill(self._leader, signal.SIGKILL if self._forced else number)
        if not self._forced:
            threading.Thread(target=self._cut_power, args=(self._leader, number), daemon=True).start()

    def _cut_power(self, leader: int, number: int) -> None:
        """Kill a host if it does not shut down in time. Repeat the signal: an init that has just started drops it."""
        try:
            ended = os.pidfd_open(leader)
        except ProcessLookupError:
            return
        grace, repeat = Deadline.after(SHUTDOWN_GRACE), Deadline.after(_REPEAT_SECONDS)
        with os.fdopen(ended), contextlib.suppress(ProcessLookupError, FileNotFoundError):
            while not select.select([ended], [], [], _SHUTDOWN_LOOK)[0]:
                if grace.passed or repeat.passed:
                    signal.pidfd_send_signal(ended, signal.SIGKILL if grace.passed else number)
                    repeat = Deadline.after(_REPEAT_SECONDS)
                if Path(f"/proc/{leader}/comm").read_text().startswith("systemd-shutd"):
                    grace = Deadline(min(grace.at, Deadline.after(LEFTOVER_GRACE).at))

    def _live(self) -> None:
        try:
            self._prepare()
            reason = self._boot_until_end()
        except (TestkitError, OSError) as error:
            log.exception("%s failed", self.spec.instance_id)
            with self._lock:
                self._requested = PowerAction.TERMINATE
            reason = f"{error}"
        with self._lock:
            # Decided here, once: later requests find the machine either stopped or being removed.
            self._resting = self._requested is not PowerAction.TERMINATE
        if self._resting:
            self._cloud.cgroups.remove(self.spec.instance_id)
            self._cloud.events.stopped(self.spec.instance_id, reason)
        else:
            self._bury(reason)

    def _prepare(self) -> None:
        """Make the machine's disk, unless it has one from an earlier boot."""
        if self._folder.exists():
            return
        for name in ("disk", "root"):
            (self._folder / name).mkdir(parents=True)
        size = f"size={self.spec.root_volume_gib}G,mode=755"
        run("mount", "-t", "tmpfs", "-o", size, "disk", self._folder / "disk", error=MachineError)
        for name in ("upper", "work"):
            (self._folder / "disk" / name).mkdir()
        if self._cloud.sizes and self.spec.size:
            self._size = self._cloud.sizes.take(self.spec.size, self._folder, self.disks)
        # Relative names keep the option string short, and need no escaping for overlayfs.
        lower = [f"layer{number}" for number in range(len(self.layers))]
        # With metacopy a hard link or chmod copies only a file's inode. Nomad's exec driver links /usr into each task's
        # root, which would otherwise copy the whole image into memory.
        # No nodev, though devices are denied: with it, the host's root could not remount parts of the disk with other
        # options. runc does so with Nomad's binary for each exec task, or else copies it into the task's memory.
        options = f"metacopy=on,lowerdir={':'.join(lower)},upperdir=disk/upper,workdir=disk/work"
        with self._mounted_layers(lower):
            name = self.spec.instance_id
            run("mount", "-t", "overlay", "-o", options, name, "root", error=MachineError, cwd=self._folder)
            root = ImageRoot(self.root, owner=self.base)
            layers = [self._folder / layer for layer in lower]
            container_storage.create(self.disk.parent, layers, root, owner=self.base)
        cloud = self._cloud
        certificate, domain = cloud.ca_pem, cloud.search_domain
        inject(root, self.spec.hostname, certificate=certificate, search_domain=domain, egress=cloud.egress)
        install_kernel_tools(root)
        self._kernel = HostKernel(self._folder, self.base, self.simulated)
        if self._size:
            self._size.swap = lambda: self._kernel.swap.total

    @contextlib.contextmanager
    def _mounted_layers(self, names: list[str]) -> Iterator[None]:
        """Make the image's layers available under these names for the block, in which the root is mounted."""
        if self._cloud.isolation is not Isolation.FULL:
            for name, layer in zip(names, self.layers, strict=True):
                (self._folder / name).symlink_to(layer)
            yield
            return
        self.base = self._cloud.ids.take()
        os.chown(self.disk, self.base, self.base)
        mounted = []
        try:
            with user_namespace(self.base) as namespace:
                for name, layer in zip(names, self.layers, strict=True):
                    (self._folder / name).mkdir()
                    mount_mapped(layer, self._folder / name, namespace)
                    mounted.append(name)
            yield
        finally:
            for name in mounted:
                detach_mount(self._folder / name)

    def _boot_until_end(self) -> str | None:
        """Run the host, through reboots, until it ends; returns the reason for an unrequested end."""
        while True:
            reached = threading.Event()
            slot = self._cloud.boots.take(self.spec.instance_id, lambda: self._requested not in _ENDING)
            try:
                status = self._boot(reached, slot)
            finally:
                slot.release()
            self.attachments.ended()
            with self._lock:
                self._leader = None
                action = self._requested
                if action is PowerAction.REBOOT or (action is PowerAction.RUN and status == _REBOOT):
                    self._requested, self._forced = PowerAction.RUN, False
                    continue
            if action is not PowerAction.RUN:
                return None
            if reached.is_set() or status == 0:
                with self._lock:
                    self._requested = PowerAction.STOP
                return "Client.InstanceInitiatedShutdown: Instance initiated shutdown"
            raise MachineError(
                f"the host ended with status {status} before it was reachable; "
                f"its console ends with:\n{self._console_tail()}"
            )

    def _boot(self, reached: threading.Event, slot: Slot) -> int:
        # Those of the launch may still be on their way.
        first = self.spec.volumes if not (self._folder / "console.log").exists() else ()
        volumes = [*self.volumes, *(AttachedVolume("", Path(), device) for device in first)]
        with contextlib.suppress(OSError):  # a host with a full disk still boots
            install_tools(ImageRoot(self.root, owner=self.base), {volume.links[-1] for volume in volumes})
        with (self._folder / "console.log").open("ab") as console:
            with self._kernel.booting():
                process, leader = self._container().start(console, self._link.attach, self._kernel.intercepted)
                if leader is not None:
                    self._show(leader)
            if leader is not None:
                self.attachments.booted(leader)
                with self._lock:
                    self._leader = leader
                    self._signal()  # a request may have come while it booted
                self._cloud.events.running(self.spec.instance_id)
                threading.Thread(target=self._watch_ssh, args=(process, reached), daemon=True).start()
                finished = partial(os.path.lexists, f"/proc/{leader}/root/run/cloud-init/result.json")
                used = partial(self._cloud.cgroups.cpu_seconds, self.spec.instance_id)
                threading.Thread(target=slot.release_once_booted, args=(finished, used), daemon=True).start()
            return process.wait()

    def _show(self, leader: int) -> None:
        """Mount what a host sees of its hardware and kernel."""
        with unless_ended(leader):
            if self.base:
                show_sysfs(leader)
            if self._size:
                self._size.show(leader)
            self._kernel.show(leader)

    def _container(self) -> Container:
        """Make the host's cgroups, and describe the container that runs in them."""
        isolation = self._cloud.isolation
        with self._copying:
            entries = self._cloud.cgroups.add(
                self.spec.instance_id, owner=self.base, devices=isolation is Isolation.NONE
            )
            if self._cloud.sizes and self._size:
                self._cloud.sizes.apply(self._size, [entry.parent for entry in entries])
        self._cloud.cgroups.boots(self.spec.instance_id)
        return Container(
            name=self.spec.instance_id,
            hostname=self.spec.hostname.split(".")[0],
            folder=self._folder,
            base=self.base,
            isolated=isolation is not Isolation.NONE,
            cgroups=entries,
            pids=lambda: self._cloud.cgroups.pids(self.spec.instance_id),
            only_v2=all(self._cloud.cgroups.parents.values()),
            processors=self._size.processors if self._size else "",
        )

    def _watch_ssh(self, process: subprocess.Popen[bytes], reached: threading.Event) -> None:
        """Report to the status checks whether the host's sshd answers in time."""

        def probe() -> Ok[None] | Pending | Broken:
            return Broken("the host has ended") if process.poll() is not None else sshd.probe()

        try:
            with Greeting(self.spec.link.private_ip) as sshd:
                wait_until("sshd to answer", probe, deadline=Deadline.after(REACHABLE_GRACE), interval=0.1)
        except TestkitError as error:
            log.info("%s: %s", self.spec.instance_id, error)
            if process.poll() is None:
                self._cloud.events.reachable(self.spec.instance_id, False)
            return
        finally:
            self._cloud.cgroups.has_booted(self.spec.instance_id)
        reached.set()
        self._cloud.events.reachable(self.spec.instance_id, True)

    def _console_tail(self) -> str:
        return "\n".join(self.console().splitlines()[-20:]) or "(nothing)"

    def _bury(self, reason: str | None) -> None:
        """Remove everything of this machine except its console log, which AWS keeps for a while too."""
        for name in ("root", "disk"):
            unmount(self._folder / name)
        self._link.detach()
        self._cloud.cgroups.remove(self.spec.instance_id)
        if self.base:
            self._cloud.ids.give_back(self.base)
        self._cloud.events.terminated(self.spec.instance_id, reason)


class Greeting:
    """One connection at a time to an sshd, which starts a process for each, whether or not it is given up.

    A busy host greets late. If it got new connections all the time, it would become ever busier.
    """

    def __init__(self, address: str, port: int = 22) -> None:
        self._address = address, port
        self._connection: socket.socket | None = None
        self._patience = _PATIENCE
        self._until = Deadline.after(0)

    def __enter__(self) -> Greeting:
        return self

    def __exit__(self, *_: object) -> None:
        self._close()

    def probe(self) -> Ok[None] | Pending:
        """Return Ok once sshd has greeted."""
        try:
            if self._connection is None:
                self._connection = socket.create_connection(self._address, timeout=_LOOK)
                self._until = Deadline.after(self._patience)
            greeting = self._connection.recv(4)
        except TimeoutError:
            if self._connection is None:
                return Pending("it does not answer")
            if self._until.passed:
                self._patience *= 2
                self._close()
            return Pending("it has not greeted yet")
        except OSError as error:
            self._close()
            return Pending(str(error))
        self._close()
        return Ok(None) if greeting == b"SSH-" else Pending(f"it greets with {greeting!r}")

    def _close(self) -> None:
        if self._connection is not None:
            with contextlib.suppress(OSError):
                self._connection.close()
        self._connection = None
