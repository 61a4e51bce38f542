"""A cgroup for each host in every cgroup hierarchy of this machine.

systemd-nspawn with ``--keep-unit`` starts a host in its own cgroup, which the host's systemd uses as its root: two
hosts in one cgroup would share ``system.slice/consul.service``.
"""

import contextlib
import errno
import functools
import logging
import os
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

from nomad_testkit.ec2.machines.devices import deny_devices
from nomad_testkit.errors import Ec2Error
from nomad_testkit.wait import Deadline, Ok, Pending, wait_until

log = logging.getLogger(__name__)

_V2_CONTROLLERS = ("cpuset", "cpu", "io", "memory", "pids")
_V2_OWN = "warden"
_DELEGATED = ("cgroup.procs", "cgroup.threads", "cgroup.subtree_control", "tasks")
"""Files that the owner of a delegated cgroup has to write (cgroups(7), "Cgroups delegation")."""
_USUAL_WEIGHTS = {"cpu.shares": 1024, "cpu.weight": 100}
"""The files with a cgroup's share of the processors, in version 1 and 2."""
_PREFERENCE = 16
"""The factor of a preferred host's share: enough for one processor among a dozen busy hosts."""


@dataclass(frozen=True, slots=True)
class _Freezer:
    """How to freeze the processes of a cgroup: the file to write, the file to read, and their values."""

    switch: str
    state: str
    stop: str
    go_on: str
    frozen: str


_FREEZERS = (
    _Freezer("freezer.state", "freezer.state", "FROZEN", "THAWED", "FROZEN"),
    _Freezer("cgroup.freeze", "cgroup.events", "1", "0", "frozen 1"),
)


def parse_hierarchies(mountinfo: str, own_cgroups: str) -> dict[Path, bool]:
    """Return the folder of this process in each mounted hierarchy, and whether that is one of version 2.

    The arguments are the texts of ``/proc/self/mountinfo`` and ``/proc/self/cgroup`` (see cgroups(7)).
    """
    own: dict[str, str] = {}
    for line in own_cgroups.splitlines():
        _, controllers, path = line.split(":", 2)
        for name in controllers.split(","):
            own[name] = path
    folders: dict[Path, bool] = {}
    for line in mountinfo.splitlines():
        before, _, after = line.partition(" - ")
        fields, (fstype, _, options) = before.split(), [*after.split(), "", "", ""][:3]
        root, mount_point = fields[3], fields[4]
        if fstype == "cgroup2":
            path = own.get("", "/")
        elif fstype == "cgroup":
            names = [name for name in options.split(",") if name in own and name]
            if not names:
                continue
            path = own[names[0]]
        else:
            continue
        inside = path[len(root) :] if root != "/" and path.startswith(root) else path
        folders[Path(mount_point + inside)] = fstype == "cgroup2"
    return folders


def entering(entries: Iterable[Path]) -> list[str]:
    """Return the beginning of a command line whose program is in the cgroups with these files from its start."""
    enter = "".join(f'echo $$ > "{entry}" && ' for entry in entries)
    return ["/bin/sh", "-c", f'{enter}exec "$@"', "sh"]


def used_memory(cgroup: Path) -> int | None:
    """Return the bytes that a cgroup uses, without cached files; None if its hierarchy does not count memory."""
    for name, prefix in (("memory.current", ""), ("memory.usage_in_bytes", "total_")):
        if (cgroup / name).is_file():
            stat = dict(line.split() for line in (cgroup / "memory.stat").read_text().splitlines())
            cached = sum(int(stat[f"{prefix}{kind}_file"]) for kind in ("active", "inactive"))
            return int((cgroup / name).read_text()) - cached
    return None


