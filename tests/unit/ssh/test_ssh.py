"""SshConnection against a real SSH server in this process, whose commands run in this machine's shell."""

import contextlib
import io
import os
import socket
import subprocess
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import paramiko
import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from nomad_testkit.errors import HostError
from nomad_testkit.ssh import SshConnection
from nomad_testkit.wait import Deadline, Ok, Pending


def make_key(path: Path) -> paramiko.PKey:
    pem = Ed25519PrivateKey.generate().private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.OpenSSH, serialization.NoEncryption()
    )
    path.write_bytes(pem)
    return paramiko.Ed25519Key.from_private_key(io.StringIO(pem.decode()))


class Session(paramiko.ServerInterface):
    def __init__(self, server: Server) -> None:
        self.server = server

    def check_auth_publickey(self, username: str, key: paramiko.PKey) -> int:
        self.server.tried.set()
        welcome = username == "admin" and key == self.server.accepted
        return paramiko.common.AUTH_SUCCESSFUL if welcome else paramiko.common.AUTH_FAILED

    def get_allowed_auths(self, username: str) -> str:
        return "publickey"

    def check_channel_request(self, kind: str, chanid: int) -> int:
        if self.server.refusals:
            self.server.refusals -= 1
            return paramiko.common.OPEN_FAILED_ADMINISTRATIVELY_PROHIBITED
        return paramiko.common.OPEN_SUCCEEDED

    def check_channel_exec_request(self, channel: paramiko.Channel, command: bytes) -> bool:
        threading.Thread(target=self._execute, args=(channel, command), daemon=True).start()
        return True

    def _execute(self, channel: paramiko.Channel, command: bytes) -> None:
        channel.recv(1)  # the end of its input, which comes after the answer to this request
        with subprocess.Popen(["sh", "-c", command], stdout=subprocess.PIPE) as process:
            self.server.processes.append(process)
            if output := process.communicate()[0]:
                channel.sendall(output)
            channel.send_exit_status(process.returncode % 2**32)  # a killed command's is negative
        with contextlib.suppress(EOFError):  # the client may hang up between the end of the output and the close
            channel.close()


class Server:
    """An SSH server on a free port that can be stopped and started again, as a host that reboots."""

    def __init__(self, accepted: paramiko.PKey, host_key: paramiko.PKey) -> None:
        self.accepted: paramiko.PKey | None = accepted
        self.host_key = host_key
        self.processes: list[subprocess.Popen[bytes]] = []
        self.tried = threading.Event()
        self.refusals = 0
        self.port = 0
        self.start()

    def start(self) -> None:
        self.transports: list[paramiko.Transport] = []
        self.listener = socket.create_server(("127.0.0.1", self.port))
        self.port = self.listener.getsockname()[1]
        self.thread = threading.Thread(target=self._serve, daemon=True)
        self.thread.start()

    def _serve(self) -> None:
        while True:
            try:
                connection, _ = self.listener.accept()
            except OSError:
                return
            transport = paramiko.Transport(connection)
            transport.set_log_channel("test.server")
            transport.add_server_key(self.host_key)
            self.transports.append(transport)
            try:
                transport.start_server(server=Session(self))
            except paramiko.SSHException, EOFError, OSError:
                transport.close()

    def stop(self) -> None:
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()
        self.thread.join()
        for transport in self.transports:
            transport.close()
        for process in self.processes:
            process.kill()


@pytest.fixture
def server(tmp_path: Path) -> Iterator[Server]:
    server = Server(make_key(tmp_path / "id"), make_key(tmp_path / "host"))
    yield server
    server.stop()


@pytest.fixture
def ssh(server: Server, tmp_path: Path) -> Iterator[SshConnection]:
    with SshConnection("127.0.0.1", "admin", tmp_path / "id", port=server.port) as connection:
        yield connection


def test_a_channel_that_cannot_be_closed_replaces_no_error(ssh: SshConnection, monkeypatch: pytest.MonkeyPatch) -> None:
    close = paramiko.Channel.close

    def fail(channel: paramiko.Channel) -> None:
        close(channel)
        if not channel.get_transport().server_mode:
            raise EOFError  # as on a connection that was just lost

    ssh.ensure(Deadline.after(120))  # or the login would have to fit into the command's time
    monkeypatch.setattr(paramiko.Channel, "close", fail)
    with pytest.raises(HostError, match="did not end within 0 s"):
        ssh.run("sleep 600", timeout=0.1)


def test_small_packets_are_sent_at_once(ssh: SshConnection) -> None:
    with ssh.open_socket(120) as connection:
        assert connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY)


