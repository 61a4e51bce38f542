"""Checks of jobs against recorded answers: running and spread, completed, failed, and four that cannot be placed."""

from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Any

import pytest
from support.cases.verdicts import broken, everyone, first, pending
from support.fakes.recorded_cluster import recorded

from nomad_testkit.checks import AllocationsRunning, BatchCompleted, Check, Spread
from nomad_testkit.checks.allocations import ParsedAllocation, will_replace
from nomad_testkit.checks.evaluations import Evaluation, PlacementFailure
from nomad_testkit.checks.placement import why_not_placed, why_unplaced
from nomad_testkit.checks.scheduling import JobState, JobView, judge_state
from nomad_testkit.jobs.demands import Client, Needs
from nomad_testkit.jobs.job import Job
from nomad_testkit.wait import Broken, Ok, Pending

# -- running


def view_of(name: str) -> tuple[AllocationsRunning, JobView, JobState]:
    """Observe a recorded job; with the state that the first server has of it."""
    cluster = recorded(name)
    check = AllocationsRunning(cluster.job)
    view = check.observe(cluster)
    return check, view, view.answers[0].value


def test_what_keeps_a_job_from_running_is_named() -> None:
    check, view, state = view_of("web-running")
    *others, last = state.allocations
    building = replace(last, status="pending", event="task server: Task Setup: Building")
    renamed = replace(last, id="another")
    dead = {"status": "dead", "allocations": ()}
    for answers, verdict in (
        (everyone(view.answers, allocations=(*others, building)), pending("5 of 6 allocations", "Setup: Building")),
        (first(view.answers, allocations=(*others, renamed)), pending("the servers disagree on which allocations of ")),
        (everyone(view.answers, **dead), broken("is dead: 0 of 6 allocations of group 'web' run")),
        (first(view.answers, **dead), pending("is dead: 0 of 6 allocations")),  # it lags, others still see them come
        (everyone(view.answers, launches="periodic"), broken("is periodic: ")),
        (everyone(view.answers, version=1, deployments=()), pending("0 of 6 allocations", "6 of version 0 still run")),
    ):
        assert check.judge(replace(view, answers=answers)) == verdict


def states(**tasks: str) -> dict[str, Any]:
    return {name: {"State": state.split()[0], "Failed": "failed" in state} for name, state in tasks.items()}


RUNNING: dict[str, Any] = {
    "ID": "a",
    "Name": "x[0]",
    "TaskGroup": "web",
    "NodeID": "n",
    "DesiredStatus": "run",
    "ClientStatus": "running",
}
GROUP = {
    "Name": "web",
    "Tasks": [
        {"Name": "server"},
        {"Name": "proxy", "Lifecycle": {"Hook": "prestart", "Sidecar": True}},
        {"Name": "migrate", "Lifecycle": {"Hook": "prestart", "Sidecar": False}},
        {"Name": "tidy", "Lifecycle": {"Hook": "poststop"}},
    ],
}


@pytest.mark.parametrize(
    ("tasks", "idle"),
    [
        ({"server": "running", "proxy": "running", "migrate": "dead", "tidy": "pending"}, ()),
        ({"server": "running", "proxy": "pending"}, ("its main task proxy is pending",)),  # between two restarts
        ({"server": "dead", "proxy": "running"}, ("its main task server is dead",)),
        ({"server": "running", "migrate": "dead failed"}, ("its prestart task migrate has failed",)),
        ({"server": "pending", "migrate": "running"}, ("its prestart task migrate is", "its main task server is")),
    ],
)
def test_the_tasks_that_should_run_and_do_not(tasks: dict[str, str], idle: tuple[str, ...]) -> None:
    alloc = ParsedAllocation.parse(RUNNING | {"TaskStates": states(**tasks)}, GROUP)
    assert [text[: len(start)] for text, start in zip(alloc.idle, idle, strict=True)] == list(idle)


def test_a_main_task_of_a_batch_job_may_end_before_the_others() -> None:
    facts = RUNNING | {"TaskStates": states(server="dead", proxy="running")}
    assert ParsedAllocation.parse(facts, GROUP).idle == ("its main task server is dead",)
    assert ParsedAllocation.parse(facts, GROUP, finite=True).idle == ()


