"""A restarted Nomad server that knows no peer is only introduced by one that would soon do that by itself."""

from types import SimpleNamespace

import pytest

from nomad_testkit.errors import AgentApiError
from nomad_testkit.scenarios.basics.supervisors import resume_gossip
from nomad_testkit.substitutions import collected


def server(calls, **statuses):
    members = [
        {"Name": name, "Status": one, "Addr": f"10.0.0.{name[1]}", "Port": 4648} for name, one in statuses.items()
    ]

    def listed():
        if not members:
            raise AgentApiError("nomad", "", None, "it is down")
        return members

    return SimpleNamespace(nomad=SimpleNamespace(members=listed, put=lambda path, body: calls.append(path)))


@pytest.mark.parametrize(
    ("own", "of_peer", "expected"),
    [
        ({"s1": "alive"}, {"s1": "alive", "s2": "alive"}, ["/v1/agent/join?address=10.0.0.1:4648"]),
        ({"s1": "alive", "s2": "alive"}, {"s1": "alive", "s2": "alive"}, []),
        ({"s1": "alive"}, {"s1": "left", "s2": "alive"}, []),
        ({"s1": "alive"}, {"s2": "alive"}, []),
        ({"s1": "alive"}, {}, []),
    ],
)
def test_only_a_peer_that_lists_it_as_alive_joins_it(own, of_peer, expected):
    calls: list[str] = []
    restarted = server(calls, **own)
    with collected() as substitutions:
        resume_gossip(restarted, [restarted, server(calls, **of_peer)])
    assert (calls, len(substitutions)) == (expected, len(expected))
