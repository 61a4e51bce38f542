"""How a project's job is fitted to the test's cluster, submitted, and started."""

import json
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest
from support.detectors.case import cluster_of, host, refusal, stub

from nomad_testkit.errors import AgentApiError
from nomad_testkit.scenarios.jobs import excuses, limits, sources, submission
from nomad_testkit.scenarios.jobs.outcome import NOT_JUDGED
from nomad_testkit.scenarios.jobs.sources import JobFile
from nomad_testkit.scenarios.jobs.submission import Submission

SPEC = {"ID": "web", "Type": "service", "TaskGroups": [{"Name": "web", "Count": 5, "Tasks": []}]}
NODE = {"ID": "n1", "Status": "ready", "SchedulingEligibility": "eligible", "Datacenter": "dc1"}
NO_ROOM = {"FailedTGAllocs": {"web": {"CoalescedFailures": 1}}}


@pytest.fixture
def prepared(fake: Any) -> Any:
    def prepared(spec: Any = (), *, plan: Any = (), lacks: Any = ()) -> Submission:
        spec = SPEC | dict(spec)
        job = stub(spec=spec, count=spec["TaskGroups"][0]["Count"], launches="")
        cluster = cluster_of([], [host(), host()], lacks, **{"submitted.return_value.__enter__.return_value": job})
        cluster.nomad.configure_mock(agent=lambda: {"config": {"Region": "eu"}}, nodes=lambda: [NODE])
        cluster.nomad.in_namespace.return_value = stub(find_job=lambda _: None, plan=stub(return_value=dict(plan)))
        fake(submission, _existing=lambda *_: job, load_job_images=stub(), provide_namespace=stub())
        return Submission(cluster, stub(spec=spec, parsed=lambda _: spec))

    return prepared


def submit(one: Submission) -> Any:
    """Return the job as it was sent."""
    assert one.submit(one.source.spec, ExitStack()) is None
    return json.loads(one.cluster.submitted.call_args.args[0])


def test_a_job_moves_to_the_tests_region_and_datacenters(prepared: Any) -> None:
    elsewhere = {"Region": "us", "Datacenters": ["prod"]}
    assert submit(prepared(elsewhere)) == SPEC | {"Region": None, "Datacenters": ["*"]}
    assert submit(prepared(elsewhere, lacks=["dedicated"])) == SPEC | elsewhere
    assert submit(prepared({"Region": "eu", "Datacenters": ["dc1"]}))["Datacenters"] == ["dc1"]


@pytest.mark.parametrize(("kind", "count", "excuse"), [("service", 2, "with a lower count"), ("batch", 5, "")])
def test_only_a_service_without_room_gets_a_lower_count(prepared: Any, kind: str, count: int, excuse: str) -> None:
    one = prepared({"Type": kind}, plan=NO_ROOM)
    assert (submit(one)["TaskGroups"][0]["Count"], one.excuse) == (count, excuse)


def test_a_job_with_a_taken_id_is_left_alone(prepared: Any) -> None:
    one = prepared()
    one.cluster.nomad.in_namespace().find_job = lambda _: SPEC
    assert one.submit(SPEC, ExitStack()).state == NOT_JUDGED
    one.cluster.submitted.assert_not_called()


def test_the_next_servers_judge_the_full_count_and_add_their_warnings(prepared: Any, fake: Any) -> None:
    submit(one := prepared(plan=NO_ROOM | {"Warnings": "* old"}))
    plan = one.cluster.nomad.in_namespace().plan
    plan.return_value = {"Warnings": "2 warnings:\n* old\n* new"}
    assert one.submit_again(run=True) == ("new",)
    fake(submission, ignored_settings=lambda *_: ["vault.policies"])
    one.cluster.nomad.version = lambda: "2.0.0"
    assert one.submit_again(run=True) == ("new", "Nomad 2.0.0 ignores vault.policies")
    plan.side_effect = [refusal(500, "total count exceeds the limit")]
    with pytest.raises(AgentApiError, match="exceeds"):
        one.submit_again(run=True)
    assert plan.call_args.args[0] == SPEC


def test_a_plan_is_repeated_only_while_there_is_no_leader(prepared: Any, fake: Any) -> None:
    fake(submission, once_started=(repeated := stub(return_value={})))
    one = prepared()
    one._plan(SPEC)
    one.cluster.nomad.in_namespace().plan.side_effect = [refusal(500, "invalid"), refusal(500, "No cluster leader")]
    assert isinstance(repeated.call_args.args[0](), AgentApiError)
    with pytest.raises(AgentApiError, match="No cluster leader"):
        repeated.call_args.args[0]()


