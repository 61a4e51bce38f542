"""Whether an API is reached directly or through the shell, with real sockets; tests/hosts/foreign has a real sshd."""

import socket
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest

from nomad_testkit.agents.access import DIRECT, SHELL, AccessPath
from nomad_testkit.agents.agent import Agent
from nomad_testkit.agents.installation import SCRIPT
from nomad_testkit.errors import AgentApiError
from nomad_testkit.ssh import CommandResult, SshConnection

LOOPBACK, EVERYWHERE = "0100007F", "00000000"
ELSEWHERE = "127.0.0.2"
"""The host's address from here, at which nothing listens."""


class Leader(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b'"10.0.0.1:8300"')

    def log_message(self, *_: Any) -> None:
        pass


@pytest.fixture
def port() -> Iterator[int]:
    with ThreadingHTTPServer(("127.0.0.1", 0), Leader) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield server.server_port
        server.shutdown()


class Shell(SshConnection):
    """The shell of a host whose loopback is this machine's."""

    def __init__(self, port: int, bound: str) -> None:
        super().__init__(ELSEWHERE, "admin", Path("no-key"))
        self.dialed: list[tuple[str, int]] = []
        words = ["7", "/", "consul", "/bin/consul", "/", "consul", "agent", f"-http-port={port}", ""]
        listener = f"0: {bound}:{port:04X} 00000000:0000 0A 0" if bound else ""
        self.survey = "\x1f".join(["\x1eprocess", *words]) + f"\x1elisteners\x1f{listener}"

    def run(self, command: str, **_: Any) -> CommandResult:
        return CommandResult(0, self.survey if command == SCRIPT else "", "")

    def dial(self, address: str, port: int, *, timeout: float = 5.0) -> socket.socket:
        self.dialed.append((address, port))
        return socket.create_connection((address, port))


@pytest.mark.parametrize(
    ("address", "bound", "before", "route"),
    [
        ("127.0.0.1", EVERYWHERE, "", DIRECT),
        (ELSEWHERE, LOOPBACK, "", SHELL),
        (ELSEWHERE, EVERYWHERE, "", SHELL),
        (ELSEWHERE, LOOPBACK, SHELL, SHELL),
        (ELSEWHERE, "", "", None),  # the agent does not listen
        (ELSEWHERE, EVERYWHERE, DIRECT, None),  # a fault has closed the port
    ],
)
def test_the_route(port: int, address: str, bound: str, before: str, route: str | None) -> None:
    shell = Shell(port, bound)
    access = AccessPath(shell, agents=[Agent("consul", http_port=port, route=before)])
    client = access.consul(address)
    if route is None:
        with pytest.raises(AgentApiError, match="connection refused"):
            client.leader()
    else:
        assert (client.leader(), access.inventory.known["consul"].route) == ("10.0.0.1:8300", route)
    client.close()
    assert shell.dialed == [("127.0.0.1", port)] * (route == SHELL)


def test_a_port_that_has_moved_is_found(port: int) -> None:
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        access = AccessPath(Shell(port, EVERYWHERE), agents=[Agent("consul", http_port=closed.getsockname()[1])])
        client = access.consul("127.0.0.1")
        assert client.leader() == "10.0.0.1:8300"
    client.close()


def test_a_closed_port_of_a_new_local_host_costs_no_whole_time_out(port: int, monkeypatch: pytest.MonkeyPatch) -> None:
    access = AccessPath(Shell(port, EVERYWHERE), agents=[Agent("consul", http_port=port)], is_local=True)
    waits: list[float] = []

    def dropped(agent: str, address: str, timeout: float) -> socket.socket:
        waits.append(timeout)
        raise TimeoutError

    monkeypatch.setattr(access, "_direct", dropped)
    client = access.consul(ELSEWHERE)
    assert client.leader() == "10.0.0.1:8300"
    client.close()
    assert sum(waits) < 1