def test_an_allocation_with_an_idle_task_does_not_run() -> None:
    check, view, state = view_of("web-running")
    half = replace(state.allocations[0], idle=("its main task proxy is pending",), event="task proxy: Restarting")
    answers = everyone(view.answers, allocations=(half, *state.allocations[1:]))
    seen = "is running, but its main task proxy is pending: task proxy: Restarting"
    assert check.judge(replace(view, answers=answers)) == pending("5 of 6 allocations", seen)


def test_allocations_of_a_purged_job_with_the_same_id_do_not_count() -> None:
    cluster = recorded("web-running")
    (path,) = (one for one in cluster.answers["nomad"] if "/allocations?" in one)
    facts = next(iter(cluster.answers["nomad"][path].values()))["body"]
    cluster.with_answer("nomad", path, [{**one, "CreateIndex": 2} for one in facts[:2]] + facts[2:])
    assert AllocationsRunning(cluster.job).verdict(cluster) == pending("4 of 6 allocations")


def test_a_fresh_replacement_is_as_suspect_as_a_fresh_restart_and_told_once_it_is_steady() -> None:
    check, view, state = view_of("web-running")
    *others, last = state.allocations
    replaced = replace(last, replaced_at=(1, 2), started_at=state.asked_at - 1)
    fresh = replace(view, answers=everyone(view.answers, allocations=(*others, replaced)))
    assert check.judge(fresh) == pending("5 of 6 allocations", "replaced 2 times after a failure")
    steady = replace(view, answers=everyone(fresh.answers, asked_at=state.asked_at + 60))
    verdict = check.judge(steady)
    assert isinstance(verdict, Ok)
    assert verdict.value.endswith(f"{last.name} on {last.node} is running, replaced 2 times after a failure")


@pytest.mark.parametrize(
    ("counts", "seen"),
    [({"web": 7}, "6 of 7 allocations"), ({"web": 6, "new": 1}, "0 of 1 allocations of group 'new'")],
)
def test_the_counts_are_those_of_the_current_version(counts: dict[str, int], seen: str) -> None:
    check, view, state = view_of("web-running")
    assert state.counts == {"web": 6}
    assert check.judge(replace(view, answers=everyone(view.answers, counts=counts))) == pending(seen)


def test_a_count_that_somebody_changed_is_the_one_that_counts() -> None:
    cluster = recorded("web-running")
    spec = cluster.job.spec
    submitted = Job(cluster.job.nomad, {**spec, "TaskGroups": [{**spec["TaskGroups"][0], "Count": 2}]})
    assert AllocationsRunning(submitted).verdict(cluster) != Ok("")
    event = {"Count": 6, "Time": 1795592745466772449, "Error": False, "Message": "scaling up because of the load"}
    older = {"Count": 6, "Time": 1, "Error": False, "Message": "by hand"}
    path = f"/v1/job/{submitted.id}/scale?stale=true"
    cluster.with_answer("nomad", path, {"TaskGroups": {"web": {"Events": [event, older]}}})
    scaled = "group 'web' was scaled to 6 at 07:45:45 UTC: scaling up because of the load"
    assert AllocationsRunning(submitted).verdict(cluster) == Ok(f"6 allocations of {submitted.id} run; {scaled}")


# -- placement

ZONE = "platform.aws.placement.availability-zone"


@pytest.mark.parametrize(
    ("name", "reason"),
    [
        ("memory", "dimension 'memory' exhausted on 3 nodes: 1048576 MB asked for"),
        ("constraint", "constraint '${attr.kernel.name} = windows' filtered 3 nodes"),
        ("missing-attr", f"constraint '${{{ZONE}}} = us-east-1a' filtered 3 nodes (did you mean ${{attr.{ZONE}}}?)"),
        ("datacenter", "no nodes in datacenters [dc1]; the ready clients are in [us-east-1a, us-east-1b, us-east-1c]"),
    ],
)
@pytest.mark.parametrize("kind", ["running", "spread", "completed"])
def test_a_job_that_cannot_be_placed_is_broken_with_nomads_reason(name: str, reason: str, kind: str) -> None:
    cluster = replace(recorded(f"unplaceable-{name}"), clients=())  # whose processes were not recorded
    job = cluster.job
    checks: dict[str, Check[Any]] = {
        "running": AllocationsRunning(job),
        "spread": Spread(job, clients=3),
        "completed": BatchCompleted(job),
    }
    assert checks[kind].verdict(cluster) == Broken(f"{job.id} cannot be placed: group 'group': {reason}")


