"""Why an allocation has ended, whether it is replaced, and which check holds up a deployment."""

from dataclasses import replace
from typing import Any

import pytest
from support.cases.verdicts import broken, pending
from support.detectors.case import stub
from support.fakes.recorded_cluster import RecordedCluster, recorded

from nomad_testkit.checks import AllocationsRunning, DeploymentSucceeds
from nomad_testkit.checks.allocations import ParsedAllocation
from nomad_testkit.checks.evaluations import Evaluation, PlacementFailure
from nomad_testkit.checks.job_state import JobState
from nomad_testkit.checks.scheduling import judge_state, why_no_place
from nomad_testkit.cluster.check import seen_in
from nomad_testkit.jobs.endings import Ending
from nomad_testkit.jobs.task_events import last_event
from nomad_testkit.jobs.task_runs import tasks_of

Json = dict[str, Any]

HOUR = 3600 * 10**9
LISTED = {"ID": "a", "Name": "web[0]", "TaskGroup": "web", "NodeID": "n", "NodeName": "clients-0"}
PREEMPTED = {"DesiredStatus": "evict", "ClientStatus": "complete", "PreemptedByAllocation": "0a1b2c3d-4e"}
MIGRATED = {"DesiredStatus": "stop", "ClientStatus": "complete", "DesiredDescription": "alloc is being migrated"}
LOST = {"DesiredStatus": "stop", "ClientStatus": "lost"}
FAILED = {"DesiredStatus": "run", "ClientStatus": "failed"}


def without_room(facts: Json, asked: int) -> JobState:
    """Return a job whose one allocation has ended, beside a client of 1000 MB that has 100 MB left."""
    metric = {
        "DimensionExhausted": {"memory": 1},
        "ResourcesExhausted": {"t": {"MemoryMB": asked}},
        "NodesEvaluated": 1,
    }
    client = {"ID": "m", "Name": "clients-1", "Datacenter": "dc1", "Left": {"memory": 100}}
    return JobState(
        "pending",
        (ParsedAllocation.parse(LISTED | facts),),
        (Evaluation("e", "complete", "", "", (PlacementFailure("web", metric),)),),
        clients=(client | {"NodeResources": {"Memory": {"MemoryMB": 1000}}},),
        counts={"web": 1},
    )


@pytest.mark.parametrize(
    ("facts", "asked", "cause"),
    [
        (PREEMPTED, 600, "was preempted by the allocation 0a1b2c3d"),
        (MIGRATED, 600, "was stopped by `nomad alloc stop` or a drain"),
        (LOST, 600, "was lost, since its client is down"),
        (MIGRATED, 2000, ""),  # as after a rollout to smaller instances
        (MIGRATED | {"NextAllocation": "b"}, 600, ""),
        (MIGRATED | {"DesiredDescription": "alloc is being updated due to job update"}, 600, ""),
    ],
)
def test_what_took_its_place_comes_before_a_lack_of_room(facts: Json, asked: int, cause: str) -> None:
    why = why_no_place(without_room(facts, asked))
    assert why.startswith(f"web[0] on clients-0 {cause}; group 'web'" if cause else "group 'web'")
    assert ("a larger instance type" in why) is (not cause)


def answers(cluster: RecordedCluster, part: str) -> list[Json]:
    """List the rows of each recorded answer whose path has some part."""
    by_hosts = [by_host for path, by_host in cluster.answers["nomad"].items() if part in path]
    return [row for by_host in by_hosts for answer in by_host.values() for row in answer["body"]]


@pytest.mark.parametrize(
    ("facts", "node", "cause"),
    [
        (PREEMPTED, {}, "was preempted by the job mesh of priority 80"),
        (MIGRATED, {"LastDrain": {"Status": "complete"}, "SchedulingEligibility": "ineligible"}, "was drained"),
        (MIGRATED, {"LastDrain": {"Status": "complete"}}, "was stopped by `nomad alloc stop`"),
    ],
)
def test_the_preemptor_and_the_drain_are_looked_up(facts: Json, node: Json, cause: str) -> None:
    cluster = recorded("web-running")
    cluster.with_answer("nomad", "/v1/allocation/0a1b2c3d-4e?stale=true", {"Job": {"ID": "mesh", "Priority": 80}})
    for row in answers(cluster, "/allocations"):
        row.update(facts)
    for row in answers(cluster, "/v1/nodes"):
        row.update(node)
    assert f"is complete, and {cause}" in seen_in(AllocationsRunning(cluster.job).verdict(cluster)).splitlines()[0]


@pytest.mark.parametrize(
    ("policy", "more", "outlook"),
    [
        ({"Attempts": 0}, {}, "its reschedule block allows no replacement (attempts = 0)"),
        ({"Attempts": 1, "Interval": HOUR}, {}, "it has used the 1 attempt in 1h of its reschedule block"),
        ({"Attempts": 2, "Interval": HOUR}, {}, "its reschedule block allows a replacement"),
        ({"Unlimited": True}, {"FollowupEvalID": "e"}, "Nomad replaces it at 2027-01-01T00:00:30 UTC"),
    ],
)
def test_a_failed_allocation_says_whether_it_is_replaced(policy: Json, more: Json, outlook: str) -> None:
    tracker = {"RescheduleTracker": {"Events": [{"RescheduleTime": 0}]}}
    delayed = Evaluation("e", "pending", "", "", (), wait_until="2027-01-01T00:00:30.5Z")
    alloc = ParsedAllocation.parse(LISTED | FAILED | tracker | more)
    state = JobState("dead", (alloc,), (delayed,) if more else (), rescheduling={"web": policy}, counts={"web": 1})
    assert seen_in(judge_state(state, "running")).endswith(outlook)
    successor = replace(alloc, id="b", status="pending", created=1)
    assert "has failed;" not in seen_in(judge_state(replace(state, allocations=(alloc, successor)), "running"))


