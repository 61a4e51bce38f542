"""The cause of an agent's failure: equal for the same failure anywhere, and different for another."""

from typing import Any
from unittest.mock import Mock

import pytest

from nomad_testkit.cluster import agent_failure
from nomad_testkit.cluster.agent_failure import AgentFailure
from nomad_testkit.cluster.host import UnitState
from nomad_testkit.errors import Cause, HostError

FAILED = UnitState("nomad.service", "failed", "failed", "start-limit-hit", 1, 5)
STARTING = "==> Error starting agent:"


def exited(status: str) -> str:
    return f"nomad.service: Main process exited, code=exited, status={status}\nFailed with result 'exit-code'.\nStarted"


@pytest.mark.parametrize(
    ("error", "journal", "subject"),
    [
        (f"{STARTING} server setup failed: open /data/server/id: read-only file system", "", "read-only file system"),
        (f"{STARTING} client setup failed: mkdir /tmp/N8812345: read-only file system", "", "read-only file system"),
        ("==> Error loading /etc/nomad.d/a.hcl: unexpected keys telemtry", "", "unexpected keys telemtry"),
        ("==> no route to 172.31.4.17:4647 from i-0a1b2c3d4e5f60718 in 1.5s", "", "no route to # from # in #"),
        ("==> cannot run iptables: exit status 4", "", "cannot run iptables: exit status #"),
        ('[ERROR] agent: startup error: error="no private address"', exited("1/FAILURE"), "no private address"),
        ("[ERROR] worker: failed to dequeue an evaluation", exited("9/KILL"), "status 9/KILL"),
        ('[ERROR] agent: error="No cluster leader"', exited("1/FAILURE"), "status 1/FAILURE"),
        ("", exited("203/EXEC"), "status 203/EXEC"),
        ("", "nomad.service: Failed with result 'timeout'.", "timeout"),
    ],
)
def test_the_subject_is_the_root_of_the_error(
    error: str, journal: str, subject: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(agent_failure, "last_errors", lambda *_: [error] if error else [])
    host: Any = Mock(journal=lambda *_: journal)
    host.name = "clients-2"
    cause = AgentFailure.read(host, "nomad", FAILED).cause
    assert cause == Cause("agent-failed", f"nomad: {subject}", "clients-2", "correct its configuration or its unit")


def test_another_unit_on_a_host_that_cannot_be_read() -> None:
    host = Mock(journal=Mock(side_effect=HostError("no answer")))
    assert AgentFailure.read(host, "vault", FAILED).cause.key == ("unit-failed", "vault: it does not run")
