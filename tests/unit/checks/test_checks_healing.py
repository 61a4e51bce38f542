"""How the checks of healing judge what was observed."""

from dataclasses import replace
from typing import Any

import pytest
from support.cases.verdicts import broken, pending
from support.fakes.recording_host import RecordingHost

from nomad_testkit.agents.clients.nomad import NomadClient
from nomad_testkit.checks import Check, healing
from nomad_testkit.checks.allocations import ParsedAllocation
from nomad_testkit.checks.healing import (
    Attempt,
    DeploymentSucceeds,
    LeaderReelected,
    NodeGone,
    NodeLeft,
    RefusesWrites,
    RunsElsewhere,
    SameNodes,
)
from nomad_testkit.checks.scheduling import JobState, JobView
from nomad_testkit.cluster.check import Answer, HostRef, seen_in
from nomad_testkit.jobs.deployments import Deployment
from nomad_testkit.jobs.job import Job
from nomad_testkit.wait import Broken, Ok, Pending

SPEC = {"ID": "web-1", "Type": "service", "TaskGroups": [{"Name": "web", "Count": 1}]}
JOB = Job(NomadClient("http://127.0.0.1:4646"), SPEC)
ONE, TWO, THREE = (RecordingHost(number, "servers") for number in (1, 2, 3))
ON_TWO, ON_THREE = "i-2 (172.31.0.2)", "i-3 (172.31.0.3)"


def answers(*values: Any) -> tuple[Answer[Any], ...]:
    return tuple(Answer(HostRef.of(one), value) for one, value in zip((TWO, THREE), values, strict=False))


def running_on(*nodes: str) -> JobView:
    running = tuple(ParsedAllocation(f"a-{node}", "web[0]", "web", node, "run", "running", "") for node in nodes)
    state = JobState("running", running, counts={"web": 1})
    return JobView("web-1", answers(state, state))


def deployed(*statuses: str, **canaries: dict[str, int]) -> JobView:
    """Let each server give a job's deployment another status; without one it does not know it."""
    known = (((Deployment("0123456789", one, "words", 0, canaries),) if one else ()) for one in statuses)
    return JobView("web-1", answers(*(JobState("running", deployments=one) for one in known)))


REELECTED, REFUSES = LeaderReelected("consul", ONE), RefusesWrites("nomad", (TWO, THREE))
GONE, ELSEWHERE = NodeGone("i-9"), RunsElsewhere(JOB, ("i-9",))
SAME = SameNodes({"consul": {"i-1": "a"}, "nomad": {"i-1": "b"}}, (ONE,))
SUCCEEDS = DeploymentSucceeds(JOB, "0123456789")
NEW, OLD = "172.31.0.2:8300", "172.31.0.1:8300"
REFUSED, LEFT = Attempt(False), NodeLeft(True, ("web",), "failed")


@pytest.mark.parametrize(
    ("check", "observed", "verdict"),
    [
        (REELECTED, answers(NEW, NEW), Ok("consul leader is 172.31.0.2:8300")),
        *((REELECTED, answers(*named), pending()) for named in ((OLD, OLD), (NEW, OLD), ("", ""), (NEW, ""))),
        (REFUSES, answers(REFUSED, REFUSED), Ok("nomad refuses writes on 2 servers")),
        (REFUSES, answers(REFUSED, Attempt(False, "172.31.0.1:4647")), pending(f"{ON_THREE} names 172.31.0.1")),
        (REFUSES, answers(Attempt(True), REFUSED), Broken(f"nomad on {ON_TWO} has acknowledged a write")),
        (GONE, answers(NodeLeft(False), NodeLeft(False)), Ok("i-9 is gone")),
        (GONE, answers(LEFT, LEFT), pending("is failed, ", "on 2 servers with web; ", "force-leave -prune i-9")),
        (GONE, answers(NodeLeft(False), NodeLeft(True, (), "leaving")), pending("leaving, ", "on 1 servers without")),
        (ELSEWHERE, running_on("i-4"), Ok("1 allocations of web-1 run")),
        (ELSEWHERE, running_on("i-9"), Pending("web[0] on i-9 is running")),
        (ELSEWHERE, running_on(), pending("0 of 1 allocations")),
        (SAME, SAME.before, Ok("1 hosts have the same node ids as before")),
        (SAME, {"consul": {"i-1": "c"}, "nomad": {"i-1": "b"}}, Broken("i-1 is consul node c, and was a")),
        (SAME, {"consul": {}, "nomad": {"i-1": "b"}}, Pending("i-1 is consul node none, and was a")),
        (SameNodes({"consul": {"i-9": "a"}}, (ONE,)), SAME.before, broken("no node id from before is known of i-1")),
        (SUCCEEDS, deployed("successful", "successful"), Ok("deployment 01234567 is successful")),
        (SUCCEEDS, deployed("successful", "running"), Pending(f"{ON_THREE}: running: words")),
        (SUCCEEDS, deployed("", "successful"), Pending(f"{ON_TWO} does not know it")),
        (SUCCEEDS, deployed("failed", "successful"), Broken("it is failed: words")),
        (DeploymentSucceeds(JOB), deployed("failed", "failed"), Broken("it is failed: words")),
        (DeploymentSucceeds(JOB), deployed("failed", "running"), pending("running: words")),  # one has an old version
        (SUCCEEDS, deployed("paused", "successful"), pending("paused: words")),  # one lags
        (SUCCEEDS, deployed("paused"), broken("is paused, which `nomad deployment resume 01234567` ends")),
        (SUCCEEDS, deployed("running", web={"DesiredCanaries": 0}), broken("awaits promotion")),
    ],
)
def test_verdicts(check: Check[Any], observed: Any, verdict: object) -> None:
    assert check.judge(observed) == verdict


@pytest.mark.parametrize("placement", [Pending("waits for room"), Broken("cannot be placed")])
def test_a_deployment_without_a_place_fails_only_if_none_can_come(fake: Any, placement: Pending | Broken) -> None:
    fake(healing, judge_placement=lambda *_, **__: placement, awaits_scheduler=lambda _: False)
    verdict = SUCCEEDS.judge(deployed("running", "running"))
    assert (type(verdict), seen_in(placement) in seen_in(verdict)) == (type(placement), True)


def test_a_deployment_is_found_by_its_id_and_else_by_the_submitted_version() -> None:
    assert DeploymentSucceeds(JOB, "another").judge(deployed("successful")) == Pending(f"{ON_TWO} does not know it")
    assert "version" in seen_in(DeploymentSucceeds(JOB).judge(replace(deployed("successful"), version=1)))


def test_a_finished_deployment_is_not_judged_by_its_placement(fake: Any) -> None:
    fake(healing, judge_placement=lambda *_, **__: Broken("cannot be placed"))
    assert isinstance(SUCCEEDS.judge(deployed("successful")), Ok)