def test_a_change_of_the_job_is_no_ending() -> None:
    assert Ending.of(MIGRATED | {"DesiredDescription": "alloc not needed due to job update"}) is None


def event(kind: str, seconds: int = 0, message: str = "", **details: str) -> Json:
    return {"Type": kind, "Time": seconds * 10**9, "DisplayMessage": message or kind, "Details": details}


KILLED = event("Terminated", 60, signal="9", exit_code="137")
GUESS = "(probably out of memory: killed at its memory limit)"


@pytest.mark.parametrize(
    ("signaling", "end", "said"),
    [
        (event("Signaling", 60, signal="SIGKILL"), KILLED, "(after SIGKILL was sent to it through Nomad)"),
        (event("Signaling", 60), KILLED, "(after a signal was sent to it through Nomad)"),
        (event("Signaling", 59, signal="SIGHUP"), KILLED, GUESS),
        (event("Signaling", 1), KILLED, GUESS),
        (event("Signaling", 60), event("Terminated", 60, oom_killed="true"), GUESS.replace("probably ", "")),
    ],
)
def test_a_signal_through_nomad_is_no_lack_of_memory(signaling: Json, end: Json, said: str) -> None:
    states = {"t": {"Events": [event("Started"), signaling, end]}}
    listed = LISTED | {"TaskStates": states, "JobVersion": 0, "CreateIndex": 1}
    group = {"Name": "web", "Tasks": [{"Name": "t"}]}
    [task] = tasks_of({"Type": "service", "Version": 0, "CreateIndex": 1, "TaskGroups": [group]}, [listed])
    assert last_event(listed, group).endswith(said)
    assert task.describe_end(task.runs[0]).endswith(said)


@pytest.mark.parametrize(("sent_at", "is_named"), [(59, True), (1, False)])
def test_any_signal_just_before_a_failure_is_named(sent_at: int, is_named: bool) -> None:
    events = [event("Started"), event("Signaling", sent_at, signal="SIGHUP"), event("Terminated", 60)]
    alloc = ParsedAllocation.parse(LISTED | FAILED | {"TaskStates": {"t": {"Failed": True, "Events": events}}})
    seen = seen_in(judge_state(JobState("dead", (alloc,), counts={"web": 1}), "running"))
    assert ("has failed after SIGHUP was sent to it through Nomad" in seen) is is_named


@pytest.mark.parametrize(
    ("first", "said"),
    [
        (event("Sibling Task Failed"), "task z: Terminated: Exit Code: 3"),
        (event("Leader Task Dead"), "task z: Terminated: Exit Code: 3"),
        (event("Killing", message="Template failed: no key"), "task a: Killing: Template failed: no key"),
        (event("Killing", message="its script failed") | {"FailsTask": True}, "task a: Killing: its script failed"),
    ],
)
def test_the_exit_of_a_task_that_nomad_has_stopped_is_no_cause(first: Json, said: str) -> None:
    stopped = [event("Started"), first, event("Killing"), KILLED]
    states = {"a": {"Events": stopped}, "z": {"Events": [event("Terminated", message="Exit Code: 3")]}}
    assert last_event({"TaskStates": states}, {}) == said


def deploying(provider: str, status: str = "running", restarts: int = 0) -> tuple[RecordedCluster, DeploymentSucceeds]:
    """Return a job whose allocations run, and whose one check gets a 404."""
    cluster = recorded("web-running")
    job = cluster.job
    for row in answers(cluster, "/deployments"):
        row["Status"] = status
    allocations = answers(cluster, "/allocations")
    for row in allocations:
        row["DeploymentStatus"] = None
        row["TaskStates"]["server"]["Restarts"] = restarts
        result = {"Check": "up", "Status": "failure", "StatusCode": 404}
        cluster.with_answer("nomad", f"/v1/client/allocation/{row['ID']}/checks", {"c": result})
        cluster.with_answer("nomad", f"/v1/node/{row['NodeID']}", {})
    in_consul = {"Name": "up", "Status": "critical", "Output": "HTTP 404 Not Found"}
    checks = {row["ID"]: in_consul | {"ServiceID": f"_nomad-task-{row['ID']}-web"} for row in allocations}
    job._host_of = lambda node: stub(**{"consul.get.return_value": checks})
    job.spec["TaskGroups"][0]["Services"] = [{"Name": "web", "Provider": provider, "Checks": [{"Name": "up"}]}]
    return cluster, DeploymentSucceeds(job)


@pytest.mark.parametrize("provider", ["nomad", "consul"])
@pytest.mark.parametrize(("status", "kind"), [("running", pending), ("failed", broken)])
def test_a_deployment_names_the_check_that_holds_it_up(provider: str, status: str, kind: Any) -> None:
    cluster, check = deploying(provider, status)
    verdict = check.verdict(cluster)
    assert verdict == kind(start=f"{check.job.id}.web[0] on ")
    assert seen_in(verdict).partition("; ")[0].endswith(": HTTP 404 Not Found")


def test_the_check_of_a_task_that_crashes_is_no_cause() -> None:
    cluster, check = deploying("nomad", restarts=1)
    assert "HTTP 404" not in seen_in(check.verdict(cluster))
