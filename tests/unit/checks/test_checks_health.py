"""Checks of autopilot and gossip against what real servers answered, healthy and after one was stopped."""

from dataclasses import replace
from itertools import product
from typing import Any

import pytest
from support.cases.verdicts import everyone, first, pending
from support.fakes.recorded_cluster import answer_of, recorded

from nomad_testkit.agents.agent import AGENTS, AgentName
from nomad_testkit.checks import AutopilotHealthy, Check, HealthyServers, NoFailedMembers
from nomad_testkit.checks.per_agent import AgentView
from nomad_testkit.scenarios.rollout.rehearsal import _strangers
from nomad_testkit.wait import Ok, Pending

A, B, C = (f"i-0a00000000000000{n}" for n in (1, 2, 3))
ON_A, ON_C = f"{A} (172.31.16.11)", f"{C} (172.31.48.13)"
KILLED = "i-0c000000000000003 is failed"
HEALTHY = "consul autopilot is healthy; nomad autopilot is healthy"
SICK = [f"autopilot: {C}{region} is unhealthy (serf " for region in ("", ".us-east-1")]
BOTH = "{0} autopilot is healthy; {0} servers are level with their leader"
LEVEL = f"{BOTH.format('consul')}; {BOTH.format('nomad')}"


@pytest.mark.parametrize(
    ("check", "recording", "servers", "verdict"),
    [
        (AutopilotHealthy(), "healthy", 3, Ok(HEALTHY)),
        # These answers have status 429, and the facts in their bodies.
        (AutopilotHealthy(), "failed-server", 2, pending(*SICK)),
        (AutopilotHealthy(), "leaderless", 1, pending("autopilot/health answered 500", end=": No cluster leader")),
        (HealthyServers(), "healthy", 3, Ok(LEVEL)),
        (NoFailedMembers(), "healthy", 3, Ok("6 consul members are alive; 3 nomad members are alive")),
        (NoFailedMembers(), "failed-client", 3, pending(f"consul members: {KILLED}")),
    ],
)
def test_what_was_recorded(check: Check[Any], recording: str, servers: int, verdict: object) -> None:
    assert check.verdict(recorded(recording).only(servers)) == verdict


def change(view: AgentView[Any], **facts: Any) -> AgentView[Any]:
    """Change a follower in every answer, or the leader where it is to be none."""
    answers = []
    for answer in view.answers:
        every = answer.value["Servers"]
        one = next(server for server in every if server["Leader"] is ("Leader" in facts))
        servers = [server | facts if server is one else server for server in every]
        answers.append(replace(answer, value=answer.value | {"Servers": servers}))
    return replace(view, answers=tuple(answers))


@pytest.mark.parametrize(
    ("check", "facts", "words"),
    [
        (AutopilotHealthy(), {"Voter": False}, [", not a voter)"]),
        (HealthyServers(), {"Leader": False}, ["nomad autopilot knows no leader"]),
        (HealthyServers(), {"LastIndex": 1}, ["is behind nomad leader i-0a", " and index 1 instead of "]),
        (HealthyServers(), {"LastTerm": 1, "LastIndex": 10**9}, ["is behind nomad leader i-0a"]),
        (HealthyServers(), {"Version": "1.5.0"}, [" runs nomad 1.5.0, the leader 1.6.1"]),
    ],
)
def test_one_that_differs(check: AutopilotHealthy | HealthyServers, facts: dict[str, Any], words: list[str]) -> None:
    consul, nomad = check.observe(recorded("healthy"))
    assert check.judge((consul, change(nomad, **facts))) == pending(*words)


def test_autopilot_that_knows_too_few_servers_or_is_unhealthy_as_a_whole() -> None:
    check = AutopilotHealthy()
    consul, nomad = check.observe(recorded("healthy"))
    few = replace(consul, answers=consul.answers[:2])
    assert check.judge((few, nomad)) == pending(start="consul autopilot knows 3 servers: ")
    sick = replace(consul, answers=everyone(consul.answers, consul.answers[0].value | {"Healthy": False}))
    assert check.judge((sick, nomad)) == Pending("consul autopilot is unhealthy")


