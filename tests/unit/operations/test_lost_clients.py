"""The checks after an operation start once Nomad has noticed the clients whose hosts are gone."""

from types import SimpleNamespace

import pytest

from nomad_testkit.cluster.answers import HostRef
from nomad_testkit.errors import AgentApiError
from nomad_testkit.operations import health

RUNNING, GONE = HostRef("i-1", "10.0.0.1", "10.0.0.1"), HostRef("i-2", "10.0.0.2", "10.0.0.2")


@pytest.mark.parametrize(
    ("states", "expected"),
    [
        (["ready", "ready", "down"], ["ready", "ready", "down", "checks"]),
        (["down", "down"], ["down", "checks"]),
        (["no answer", "down"], ["no answer", "checks"]),
    ],
)
def test_the_checks_do_not_spend_their_time_on_a_terminated_client(monkeypatch, states, expected):
    seen: list[str] = []

    def nodes(stale):
        seen.append(states[len(seen)])
        if seen[-1] == "no answer":
            raise AgentApiError("nomad", "", None, "it is down")
        rows = ((RUNNING, "ready"), (GONE, seen[-1]))
        return [{"Name": host.instance_id, "Address": host.private_ip, "Status": state} for host, state in rows]

    cluster = SimpleNamespace(
        run_id="run",
        agents=(),
        hosts=[RUNNING],
        former_hosts={GONE.instance_id: GONE},
        has=lambda agent: True,
        nomad=SimpleNamespace(nodes=nodes),
        require=lambda *checks, within: seen.append("checks"),
    )
    monkeypatch.setattr(health, "equipped", lambda cluster: True)
    health.require_healthy(cluster)  # type: ignore[arg-type]
    assert seen == expected
