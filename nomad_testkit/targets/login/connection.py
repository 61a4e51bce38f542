"""SSH that finds its own route and user, and sends a key to a host that has none."""

import shlex
import socket
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

lazy import paramiko

from nomad_testkit.ec2 import cloud_network
from nomad_testkit.errors import HostError, TestkitError
from nomad_testkit.examples.login_key import public_line
from nomad_testkit.ssh import COMMAND_TIMEOUT, SshConnection
from nomad_testkit.ssh.keys import OPENSSH_OPTIONS
from nomad_testkit.targets.aws.errors import AWS_ERRORS, code_of, describe_error
from nomad_testkit.targets.connected.shell import OpenSsh
from nomad_testkit.wait import Broken, Deadline, Ok, Pending
lazy from nomad_testkit.targets.login.description import Login
lazy from nomad_testkit.targets.network import Instance

USUAL_USERS = ("admin", "ubuntu", "ec2-user", "rocky", "centos", "fedora", "core")
"""The default users of AMIs (EC2 User Guide, "Default usernames")."""
_NO_SUCH_USER = "InvalidArgsException"
_LOOKUP_SECONDS = 10.0
"""Seconds between two searches for a jump host."""


class FindingSsh(SshConnection):
    """A connection whose `user` and `key_path` are, after the first login, those that the host has accepted.

    On the embedded EC2 it comes from the cloud's own network, on AWS from this machine or through a jump host.
    """

    expected = (
        "a login for this run: name the private key of the hosts' key pair with --nomad-var ssh_private_key_file=FILE, "
        "or the user with --nomad-var ssh_user=NAME, or use an image with EC2 Instance Connect"
    )

    def __init__(
        self, login: Login, instance: Instance, address: str, user: str, key_path: Path, *, port: int = 22
    ) -> None:
        known = login.keys.get(instance.instance_id, login.keys.get(instance.group, str(key_path)))
        users = _users(login, instance, user)
        super().__init__(address, users[0], Path(known or login.own_key), port=port)
        self._login, self._instance = login, instance
        stored = [(name, Path(known), False) for name in users if known and (name != "root" or login.only_user)]
        sent = [(name, Path(login.own_key), True) for name in users]
        # sshd blocks a source after a few failures (PerSourcePenalties); the embedded EC2 rules out users without any.
        self._candidates = deque([*stored[:1], *sent, *stored[1:]] if login.warden_pid else [*stored, *sent])
        """Each user and key, and whether the key has to be sent first; the first one is tried next."""
        self._failures = 0
        self._unsent = ""
        """Why EC2 Instance Connect has last failed."""
        self._jump: SshConnection | None = None
        self._next_lookup = Deadline.after(0)
        self._jumps = not login.warden_pid and bool(login.jump_host or not instance.public_ip)
        """Whether the jump host is tried first."""
        self.may_jump = True

    @property
    def only_way(self) -> bool:
        """Whether the host has no address that this machine can reach."""
        return self._jumps and not self._instance.public_ip and self._jump_host() is not None

    def open_socket(self, timeout: float) -> socket.socket:
        """Connect to sshd by the route that has last worked, or else by the other one. Raise OSError."""
        if self._login.warden_pid:
            folder = self._login.target.get("state_dir")
            address = self._instance.private_ip, self.port
            return cloud_network.connect(self._login.warden_pid, *address, timeout, Path(folder) if folder else None)
        routes: list[Callable[[float], socket.socket]] = [super().open_socket, self._through_jump_host]
        first, second = reversed(routes) if self._jumps else routes
        try:
            return first(timeout)
        except ConnectionRefusedError:  # the route is right, and the host still boots
            raise
        except OSError:
            if self._login.jump_host or (not self._jumps and self._jump_host() is None):
                raise
        connection = second(timeout)
        self._jumps = not self._jumps
        return connection

    def openssh_arguments(self) -> list[str]:
        """Log in, and return the options and the destination by which `ssh` does the same. Raise HostError."""
        self.ensure(Deadline.after(COMMAND_TIMEOUT))
        if self._candidates[0][2]:
            self._send_key()  # the one that has just been accepted may be about to expire
        proxy = ""
        if self._login.warden_pid:
            proxy = cloud_network.proxy_command(self._login.warden_pid)
        elif self._jumps and (jump := self._jump_host()):
            way = jump.openssh_arguments() if isinstance(jump, FindingSsh) else [self._login.jump_host]
            proxy = f"ssh -W %h:%p {shlex.join(way).replace('%', '%%')}"
        options = [*OPENSSH_OPTIONS, "-i", str(self.key_path), "-o", f"Port={self.port}"]
        if proxy:
            return [*options, "-o", f"ProxyCommand={proxy}", f"{self.user}@{self._instance.private_ip}"]
        return [*options, f"{self.user}@{self.address}"]

    def close(self) -> None:
        """Close the connection, and that to its jump host."""
        super().close()
        if self._jump is not None:
            self._jump.close()

    def _attempt(self, key: paramiko.PKey, patience: float) -> Ok[paramiko.SSHClient] | Pending | Broken:
        """Try the candidates in turn; `refused` is set only once all of them have failed."""
        self.refused = ""
        while self._failures < len(self._candidates):
            self.user, self.key_path, send = self._candidates[0]
            try:
                if send:
                    self.open_socket(patience).close()  # cloud-init creates the users before sshd starts
            except OSError as error:
                return Pending(str(error) or type(error).__name__)
            if not send or self._send_key():
                answer = super()._attempt(self._load_key(), patience)
                refused, self.refused = self.refused, ""
                if not refused:
                    self._failures = 0 if isinstance(answer, Ok) else self._failures
                    return answer
            self._candidates.rotate(-1)
            self._failures += 1
        self._failures, (self.user, self.key_path, _) = 0, self._candidates[0]
        self.refused = "; ".join(self._refusals())
        return Pending(self.refused)

    def _refusals(self) -> Iterator[str]:
        users = ", ".join(dict.fromkeys(user for user, _, _ in self._candidates))
        key = next((path for _, path, send in self._candidates if not send), None)
        yield f"it refuses the login as {users}"
        yield f"it does not accept {key}" if key else "the run has no key of its key pair"
        yield f"EC2 Instance Connect: {self._unsent or 'the key that was sent is not accepted'}"

    def _send_key(self) -> bool:
        """Let the run's key in for a minute, by EC2 Instance Connect."""
        try:
            with self._login.api() as target:
                target.client("ec2-instance-connect").send_ssh_public_key(
                    InstanceId=self._instance.instance_id,
                    InstanceOSUser=self.user,
                    SSHPublicKey=public_line(self.key_path),
                )
        except TestkitError as error:
            self._unsent = str(error)
        except AWS_ERRORS as error:
            if code_of(error) != _NO_SUCH_USER or not self._unsent:
                self._unsent = describe_error(error)
        else:
            self._unsent = ""
        return not self._unsent

    def _through_jump_host(self, timeout: float) -> socket.socket:
        if (jump := self._jump_host()) is None:
            raise ConnectionError("the run has no jump host")
        try:
            jump.ensure(Deadline.after(timeout))  # only this says why OpenSSH fails
        except HostError as error:
            raise ConnectionError(f"its jump host fails: {error}") from None
        return jump.dial(self._instance.private_ip, self.port, timeout=timeout)

    def _jump_host(self) -> SshConnection | None:
        """Return the jump host of the settings, or a bastion; for a private host else any with a public address."""
        login = self._login
        if self._jump is None and login.jump_host:
            self._jump = OpenSsh(login.jump_host, "", "")
        if self._jump is None and self.may_jump and self._next_lookup.passed:
            self._next_lookup = Deadline.after(_LOOKUP_SECONDS)
            with suppress(TestkitError, *AWS_ERRORS), login.api() as target:
                public = [one for one in target.instances(login.run_id) if one.state == "running" and one.public_ip]
                found = [one for group in login.bastions for one in public if one.group == group]
                found += [] if self._instance.public_ip else public
                if found and self._instance.group not in login.bastions:
                    jump = FindingSsh(login, found[0], found[0].public_ip, self.user, Path(login.own_key))
                    jump.may_jump, self._jump = False, jump
        return self._jump


def _users(login: Login, instance: Instance, likely: str) -> list[str]:
    if login.only_user:
        return [login.only_user]
    # User data may replace the image's user; on AWS, root is let in only to be told the name of another.
    last = ["root"] if login.warden_pid else []
    return list(dict.fromkeys(filter(None, (login.users.get(instance.image_id), likely, *USUAL_USERS, *last))))