@pytest.mark.parametrize(
    ("members", "seen"),
    [
        *(({A: "alive", B: "alive", C: status}, f"{C} is {status}") for status in ("failed", "unknown")),
        (
            {A: "alive", B: "alive", C: "leaving"},
            f"{C} is leaving (if it stays so while it runs, `nomad server join SERVER` on it announces it again)",
        ),
        # That one has left is fine.
        ({A: "alive", B: "alive", "i-9": "alive", "i-8": "left"}, f"{ON_C} is missing, i-9 is not of this cluster"),
    ],
)
def test_members_that_are_not_alive_or_missing_or_strange(members: dict[str, str], seen: str) -> None:
    check = NoFailedMembers()
    consul, nomad = check.observe(recorded("healthy"))
    sick = replace(nomad, answers=first(nomad.answers, members))
    assert check.judge((consul, sick)) == Pending(f"nomad members: {seen} (asked on {ON_A})")


@pytest.mark.parametrize(
    ("rumor", "own", "seen"),
    [(2, 1, ""), (2, 2, f"{C} is leaving"), (4, 1, f"{C} is failed")],
    ids=["it is back", "it does leave", "it is cut off"],
)
def test_a_member_that_is_said_to_leave_is_asked_itself(rumor: int, own: int, seen: str) -> None:
    cluster = recorded("healthy")
    by_host = cluster.answers["consul"]["/v1/agent/members"]
    members = answer_of(A, by_host)["body"]
    for host, status in ((A, rumor), (B, 2 if rumor == 4 else 1), (C, own)):
        body = [member | {"Status": status} if member["Name"] == C else member for member in members]
        by_host[host] = {"status": 200, "body": body}
    verdict = NoFailedMembers().verdict(cluster)
    assert verdict == pending(seen) if seen else isinstance(verdict, Ok), verdict


@pytest.mark.parametrize(
    ("agent", "fate"), [*product(AGENTS, ["terminated", "stopped", "still a peer"]), ("consul", "a client")]
)
def test_a_failed_server_counts_until_it_is_terminated_and_out_of_raft(agent: AgentName, fate: str) -> None:
    whole = recorded("healthy")
    gone = whole.clients[-1] if fate == "a client" else whole.servers[-1]
    servers, clients = ([host for host in hosts if host != gone] for hosts in (whole.servers, whole.clients))
    stopped = [replace(gone.instance, state="stopped")] if fate == "stopped" else []
    former = {gone.instance_id: gone}
    cluster = replace(whole, servers=servers, clients=clients, stopped=stopped, former_hosts=former, agents=(agent,))
    listed = answer_of(A, cluster.answers[agent]["/v1/agent/members"])["body"]
    for member in listed if agent == "consul" else listed["Members"]:
        if member["Name"].startswith(gone.instance_id):
            member["Status"] = 4 if agent == "consul" else "failed"
    cluster.with_answer(agent, "/v1/agent/members", listed)
    peers = [host.rpc_address(agent) for host in (whole.servers if fate == "still a peer" else servers)]
    for path in [path for path in cluster.answers[agent] if path.startswith("/v1/status/peers")]:
        cluster.with_answer(agent, path, peers)
    verdict = NoFailedMembers().verdict(cluster)
    assert isinstance(verdict, Ok) if fate == "terminated" else verdict == pending(f"{gone.instance_id} is failed")


@pytest.mark.parametrize(("was_there", "kind"), [(True, Ok), (False, Pending)])
def test_a_rollout_is_blamed_only_for_a_new_failed_member(was_there: bool, kind: type) -> None:
    after = recorded("healthy")
    listed = answer_of(A, after.answers["consul"]["/v1/agent/members"])["body"]
    stranger = {**listed[0], "Name": "bastion", "Addr": "10.9.9.9", "Status": 4, "Tags": {"role": "node"}}
    after.with_answer("consul", "/v1/agent/members", [*listed, stranger])
    before: Any = after if was_there else recorded("healthy")
    assert isinstance(NoFailedMembers(besides=_strangers(before)).verdict(after), kind)
