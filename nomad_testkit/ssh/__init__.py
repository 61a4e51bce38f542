"""SSH to a host: commands and files over paramiko, one connection a host, usable from several threads."""

import io
import logging
import shlex
import socket
import threading
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Any, NoReturn

lazy import paramiko

from nomad_testkit.errors import BrokenError, CommandFailed, HostError, NeedsSsh, WaitTimeout
from nomad_testkit.ssh.channels import close_channel, collect, feed, open_channel, open_program, open_tunnel
from nomad_testkit.ssh.keys import pinned, read_private_key
from nomad_testkit.wait import Broken, Deadline, Ok, Pending, wait_until

KEEPALIVE = 15
"""Seconds between keepalive messages, so that a host that vanished is noticed while a command runs."""
ATTEMPT_TIMEOUT = 5.0
"""Seconds that each part of the first attempt to connect may take: TCP, banner, authentication."""
_MOST_PATIENCE = 30.0
"""What that grows to while a busy host does not answer in time."""
DIAL_PATIENCE = 10.0
"""The most for a request to an API, which must not wait long for a host that is gone."""
COMMAND_TIMEOUT = 60.0
MAX_CHANNELS = 8
"""Commands at once over one connection; sshd refuses more than its MaxSessions, which is 10 by default."""
_LOG_CHANNEL = f"{__name__}.transport"


@dataclass(frozen=True, slots=True)
class CommandResult:
    """The result of a command on a host or in a task."""

    status: int
    stdout: str
    stderr: str

    _no_condition = "compare its status or its stdout"  # for `wait_until`


