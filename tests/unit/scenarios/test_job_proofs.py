"""How several jobs are proved together, and which get no proof."""

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from support.detectors.case import cluster_of, host, shell, stub
from support.detectors.jobs import SETTLE, SPEC, Project, Watched

from nomad_testkit.checks.allocations import ParsedAllocation
from nomad_testkit.checks.job_state import JobState
from nomad_testkit.checks.service_health import ServiceInstance
from nomad_testkit.cluster.calls import Response
from nomad_testkit.errors import CheckFailed, DeployError, UsageError
from nomad_testkit.jobs.deployments import Deployment
from nomad_testkit.results.of_events import of_job
from nomad_testkit.scenarios.jobs import (
    conclusions,
    health,
    markers,
    outages,
    pages,
    prerequisites,
    proof,
    rows,
    shortfalls,
    sources,
    verdicts,
    view,
)
from nomad_testkit.scenarios.jobs.crashes import Crashes
from nomad_testkit.scenarios.jobs.options import JobOptions
from nomad_testkit.scenarios.jobs.outcome import FAILS, NOT_JUDGED, WORKS, Outcome
from nomad_testkit.scenarios.jobs.rows import Row
from nomad_testkit.scenarios.jobs.sources import JobFile
from nomad_testkit.wait import Broken, Deadline, Ok, Pending

PAST = Deadline(0)


def prover(*proofs: Any) -> Any:
    return proof._Prover(stub(), proofs, 1e6, bool, stub(map=map))


def starting(name: str = "web", *, rises: bool = False) -> Any:
    made = stub(
        done=False, has_come_up=False, settle=0, steps=0, is_pulling=False, job=stub(namespace="default", id=name)
    )
    made.configure_mock(
        is_over=lambda *_, **__: rises, **{"look.side_effect": lambda *_: vars(made).update(has_come_up=rises)}
    )
    return made


def test_each_healthy_allocation_of_an_update_gives_the_next_one_its_time() -> None:
    rolling = starting()
    rolling.look.side_effect = lambda *_: vars(rolling).update(steps=1)
    looking = prover(rolling)
    for is_renewed in (True, False):
        looking._start = PAST
        looking._look_at([rolling])
        assert looking._start.passed != is_renewed


@pytest.mark.parametrize(
    ("event", "pulls", "is_renewed"),
    [
        ("task web: Driver: Downloading image", Deadline.after(1e6), True),
        ("task web: Driver: Downloading image", PAST, False),
        ("task web: Driver Failure: Failed to pull", Deadline.after(1e6), False),
    ],
)
def test_the_time_to_start_begins_after_the_pull(event: str, pulls: Deadline, is_renewed: bool) -> None:
    pending = [replace(ALLOC, status="pending", event=event, restarts=0)]
    pulling = starting()
    pulling.is_pulling = Watched().look(verdict=Pending(event), allocations=pending).proof.is_pulling
    looking = prover(pulling)
    looking._start, looking._pulls = PAST, pulls
    looking._look_at([pulling])
    assert looking._start.passed != is_renewed


@pytest.mark.parametrize(("root", "is_done"), [(Response(502, b""), False), (None, True)])
def test_a_page_with_a_server_error_is_requested_again_once_another_job_is_up(root: Any, is_done: bool) -> None:
    proxy = Watched().settled(root=root).look(SETTLE).proof
    assert proxy.done
    prover(proxy, upstream := starting(rises=True))._look_at([upstream])
    assert proxy.done == is_done


def test_the_output_of_the_old_version_does_not_explain_its_update(monkeypatch: pytest.MonkeyPatch) -> None:
    read: list[Any] = []
    monkeypatch.setattr(proof, "failed_outputs", lambda _, allocations: read.extend(allocations) or [])
    update = proof.Proof(stub(), stub(allocations=lambda: [{"JobVersion": 0}, {"JobVersion": 1}]), 0, deploys=1)
    update.conclusion()
    assert read == [{"JobVersion": 1}]


def test_the_wait_ends_with_the_last_proof_and_goes_on_if_its_end_has_moved() -> None:
    later = Deadline.after(1e6)
    assert prover(starting(rises=True))._probe(later) == Ok(True)
    settling, unhealthy = starting("api"), starting()
    settling.has_come_up, settling.look.side_effect = True, None
    unhealthy.outcome.seen = "check 'up' is failure: 404"
    assert prover(settling, unhealthy)._probe(later) == Pending(
        "2 of 2 are not judged yet; web: check 'up' is failure: 404"
    )
    assert prover(starting())._probe(PAST) == Ok(False)


def test_a_job_that_comes_up_gives_the_others_more_time() -> None:
    first, second = starting(rises=True), starting()
    both = prover(first, second)
    both._start = PAST
    both._look_at([first, second])
    assert (first.forgive.called, second.forgive.called, both._start.passed) == (False, True, False)


def test_queued_jobs_are_only_left_alone_for_a_while(fake: Any) -> None:
    fake(proof.placement, queued_jobs=lambda _: {("default", "web")})
    queued, waiting = [starting()], prover()
    waiting._queue = Deadline.after(1e6)
    assert waiting._without_queued(queued) == []
    waiting._queue = PAST
    assert waiting._without_queued(queued) == queued


