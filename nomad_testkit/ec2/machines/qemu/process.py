"""QEMU's process during one boot."""

import contextlib
import json
import os
import socket
import subprocess
import threading
from collections.abc import Sequence
from pathlib import Path
from typing import IO

from nomad_testkit.ec2.machines.cgroups import entering
from nomad_testkit.ec2.machines.qemu.accelerator import QEMU
from nomad_testkit.ec2.machines.qemu.command_port import CommandPort
from nomad_testkit.ec2.machines.qemu.hardware import Hardware
from nomad_testkit.ec2.machines.qemu.jail import SANDBOX, Jail
from nomad_testkit.ec2.machines.runtime import SHUTDOWN_GRACE, Exit
from nomad_testkit.wait import Deadline

_REPEAT_SECONDS = 5.0
_LONGEST_EVENT = 1 << 16


class QemuProcess:
    """Starts QEMU in a jail and in the cgroups with these files. Raises OSError."""

    def __init__(self, hardware: Hardware, jail: Jail, cgroups: Sequence[Path], console: IO[bytes]) -> None:
        self._monitor, their_monitor = socket.socketpair()
        port, their_port = socket.socketpair()
        with their_monitor, their_port:
            sockets = {"monitor": their_monitor.fileno(), "command_port": their_port.fileno()}
            qemu = [f"/usr/bin/{QEMU}", *SANDBOX, *hardware.arguments(**sockets)]
            self._process = subprocess.Popen(
                [*entering(cgroups), *jail.prefix(), *qemu],
                stdin=subprocess.DEVNULL,
                stdout=console,
                stderr=console,
                pass_fds=[*sockets.values(), *hardware.disks.values(), *hardware.taps.values()],
                env={"PATH": os.environ["PATH"]},
            )
        self.commands = CommandPort(port)
        self._send("qmp_capabilities")

    def wait(self) -> Exit:
        """Wait until the guest has powered off or asked for a reboot, or QEMU has failed."""
        wants_reboot = False
        with self._monitor, self._monitor.makefile("rb") as events, contextlib.suppress(OSError):
            while line := events.readline(_LONGEST_EVENT):
                with contextlib.suppress(ValueError, AttributeError):
                    event = json.loads(line)
                    if event.get("event") == "SHUTDOWN":
                        wants_reboot = event.get("data", {}).get("reason") == "guest-reset"
        return Exit(self._process.wait(), wants_reboot)

    def end(self, *, force: bool) -> None:
        """Cut the power, or press the power button; returns at once."""
        # A guest that takes no commands is in its firmware or initramfs, where nothing heeds the button.
        if force or not self.commands.is_ready:
            self._process.kill()
        else:
            threading.Thread(target=self._shut_down, daemon=True).start()

    def _shut_down(self) -> None:
        grace = Deadline.after(SHUTDOWN_GRACE)
        while not grace.passed:
            self._send("system_powerdown")
            with contextlib.suppress(subprocess.TimeoutExpired):
                self._process.wait(_REPEAT_SECONDS)
                return
        self._process.kill()

    def _send(self, command: str) -> None:
        with contextlib.suppress(OSError):  # QEMU has ended
            self._monitor.sendall(json.dumps({"execute": command}).encode())