def test_what_is_exhausted_says_how_much_is_asked_for_and_available() -> None:
    cluster = replace(recorded("unplaceable-memory"), clients=())
    nodes = cluster.answers["nomad"]["/v1/nodes?stale=true"]["*"]["body"]
    own = {"NodeResources": {"Memory": {"MemoryMB": 4000}}, "ReservedResources": {"Memory": {"MemoryMB": 500}}}
    allocations = [
        {
            "NodeID": node["ID"],
            "ClientStatus": status,
            "AllocatedResources": {"Tasks": {"web": {"Memory": {"MemoryMB": 600}}, "proxy": {}}},
        }
        for node in nodes
        for status in ("running", "complete")
    ]
    cluster.with_answer("nomad", "/v1/nodes?resources=true&stale=true", [node | own for node in nodes])
    cluster.with_answer("nomad", "/v1/allocations?resources=true&namespace=%2A", allocations)
    assert AllocationsRunning(cluster.job).verdict(cluster) == broken(
        "dimension 'memory' exhausted on 3 nodes: 1048576 MB asked for, at most 2900 MB available on a client"
    )


def test_shortage_is_of_one_allocation_and_of_clients_that_the_scheduler_uses() -> None:
    metric = {
        "DimensionExhausted": {"memory": 2},
        "CoalescedFailures": 2,
        "ResourcesExhausted": {"web": {"MemoryMB": 6000}},
    }
    client = {"Name": "small", "Datacenter": "dc1", "Left": {"memory": 1800}}
    drained = {"Name": "old", "Datacenter": "dc1", "Left": {"memory": 4000}, "Drain": True}
    pooled = {"Datacenter": "dc1", "Left": {"memory": 4000}, "NodePool": "gpu"}
    assert why_unplaced(PlacementFailure("web", metric), Needs("web"), [client, drained, pooled]) == (
        "group 'web' (and 2 more allocations): dimension 'memory' exhausted on 2 nodes: "
        "2000 MB asked for, at most 1800 MB available on a client: small has 1800 MB (a larger instance type has more; "
        "on the embedded target, --nomad-unlimited lifts the limits); old is draining"
    )


def evaluation(status: str = "complete", blocked_by: str = "", *, failed: bool = True) -> Evaluation:
    metric = {"NodesAvailable": {"a": 3}, "DimensionExhausted": {"cpu": 3}, "CoalescedFailures": 1}
    failure = PlacementFailure("web", metric)
    return Evaluation("0123456789", status, "", blocked_by, (failure,) if failed else ())


def test_a_failure_no_longer_counts_once_the_blocked_evaluation_has_found_room() -> None:
    unblocked = Evaluation("b", "complete", "", "", ())
    blocked = replace(unblocked, status="blocked")
    assert why_not_placed([evaluation(blocked_by="b"), unblocked], {}, ()) is None
    assert why_not_placed([evaluation(blocked_by="b"), blocked], {}, ()) == (
        "group 'web' (and 1 more allocations): dimension 'cpu' exhausted on 3 nodes"
    )


@pytest.mark.parametrize("growth", [None, "", "clients has 2 hosts, and may grow to 6"])
def test_a_job_waits_for_room_while_clients_may_come(growth: str | None) -> None:
    cluster = replace(recorded("unplaceable-memory"), clients=())
    if growth is not None:
        object.__setattr__(cluster, "growth", lambda: growth)
    room = "dimension 'memory' exhausted on 3 nodes"
    verdict = AllocationsRunning(cluster.job).verdict(cluster)
    assert verdict == (pending("waits for room: ", room, growth) if growth else broken("cannot be placed", room))
    for check in (AllocationsRunning(cluster.job, autoscaled=True), BatchCompleted(cluster.job, autoscaled=True)):
        assert check.verdict(cluster) == pending(room, "an autoscaler may add clients")


