"""Which servers may be rebooted, and what is said of one that stays down."""

from typing import Any
from unittest.mock import MagicMock

import pytest

from nomad_testkit.cluster import agent_failure
from nomad_testkit.scenarios.reboot import coming_back
from nomad_testkit.scenarios.reboot.expected import Expected
from nomad_testkit.scenarios.reboot.hosts import spared
from nomad_testkit.wait import Broken


@pytest.mark.parametrize(
    ("votes", "dedicated", "why"),
    [
        ([True, True, True], False, ""),
        ([True, True, False], True, "Nomad has 2 of the 3 voters"),
        ([True, True], True, "Nomad has 2 of the 3 voters"),
        ([True], False, "Nomad has 1 of the 3 voters"),
        ([True], True, ""),
    ],
)
def test_no_reboot_costs_the_quorum(votes: list[bool], dedicated: bool, why: str) -> None:
    raft = {"Servers": [{"Voter": vote} for vote in votes]}
    servers = [MagicMock(**{"api.return_value.get.return_value": raft}) for _ in votes]
    cluster: Any = MagicMock(agents=("nomad",), nomad_servers=servers, own_hosts=servers)
    cluster.has.return_value = dedicated
    assert spared(cluster, servers[0]).partition(" that ")[0] == why


def test_a_consul_server_that_other_teams_may_use_is_spared() -> None:
    assert "other teams" in spared(MagicMock(own_hosts=[]), MagicMock())


@pytest.mark.parametrize("looks_before", [0, 1])
def test_an_agent_does_not_start_whenever_systemd_gives_it_up(
    looks_before: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    host, cluster = MagicMock(), MagicMock(agents=("consul",), nomad_clients=[])
    host.unit_states.side_effect = [*[[MagicMock(failed=False, restarts=0)]] * looks_before, [MagicMock(failed=True)]]
    monkeypatch.setattr(coming_back, "response_of", lambda *_: Broken("consul is failed"))
    monkeypatch.setattr(agent_failure, "last_errors", lambda *_: ["raft.db: permission denied"])
    host.journal.return_value = ""
    said = coming_back.failure_of(cluster, host, Expected(frozenset()), within=600)
    assert said == Broken("consul does not start: raft.db: permission denied")
    assert [cause.key for cause in said.causes] == [("agent-failed", "consul: permission denied")]
