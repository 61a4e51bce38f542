"""Both senders tell the same causes of a lost request apart. The script for hosts runs in this machine's bash."""

import socket
import struct
import subprocess
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import requests
from support.fakes.local_server import QuietHandler, serving

from nomad_testkit.operations.http_traffic.senders import HostSender, Outcome, Request, send_directly
from nomad_testkit.ssh import SshConnection

PATIENT = 240.0
Send = Callable[[Request, float], Outcome]


class LocalShell(SshConnection):
    def __init__(self, path: str = "/usr/bin:/bin") -> None:
        super().__init__("host", "admin", Path())
        self.path = path

    def converse(self, command: str) -> socket.socket:
        ours, theirs = socket.socketpair()
        with ours:
            ends = {"stdin": ours.fileno(), "stdout": ours.fileno(), "stderr": subprocess.DEVNULL}
            self.process = subprocess.Popen(["/bin/sh", "-c", command], env={"PATH": self.path}, **ends)  # type: ignore[call-overload]
        threading.Thread(target=self.process.wait, daemon=True).start()
        return theirs


class Service(QuietHandler):
    seen: list[tuple[str, str | None]]
    hanging: threading.Event
    released: threading.Event

    def do_GET(self) -> None:
        self.seen.append((self.path, self.headers["X-Note"]))
        self.close_connection = True
        if self.path == "/hang":
            self.hanging.set()
            self.released.wait()
        elif self.path == "/cut":
            self.wfile.write(b"HTTP/1.1 200 OK\r\ncontent-length: 100\r\n\r\nhalf")
        elif self.path == "/unsized":
            self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\nhello")
        elif self.path == "/reset":
            self.connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            self.connection.close()
        else:
            self.answer(int(self.path[1:4]), b"hello\n", location="/500")


@pytest.fixture
def port() -> Iterator[int]:
    Service.seen, Service.hanging, Service.released = [], threading.Event(), threading.Event()
    with serving(Service) as port:
        yield port
        Service.released.set()


def _session() -> requests.Session:
    session = requests.Session()
    session.trust_env = False
    return session


@pytest.fixture(params=["host", "here"])
def send(request: pytest.FixtureRequest) -> Iterator[Send]:
    sender = HostSender(LocalShell())
    yield sender.send if request.param == "host" else lambda *given: send_directly(_session, *given)
    sender.close()


@pytest.mark.parametrize(
    ("path", "cause"),
    [
        ("/200", "ok"),
        ("/302", "ok"),
        ("/unsized", "ok"),
        ("/404", "4xx"),
        ("/503", "5xx"),
        ("/cut", "reset"),
        ("/reset", "reset"),
    ],
)
def test_a_request_is_sent_once_and_judged(send: Send, port: int, path: str, cause: str) -> None:
    assert send(Request("127.0.0.1", port, path), PATIENT).cause == cause
    assert Service.seen == [(path, None)]


def test_a_closed_port_refuses(send: Send) -> None:
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        assert send(Request(*bound.getsockname()), PATIENT).cause == "refused"


def test_a_silent_service_times_out(send: Send, port: int) -> None:
    assert send(Request("127.0.0.1", port, "/hang"), 0.1).cause == "time-out"


def test_paths_and_headers_stay_text(send: Send, port: int) -> None:
    path, note = "/200?a=$(id)&b=%20'c'", r"`id` \n %s $HOME  two"
    assert send(Request("127.0.0.1", port, path, {"X-Note": note}), PATIENT).cause == "ok"
    assert Service.seen == [(path, note)]


def test_a_hanging_request_holds_up_no_other_and_is_not_lost_with_its_sender(port: int) -> None:
    sender = HostSender(shell := LocalShell())
    with ThreadPoolExecutor() as pool:
        hanging = pool.submit(sender.send, Request("127.0.0.1", port, "/hang"), PATIENT)
        assert Service.hanging.wait(PATIENT)
        assert sender.send(Request("127.0.0.1", port, "/200"), PATIENT).cause == "ok"
        sender.close("its host is gone")
    assert (hanging.result().cause, hanging.result().detail) == (
        "unmeasured",
        "the sender on host failed: its host is gone",
    )
    assert shell.process.wait(PATIENT) == 0


@pytest.mark.parametrize(("programs", "why"), [([], "bash did not start"), (["bash"], "the host has no timeout")])
def test_a_host_without_the_programs_says_so(tmp_path: Path, port: int, programs: list[str], why: str) -> None:
    for name in programs:
        (tmp_path / name).symlink_to(f"/bin/{name}")
    outcome = HostSender(LocalShell(str(tmp_path))).send(Request("127.0.0.1", port, "/200"), PATIENT)
    assert (outcome.cause, outcome.detail) == ("unmeasured", f"the sender on host failed: {why}")
