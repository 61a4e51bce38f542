"""What a look at a load balancer's route means, with and without a last good night."""

from dataclasses import replace
from datetime import date
from pathlib import Path
from typing import Any

import pytest
from botocore.exceptions import ClientError
from support.detectors.case import stub

from nomad_testkit.cluster.calls import Response
from nomad_testkit.cluster.missing_rules import Party
from nomad_testkit.events import CheckEvent, JobEvent
from nomad_testkit.results.of_events import of_check, of_job
from nomad_testkit.results.result import JOB, PASSED, id_of
from nomad_testkit.results.verdict import Verdict, judge
from nomad_testkit.scenarios.balancers import verdicts
from nomad_testkit.scenarios.balancers.diagnosis import Kind, Obstacle, diagnose
from nomad_testkit.scenarios.balancers.observation import Member, Observation
from nomad_testkit.scenarios.balancers.routes import CLASSIC, Balancer, HealthCheck, Node, Pool, Route
from nomad_testkit.scenarios.balancers.services import Services
from nomad_testkit.scenarios.jobs.sources import JobFile
from nomad_testkit.wait import deadlines_within

POOL = Pool("web", "HTTP", 80, HealthCheck("HTTP", 80, "/healthz?key=hunter2", seconds=300))
ROUTE = Route("HTTP", 80, POOL)
UP = Member(80, True, "clients-0", listens=True, check=Response())
IDLE = Member(80, False, "clients-1")
GOOD = Observation([UP, IDLE], direct=Response(200), scheme="http", through=Response(200))
NO_JOBS = Services()


def down(**facts: Any) -> Observation:
    return Observation([IDLE, replace(UP, is_healthy=False, **facts)])


def night(
    seen: Observation, last: Verdict | None = None, route: Route = ROUTE, *, embedded: bool = True, **jobs: str
) -> Verdict:
    files, rows = [], []
    for job, port in (("web", 80), ("other", 9000)):
        files.append(JobFile(Path(job), spec={"TaskGroups": [{"Networks": [{"ReservedPorts": [{"Value": port}]}]}]}))
        state = jobs.get(job, "works")
        rows.append(JobEvent("nt-1", job, job, "", "", state, "why", failed=state == "fails"))
    earlier = last.remembered if last else ()
    balancer, services = Balancer("aws_elb.web", CLASSIC, [route]), Services(files, rows)
    passed = {one.id for one in earlier if one.outcome == PASSED}
    events: list[CheckEvent] = []
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(verdicts, "emit", events.append)
        trial = verdicts.Trial("nt-1", balancer, route, services, passed, embedded)
        results = trial.conclude(seen, diagnose(balancer, route, seen, services.ports))
    results += [one for some in (*map(of_check, events), *map(of_job, rows)) for one in some]
    return judge((), results, earlier, (), date.min)


@pytest.mark.parametrize(
    ("seen", "cause", "is_certain"),
    [
        (down(check=Response(404)), "the health check HTTP:80/healthz gets 404, so no host is in service", True),
        (down(check_rule="no rule"), "a security group or network ACL drops the health check", True),
        (down(check=Response(200)), "the health check HTTP:80/healthz passes only on the host itself", True),
        (Observation(is_detached=True), "no host is registered, although hosts serve port 80", True),
        (Observation([replace(UP, traffic_rule="no rule")]), "a security group or network ACL closes", True),
        (replace(GOOD, scheme="https"), "the hosts' port 80 speaks HTTPS and gets HTTP", True),
        (down(check=Response(503)), "the health check HTTP:80/healthz gets 503", False),
        (Observation([IDLE]), "nothing listens on the hosts' port 80", False),
        (Observation(), "no host is registered", False),
        (replace(GOOD, is_closed=True), "the balancer's security groups admit nobody", False),
        (replace(GOOD, through=Response(502)), "a request gets 502", False),
        (replace(GOOD, members=[UP, replace(IDLE, is_in_zone=False)]), "hosts are in a zone", False),
        (replace(GOOD, through=Response(error="reset")), "the listener does not respond", False),
        (Observation([Member(80, False)]), "the health check HTTP:80/healthz fails on targets outside", False),
        (down(check=None), "the health check HTTP:80/healthz finds its port closed", False),
        (Observation([replace(UP, is_healthy=False, is_in_zone=False)]), "hosts are in a zone", False),
        (down(check=Response(error="reset")), "the health check HTTP:80/healthz gets no response", False),
        (down(check=Response(400)), "the health check HTTP:80/healthz gets 400", False),
    ],
)
def test_a_broken_route_fails_with_its_cause(seen: Observation, cause: str, is_certain: bool) -> None:
    (failure,) = night(seen, night(GOOD)).failures
    assert failure.cause.startswith(cause)
    assert "hunter2" not in repr(failure)
    assert night(seen).passed != is_certain
    assert night(seen, night(seen)).passed != is_certain


@pytest.mark.parametrize(
    ("seen", "route"),
    [
        pytest.param(replace(GOOD, members=[UP]), ROUTE, id="fewer hosts"),
        pytest.param(replace(GOOD, through=None), ROUTE, id="only the office is admitted"),
        pytest.param(Observation([IDLE]), replace(ROUTE, port=81), id="a new listener without a job"),
    ],
)
def test_harmless_changes_pass(seen: Observation, route: Route) -> None:
    assert night(seen, night(GOOD), route).passed