def test_a_job_that_runs_only_once_is_recorded_and_not_run_again(fake: Any) -> None:
    fake(prerequisites, has_happened=lambda *_: prerequisites.record.called, record=stub(called=False))
    Project(WORKS, once=["web"]).judged("its only run", NOT_JUDGED, "it runs only once")
    Project(once=["web"]).judged("a later suite", WORKS, "has worked on this cluster before", change=None)


@pytest.mark.parametrize(
    ("state", "filled", "expected", "says"),
    [
        (WORKS, "the key db", WORKS, "it has a placeholder for the key db"),
        (FAILS, "the key db", NOT_JUDGED, "with a placeholder for the key db"),
        (NOT_JUDGED, "", NOT_JUDGED, "add the key db"),
    ],
)
def test_a_row_names_the_data_that_its_job_got_or_needs(
    fake: Any, state: str, filled: str, expected: str, says: str
) -> None:
    data = stub(placeholders_of=lambda _: [filled] if filled else [], remedy=lambda *_: "add the key db")
    fake(verdicts, JobData=lambda *_: data)
    Project(state, placeholders=bool(filled)).judged(state, expected, says, change=None)
    assert data.fill.called == bool(filled)


def test_a_pre_script_runs_and_of_two_files_with_one_id_the_first_is_judged(fake: Any) -> None:
    fake(prerequisites, run_pre_script=stub())
    fake(verdicts.Submission, submit=lambda *_: None)
    jobs = verdicts.ProvedJobs(cluster_of([], []), "", 1, 1, JobOptions(pre_script=Path("seed.sh")))
    jobs.submit([JobFile(Path(name), spec=SPEC) for name in "ab"], [])
    assert [row.before and row.before.seen for row in jobs.rows] == [None, "b has the same id as a"]
    prerequisites.run_pre_script.assert_called_once()


def test_several_failed_jobs_share_a_headline(fake: Any) -> None:
    fake(rows, of_job=lambda _: [])
    with pytest.raises(CheckFailed, match=r"^2 jobs fail here: web, api\n- web: "):
        rows.require_none_failed([stub(job="web"), stub(job="api")], "here")


def test_a_single_path_is_no_list_of_jobs() -> None:
    with pytest.raises(UsageError, match="expected a list"):
        sources.require_list("jobs", "web.nomad")


def test_the_view_has_the_first_job_of_an_id_even_if_it_is_not_parsed(fake: Any, tmp_path: Path) -> None:
    fake(view, in_consul=lambda _: [], _public_files=lambda _: [])
    files = [JobFile(tmp_path / folder / "web.nomad") for folder in "ab"]
    (facts,) = view.job_view(stub(), files).sections.values()
    assert (view.UNPARSED in facts, facts[view.FILE].endswith("a/web.nomad")) == (True, True)
    assert not view.job_view(stub(), []).context


def test_an_outage_lasts_until_the_next_request_that_succeeds() -> None:
    causes = {1: "ok", 2: "refused", 3: "refused", 6: "ok", 20: "refused"}
    attempts = [stub(began=at, ended=at + 1, outcome=stub(cause=cause)) for at, cause in causes.items()]
    assert outages.Service(stub(), stub(), stub(measured=attempts)).longest_outage == 4
    assert "to be a service job" in outages.remedies(SPEC | {"Type": "system"}, "web", [])[0]


@pytest.mark.parametrize(("source", "file"), [("/srv/db", "/srv/db/"), ("db", "/var/lib/docker/db/")])
def test_the_marker_in_a_containers_mount_is_removed_again(fake: Any, source: str, file: str) -> None:
    client = host(run=stub(side_effect=shell({"stat -f": "xfs", "docker volume": "/var/lib/docker/db"})))
    listed = {"ID": "a", "Name": "web[0]", "TaskGroup": "web", "NodeID": "n1", "NodeName": "clients-0"}
    job = stub(spec=SPEC, allocations=lambda: [listed | {"DesiredStatus": "run", "ClientStatus": "running"}])
    fake(markers, writable_mounts=lambda _: [source], host_of=stub(side_effect=[None, client]))
    marks = markers.Markers(cluster_of([], [client]))
    assert marks.put(("default", "web"), job) == []
    assert marks.look(("default", "web"), job, were_drained=True) == markers.Findings()
    assert marks.put(("default", "web"), job) == []
    marks.remove()
    assert client.run.call_args.args[0].startswith(f"rm -f -- {file}")


def test_a_mistyped_check_is_refused() -> None:
    with pytest.raises(UsageError, match="there is no job 'wep'"):
        Project(checks={"wep": Path("web.sh")}).judged("mistyped", NOT_JUDGED, change=None)


def test_a_batch_job_that_looks_up_services_is_proved_after_them(fake: Any) -> None:
    fake(rows.Row, waits_for_services=True)
    Project(FAILS).judged("the second wave", FAILS, change=None)