def test_nodes_that_a_constraint_keeps_from_a_system_job_are_no_failure() -> None:
    filtered = PlacementFailure("web", {"NodesAvailable": {"a": 3}, "ConstraintFiltered": {"${meta.rack} = r1": 2}})
    full = PlacementFailure("web", {"NodesAvailable": {"a": 3}, "DimensionExhausted": {"memory": 1}})
    for failure, settled, told in ((filtered, ["web"], False), (filtered, [], True), (full, ["web"], True)):
        made = Evaluation("0123456789", "complete", "", "", (failure,))
        assert bool(why_not_placed([made], {}, (), settled)) is told


def test_an_evaluation_that_failed_gives_its_description_and_a_pending_one_nothing() -> None:
    failed = replace(evaluation("failed", failed=False), description="maximum attempts reached (5)")
    assert why_not_placed([failed], {}, ()) == "evaluation 01234567 failed: maximum attempts reached (5)"
    assert why_not_placed([evaluation("pending")], {}, ()) is None


IN_A, IN_B = {"Name": "a", "Datacenter": "us-a"}, {"Datacenter": "us-b"}


@pytest.mark.parametrize(
    ("needs", "clients", "reason"),
    [
        (Needs("web", ("us-a",)), (), "no nodes in datacenters [us-a]; no client is ready"),
        (Needs("web", ("dc1",)), (IN_A, IN_B), "no nodes in datacenters [dc1]; the ready clients are in [us-a, us-b]"),
        (Needs("web", ("us-*",), "gpu"), (IN_A,), "no nodes in node pool 'gpu'; the ready clients are in [default]"),
        (Needs("web", ("us-?",)), (IN_A | {"SchedulingEligibility": "ineligible"},), "1 node ready, but none eligible"),
        (Needs("web", ("us-a",), "all"), (IN_A,), "0 nodes evaluated, 0 filtered, 0 exhausted"),
    ],
)
def test_why_no_node_came_into_question(needs: Needs, clients: tuple[Client, ...], reason: str) -> None:
    failure = PlacementFailure("web", {"NodesEvaluated": 0, "NodesFiltered": 0, "NodesExhausted": 0})
    assert why_unplaced(failure, needs, clients).startswith(f"group 'web': {reason}")


@pytest.mark.parametrize(
    ("name", "reason"),
    [
        ("docker", "no ready client has a healthy driver 'docker' (Failed to connect to docker daemon)"),
        ("cni", "network mode 'cni/mine' is not on 1 node: it needs a CNI configuration of that name"),
        ("bridge", "network mode 'bridge' is not on 1 node: it needs the kernel module bridge"),
        ("volume", "host volumes 'disk' are not on 1 node"),
        ("class", "group 'two': no ready client meets ${meta.rack} = r1; no ready client meets ${attr.nomad.version} "),
    ],
)
def test_a_filter_that_names_no_constraint_is_told_by_what_the_job_asks_for(name: str, reason: str) -> None:
    cluster = recorded(f"unplaceable-{name}")
    if name == "class":
        answers = {"${meta.rack}": True, "${attr.kernel.name}": False, "${attr.nomad.version}": True}
        cluster.servers[0].nomad.plan = plans(answers)  # type: ignore[method-assign]
    verdict = AllocationsRunning(cluster.job).verdict(cluster)
    assert verdict == broken(reason)
    for wrong in ("computed class", "missing ", "datacenter", "kernel.name"):
        assert wrong not in str(verdict)


@pytest.mark.parametrize("answers", [True, False])
def test_constraints_that_are_met_only_one_by_one_are_all_named(answers: bool) -> None:
    cluster = recorded("unplaceable-class")
    if answers:  # else Nomad refuses to plan, as without a leader
        nothing = dict.fromkeys(("${meta.rack}", "${attr.kernel.name}", "${attr.nomad.version}"), False)
        cluster.servers[0].nomad.plan = plans(nothing)  # type: ignore[method-assign]
    every = "${meta.rack} = r1, ${attr.kernel.name} = linux, ${attr.nomad.version} semver >= 99.0.0, driver 'raw_exec'"
    assert AllocationsRunning(cluster.job).verdict(cluster) == broken(f"no ready client meets all of: {every}")


