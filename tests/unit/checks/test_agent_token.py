"""What a Consul agent's log proves about its token, and when an action has to keep the token."""

from unittest.mock import MagicMock

import pytest

from nomad_testkit.changes.log import ChangeLog
from nomad_testkit.checks import agent_token, host_state
from nomad_testkit.cluster.log_lines import from_journal

REFUSED, SYNCED = "[WARN] agent: Coordinate update blocked by ACLs", "[INFO] agent: Synced node info"


@pytest.mark.parametrize(
    ("lines", "running", "verdict"),
    [
        ({}, 20, None),
        ({}, 50, True),
        ({980: REFUSED, 985: SYNCED}, 60, None),
        ({950: REFUSED, 975: "[ERROR] agent: Coordinate update error: No cluster leader"}, 60, None),
        ({995: "[ERROR] agent: Coordinate update error: ACL not found"}, 60, False),
        ({980: REFUSED}, 20, None),
        ({950: REFUSED}, 60, True),
        ({950: REFUSED}, 5, None),
        ({900: SYNCED, 995: REFUSED}, 200, False),
        (dict.fromkeys(range(880, 990, 25), REFUSED), 200, False),
        ({800: REFUSED, 810: SYNCED, 980: REFUSED}, 200, None),
    ],
)
def test_only_a_new_or_lasting_refusal_counts(lines: dict[int, str], running: int, verdict: bool | None) -> None:
    log = from_journal("".join(f"{at}.000000 host consul[7]: {text}\n" for at, text in lines.items()))
    assert agent_token.judge_token(log, now=1000, running=running, since=990) is verdict


@pytest.mark.parametrize("before_reload", [False, True])
@pytest.mark.parametrize("after_reboot", [False, True])
def test_a_boot_has_to_restore_only_a_token_that_the_agent_had(
    before_reload: bool, after_reboot: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster, host = MagicMock(changes=ChangeLog()), MagicMock()
    monkeypatch.setattr(agent_token, "is_accepted", MagicMock(side_effect=[before_reload, after_reboot]))
    host_state.had_agent_token(cluster, host)
    assert bool(host_state.lasting_abilities(cluster, host)) == before_reload
    assert bool(host_state.lost_agent_token(cluster, host)) == (before_reload and not after_reboot)
