"""Start a host in a container of systemd-nspawn."""

import contextlib
import os
import signal
import socket
import subprocess
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import IO

from nomad_testkit.ec2.machines.cgroups import entering
from nomad_testkit.ec2.machines.container_storage import STORAGE
from nomad_testkit.ec2.machines.isolation import IDS
from nomad_testkit.errors import TestkitError
from nomad_testkit.wait import Deadline, Ok, Pending, wait_until

START_GRACE = 120.0
"""Seconds within which a host's init has to start, once it is its turn to boot."""
_NOTIFY = "notify"
_Spawn = Callable[[], "subprocess.Popen[bytes]"]


@dataclass(frozen=True, slots=True)
class Container:
    """A host whose root file system is ready."""

    name: str
    hostname: str
    folder: Path
    """Holds the file system, in `root`."""
    base: int
    """The first of its own user ids on this machine; 0 if it has none of its own."""
    isolated: bool
    """Whether its root lacks the capabilities by which it could change the machine."""
    cgroups: Sequence[Path]
    """The files that a process writes its id to, to enter the host's cgroups."""
    pids: Callable[[], list[int]]
    """Returns the ids of the host's processes, including systemd-nspawn's."""
    only_v2: bool = False
    """Whether the machine has only version 2 of cgroups."""
    processors: str = ""
    """Those on which its processes run unless they choose others, such as ``0,3``; empty for all."""

    def start(
        self, console: IO[bytes], attach: Callable[[str], None], around: Callable[[_Spawn], subprocess.Popen[bytes]]
    ) -> tuple[subprocess.Popen[bytes], int | None]:
        """Start the host; return systemd-nspawn's process, and the id of the host's init, or None if it has ended.

        `attach` connects a network namespace, which it gets as a path, with the cloud. `around` calls the function
        that starts the process.
        """
        (self.folder / _NOTIFY).unlink(missing_ok=True)
        # Closed once init has started: systemd-nspawn goes on sending, and would block on a socket that nobody reads.
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notify:
            notify.bind(str(self.folder / _NOTIFY))
            process = around(lambda: self._spawn(console))
            try:
                self._give_network(process, attach)
                return process, self._await_init(process, notify)
            except TestkitError:
                process.kill()
                raise

    def command(self) -> list[str]:
        """Return the command line of systemd-nspawn."""
        # Allowed on EC2 too: runc gives each task a session keyring, Nomad sandboxes its downloads, and Vault locks
        # its memory.
        calls = "@keyring @memlock landlock_add_rule landlock_create_ruleset landlock_restrict_self"
        if self.only_v2 and not self.base:
            # Programs in the kernel then deny devices. Outside of user namespaces, runc loads one for each task.
            calls += " bpf"
        if self.base:
            # The cloud answers these calls. If it does not, the kernel refuses them to the root of a user namespace.
            calls += " @swap"
        storage = self.folder / "disk" / STORAGE
        return [
            "systemd-nspawn",
            "--quiet",
            "--register=no",
            "--keep-unit",
            "--boot",
            f"--directory={self.folder / 'root'}",
            *([f"--bind={storage}:/{STORAGE}"] if storage.exists() else []),
            f"--machine={self.name}",
            f"--hostname={self.hostname}",
            # Made by nspawn, so that it belongs to the user namespace: else the host could not bind ports below 1024.
            "--private-network",
            "--console=read-only",  # a terminal, unlike `pipe`; without one, init writes no console output
            "--resolv-conf=off",
            "--timezone=off",
            "--link-journal=no",
            *([f"--cpu-affinity={self.processors}"] if self.processors else []),
            *([f"--private-users={self.base}:{IDS}", "--private-users-ownership=off"] if self.base else []),
            # By default a container has no capability to set the clock, load modules or use hardware.
            *([] if self.isolated else ["--capability=all"]),
            # Units and containers of Vault ask for it. In a user namespace it lifts no limit.
            *(["--capability=CAP_IPC_LOCK"] if self.base else []),
            # systemd's default on a real host (HIGH_RLIMIT_NOFILE); otherwise this machine's own limit applies.
            "--rlimit=RLIMIT_NOFILE=1024:524288",
            # On EC2 the host's root can exceed any limit; here units can at least raise this one.
            "--rlimit=RLIMIT_MEMLOCK=8388608:infinity",
            f"--system-call-filter={calls}",
        ]

    def _spawn(self, console: IO[bytes]) -> subprocess.Popen[bytes]:
        return subprocess.Popen(
            [*entering(self.cgroups), *self.command()],
            stdin=subprocess.DEVNULL,
            stdout=console,
            stderr=console,
            env={
                "PATH": os.environ["PATH"],
                "NOTIFY_SOCKET": str(self.folder / _NOTIFY),
                # A host may set the kernel parameters of its own network namespace, but no others.
                "SYSTEMD_NSPAWN_API_VFS_WRITABLE": "network",
            },
        )

    def _give_network(self, process: subprocess.Popen[bytes], attach: Callable[[str], None]) -> None:
        """Link the network namespace of systemd-nspawn with the cloud, before the host's init uses it."""
        own = Path("/proc/self/ns/net").readlink()

        def probe() -> Ok[int | None] | Pending:
            if process.poll() is not None:
                return Ok(None)
            for pid in self.pids():
                with contextlib.suppress(OSError):  # one that has ended
                    if Path(f"/proc/{pid}/ns/net").readlink() != own:
                        return Ok(pid)
            return Pending("systemd-nspawn has made none")

        first = wait_until(
            "the host's network namespace",
            probe,
            deadline=Deadline.after(START_GRACE),
            where=self.name,
            interval=0.005,
        )
        if first is None:
            return
        with contextlib.suppress(ProcessLookupError):
            os.kill(first, signal.SIGSTOP)
            try:
                attach(f"/proc/{first}/ns/net")
            finally:
                os.kill(first, signal.SIGCONT)

    def _await_init(self, process: subprocess.Popen[bytes], notify: socket.socket) -> int | None:
        """Wait until the host's init has started; returns its pid, or None if systemd-nspawn has ended."""
        notify.settimeout(0.05)
        facts: dict[str, str] = {}

        def probe() -> Ok[int | None] | Pending:
            if process.poll() is not None:
                return Ok(None)
            with contextlib.suppress(TimeoutError):
                for line in notify.recv(8192).decode().splitlines():
                    name, _, value = line.partition("=")
                    facts[name] = value
            if "READY" in facts and "X_NSPAWN_LEADER_PID" in facts:
                return Ok(int(facts["X_NSPAWN_LEADER_PID"]))
            return Pending(f"systemd-nspawn said {', '.join(facts) or 'nothing'}")

        return wait_until(
            "the host's init to start",
            probe,
            deadline=Deadline.after(START_GRACE),
            where=self.name,
            interval=0,
        )
