"""Checks that cannot be made from here skip their test, and those that the token may not make fail it."""

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any
from unittest.mock import Mock

import pytest
from support.cases.verdicts import Scripted, broken, pending
from support.fakes.fake_clusters import deployments_alone, run
from support.fakes.recorded_cluster import RecordedCluster, recorded

from nomad_testkit.agents.clients import dns
from nomad_testkit.checks import (
    AutopilotHealthy,
    OwnNodeIds,
    RefusesWrites,
    Registered,
    RunsVersion,
    SameDrivers,
    ServiceGone,
    ServiceHealthy,
    ServiceResolves,
    Spread,
    UnitsActive,
)
from nomad_testkit.checks.per_agent import PerAgentCheck
from nomad_testkit.cluster.check import Check, ClusterView, NotLookedAt, Verdict, ask_every, require
from nomad_testkit.cluster.host import Host
from nomad_testkit.errors import AgentApiError, CheckFailed, NeedsAccess, NeedsSsh, NothingLookedAt
from nomad_testkit.events import CheckEvent, listen
from nomad_testkit.wait import Broken, Deadline, Ok, Pending


@dataclass(frozen=True)
class ConnectedCluster(RecordedCluster):
    """A recording of a cluster that nomad_testkit did not deploy."""

    is_connected: bool = True


def connected(**facts: Any) -> ConnectedCluster:
    cluster = recorded("healthy")
    return ConnectedCluster(cluster.servers, cluster.clients, cluster.answers, **facts)


@dataclass(frozen=True)
class Asking(Check[Any]):
    """Asks every server a question of a test's own."""

    question: Callable[[Host], Any]
    wanted = "an answer"

    def __post_init__(self) -> None:
        """Take any argument."""

    def observe(self, cluster: ClusterView) -> Any:
        return ask_every(cluster.servers, self.question)

    def judge(self, observed: Any) -> Verdict:
        return Ok("answered")


def failing_with(error: Exception, *, but: int = 0) -> Asking:
    """Return a check whose question raises an error on all servers but some."""
    asked: list[Host] = []

    def question(host: Host) -> None:
        asked.append(host)
        if len(asked) > but:
            raise error

    return Asking(question)


REFUSED = AgentApiError("nomad", "http://x", 403, "Permission denied")
GONE = AgentApiError("nomad", "http://x", None, "refused")


def test_a_check_that_needs_ssh_says_so() -> None:
    cluster = recorded("healthy")
    assert failing_with(NeedsSsh("i-1")).verdict(cluster) == NotLookedAt("SSH")
    # It says nothing of the cluster, even if hosts are missing, or if one of them answers.
    assert failing_with(NeedsSsh("i-1"), but=1).verdict(replace(cluster, missing_hosts=["1 of 2"])) == NotLookedAt(
        "SSH"
    )
    assert failing_with(NeedsAccess("i-1", "an address")).verdict(cluster) == NotLookedAt("an address")


def test_a_refused_token_is_a_failure_and_is_blamed_on_an_existing_cluster() -> None:
    assert failing_with(REFUSED).verdict(recorded("healthy")) == pending("403: Permission denied", start="i-0a")
    assert failing_with(REFUSED).verdict(connected()) == pending(start="needs a token with more rights (")


@pytest.mark.parametrize("other", [REFUSED, NeedsSsh("i-1")], ids=["denied", "without SSH"])
def test_a_server_that_is_down_is_a_failure_whatever_the_others_say(other: Exception) -> None:
    errors = iter([other, GONE, other])

    def question(host: Host) -> None:
        raise next(errors)

    assert Asking(question).verdict(connected()) == pending("did not answer: refused", start="i-0a")