def plans(filters: Mapping[str, bool]) -> Callable[..., dict[str, Any]]:
    """Answer as the scheduler would for jobs that ask for nothing but one constraint."""

    def plan(job: Mapping[str, Any], **_: Any) -> dict[str, Any]:
        (group,) = job["TaskGroups"]
        (constraint,) = group["Constraints"]
        failed = {group["Name"]: {"ConstraintFiltered": {"x": 1}}} if filters[constraint["LTarget"]] else None
        return {"FailedTGAllocs": failed}

    return plan


# -- what may still come, and what cannot


@pytest.mark.parametrize("name", ["job-reschedule-gap", "job-reschedule-delayed", "batch-reschedule-delayed"])
def test_a_job_that_nomad_will_reschedule_is_not_dead(name: str) -> None:
    cluster = recorded(name)
    check = BatchCompleted(cluster.job) if name.startswith("batch") else AllocationsRunning(cluster.job)
    verdict = check.verdict(cluster)
    assert verdict == pending("Exit Code: 3")
    assert ("delayed until" in str(verdict)) == ("delayed" in name)


def test_a_dead_job_waits_for_nothing_but_what_nomad_will_do() -> None:
    """Each of a running deployment, an evaluation and an allocation that is due keeps it alive, and only these."""
    check, view, gap = view_of("job-reschedule-gap")
    assert gap.status == "dead"
    assert gap.deployments
    over = replace(gap, deployments=(), rescheduling={})
    delayed = replace(gap.evaluations[0], status="pending", wait_until="2026-01-01T00:00:00Z")
    for state, verdict in (
        (over, broken()),
        (replace(over, deployments=gap.deployments), pending()),
        (replace(over, evaluations=(*gap.evaluations, delayed)), pending()),
        (replace(over, rescheduling=gap.rescheduling), pending()),
    ):
        assert check.judge(replace(view, answers=everyone(view.answers, state))) == verdict


HOUR = 3600 * 10**9


@pytest.mark.parametrize(
    ("policy", "replaced_at", "replaces"),
    [
        ({"Unlimited": True}, (), True),
        ({"Attempts": 0, "Interval": HOUR}, (), False),
        ({"Attempts": 1, "Interval": HOUR}, (), True),
        ({"Attempts": 1, "Interval": HOUR}, (9 * HOUR + 1,), False),
        ({"Attempts": 1, "Interval": HOUR}, (9 * HOUR,), True),
        ({"Attempts": 2, "Interval": HOUR}, (9 * HOUR + 1, 10 * HOUR - 1), False),
    ],
)
def test_a_policy_decides_what_is_replaced(
    policy: dict[str, Any], replaced_at: tuple[int, ...], replaces: bool
) -> None:
    failed = ParsedAllocation("a", "x[0]", "x", "n", "run", "failed", "", changed_at=10 * HOUR, replaced_at=replaced_at)
    assert will_replace(failed, policy) is replaces
    assert not will_replace(replace(failed, status="complete"), policy)
    assert not will_replace(replace(failed, desired="stop"), policy)


@pytest.mark.parametrize(
    ("name", "reason"),
    [
        ("job-canary", "awaits promotion of its canaries (1 of group 'one')"),
        ("job-paused", "is paused"),
        ("job-reverted", "deployment failed, reverted to version 0"),
        ("job-progress-deadline", "'Failed due to progress deadline'"),
        ("job-hook-failed", "Task hook failed: template: template source path escapes alloc directory"),
    ],
)
def test_a_deployment_that_only_a_person_can_help_is_broken_at_once(name: str, reason: str) -> None:
    cluster = recorded(name)
    job = Job(cluster.job.nomad, {**cluster.job.spec, "JobModifyIndex": 0})  # as it was submitted, not as Nomad has it
    assert AllocationsRunning(job).verdict(cluster) == broken(reason)


def test_a_revert_is_told_even_if_the_job_was_read_just_before_it() -> None:
    check, view, state = view_of("job-reverted")
    before = replace(view, version=state.version - 1, answers=everyone(view.answers, version=state.version - 1))
    assert check.judge(before) == broken("deployment failed, reverted to version 0")


