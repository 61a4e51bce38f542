"""The logs of agents on hosts without SSH: asked of the right agent, until it is silent for long enough."""

import threading
from collections.abc import Iterator
from itertools import islice
from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import Mock

import pytest
from support.eventually import SECONDS
from support.fakes.local_server import QuietHandler, serving

from nomad_testkit.agents.clients.nomad import NomadClient
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.log_stream import new_lines
from nomad_testkit.errors import AgentApiError, NeedsAccess, TestkitError

HOST = cast(Host, SimpleNamespace(instance_id="client-1", private_ip="10.0.0.1", address="10.0.0.1", consul=Mock()))


@pytest.fixture
def agent() -> Iterator[NomadClient]:
    """An agent that logs two lines, in pieces, and then nothing more."""
    done = threading.Event()

    class Agent(QuietHandler):
        def do_GET(self) -> None:
            if "loglevel" in self.path:
                self.answer(403, b"Permission denied")
                return
            self.send_response(200)
            self.send_header("Transfer-Encoding", "chunked")
            self.end_headers()
            for piece in ("2026 [INFO] took 3µs\n2026 [IN", "FO] more\n"):
                data = piece.encode()
                self.wfile.write(f"{len(data):x}\r\n".encode() + data + b"\r\n")
            done.wait(240)

    with serving(Agent) as port:
        yield NomadClient(f"http://127.0.0.1:{port}")
        done.set()


def test_lines_are_read_until_the_agent_is_silent(agent: NomadClient) -> None:
    lines = ["2026 [INFO] took 3µs", "2026 [INFO] more"]
    assert list(islice(agent.monitor({}, seconds=SECONDS), 2)) == lines
    in_time = list(agent.monitor({}, seconds=0.1))
    assert in_time == lines[: len(in_time)]
    followed = agent.monitor({})
    assert next(followed) == "2026 [INFO] took 3µs"
    with pytest.raises(AgentApiError, match="answered 403: Permission denied"):
        list(agent.monitor({"loglevel": "debug"}, seconds=240))


@pytest.mark.parametrize(
    ("nodes", "members", "asked"),
    [
        ([{"Name": "client-1", "ID": "77aa", "Status": "ready"}], [], {"node_id": "77aa"}),
        (
            [],
            [{"Name": "client-1.global", "Status": "alive", "Tags": {"region": "global"}}],
            {"server_id": "client-1.global"},
        ),
    ],
)
def test_nomad_is_told_whose_log_is_wanted(nodes: Any, members: Any, asked: dict[str, str]) -> None:
    nomad = Mock(**{"nodes.return_value": nodes, "members.return_value": members, "monitor.return_value": ["a line"]})
    assert list(new_lines(cast(Cluster, SimpleNamespace(nomad=nomad)), HOST, "nomad")) == ["a line"]
    assert asked.items() <= nomad.monitor.call_args.args[0].items()


def test_an_agent_that_nobody_can_ask_is_named() -> None:
    nomad = Mock(**{"nodes.return_value": [], "members.return_value": []})
    cluster = cast(Cluster, SimpleNamespace(nomad=nomad))
    with pytest.raises(TestkitError, match="know no agent on"):
        list(new_lines(cluster, HOST, "nomad"))
    cast(Mock, HOST.consul).agent.side_effect = NeedsAccess("consul on client-1", "an address of its own")
    with pytest.raises(NeedsAccess):
        list(new_lines(cluster, HOST, "consul"))