def test_a_refused_session_costs_no_other_its_connection(ssh: SshConnection, server: Server, tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "go")
    with ThreadPoolExecutor(1) as pool:
        waiting = pool.submit(ssh.run, f"echo begun > {tmp_path / 'go'}; read line < {tmp_path / 'go'}; echo $line")
        assert (tmp_path / "go").read_text() == "begun\n"
        server.refusals = 1
        assert ssh.run("echo second").stdout == "second\n"
        (tmp_path / "go").write_text("first\n")
        assert waiting.result(timeout=30).stdout == "first\n"
    assert server.refusals == 0
    assert len(server.transports) == 1


def test_another_host_key_than_before_is_refused(ssh: SshConnection, server: Server, tmp_path: Path) -> None:
    ssh.run("true")
    server.stop()
    server.host_key = make_key(tmp_path / "other")
    server.start()
    with pytest.raises(HostError, match="the host key is not the one of before"):
        ssh.run("true", timeout=120)


def connect(server: Server, key: Path, user: str = "admin", *, within: float = 120) -> SshConnection:
    return SshConnection.connect("127.0.0.1", user, key, port=server.port, deadline=Deadline.after(within))


def test_a_key_that_is_let_in_late_is_waited_for(server: Server, tmp_path: Path) -> None:
    late, server.accepted = server.accepted, None

    def install_key() -> None:
        assert server.tried.wait(120)
        server.accepted = late

    threading.Thread(target=install_key, daemon=True).start()
    with connect(server, tmp_path / "id") as connection:
        assert connection.run("echo in").stdout == "in\n"


class OneTry(Deadline):
    """Ends a wait after its first attempt, without cutting that short."""

    @property
    def passed(self) -> bool:
        return True


def test_who_is_not_let_in_and_what_is_not_listening_or_no_key_is_told(server: Server, tmp_path: Path) -> None:
    (tmp_path / "nonsense").write_text("nonsense")
    with pytest.raises(HostError, match=r"cannot use .*nonsense as SSH key"):
        connect(server, tmp_path / "nonsense", within=60)
    assert not server.tried.is_set()
    with pytest.raises(HostError, match="root is not let in"):
        SshConnection.connect("127.0.0.1", "root", tmp_path / "id", port=server.port, deadline=OneTry.after(120))
    server.stop()
    with pytest.raises(HostError, match=rf"SSH as admin on 127\.0\.0\.1, port {server.port};.*Connection refused"):
        connect(server, tmp_path / "id", within=0.3)
    server.start()


@pytest.mark.parametrize("connects", [False, True])
def test_closing_gives_up_a_wait_and_waits_for_nobody_who_connects(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, connects: bool
) -> None:
    make_key(tmp_path / "id")
    connection = SshConnection("127.0.0.1", "admin", tmp_path / "id")
    tried, closed, client, ended = threading.Event(), threading.Event(), paramiko.SSHClient(), threading.Event()
    monkeypatch.setattr(client, "close", ended.set)

    def attempt(*_: object) -> Ok[paramiko.SSHClient] | Pending:
        tried.set()
        assert not connects or closed.wait(120)
        return Ok(client) if connects else Pending("refused")

    monkeypatch.setattr(connection, "_attempt", attempt)
    with ThreadPoolExecutor(1) as pool:
        waiting = pool.submit(connection.ensure, Deadline.after(3600))
        assert tried.wait(120)
        connection.close()
        closed.set()
        with pytest.raises(HostError, match="the connection was closed meanwhile"):
            waiting.result(120)
    assert ended.is_set() is connects


def test_a_busy_sshd_gets_ever_fewer_connections(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("nomad_testkit.ssh.ATTEMPT_TIMEOUT", 0.05)
    make_key(tmp_path / "id")
    with socket.create_server(("127.0.0.1", 0)) as sshd:
        connection = SshConnection("127.0.0.1", "admin", tmp_path / "id", port=sshd.getsockname()[1])
        whole = Deadline.after(3)
        while not whole.passed:  # as while a host boots: each wait has time for one attempt
            with pytest.raises(HostError, match="SSH as admin"):
                connection.ensure(whole.child(connection.patience + 0.01), interval=0)
        sshd.settimeout(0.01)
        tries = 0
        with contextlib.suppress(TimeoutError):
            while True:
                sshd.accept()[0].close()
                tries += 1
    assert 1 < tries < 10


def test_a_thread_that_keeps_connecting_delays_no_other(ssh: SshConnection, server: Server) -> None:
    accepted, server.accepted = server.accepted, None
    with ThreadPoolExecutor(1) as pool:
        patient = pool.submit(ssh.ensure, Deadline.after(600))
        assert server.tried.wait(600)
        try:
            with pytest.raises(HostError, match="waited for SSH as admin"):
                ssh.ensure(Deadline.after(0))
            assert not patient.done()
        finally:
            server.accepted = accepted
