"""Which servers may be rebooted."""

from typing import Any
from unittest.mock import MagicMock

import pytest

from nomad_testkit.operations.reboot.hosts import spared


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