def test_a_denied_write_does_not_show_that_a_minority_refuses_writes(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = connected().with_answer("nomad", "/v1/status/leader?stale=true", "")
    check = RefusesWrites("nomad", (cluster.servers[0],))
    for status, verdict in ((500, Ok("nomad refuses writes on 1 servers")), (403, pending("more rights"))):
        refusal = AgentApiError("nomad", "http://x", status, "no")
        monkeypatch.setattr(cluster.servers[0].nomad, "put_variable", Mock(side_effect=refusal))
        assert check.verdict(cluster) == verdict


def test_no_drivers_are_not_the_same_drivers() -> None:
    cluster = recorded("healthy").with_answer("nomad", "/v1/nodes?stale=true", [])
    assert SameDrivers().verdict(cluster) == pending("no client is ready")
    assert SameDrivers().verdict(replace(cluster, clients=[])) == NotLookedAt("a cluster with Nomad clients")


def test_a_cluster_without_consul_is_not_asked_about_it() -> None:
    cluster = connected(agents=("nomad",))
    assert Registered("nomad", 3).verdict(cluster) == NotLookedAt("a cluster with Consul")
    assert RunsVersion("consul", "1.14.0").verdict(cluster) == NotLookedAt("a cluster with Consul")
    assert isinstance(AutopilotHealthy().verdict(cluster), Ok)
    # An example without Nomad whose test demands it is wrong.
    assert not isinstance(
        RunsVersion("nomad", "1").verdict(replace(recorded("healthy"), agents=("consul",))), NotLookedAt
    )


@pytest.mark.parametrize("agent", ["consul", "nomad"])
def test_one_agent_does_not_pass_for_the_other_that_refuses_the_token(agent: str) -> None:
    cluster = connected()
    cluster.answers[agent]["/v1/operator/autopilot/health"] = {"*": {"status": 403, "body": "Permission denied"}}
    assert AutopilotHealthy().verdict(cluster) == pending(f"{agent} at http", start="needs a token with more rights")


@pytest.mark.parametrize(
    ("of_nomad", "verdict"), [(Ok("well"), NotLookedAt("SSH")), (Broken("split"), Broken("split"))]
)
def test_one_agent_can_fail_but_not_pass_for_the_other_that_cannot_be_asked(of_nomad: Verdict, verdict: object) -> None:
    class Half(PerAgentCheck[Verdict]):
        wanted = "both"

        def observe_one(self, cluster: ClusterView, agent: str) -> Verdict:
            if agent == "consul":
                raise NeedsSsh("i-1")
            return of_nomad

        def judge_one(self, view: Verdict) -> Verdict:
            return view

    assert Half().verdict(connected()) == verdict


def test_what_the_servers_tell_needs_no_ssh(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Host, "has_ssh", False)
    cluster = connected()
    cluster.with_answer("nomad", "/v1/nodes", cluster.answers["nomad"]["/v1/nodes?stale=true"]["*"]["body"])
    assert isinstance(OwnNodeIds().verdict(cluster), Ok)
    assert UnitsActive().verdict(cluster) == NotLookedAt("SSH")

    members = cluster.answers["consul"]["/v1/agent/members"]
    bodies = [answer["body"] for answer in members.values()]
    for body in bodies:
        body[1]["Tags"]["id"] = body[2]["Tags"]["id"]
    running = recorded("web-running")
    assert isinstance(Spread(running.job, clients=2).verdict(running), Ok)
    assert OwnNodeIds().verdict(cluster) == broken("have the same Consul node id")


def test_services_are_asked_of_those_who_answer(monkeypatch: pytest.MonkeyPatch) -> None:
    def silent(*_: Any, **__: Any) -> None:
        raise AgentApiError("DNS", "dns://172.31.16.11:8600/web", None, "no answer within 2 s")

    monkeypatch.setattr(dns, "ask", silent)
    monkeypatch.setattr(Host, "has_ssh", False)
    for agents in (("consul", "nomad"), ("nomad",)):
        cluster = connected(agents=agents)
        cluster.with_answer("nomad", "/v1/services?namespace=%2A&stale=true", [])
        for path in ("/v1/health/service/web?stale=", "/v1/catalog/services?stale="):
            cluster.with_answer("consul", path, [] if "health" in path else {})
        assert ServiceGone("web").verdict(cluster) == Ok("service web is gone")
        assert ServiceHealthy("web", 1).verdict(cluster) == pending("0 instances, on no node")
    cluster = replace(cluster, agents=("consul", "nomad"))
    cluster.with_answer("consul", "/v1/health/service/web?passing=true&stale=", [])
    assert ServiceResolves("web").verdict(cluster) == NotLookedAt("Consul's DNS port")
    # The sshd of others may forward nothing; on a dedicated cluster, silence through the shell is a failure.
    monkeypatch.setattr(Host, "has_ssh", True)
    assert ServiceResolves("web").verdict(cluster) == NotLookedAt("Consul's DNS port")
    cluster = replace(cluster, is_connected=False)
    assert ServiceResolves("web").verdict(cluster) == pending("DNS at dns://")
    assert ServiceGone("web").verdict(cluster) == pending("DNS at dns://")


def test_require_passes_only_if_all_checks_are_made() -> None:
    heard: list[Any] = []
    stop = listen(heard.append)
    unseen, holds = failing_with(NeedsSsh("i-1")), Scripted("a", [Ok("x")])
    with pytest.raises(NothingLookedAt, match=r"^Asking\(.*\): not looked at: needs SSH$"):
        require(recorded("healthy"), unseen, holds)
    stop()
    events = [(one.name, one.looked_at, one.held) for one in heard if isinstance(one, CheckEvent)]
    assert events == [("Asking", False, False), ("Scripted", True, True)]
    with pytest.raises(CheckFailed) as failure:
        require(recorded("healthy"), unseen, Scripted("b", [Broken("gone")]), within=Deadline(0.0, lambda: 0.0))
    assert str(failure.value).startswith("Scripted('b'): gone")


def test_a_check_that_can_be_made_by_the_last_round_counts() -> None:
    late: Any = [NotLookedAt("a client with the driver docker"), Ok("x")]
    require(recorded("healthy"), Scripted("a", late), Scripted("b", [Pending("starting"), Ok("x")]))


@pytest.mark.ci
def test_pytest_skips_the_test_and_counts_the_checks(
    pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch
) -> None:
    deployments_alone(pytester, monkeypatch)
    pytester.makepyfile(
        """
        from types import SimpleNamespace
        import pytest
        from nomad_testkit.cluster.check import Check, require
        from nomad_testkit.errors import NeedsSsh
        from nomad_testkit.wait import Ok

        class Disk(Check):
            wanted = "room"
            def observe(self, cluster):
                raise NeedsSsh("client-1")
            def judge(self, observed):
                return Ok("")

        class Fine(Disk):
            def observe(self, cluster):
                return ""

        @pytest.fixture
        def nomad_cluster():
            return SimpleNamespace(run_id="nt-1")

        def test_of_a_disk(nomad_cluster):
            require(nomad_cluster, Disk())

        def test_of_more(nomad_cluster):
            require(nomad_cluster, Disk(), Fine())
        """
    )
    result = run(pytester, "-rs")
    result.assert_outcomes(skipped=2)
    result.stdout.fnmatch_lines(
        [
            "SKIPPED [[]1] *test_pytest_skips*.py:22: Disk(): not looked at: needs SSH",
            "nomad_testkit: 2 of 3 checks not looked at: Disk; needs SSH",
        ],
        consecutive=False,
    )
