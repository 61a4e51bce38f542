"""The simulated parts of one host's kernel, from boot to boot."""

import contextlib
import errno
import logging
import os
import select
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from functools import cache, partial
from pathlib import Path

from nomad_testkit.ec2.machines.host_mounts import on_host, show_files
from nomad_testkit.ec2.machines.image_root import ImageRoot
from nomad_testkit.ec2.machines.kernel import calls
from nomad_testkit.ec2.machines.kernel.fuse import DEVICE, FileSystem, Tree
from nomad_testkit.ec2.machines.kernel.limits import Limits
from nomad_testkit.ec2.machines.kernel.modules import Modules
from nomad_testkit.ec2.machines.kernel.record import SYS_FILES, SYSCTLS, UNAVAILABLE, Record
from nomad_testkit.ec2.machines.kernel.settings import HUGE_PAGES, PROC_SYS, REAL_SYSCTLS, Settings, Sysctls
from nomad_testkit.ec2.machines.kernel.stock import is_stock_process, is_stock_value, stock_sysctls
from nomad_testkit.ec2.machines.kernel.swap import Swap
from nomad_testkit.ec2.machines.syscalls import act_as, attach_mount, clone_tree, enter_ipc, enter_network
from nomad_testkit.errors import MachineError
from nomad_testkit.programs import run

log = logging.getLogger(__name__)


_SYS, _SYS_MODULE, _SWAPS = Path("/sys"), Path("/sys/module"), "/proc/swaps"
_IN_SYS = {Path("/sys/kernel/mm"): HUGE_PAGES, Path("/sys/devices/system/clocksource"): {}}
_USUAL_NR_OPEN = 1 << 20
_HOLD_SECONDS = 60.0


class HostKernel:
    """For the host with its files in `folder`, and its root at the user id `base`."""

    def __init__(self, folder: Path, base: int, record: Record) -> None:
        self._root, self._base, self._record = ImageRoot(folder / "root"), base, record
        self.swap = Swap(base, folder / "swaps", record)
        self._shown = threading.Event()
        self._most_files = _USUAL_NR_OPEN
        self._init = 0

    @contextlib.contextmanager
    def booting(self) -> Iterator[None]:
        """Hold the host's init at its first change of a limit until the block ends, so that no unit starts before."""
        self._shown.clear()
        self._most_files = _USUAL_NR_OPEN
        self.swap.boot(self._root)
        try:
            yield
        finally:
            self._shown.set()

    def intercepted[T](self, spawn: Callable[[], T]) -> T:
        """Call `spawn` so that the process that it starts, and all of the host, has simulated limits and swap."""
        handle = partial(self._handle, Limits(self._base, lambda: self._most_files, self._record))

        def start() -> T:
            try:
                listener = calls.intercept()
            except OSError as error:
                self._record.add(UNAVAILABLE, f"ulimit and swapon (seccomp: {error.strerror})")
            else:
                listeners.set_result(listener)
            return spawn()

        def serve() -> None:
            if (listener := listeners.result()) is not None:
                calls.serve(listener, handle)

        # Started first: a thread would inherit the filter, which then never loses its last user.
        listeners: Future[int | None] = Future()
        threading.Thread(target=serve, name="system calls of a host", daemon=True).start()
        try:
            with ThreadPoolExecutor(1, thread_name_prefix="start of a host") as thread:
                return thread.submit(start).result()
        finally:
            if not listeners.done():
                listeners.set_result(None)

    def show(self, init: int) -> None:
        """Show the host whose init has this pid its settings, modules and swap. Raises OSError, MachineError."""
        self._init = init
        if Path(_SWAPS).exists():
            show_files(init, {_SWAPS: self.swap.table})
        stock = cache(partial(stock_sysctls, self._root))
        trees: dict[Path, Tree] = {
            PROC_SYS: Sysctls(self._base, partial(self._sysctl_changed, stock)),
            _SYS_MODULE: Modules(self._root, self._changed),
            **{
                at: Settings(at, known, partial(self._file_changed, at)) for at, known in _IN_SYS.items() if at.is_dir()
            },
        }
        with contextlib.ExitStack() as on_failure, contextlib.ExitStack() as unattached:
            try:
                systems = {
                    at: on_failure.enter_context(contextlib.closing(FileSystem(tree, self._base)))
                    for at, tree in trees.items()
                }
                mounts = {at: unattached.enter_context(system.mount()) for at, system in systems.items()}
            except OSError as error:
                self._record.add(UNAVAILABLE, f"sysctls, files in /sys and modprobe ({DEVICE}: {error.strerror})")
                return
            entered: Future[None] = Future()
            serving = partial(_serve, init, list(systems.values()), entered)
            threading.Thread(target=serving, name="settings of a host", daemon=True).start()
            on_failure.pop_all()
            entered.result()
            # Another process looks the folder up, so that the kernel knows it when this one mounts there.
            folder = f"/proc/{os.getpid()}/fd/{mounts[PROC_SYS]}/{REAL_SYSCTLS}"
            run("test", "-d", folder, error=MachineError)
            on_host(init, partial(self._attach, mounts))

    def _attach(self, mounts: dict[Path, int]) -> None:
        # Only in a user namespace does the kernel itself refuse all that is not the host's own.
        with clone_tree(PROC_SYS, writable=bool(self._base)) as real:
            attach_mount(mounts.pop(PROC_SYS), PROC_SYS)
            attach_mount(real, PROC_SYS / REAL_SYSCTLS)
        if not _SYS_MODULE.exists():  # /sys is the host's own tmpfs
            with clone_tree(_SYS, writable=True) as writable:
                act_as(self._base)
                os.chmod(".", 0o755, dir_fd=writable)  # noqa: S103
                os.mkdir(_SYS_MODULE.name, 0o755, dir_fd=writable)
        for at, mount in mounts.items():
            attach_mount(mount, at)

    def _handle(self, limits: Limits, call: calls.Call) -> int | None:
        if call.name == "fallocate":
            return self.swap.allocate(call)
        if call.name != "prlimit":
            return self.swap.switch(call)
        if not self._shown.is_set() and call.program == "systemd":
            self._shown.wait(_HOLD_SECONDS)
        return limits.set(call)

    def _changed(self, kind: str, name: str, pid: int) -> None:
        if pid != self._init and not is_stock_process(pid):
            self._record.add(kind, name)

    def _file_changed(self, folder: Path, path: str, value: str, pid: int) -> None:
        self._changed(SYS_FILES, str(folder / path), pid)

    def _sysctl_changed(self, stock: Callable[[], set[tuple[str, str]]], path: str, value: str, pid: int) -> None:
        if path == "fs/nr_open":
            self._most_files = int(value)
        if not is_stock_value(stock(), path, value):
            self._changed(SYSCTLS, path.replace("/", "."), pid)


def _serve(init: int, systems: list[FileSystem], entered: Future[None]) -> None:
    """Answer for the file systems of a host, in its namespaces, until all are unmounted."""
    poll, served = select.poll(), {system.device: system for system in systems}
    try:
        enter_network(Path(f"/proc/{init}/ns/net"))
        enter_ipc(Path(f"/proc/{init}/ns/ipc"))
        entered.set_result(None)
    except OSError as error:  # the mounts are never attached, so they end too
        entered.set_exception(error)
    for device in served:
        poll.register(device, select.POLLIN)
    while served:
        for device, _ in poll.poll():
            try:
                served[device].answer()
            except OSError as error:
                if error.errno not in (errno.ENODEV, errno.ECONNABORTED):
                    log.warning("a host has lost its kernel settings: %s", error)
                poll.unregister(device)
                served.pop(device).close()