class CgroupTree:
    """The cgroups of one cloud: a parent in each hierarchy, and below it one for each host.

    The process outside the cloud's namespaces makes and removes the parents, since the kernel leaves them behind when
    the cloud is killed.
    """

    def __init__(self, name: str, hierarchies: Mapping[Path, bool] | None = None) -> None:
        if hierarchies is None:
            hierarchies = parse_hierarchies(
                Path("/proc/self/mountinfo").read_text(), Path("/proc/self/cgroup").read_text()
            )
        self.parents = {folder / name: v2 for folder, v2 in hierarchies.items()}
        self._booting: set[str] = set()
        self._preferred: set[str] = set()

    @classmethod
    def of_parents(cls, parents: dict[str, bool]) -> CgroupTree:
        """Use the tree of another process, given the output of its `describe`."""
        return cls("", {Path(folder): v2 for folder, v2 in parents.items()})

    def describe(self) -> dict[str, bool]:
        """Return the parents in a form that JSON can hold."""
        return {str(folder): v2 for folder, v2 in self.parents.items()}

    def create(self) -> None:
        """Make the parents."""
        for folder, v2 in self.parents.items():
            if v2:
                _delegate(folder.parent)
                folder.mkdir(exist_ok=True)
                _share_controllers(folder)
            else:
                _make_v1(folder)

    def add(self, host: str, *, owner: int = 0, devices: bool = True) -> list[Path]:
        """Make a cgroup for `host` in every hierarchy; returns the files to write a pid to.

        The host's root, which has the id `owner` on this machine, may make cgroups below it, but not raise its limits.
        Without `devices` the host can open only the devices that every container has, if the kernel can deny others.
        """
        made = []
        for parent, v2 in self.parents.items():
            folder = parent / host
            if v2:
                # systemd-nspawn shares the controllers of this cgroup with those that it makes below, and the kernel
                # lets no process enter one that does so. A host that reboots therefore gets a new one.
                _remove_tree(folder)
                folder.mkdir(exist_ok=True)
            else:
                _make_v1(folder)
            if not devices:
                try:
                    deny_devices(folder, v2=v2)
                except OSError as error:
                    log.warning("%s: devices are not denied: %s", folder, error)
            for path in (folder, *(folder / name for name in _DELEGATED)):
                if owner and path.exists():
                    os.chown(path, owner, owner)
            made.append(folder / "cgroup.procs")
        return made

    def limit_memory(self, host: str, limit: int) -> None:
        """Limit the memory of `host` to so many bytes, if a hierarchy here can."""
        for parent in self.parents:
            for name in ("memory.max", "memory.limit_in_bytes"):
                if (parent / host / name).is_file():
                    (parent / host / name).write_text(str(limit))

    def boots(self, host: str) -> None:
        """Let `host` boot with half the processor time of the one before it.

        With equal parts all of them would be late, and the servers, which the others wait for, too.
        """
        self._weigh(host, halvings=len(self._booting))
        self._booting.add(host)

    def prefer(self, host: str) -> None:
        """Give `host`, and its cloud, the processor before others, until `remove`."""
        self._preferred.add(host)
        self._weigh(host, halvings=0)
        self._weigh("", halvings=0)

    def has_booted(self, host: str) -> None:
        """Give all hosts the same processor time again, once none boots any more."""
        self._booting.discard(host)
        if not self._booting:
            with contextlib.suppress(FileNotFoundError):  # the cloud is ending
                for path in next(iter(self.parents)).iterdir():
                    self._weigh(path.name, halvings=0)

    @functools.cached_property
    def _weights(self) -> list[tuple[Path, str]]:
        """The parents whose hierarchy shares out processors, each with the file that does so."""
        return [(parent, name) for parent in self.parents for name in _USUAL_WEIGHTS if (parent / name).exists()]

    def _weigh(self, host: str, *, halvings: int) -> None:
        """Set the share of a host, or of the whole cloud if the name is empty."""
        is_preferred = host in self._preferred if host else bool(self._preferred)
        factor = _PREFERENCE if is_preferred else 1
        for parent, name in self._weights:
            with contextlib.suppress(OSError):  # the host has ended
                (parent / host / name).write_text(str(max(2, factor * _USUAL_WEIGHTS[name] >> halvings)))

    def pids(self, host: str) -> list[int]:
        """List the processes of `host`, including systemd-nspawn."""
        folder = next(iter(self.parents)) / host
        pids = []
        for path, _, _ in os.walk(folder):  # unlike Path.rglob, it bears that a folder goes
            with contextlib.suppress(OSError):
                pids += [int(pid) for pid in Path(path, "cgroup.procs").read_text().split()]
        return pids

    @contextlib.contextmanager
    def frozen(self, host: str) -> Iterator[None]:
        """Freeze all processes of `host` for the block. Raises WaitTimeout if they do not freeze."""
        cgroups = [
            (parent / host, freezer)
            for freezer in _FREEZERS
            for parent in self.parents
            if (parent / host / freezer.switch).exists()
        ]
        if not cgroups:
            yield  # it has no cgroup, so no process
            return
        folder, freezer = cgroups[0]

        def probe() -> Ok[None] | Pending:
            seen = (folder / freezer.state).read_text()
            return Ok(None) if freezer.frozen in seen else Pending(seen.strip())

        try:
            (folder / freezer.switch).write_text(freezer.stop)
            wait_until(f"{host} to freeze", probe, deadline=Deadline.after(20), interval=0.005)
            yield
        finally:
            with contextlib.suppress(FileNotFoundError):  # the host has ended
                (folder / freezer.switch).write_text(freezer.go_on)

    def remove(self, host: str) -> None:
        """Remove the cgroups of `host`, whose processes have ended."""
        self.has_booted(host)
        if host in self._preferred:
            self._preferred.remove(host)
            self._weigh("", halvings=0)
        for parent in self.parents:
            _remove_tree(parent / host)

    def destroy(self, deadline: Deadline) -> None:
        """Wait until the last process has ended, and remove all cgroups.

        Raises WaitTimeout if a cgroup is still in use at the deadline.
        """

        def probe() -> Ok[None] | Pending:
            busy = [str(parent) for parent in self.parents if not _remove_tree(parent)]
            return Pending(f"in use: {', '.join(busy)}") if busy else Ok(None)

        wait_until("the cloud's cgroups to be empty", probe, deadline=deadline, interval=0.02)

    def memory_bytes(self) -> int:
        """Return the memory that all hosts use, in bytes, without cached files.

        Those are mostly files of images. Hosts share them, and they count for the host that happens to read them first.
        """
        return next((used for parent in self.parents if (used := used_memory(parent)) is not None), 0)

    def cpu_seconds(self, host: str = "") -> float:
        """Return the CPU-seconds that a host has used, or all hosts."""
        for folder in (parent / host for parent in self.parents):
            with contextlib.suppress(OSError):  # another hierarchy counts them, or the host has ended
                return int((folder / "cpuacct.usage").read_text()) / 1e9
            with contextlib.suppress(OSError, KeyError):
                stat = dict(line.split() for line in (folder / "cpu.stat").read_text().splitlines())
                return int(stat["usage_usec"]) / 1e6
        return 0.0