def test_the_version_that_a_job_was_reverted_to_may_be_asked_for() -> None:
    cluster = recorded("job-reverted")
    assert AllocationsRunning(cluster.job).verdict(cluster) == Ok(f"1 allocations of {cluster.job.id} run")


def test_a_failed_artifact_is_told_while_nomad_tries_again() -> None:
    cluster = recorded("job-artifact-failed")
    verdict = AllocationsRunning(cluster.job).verdict(cluster)
    assert verdict == pending("Failed Artifact Download", "http://127.0.0.1:9/missing")


def test_a_system_job_waits_for_the_scheduler_and_counts_what_it_placed() -> None:
    _, _, state = view_of("web-running")
    fewer = replace(state, allocations=state.allocations[:2])
    unseen = replace(fewer, evaluations=(replace(state.evaluations[0], status="pending"),))
    for placed, verdict in (
        (fewer, Ok("")),
        (unseen, Pending("the scheduler has not looked at it yet")),
        (replace(state, allocations=()), Pending("0 of 1 allocations of group 'web' run")),
    ):
        assert judge_state(replace(placed, everywhere=True), "running") == verdict


def test_a_batch_job_without_allocations_is_no_completed_one() -> None:
    cluster = recorded("batch-complete")
    check = BatchCompleted(cluster.job)
    view = check.observe(cluster)
    nothing = replace(view, answers=everyone(view.answers, allocations=(), counts={"batch": 0}))
    assert check.judge(nothing) == broken("asks for no allocations")


def events(*types: str, failed: bool = True, state: str = "dead") -> dict[str, Any]:
    return {"Failed": failed, "State": state, "Events": [{"Type": one, "DisplayMessage": f"of {one}"} for one in types]}


DRIVER = "task a: Driver Failure: of Driver Failure"
HOOK, UNHEALTHY, SIGNALED = "Task hook failed", "Plugin became unhealthy", "Restart Signaled"


@pytest.mark.parametrize(
    ("states", "event"),
    [
        ({"a": events("Received", HOOK, "Not Restarting")}, f"task a: {HOOK}: of {HOOK}"),
        ({"a": events("Driver Failure"), "b": events("Sibling Task Failed")}, DRIVER),
        ({"a": events("Driver Failure"), "b": events("Received", failed=False, state="pending")}, DRIVER),
        ({"a": events(UNHEALTHY, "Killing")}, f"task a: {UNHEALTHY}: of {UNHEALTHY}"),
        # A failing check or a template ends a task again and again; later the task crashes.
        ({"a": events(SIGNALED, "Terminated", "Restarting")}, f"task a: {SIGNALED}: of {SIGNALED}"),
        ({"a": events(SIGNALED, "Terminated", "Terminated")}, "task a: Terminated: of Terminated"),
        ({"a": {"Failed": True, "State": "dead", "Events": None}}, "Failed tasks"),
        (None, "Failed tasks"),
    ],
)
def test_the_event_that_tells_most_is_shown(states: object, event: str) -> None:
    facts = {"ID": "a", "Name": "x[0]", "TaskGroup": "x", "NodeID": "n-1", "DesiredStatus": "run"}
    failed = {"ClientStatus": "failed", "ClientDescription": "Failed tasks", "TaskStates": states}
    alloc = ParsedAllocation.parse({**facts, **failed})
    assert alloc.event == event
    assert str(alloc) == f"x[0] on n-1 is failed: {event}"


# -- spread


def test_too_few_clients_strange_ones_and_missing_processes_are_told() -> None:
    cluster = recorded("web-running")
    check = Spread(cluster.job, clients=3)
    view = check.observe(cluster)
    allocations = view.answers[0].value.allocations
    packed = tuple(replace(alloc, node="i-0c000000000000002") for alloc in allocations)
    on_one = replace(view, answers=everyone(view.answers, allocations=packed))
    assert check.judge(on_one) == Pending(f"{cluster.job.id} runs on 1 clients: i-0c000000000000002")
    assert view.processes is not None
    assert check.judge(replace(view, processes=view.processes[1:])) == pending("which is no client of this cluster")
    place = view.processes[0].host
    missing = [one for one in allocations if one.node == place.instance_id]
    assert missing
    assert check.judge(replace(view, processes=first(view.processes, frozenset()))) == Pending(
        "; ".join(f"{place} has no process of {one.name} ({one.id[:8]})" for one in missing)
    )