def test_a_listener_to_a_wrong_port_fails_at_once() -> None:
    route = replace(ROUTE, pool=replace(POOL, port=8080))
    assert not night(Observation([replace(UP, port=8080, listens=False)]), route=route).passed


@pytest.mark.parametrize(
    ("seen", "jobs", "subjects"),
    [
        (Observation([IDLE]), {"web": "fails"}, {"web"}),
        (Observation([IDLE]), {"web": "not judged"}, {"web"}),
        (down(check=Response(502)), {"other": "fails"}, {"other"}),
        (down(check=Response(404)), {"other": "fails"}, {"other", "load-balancer: aws_elb.web"}),
    ],
)
def test_a_failed_job_is_the_one_failure(seen: Observation, jobs: dict[str, Any], subjects: set[str]) -> None:
    assert {one.subject for one in night(seen, night(GOOD), **jobs).failures} == subjects


def answering(status: int) -> Observation:
    return replace(GOOD, direct=Response(status), through=Response(status))


@pytest.mark.parametrize(
    ("old", "new", "cause"),
    [
        (200, 404, "a request gets 404 instead of 200"),
        (200, 500, "a request gets 500 instead of 200"),
        (301, 200, "a request gets 200 instead of 301"),
        (404, 404, ""),
        (404, 200, ""),
        (500, 500, ""),
    ],
)
def test_a_route_keeps_its_status(old: int, new: int, cause: str) -> None:
    failures = night(answering(new), night(answering(old))).failures
    assert [one.cause.partition(",")[0] for one in failures] == ([cause] if cause else [])


def trial_of(route: Route = ROUTE, services: Services = NO_JOBS, passed: Any = ()) -> verdicts.Trial:
    balancer = Balancer("a", CLASSIC, [route], [Node("us-east-1a", Party("a", "172.31.0.9"))])
    return verdicts.Trial("nt-1", balancer, route, services, passed, is_embedded=False)


def test_an_obstacle_is_awaited_for_as_long_as_it_may_go_away() -> None:
    def patience(trial: verdicts.Trial) -> list[float]:
        return [trial.patience(Obstacle(kind, "")) for kind in (Kind.RISING, Kind.DEFECT, Kind.ABSENT)]

    worked = trial_of(passed=stub(**{"__contains__.return_value": True}))
    assert patience(trial_of()) == [300 + verdicts.PATIENCE, verdicts.GRACE, 0]
    assert patience(worked) == [300 + verdicts.PATIENCE, verdicts.GRACE, verdicts.PATIENCE]
    assert patience(trial_of(services=stub(down_at=lambda *_, **__: ["web"]))) == [0, 0, 0]


@pytest.mark.parametrize(
    ("route", "seen", "why_not"),
    [
        (ROUTE, GOOD, ""),
        (ROUTE, down(check=Response(404)), "needs hosts that respond"),
        (ROUTE, ClientError({"Error": {"Code": "AccessDenied"}}, "DescribeTargetHealth"), "cannot be read"),
        (replace(ROUTE, protocol="UDP"), GOOD, "needs TCP"),
    ],
)
def test_a_trial_that_cannot_conclude_says_why(fake: Any, route: Route, seen: Any, why_not: str) -> None:
    fake(verdicts, emit=(events := list[CheckEvent]()).append)
    with deadlines_within(0):
        assert trial_of(route).run(stub(side_effect=[seen])) == []
    assert (events[0].held, why_not in events[0].why_not) == (not why_not, True)


def test_a_server_error_follows_from_the_job_on_its_port() -> None:
    file = JobFile(Path("web"), spec={"TaskGroups": [{"Networks": [{"ReservedPorts": [{"Value": 80}]}]}]})
    services = Services([file], [stub(job="web", file="web", statuses={"GET /": 500})])
    assert (id_of(JOB, "web") in services.failures_behind(80), services.failures_behind(81)) == (True, [])


def test_no_target_in_service_never_counts_as_working() -> None:
    none = down(check=Response(200))
    assert not night(none, night(GOOD), embedded=False).passed
    first = night(none, embedded=False)
    assert first.passed
    assert not [one for one in first.remembered if one.outcome == PASSED and "listener" in one.subject]


def test_a_server_error_of_the_balancer_alone_is_an_obstacle() -> None:
    obstacle = diagnose(Balancer("a", CLASSIC, [ROUTE]), ROUTE, replace(GOOD, through=Response(502)), ())
    assert obstacle == Obstacle(Kind.UNCLEAR, "a request gets 502", "although the host itself responds with 200")


def test_a_job_that_has_never_worked_excuses_no_route_that_has() -> None:
    last = night(GOOD, other="not judged")
    (failure,) = night(down(check=Response(502)), last, other="not judged").failures
    assert failure.subject == "load-balancer: aws_elb.web"


def test_a_new_route_without_its_job_is_stated_as_not_tested(fake: Any) -> None:
    fake(verdicts, emit=(events := list[CheckEvent]()).append)
    services = stub(down_at=lambda *_, **__: ["web"])
    trial_of(services=services).conclude(Observation(), Obstacle(Kind.ABSENT, ""))
    assert [event.why_not for event in events] == ["needs the job web"]
    assert trial_of(replace(ROUTE, pool=None), services)._jobs_down(Obstacle(Kind.ABSENT, "")) == []


def test_a_failure_with_a_server_error_follows_that_of_its_job() -> None:
    trial = trial_of(services=stub(failures_behind=lambda _: ["job-1"]))
    assert trial._failure(Obstacle(Kind.SERVER_ERROR, "")).follows == ("job-1",)