class SshConnection:
    """One connection to one host, opened by `connect` or the first command.

    It reconnects after a reboot. The host key is accepted at first contact, because the host is new, and pinned once
    authentication has succeeded: before that, cloud-init may still replace it.

    >>> ssh = SshConnection("127.31.16.5", "admin", Path("id_ed25519"))
    >>> ssh.run("hostname").stdout  # doctest: +SKIP
    'ip-172-31-16-5\\n'
    """

    expected = "the user of its image, whose authorized keys contain the instance's key pair (the variable ssh_user)"
    """What a refused login lacks."""

    def __init__(self, address: str, user: str, key_path: Path, *, port: int = 22) -> None:
        self.address, self.user, self.key_path, self.port = address, user, key_path, port
        self.name = address
        """What errors call the host."""
        self._connecting = threading.Lock()
        # Held only briefly, so that closing never waits for a connection attempt.
        self._lock = threading.Lock()
        self._closes = 0
        self._channels = threading.BoundedSemaphore(MAX_CHANNELS)
        self._client: paramiko.SSHClient | None = None
        self._host_key: paramiko.PKey | None = None
        self.refused = ""
        """sshd's last refusal of the login; empty after a success, or if sshd does not answer."""
        self.patience = ATTEMPT_TIMEOUT
        """Seconds that each part of the next attempt may take; it grows while sshd takes longer, whoever asks."""

    @classmethod
    def connect(cls, address: str, user: str, key_path: Path, *, deadline: Deadline, port: int = 22) -> SshConnection:
        """Connect, retrying until `deadline`: a booting host refuses at first and gets its keys late.

        Raise HostError, with the address and what was last seen, if it fails; at once if the file is not a private key.
        """
        connection = cls(address, user, key_path, port=port)
        connection.ensure(deadline)
        return connection

    def ensure(self, deadline: Deadline, *, interval: float = 0.2) -> None:
        """Ensure a live connection. Raise HostError as `connect`, and if the host key has changed.

        `interval` is in seconds; each attempt takes processor time from a booting host.
        """
        closes = self._closes

        def attempt() -> Ok[None] | Pending | Broken:
            if self._closes == closes:
                given_up = Deadline.after(self.patience)
                answer = self._attempt(key, min(self.patience, max(deadline.remaining(), 0.5)))
                if not isinstance(answer, Ok):
                    self._has_waited(given_up)
                    return answer
                self.patience = ATTEMPT_TIMEOUT
                if self._keep(answer.value, closes):
                    return Ok(None)
            return Broken("the connection was closed meanwhile")

        what, where = f"SSH as {self.user}", f"{self.name}, port {self.port}"
        # The thread that is connecting may have a much later deadline.
        if not self._connecting.acquire(timeout=min(max(deadline.remaining(), 0.5), threading.TIMEOUT_MAX)):
            raise HostError(f"waited for {what} on {where}: {self.refused or 'sshd does not answer'}")
        try:
            if not self._alive():
                self._drop()
                key = self._load_key()
                wait_until(what, attempt, deadline=deadline, where=where, interval=interval)
        except (WaitTimeout, BrokenError) as error:
            raise HostError(str(error)) from error
        finally:
            self._connecting.release()

    def run(
        self,
        command: str,
        *,
        timeout: float = COMMAND_TIMEOUT,
        check: bool = True,
        sudo: bool = False,
        stdin: IO[bytes] | None = None,
    ) -> CommandResult:
        """Run a command line in the user's shell on the host; with `sudo`, as root.

        `timeout` is in seconds. Raise CommandFailed if the status is not 0 and `check` is true, and HostError if the
        connection is lost or the command does not end in time.
        """
        status, stdout, stderr = self._execute(command, timeout=timeout, sudo=sudo, stdin=stdin)
        result = CommandResult(status, stdout.decode(errors="replace"), stderr.decode(errors="replace"))
        if check and status != 0:
            raise CommandFailed(self.name, command, status, result.stdout, result.stderr)
        return result

    def follow(self, program: str, *, sudo: bool = False) -> Iterator[str]:
        """Run one program with its arguments, possibly endless, and yield each line as it is printed.

        The program is ended on the host when the caller stops reading or this process dies. Raise HostError if the
        connection is lost, and CommandFailed if the program's status is not 0.
        """
        # sshd does not end a program when its channel closes, but closes the program's standard input.
        script = (
            f"exec 3<&0; {program} </dev/null & child=$!; {{ cat; kill $child; }} <&3 >/dev/null 2>&1 & watcher=$!;"
            " wait $child; status=$?; kill $watcher; exit $status"
        )
        line = f"{'sudo -n -- ' if sudo and self.user != 'root' else ''}sh -c {shlex.quote(script)}"
        with self._channels:
            channel = self._open_channel(Deadline.after(COMMAND_TIMEOUT))
            try:
                channel.exec_command(line)
                with channel.makefile("rb") as lines:
                    for text in lines:
                        yield text.decode(errors="replace").rstrip("\n")
                if (status := channel.recv_exit_status()) != 0:
                    said = channel.makefile_stderr("r").read().decode(errors="replace")
                    raise CommandFailed(self.name, program, status, "", said)
            except (paramiko.SSHException, OSError, EOFError) as error:
                raise HostError(f"{self.name}: connection lost during `{program}`: {error}") from error
            finally:
                close_channel(channel)

    def converse(self, command: str) -> socket.socket:
        """Start a command line, and return a socket to its standard input and output. Raise HostError and OSError."""
        return open_program(self._open_channel(Deadline.after(COMMAND_TIMEOUT)), command)

    def put(
        self,
        source: bytes | str | Path,
        remote: str,
        *,
        mode: int = 0o644,
        sudo: bool = False,
        timeout: float = 300.0,
    ) -> None:
        """Write a file on the host, from bytes, from text, or from the local file that a Path names.

        The file appears complete or not at all, with `mode` from the start; with `sudo` it belongs to root. SFTP cannot
        write as root, so the data goes through a command's standard input. Raise HostError if the write fails.
        """
        target, part = shlex.quote(remote), shlex.quote(f"{remote}.part")
        if isinstance(source, Path):
            data: IO[bytes] = source.open("rb")
            size = source.stat().st_size
        else:
            content = source.encode() if isinstance(source, str) else source
            data, size = io.BytesIO(content), len(content)
        # A lost connection looks like the end of the data to cat, so compare the size before the rename.
        command = (
            f"umask 077 && cat > {part} && test $(stat -c %s {part}) = {size}"
            f" && chmod {mode:o} {part} && mv -f {part} {target}"
        )
        with data:
            self.run(command, sudo=sudo, stdin=data, timeout=timeout)

    def read(self, remote: str, *, sudo: bool = False) -> str:
        """Return a text file of the host. Raise CommandFailed if it does not exist."""
        return self.run(f"cat -- {shlex.quote(remote)}", sudo=sudo).stdout

    def dial(self, address: str, port: int, *, timeout: float = ATTEMPT_TIMEOUT) -> socket.socket:
        """Open a TCP connection from the host, such as one to its loopback address. Raise OSError."""
        try:
            self.ensure(Deadline.after(max(timeout, min(self.patience, DIAL_PATIENCE))))
            client = self._client
            if client is None or (transport := client.get_transport()) is None:
                raise EOFError("connection lost")
        except (HostError, EOFError) as error:
            raise ConnectionError(str(error)) from None
        try:
            return open_tunnel(transport, address, port, max(timeout, ATTEMPT_TIMEOUT), self._channels)
        except (paramiko.SSHException, EOFError) as error:
            if not isinstance(error, paramiko.ChannelException):  # else sshd is only at its limit of sessions
                self._drop(client)
            raise ConnectionError(f"SSH to {self.name} failed: {error}") from None

    def open_socket(self, timeout: float) -> socket.socket:
        """Connect to sshd, without a login. Raise OSError."""
        connected = socket.create_connection((self.address, self.port), timeout)
        connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)  # else each command waits for a delayed ACK
        return connected

    @property
    def only_way(self) -> bool:
        """Whether the host has no address that this machine can reach."""
        return False

    def close(self) -> None:
        """Close the connection and stop connecting; the next command opens it again."""
        with self._lock:
            self._closes += 1
        self._drop()

    def __enter__(self) -> SshConnection:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _has_waited(self, given_up: Deadline) -> None:
        """Take longer over the next attempt if a failed one took all its time.

        sshd still has a process for that one, and would get ever more of them.
        """
        if given_up.passed:
            self.patience = min(2 * self.patience, _MOST_PATIENCE)

    def _alive(self) -> bool:
        transport = self._client.get_transport() if self._client else None
        return transport is not None and transport.is_active()

    def _keep(self, client: paramiko.SSHClient, closes: int) -> bool:
        """Adopt a new client, unless the connection was closed meanwhile."""
        with self._lock:
            if wanted := self._closes == closes:
                self._client = client
        if not wanted:
            client.close()
        return wanted

    def _drop(self, only: paramiko.SSHClient | None = None) -> None:
        """Close the client; with `only`, close it just if it is still that one."""
        with self._lock:
            client = self._client
            if client is None or only not in (None, client):
                return
            self._client = None
        client.close()

    def _load_key(self) -> paramiko.PKey:
        try:
            return read_private_key(self.key_path)
        except Exception as error:  # an OSError, an SSHException, or cryptography's own
            raise HostError(f"cannot use {self.key_path} as SSH key for {self.name}: {error}") from error

    def _attempt(self, key: paramiko.PKey, patience: float) -> Ok[paramiko.SSHClient] | Pending | Broken:

        client = paramiko.SSHClient()
        # Otherwise paramiko logs a traceback for every refused attempt.
        client.set_log_channel(_LOG_CHANNEL)
        logging.getLogger(_LOG_CHANNEL).setLevel(logging.CRITICAL)
        client.set_missing_host_key_policy(pinned(self._host_key))
        self.refused = ""
        try:
            # A host that comes back answers a new connection sooner than one that waits.
            connected = self.open_socket(min(patience, ATTEMPT_TIMEOUT))
            client.connect(
                self.address,
                self.port,
                self.user,
                pkey=key,
                sock=connected,
                timeout=patience,
                banner_timeout=patience,
                auth_timeout=patience,
                channel_timeout=ATTEMPT_TIMEOUT,
                allow_agent=False,
                look_for_keys=False,
            )
            transport = client.get_transport()
            if transport is None:
                raise EOFError("connection lost")
            transport.set_keepalive(KEEPALIVE)
            self._host_key = transport.get_remote_server_key()
        except paramiko.BadHostKeyException as error:
            client.close()
            return Broken(f"the host key is not the one of before: {error}")
        except paramiko.AuthenticationException as error:
            client.close()
            said = f"{self.user} is not let in with {self.key_path}: {error}"
            # A timeout of the authentication is not a refusal.
            self.refused = "" if "timeout" in str(error).lower() else said
            return Pending(said)
        except (paramiko.SSHException, OSError, EOFError) as error:
            client.close()
            if str(error) == "No existing session":  # so paramiko ends a key exchange that takes too long
                return Pending(f"sshd agreed on no keys within {patience:.0f} s")
            return Pending(str(error) or type(error).__name__)
        return Ok(client)

    def _execute(
        self, command: str, *, timeout: float, sudo: bool, stdin: IO[bytes] | None
    ) -> tuple[int, bytes, bytes]:

        line = f"sudo -n -- sh -c {shlex.quote(command)}" if sudo and self.user != "root" else command
        deadline = Deadline.after(timeout)
        with self._channels:
            channel = self._open_channel(deadline)
            try:
                channel.settimeout(max(deadline.remaining(), 0.1))
                channel.exec_command(line)
                if stdin is not None:
                    feed(channel, stdin, deadline)
                channel.shutdown_write()
                stdout, stderr = collect(channel, deadline)
                if not channel.status_event.wait(deadline.remaining()):
                    raise TimeoutError
                status = channel.exit_status
            except TimeoutError as error:
                raise HostError(f"{self.name}: `{command}` did not end within {timeout:.0f} s") from error
            except (paramiko.SSHException, OSError, EOFError) as error:
                why = str(error) or type(error).__name__
                raise HostError(f"{self.name}: connection lost during `{command}`: {why}") from error
            finally:
                close_channel(channel)
        if status == -1 and not self._alive():
            raise HostError(f"{self.name}: connection lost during `{command}`")
        return status, stdout, stderr

    def _open_channel(self, deadline: Deadline) -> paramiko.Channel:
        """Open a channel, reconnecting if the connection is dead: nothing has been sent over it yet."""

        def attempt() -> Ok[paramiko.Channel] | Pending | Broken:
            self.ensure(deadline)
            client = self._client
            transport = client.get_transport() if client else None
            try:
                if transport is None:
                    raise EOFError("connection lost")
                return Ok(open_channel(transport, "session", timeout=ATTEMPT_TIMEOUT))
            except paramiko.ChannelException as error:
                # The host is at its session limit; other threads' sessions continue on this connection.
                return Pending(str(error))
            except (paramiko.SSHException, OSError, EOFError) as error:
                if client is not None:
                    self._drop(client)
                return Pending(str(error) or type(error).__name__)

        try:
            return wait_until("an SSH channel", attempt, deadline=deadline, where=self.name)
        except WaitTimeout as error:
            raise HostError(str(error)) from error


class NoSsh(SshConnection):
    """A host that this machine has no SSH access to: every use raises NeedsSsh."""

    def __init__(self, address: str) -> None:
        super().__init__(address, "", Path())

    def ensure(self, deadline: Deadline, *, interval: float = 0.2) -> NoReturn:
        """Raise NeedsSsh."""
        raise NeedsSsh(self.name)

    def _execute(self, command: str, *, timeout: float, sudo: bool, stdin: IO[bytes] | None) -> NoReturn:
        raise NeedsSsh(self.name)

    def follow(self, program: str, *, sudo: bool = False) -> Any:
        """Raise NeedsSsh."""
        raise NeedsSsh(self.name)
