"""The cloud's end of the serial port on which a virtual machine runs scripts; command_port.sh is the other."""

import base64
import binascii
import contextlib
import queue
import socket
import threading

from nomad_testkit.errors import MachineError
from nomad_testkit.ssh import CommandResult

_LONGEST_LINE = 8 << 20
_GRACE = 120.0
"""Seconds beyond a script's own limit: an emulated host on a busy machine is slow to start it, and to respond."""


class CommandPort:
    """The port during one boot."""

    def __init__(self, connection: socket.socket) -> None:
        self._connection = connection
        self._turn = threading.Lock()
        self._responses: queue.Queue[bytes] = queue.Queue(maxsize=1)
        self.is_ready = False
        """Whether the host listens. It does early in the boot, once its root is mounted."""
        threading.Thread(target=self._read, name="command port", daemon=True).start()

    def _read(self) -> None:
        with contextlib.suppress(OSError), self._connection, self._connection.makefile("rb") as lines:
            while line := lines.readline(_LONGEST_LINE):
                if line.strip().endswith(b"ready") and b":" not in line[-20:]:
                    self.is_ready = True
                elif self._turn.locked():
                    self._respond(line)
        self.is_ready = False
        self._respond(b"")

    def _respond(self, line: bytes) -> None:
        with contextlib.suppress(queue.Full):
            self._responses.put_nowait(line)

    def run(self, script: str, *, timeout: float) -> CommandResult:
        """Run a shell script as root, and wait for its end. Raises MachineError."""
        with self._turn:
            if not self.is_ready:
                raise MachineError("the virtual machine has not booted far enough to run a command")
            try:
                self._connection.sendall(b"%.0f %s\n" % (timeout, base64.b64encode(script.encode())))
                status, *texts = self._responses.get(timeout=timeout + _GRACE).split(b" :")
                stdout, stderr = (base64.b64decode(text).decode(errors="replace") for text in texts)
                return CommandResult(int(status), stdout, stderr)
            except (OSError, queue.Empty, ValueError, binascii.Error) as error:
                # A late response would pass for that of the next script.
                self.is_ready = False
                raise MachineError("the virtual machine did not respond to a command") from error