# -- batch


def test_what_nomad_stopped_before_its_end_is_not_complete() -> None:
    cluster = recorded("batch-complete")
    check = BatchCompleted(cluster.job)
    view = check.observe(cluster)
    first_one, *others = view.answers[0].value.allocations
    drained = replace(first_one, desired="stop")
    moved = replace(first_one, id="another", status="running")
    state = everyone(view.answers, status="running", allocations=(drained, moved, *others))
    verdict = check.judge(replace(view, answers=state))
    assert verdict == pending("1 of 2 allocations", "is complete, stopped by Nomad", "is running")


def test_a_batch_job_whose_task_failed_is_broken_with_its_exit_code() -> None:
    cluster = recorded("batch-failed")
    verdict = BatchCompleted(cluster.job).verdict(cluster)
    assert verdict == broken("0 of 1 allocations", "is failed: task echo: Terminated: Exit Code: 1\n", "(attempts = 0)")


@pytest.mark.parametrize("agents", [("consul", "nomad"), ("nomad",)])
def test_a_job_waits_for_clients_to_find_consul_if_there_is_one(agents: tuple[str, ...]) -> None:
    cluster = recorded("unplaceable-constraint")
    for path, by_host in cluster.answers["nomad"].items():
        for evaluation in (one for answer in by_host.values() if "/evaluations" in path for one in answer["body"]):
            for metric in (evaluation["FailedTGAllocs"] or {}).values():
                metric["ConstraintFiltered"] = {"${attr.consul.version} semver >= 1.8.0": 2}
    object.__setattr__(cluster, "agents", agents)
    expected = (
        pending("find their Consul agent") if "consul" in agents else broken("cannot be placed", "consul.version")
    )
    assert AllocationsRunning(cluster.job).verdict(cluster) == expected


@pytest.mark.parametrize(
    ("dimension", "expected"),
    [
        ("network: port collision", pending("waits for an allocation to stop")),
        ("network: reserved port collision http=80", broken("cannot be placed")),
    ],
)
def test_a_job_waits_while_the_ports_of_other_allocations_collide(dimension: str, expected: object) -> None:
    cluster = recorded("unplaceable-constraint")
    for path, by_host in cluster.answers["nomad"].items():
        for evaluation in (one for answer in by_host.values() if "/evaluations" in path for one in answer["body"]):
            for metric in (evaluation["FailedTGAllocs"] or {}).values():
                metric["DimensionExhausted"] = {dimension: 1}
    assert AllocationsRunning(cluster.job).verdict(cluster) == expected


def ended(*kinds: str, code: int = 0) -> dict[str, Any]:
    listed = [{"Type": kind, "DisplayMessage": kind, "Details": {"exit_code": str(code)}} for kind in kinds]
    return {"State": "dead", "Events": listed}


@pytest.mark.parametrize(
    ("main", "why"),
    [
        (ended("Started", "Terminated"), ""),
        (ended("Started", "Restart Signaled", "Terminated", "Started", "Signaling", "Terminated"), ""),
        (ended("Started", "Killing", "Terminated", "Killed"), "was stopped by Nomad (Killing)"),
        (ended("Started", "Terminated", code=130), "has failed (Terminated)"),
        (ended("Received", "Killing"), "has not run"),
    ],
)
@pytest.mark.parametrize("other", [{"Lifecycle": {"Hook": "prestart", "Sidecar": True}}, {}])
def test_only_main_tasks_that_exit_by_themselves_complete(
    main: dict[str, Any], why: str, other: dict[str, Any]
) -> None:
    group = {"Tasks": [{"Name": "main", "Leader": not other}, {"Name": "other", **other}]}
    tasks = {"main": main, "other": ended("Started", "Killing", "Terminated", code=130)}
    parsed = ParsedAllocation.parse(RUNNING | {"ClientStatus": "complete", "TaskStates": tasks}, group, finite=True)
    assert (parsed.complete, why in str(parsed)) == (not why, True)
