"""A client responds if a server reaches it, or if the server has not tried and the client itself knows the leader."""

from unittest.mock import Mock

import pytest

from nomad_testkit.cluster.responses import response_of
from nomad_testkit.errors import AgentApiError, HostError
from nomad_testkit.wait import Ok, Pending

LEADER = "172.31.48.4:4647"
CLOSED = "session open: session shutdown"


@pytest.mark.parametrize(
    ("server_says", "client_says", "verdict"),
    [
        (CLOSED, LEADER, Ok),
        (f"rpc error: {CLOSED}", LEADER, Ok),
        (CLOSED, "", Pending),
        (CLOSED, AgentApiError("nomad", "the client", None, "connection refused"), Pending),
        ("No path to node", LEADER, Pending),
    ],
)
def test_a_servers_closed_connection_does_not_decide(server_says: str, client_says: object, verdict: type) -> None:
    client = Mock(instance_id="i-1")
    client.api("nomad").leader.side_effect = [client_says]
    client.unit_state.side_effect = HostError("no shell")
    cluster = Mock(agents=["nomad"], nomad_servers=[], nomad_clients=[client])
    cluster.nomad.get.side_effect = AgentApiError("nomad", "a server", 500, server_says)
    assert isinstance(response_of(cluster, {"i-1": {"ID": "node"}}, client), verdict)