def test_a_job_that_has_failed_on_this_cluster_is_not_submitted_for_a_change() -> None:
    project = Project(FAILS)
    project.judged("a plain run", FAILS, change=None)
    project.judged("a rollout", NOT_JUDGED)
    project.submission.submit.assert_called_once()


def test_a_job_with_a_dynamic_host_volume_pauses_for_a_rollout(fake: Any) -> None:
    fake(prerequisites.Specifications, binds_to_a_host=lambda *_: True)
    (project := Project(WORKS, WORKS)).judged("a rollout", WORKS)
    assert project.submission.is_paused


ALLOC = ParsedAllocation("a", "web[0]", "web", "clients-0", "run", "running", "task web: Exit Code: 1", restarts=1)


def test_a_crash_counts_even_if_nobody_has_watched_it() -> None:
    assert Crashes(Outcome(WORKS, "")).note(JobState("running", (ALLOC,)), 0)
    system = Crashes(None)
    system.note(JobState("running", (ALLOC,), everywhere=True), 0)
    assert system.note(JobState("running", (replace(ALLOC, replaced_at=(1,)),), everywhere=True), 0)


def test_a_failure_has_its_crash_or_its_event_as_the_reason() -> None:
    def reason(alloc: ParsedAllocation) -> str:
        return conclusions.judge_failure(Outcome(FAILS, str(alloc)), JobState("running", (alloc,)), 9, None).reason

    assert "1" in reason(ALLOC)
    assert reason(replace(ALLOC, status="pending", restarts=0, event="no image")) == "no image"


@pytest.mark.parametrize(
    ("statuses", "checked", "scheme"),
    [({"http": 200}, [], "http"), ({"http": 400, "https": 200}, [], "https"), ({}, [], None), ({}, ["https"], "https")],
)
def test_a_ports_scheme_is_that_of_its_check_or_its_response(
    fake: Any, statuses: Any, checked: Any, scheme: Any
) -> None:
    fake(pages, request=lambda *given, **_: stub(status=statuses.get(given[3].scheme, 0)))
    root = pages._root(stub(), [stub(scheme=one) for one in checked])
    assert (root and root.scheme) == scheme
    assert pages._root(stub(caller=None), [stub()]) is None


def test_an_evaluation_does_not_restart_the_time_to_settle(fake: Any) -> None:
    watched = Watched().look()
    fake(proof, awaits_scheduler=lambda _: True)
    watched.look(1, verdict=Pending("the scheduler has not looked at it yet"))
    fake(proof, awaits_scheduler=lambda _: False)
    watched.look(SETTLE, verdict=Ok("it runs")).look(1).shows("it has settled", WORKS, over_in=0)


def test_an_instance_in_nomads_own_catalog_is_found(fake: Any) -> None:
    group = {"Name": "web", "Services": [{"Name": "web", "Provider": "nomad"}], "Tasks": []}
    job = stub(spec=SPEC | {"TaskGroups": [group]}, services=["web"], **{"nomad.get.return_value": [{"AllocID": "a"}]})
    fake(ServiceInstance, of_nomad=lambda _, entry: entry["AllocID"])
    assert list(map(str, health.instances_of(stub(), job, [ALLOC]))) == ["a"]


def test_an_abandoned_change_names_the_jobs_that_it_could_not_judge(fake: Any) -> None:
    fake(verdicts.stopped, failure_on_new_hosts=lambda *_: "")
    error = DeployError("it stopped")
    Project(WORKS).judged("it stops", NOT_JUDGED, change=stub(side_effect=error))
    assert "not judged, since the rollout stopped: web" in str(error)


def test_a_batch_job_that_cannot_go_on_does_not_run_quietly() -> None:
    assert not shortfalls.runs_quietly(JobState("running"), Pending("it waits"))


@pytest.mark.parametrize(
    ("check", "reason"), [("critical", "its deployment failed, since check 'up' is critical"), ("passing", "")]
)
def test_a_deployment_that_has_missed_its_deadline_names_the_failing_check(check: str, reason: str) -> None:
    failed = {"deployments": (Deployment("d", "failed", "Failed due to progress deadline"),)}
    watched = Watched().look(check=check, state=failed, verdict=Broken("is not deployed"))
    _, (failure,) = watched.shows("a deadline", FAILS, "is not deployed", over_in=10)
    assert failure.cause.startswith(f"job web fails: {reason or 'is not deployed'}")
    assert failure.values == ("on this cluster: is not deployed (count <1 +0%>)",)


@pytest.mark.parametrize("status", ["running", "pending", None])
def test_only_a_job_that_has_run_is_said_to_have_run_elsewhere(status: str | None) -> None:
    allocations = [replace(ALLOC, status=status)] if status else []
    has_run = Watched().look(allocations=allocations, verdict=Pending("it waits")).proof.has_run
    moves = ["it ran in any datacenter"]
    submission = stub(name="web", source=None, notes=moves, moves=moves, warnings=())
    event = Row(submission, Outcome(FAILS, "it fails"), has_run=has_run).event(stub(run_id="nt-1", names={}), "")
    assert ("datacenter" in event.cause) == (status == "running")
    assert of_job(event)[0].sentences == ("on this cluster: it fails; it ran in any datacenter",)
