"""A Nomad agent after its start: how a server finds the others, when it is ready, and its first token."""

from pathlib import Path
from unittest.mock import Mock

import pytest
from host_commons import Waiting
from nomad_agent import NomadApi
from support.fakes.fake_host import FakeAgent


class FakeNomad(FakeAgent):
    """Answers every path that contains a key of `answers`."""

    def answer(self, method: str, path: str) -> tuple[int, str] | None:
        return next((answer for name, answer in self.answers.items() if name in path), None)


def server(*others: str, **answers: tuple[int, str]) -> tuple[NomadApi, FakeNomad, list[str]]:
    """Return a server's agent, its API, and the list of the servers in Consul, which may grow."""
    nomad, catalog, registered = FakeNomad(answers), Mock(), list(others)
    catalog.nomad_servers = lambda tag, *, passing: [(one, 4648) for one in registered if (tag, passing) == SERF]
    return (
        NomadApi(catalog, server=True, address="172.31.16.5", data_dir=Path("/opt"), service=nomad),
        nomad,
        registered,
    )


SERF = ("serf", False)
LEADER = (200, '"172.31.32.5:4647"')
JOINS = [f"PUT /v1/agent/join?address=172.31.{part}.5:4648" for part in (32, 48)]


def test_a_server_without_a_leader_joins_each_other_server_once() -> None:
    agent, nomad, registered = server("172.31.16.5", "172.31.32.5", leader=(200, '""'), join=(200, '{"num_joined":1}'))
    for _ in range(2):
        with pytest.raises(Waiting, match="no leader"):
            agent.ready()
    registered.append("172.31.48.5")
    with pytest.raises(Waiting, match=r"asked to join 172.31.48.5:4648"):
        agent.ready()
    assert [asked for asked in nomad.asked if "join" in asked] == JOINS


def test_a_server_joins_before_it_asks_for_a_leader() -> None:
    """Without a leader, Nomad delays that answer by seconds."""
    agent, nomad, _ = server("172.31.32.5", leader=LEADER, join=(500, "no route to host"))
    agent.ready()
    assert nomad.asked == [JOINS[0], "GET /v1/status/leader"]


def test_a_refused_join_is_tried_again() -> None:
    agent, nomad, _ = server("172.31.32.5", leader=(500, "No cluster leader"), join=(500, "no route to host"))
    for _ in range(2):
        with pytest.raises(Waiting, match="no route to host"):
            agent.ready()
    assert len([asked for asked in nomad.asked if "join" in asked]) == 2


def test_the_first_token_waits_for_a_leader() -> None:
    """tests/hosts/ec2/test_host_scripts_encryption.py has that it is created once, and never another."""
    agent, _, _ = server(token=(500, "No cluster leader"))
    with pytest.raises(Waiting, match="No cluster leader"):
        agent.bootstrap_acl("secret")


OK = (200, '{"client":{"ok":true}}')


def client(folder: Path, client_id: str = "bebe02b3-56ff\n", **answers: tuple[int, str]) -> tuple[NomadApi, FakeNomad]:
    (folder / "client").mkdir()
    if client_id:
        (folder / "client" / "client-id").write_text(client_id)
    nomad = FakeNomad(answers)
    return NomadApi(Mock(), server=False, address="172.31.16.5", data_dir=folder, service=nomad), nomad


@pytest.mark.parametrize(
    ("answers", "client_id", "message"),
    [
        ({}, "a", r"Nomad does not answer on \S+:8500 \(Connection refused\)"),
        ({"health": (500, '{"client":{"ok":false,"message":"no known servers"}}')}, "a", "no known servers"),
        ({"health": OK}, "", r"the client has no id in \S+/client/client-id yet"),
        ({"health": OK, "node": (404, "node not found")}, "bebe02b3\n", "node bebe02b3: 'node not found'"),
        ({"health": OK, "node": (200, '{"Status":"initializing"}')}, "bebe02b3\n", "node bebe02b3 is initializing"),
    ],
)
def test_a_client_that_is_not_ready_is_waited_for(
    answers: dict[str, tuple[int, str]], client_id: str, message: str, tmp_path: Path
) -> None:
    agent, _ = client(tmp_path, client_id, **answers)
    with pytest.raises(Waiting, match=message):
        agent.ready()


# Where ACLs hide the node, a healthy client is enough.
@pytest.mark.parametrize("node", [(200, '{"Status":"ready"}'), (403, "Permission denied")])
def test_a_client_is_ready_when_the_servers_find_it_so(node: tuple[int, str], tmp_path: Path) -> None:
    agent, nomad = client(tmp_path, health=OK, node=node)
    agent.ready()
    assert nomad.asked[-1] == "GET /v1/node/bebe02b3-56ff"