def _delegate(scope: Path) -> None:
    """Share the controllers of `scope`, the cgroup of this process in version 2, with the cgroups below it."""
    wanted = _controllers(scope)
    if not wanted:
        return
    if (scope / "cgroup.type").exists():  # only the root, which has no such file, may have processes as well
        _empty(scope)
    try:
        _share_controllers(scope)
    except OSError as error:
        raise Ec2Error(
            f"{scope}: its controllers ({', '.join(wanted)}) cannot be given to the hosts: {error}. "
            "Run in a cgroup that is delegated, as `systemd-run --scope -p Delegate=yes` makes it."
        ) from error


def _empty(scope: Path) -> None:
    """Move the processes of a cgroup, some of which may fork meanwhile, to one below it."""
    own = scope / _V2_OWN
    own.mkdir(exist_ok=True)

    def probe() -> Ok[None] | Pending:
        pids = (scope / "cgroup.procs").read_text().split()
        for pid in pids:
            with contextlib.suppress(ProcessLookupError):
                (own / "cgroup.procs").write_text(pid)
        return Pending(f"it had the processes {', '.join(pids)}") if pids else Ok(None)

    wait_until(f"{scope} to be empty", probe, deadline=Deadline.after(10), interval=0.001)


def _controllers(folder: Path) -> list[str]:
    available = (folder / "cgroup.controllers").read_text().split()
    return [name for name in _V2_CONTROLLERS if name in available]


def _share_controllers(folder: Path) -> None:
    (folder / "cgroup.subtree_control").write_text(" ".join(f"+{name}" for name in _controllers(folder)))


def _make_v1(folder: Path) -> None:
    folder.mkdir(exist_ok=True)
    for name in ("cpuset.cpus", "cpuset.mems"):
        # A new cpuset is empty, and no process can enter it.
        if (folder / name).is_file() and not (folder / name).read_text().strip():
            (folder / name).write_text((folder.parent / name).read_text())


def _remove_tree(folder: Path) -> bool:
    """Remove a cgroup and all below it, some of which a host may remove itself; False if one still has a process."""
    gone = True
    for path, _, _ in os.walk(folder, topdown=False):
        try:
            Path(path).rmdir()
        except FileNotFoundError:
            continue
        except OSError as error:
            if error.errno not in (errno.EBUSY, errno.ENOTEMPTY):
                raise
            gone = False
    return gone
