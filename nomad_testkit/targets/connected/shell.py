"""The shells of hosts that this kit did not make: those that the user's `ssh` reaches."""

import shlex
import socket
import subprocess
import tempfile
import threading
from collections.abc import Iterator
from functools import cached_property
from pathlib import Path
from typing import IO, Any

from nomad_testkit.agents.inventory import with_port
from nomad_testkit.errors import CommandFailed, HostError, WaitTimeout
from nomad_testkit.programs import complete
from nomad_testkit.ssh import ATTEMPT_TIMEOUT, SshConnection
from nomad_testkit.wait import Deadline, Ok, pending_on, wait_until


class OpenSsh(SshConnection):
    """The shell of a host that the user's own `ssh` reaches, with its jump hosts, keys and agent.

    `config` is the file that it reads, by default the user's. A host that the file does not name gets `address`.
    """

    def __init__(self, host: str, address: str, config: str) -> None:
        super().__init__(address, "", Path())
        self._host, self._config = host, config
        self.name = host
        self._shared: tempfile.TemporaryDirectory[str] | None = None
        """The folder with the socket of the connection that all commands share, while it is open."""

    @cached_property
    def arguments(self) -> list[str]:
        """The options of `ssh` and `scp` that lead to the host, which its name follows."""
        file = ["-F", self._config] if self._config else []
        known = complete("ssh", *file, "-G", self._host, error=HostError)
        if known.returncode != 0:
            raise HostError(f"{self.name}: `ssh -G` fails: {known.stderr.strip()}")
        named = f"hostname {self._host.lower()}" not in known.stdout.lower().splitlines()
        return [*file, *([] if named or not self.address else ["-o", f"HostName={self.address}"])]

    def _command(self, *options: str) -> list[str]:
        with self._lock:
            self._shared = self._shared or tempfile.TemporaryDirectory(prefix="nomad-testkit-ssh-")
            folder = self._shared.name
        # Nobody can answer a question, and one connection serves all commands.
        how = {"BatchMode": "yes", "ConnectTimeout": f"{self.patience:.0f}", "ControlMaster": "auto"}
        how |= {"ControlPath": f"{folder}/%C", "ControlPersist": "60", "LogLevel": "ERROR"}
        settings = [word for name, value in how.items() for word in ("-o", f"{name}={value}")]
        return ["ssh", *settings, *options, *self.arguments, self._host]

    def ensure(self, deadline: Deadline, *, interval: float = 0.2) -> None:
        """Wait until the host can be logged in to. Raise HostError at the deadline."""

        @pending_on(HostError)
        def attempt() -> Ok[None]:
            self.run("true", timeout=max(deadline.remaining(), 1.0))
            return Ok(None)

        try:
            wait_until("SSH", attempt, deadline=deadline, where=self.name, interval=interval)
        except WaitTimeout as error:
            raise HostError(str(error)) from error

    def _execute(
        self, command: str, *, timeout: float, sudo: bool, stdin: IO[bytes] | None
    ) -> tuple[int, bytes, bytes]:
        line = _as_root(command) if sudo else command
        given: dict[str, Any] = {"stdin": subprocess.DEVNULL} if stdin is None else {"input": stdin.read()}
        given_up = Deadline.after(self.patience)
        try:
            words = [*self._command(), line]
            done = subprocess.run(words, capture_output=True, timeout=timeout, check=False, **given)  # noqa: TID251 - bytes
        except subprocess.TimeoutExpired as error:
            raise HostError(f"{self.name}: `{command}` did not end within {timeout:.0f} s") from error
        if done.returncode == _SSH_FAILED:
            self._has_waited(given_up)
            self.refused = done.stderr.decode(errors="replace").strip()
            raise HostError(f"{self.name}: SSH failed: {self.refused}")
        self.patience = ATTEMPT_TIMEOUT
        return done.returncode, done.stdout, done.stderr

    def follow(self, program: str, *, sudo: bool = False) -> Iterator[str]:
        """Yield each line of a program, which ends when the caller stops reading. Raise as SshConnection.follow."""
        # With a terminal, sshd ends the program when the connection closes.
        command = [*self._command("-tt"), _as_root(program) if sudo else program]
        with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as run:
            assert run.stdout is not None
            assert run.stderr is not None
            try:
                for line in run.stdout:
                    yield line.decode(errors="replace").rstrip("\r\n")
                if (status := run.wait()) != 0:
                    raise CommandFailed(self.name, program, status, "", run.stderr.read().decode(errors="replace"))
            finally:
                run.terminate()

    def dial(self, address: str, port: int, *, timeout: float = ATTEMPT_TIMEOUT) -> socket.socket:
        """Open a TCP connection from the host. If that fails, the socket closes without data. Raise OSError."""
        try:
            return self._as_socket(self._command("-W", with_port(address, port)))
        except HostError as error:
            raise ConnectionError(str(error)) from None

    def converse(self, command: str) -> socket.socket:
        """Start a command line, and return a socket to it. If that fails, the socket closes without data."""
        return self._as_socket([*self._command(), command])

    def _as_socket(self, command: list[str]) -> socket.socket:
        ours, theirs = socket.socketpair()
        with ours:
            # It exits when the socket closes.
            relay = subprocess.Popen(command, stdin=ours.fileno(), stdout=ours.fileno(), stderr=subprocess.DEVNULL)
        threading.Thread(target=relay.wait, name="nomad-testkit tunnel", daemon=True).start()
        return theirs

    def close(self) -> None:
        """Close the connection; the next command opens it again."""
        if self._shared is None:
            return
        if any(Path(self._shared.name).iterdir()):
            complete(*self._command("-O", "exit"), error=HostError)
        with self._lock:
            opened, self._shared = self._shared, None
        opened.cleanup()


_SSH_FAILED = 255
"""The status of `ssh` for an error of its own."""


def _as_root(command: str) -> str:
    shell = f"sh -c {shlex.quote(command)}"
    return f'if [ "$(id -u)" = 0 ]; then {shell}; else sudo -n -- {shell}; fi'