@pytest.mark.parametrize(("kind", "submissions", "is_redefined"), [("batch", 2, False), ("service", 1, True)])
def test_a_service_has_to_work_as_it_was_stored(prepared: Any, kind: str, submissions: int, is_redefined: bool) -> None:
    one = prepared({"Type": kind})
    assert one.submit_again(run=True) == ()
    submit(one)
    edit = {"Name": "Priority", "New": "70", "Type": "Edited"}
    one.cluster.nomad.in_namespace().plan.return_value = {"Diff": {"Fields": [edit]}}
    one.submit_again(run=True)
    assert (one.cluster.submitted.call_count, bool(one.redefined)) == (submissions, is_redefined)
    one.stop_runs()
    assert one.cluster.submitted().__exit__.call_count == (submissions if kind == "batch" else 0)


@pytest.mark.parametrize(
    ("spec", "lacks", "why"),
    [
        ({"TaskGroups": [{"Name": "web", "Count": 0}]}, (), "its count is 0"),
        ({"Periodic": {"Enabled": False}}, (), "disabled"),
        ({"ParameterizedJob": {"Payload": "required"}}, ["dedicated"], "not made up on a connected cluster"),
    ],
)
def test_a_job_that_cannot_be_started_is_not_judged(prepared: Any, spec: Any, lacks: Any, why: str) -> None:
    submit(one := prepared(spec, lacks=lacks))
    assert why in one.started().seen
    one.job.dispatch.assert_not_called()


def test_a_batch_job_without_a_file_is_not_run_again(prepared: Any) -> None:
    assert (
        "only from its file"
        in Submission.present(prepared({"Type": "batch"}).cluster, {"Namespace": "", "ID": ""}).started().seen
    )


@pytest.mark.parametrize(
    ("spec", "meta"),
    [({"Periodic": {"Enabled": True}}, None), ({"ParameterizedJob": {"MetaRequired": ["a"]}}, {"a": "1"})],
)
def test_a_parent_is_judged_by_a_run(prepared: Any, spec: Any, meta: Any) -> None:
    submit(one := prepared(spec))
    one.job.dispatch.return_value = child = stub(spec=SPEC)
    assert one.started() is child
    one.job.dispatch.assert_called_once_with(meta=meta, payload="")


def test_a_file_that_cannot_be_parsed_has_an_id_and_a_reason(tmp_path: Path, fake: Any) -> None:
    (file := tmp_path / "a.nomad").write_text('job "web" { region = var.region }')
    fake(JobFile, parsed=stub(side_effect=refusal(400, 'Unset variable "region"')))
    job = sources.with_spec(stub(), JobFile(file))
    assert (job.written_id(), Submission(stub(), job).name) == ("web", "a.nomad")
    assert (job.obstacle.state, "its variable region has no value" in job.obstacle.seen) == (NOT_JUDGED, True)


def test_a_job_is_excused_for_what_it_needs_of_others(fake: Any) -> None:
    fake(excuses, looked_up_services=lambda _: {"db", "cache"}, commanded_jobs=lambda *_: ["seed"])
    cluster = cluster_of([], [], **{"nomad.services": set, "consul.services": lambda: {"cache": []}})
    assert excuses.missing_dependencies(cluster, SPEC, []) == [
        "without the service db, which it looks up",
        "without the job seed, which its commands name",
    ]


def test_a_limit_counts_on_each_client_that_a_job_may_run_on(fake: Any) -> None:
    group = {"Name": "web", "Count": 1, "Tasks": [{"Name": "web", "Driver": "exec", "KillTimeout": 600 * 10**9}]}
    job = stub(spec=SPEC | {"TaskGroups": [group]}, allocations=lambda: [{"NodeID": "n1", "TaskGroup": "web"}])
    job.nomad.nodes = lambda: [NODE, NODE | {"ID": "n2"}]
    hosts = {
        node: host(**{"nomad.agent.return_value": {"config": {"Client": {"MaxKillTimeout": most}}}})
        for node, most in (("n1", "10m"), ("n2", "30s"))
    }
    fake(limits, host_of=lambda _, node: hosts[node["ID"]], driver_fault=lambda *_: "")
    (failure,) = limits.exceeded_limits(stub(), [stub(watched=job), stub(watched=None)])
    assert "30s" in failure.cause
