"""System and sysbatch jobs, against recorded answers: what counts, and which client is left out for what reason."""

from dataclasses import replace
from typing import Any

import pytest
from support.cases.verdicts import Saying, broken, pending
from support.fakes.recorded_cluster import RecordedCluster, recorded

from nomad_testkit.checks import AllocationsRunning, Ok, SameDrivers
from nomad_testkit.checks.job_state import job_state
from nomad_testkit.checks.scheduling import judge_state

Json = dict[str, Any]
LEFT_OUT = "is not on "


def body(cluster: RecordedCluster, part: str) -> Any:
    """Return the recorded response whose path contains a text, to be changed in place."""
    return next(by_host["*"]["body"] for path, by_host in cluster.answers["nomad"].items() if part in path)


def second_node(cluster: RecordedCluster) -> Any:
    return next(node for node in body(cluster, "/v1/nodes?stale") if node["Name"] == cluster.clients[1].instance_id)


def ok(*words: str) -> Saying:
    return Saying(Ok, words, "", "")


@pytest.mark.parametrize(
    ("name", "kind", "words"),
    [
        ("no-datacenter", broken, ["no nodes in datacenters [far]; the ready clients are in [dc1]"]),
        ("failed", pending, ["1 of 2 allocations", "on SECOND is failed", "Nomad does not reschedule"]),
        ("replaced", ok, ["2 allocations", "on SECOND is running, replaced once after a failure"]),
        ("stalled", broken, ["1 of version 2 still run, on SECOND; no deployment or evaluation is left"]),
        ("exhausted", broken, ["20 MHz asked for, at most 1 MHz available on a client: SECOND has 1 MHz"]),
        ("dead-docker", pending, ["is not on SECOND: its driver 'docker' is not healthy (Failed to connect to docker"]),
        ("constrained", ok, ["1 allocations"]),
    ],
)
def test_recorded_jobs(name: str, kind: Any, words: list[str]) -> None:
    cluster = recorded(f"system-{name}")
    expected = [text.replace("SECOND", cluster.clients[1].instance_id) for text in words]
    assert AllocationsRunning(cluster.job).verdict(cluster) == kind(*expected)


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        ({"Status": "down"}, ok("1 allocations")),
        ({"Drain": True}, ok("1 allocations", LEFT_OUT, "it is draining")),
        ({"SchedulingEligibility": "ineligible"}, ok("1 allocations", LEFT_OUT, "it is ineligible")),
    ],
)
def test_a_failure_on_a_client_that_is_out_of_use_does_not_count(change: Json, expected: Saying) -> None:
    cluster = recorded("system-failed")
    second_node(cluster).update(change)
    assert AllocationsRunning(cluster.job).verdict(cluster) == expected


def test_a_replacement_that_has_just_started_does_not_count_yet() -> None:
    cluster = recorded("system-replaced")
    state = job_state(cluster.job.nomad, cluster.job.id, stale=True)
    started = max(alloc.started_at for alloc in state.allocations)
    assert judge_state(replace(state, asked_at=started + 1), "running") == pending("1 of 2 allocations")


@pytest.mark.parametrize("change", [{"NodeClass": "windows"}, {"Address": "10.0.0.9", "Name": "of another group"}])
@pytest.mark.parametrize(("detected", "kind"), [(False, ok), (True, pending)])
def test_another_kind_of_client_may_lack_the_driver_but_not_have_it_broken(
    change: Json, detected: bool, kind: Any
) -> None:
    cluster = recorded("system-dead-docker")
    node = second_node(cluster)
    node["Drivers"]["docker"]["Detected"] = detected
    node.update(change)
    assert AllocationsRunning(cluster.job).verdict(cluster) == kind(LEFT_OUT, "its driver 'docker'")


@pytest.mark.parametrize(
    ("metric", "expected"),
    [
        (None, pending(LEFT_OUT, "it fits, but Nomad has placed nothing there")),
        ({"ConstraintFiltered": {"missing network": 1}}, pending(LEFT_OUT, "missing network")),
        ({"ConstraintFiltered": {"${attr.consul.version} semver >= 1.8.0": 1}}, pending(LEFT_OUT, "consul.version")),
        ({"ConstraintFiltered": {"missing devices": 1}}, ok(LEFT_OUT, "missing devices")),
        ({"DimensionExhausted": {"disk": 1}}, pending(LEFT_OUT, "dimension 'disk' exhausted")),
    ],
)
def test_the_scheduler_is_asked_about_a_client_with_the_driver(metric: Json | None, expected: Saying) -> None:
    cluster = recorded("system-dead-docker")
    second_node(cluster)["Drivers"]["docker"]["Healthy"] = True
    failed = metric and {"g": {"NodesEvaluated": 2, **metric}}
    cluster.with_answer("nomad", f"/v1/job/{cluster.job.id}-probe/plan", {"FailedTGAllocs": failed})
    assert AllocationsRunning(cluster.job).verdict(cluster) == expected


def test_one_broken_client_is_found_among_many_that_a_constraint_excludes() -> None:
    cluster = recorded("system-constrained")
    dead = second_node(cluster)
    body(cluster, "/v1/nodes?stale").extend(dead | {"ID": f"id-{n}", "Name": f"other-{n}"} for n in range(60))
    plans = []

    def plan(job: Json) -> Json:
        plans.append(job)
        meets = dead["ID"] in job["Constraints"][0]["RTarget"]
        return {"FailedTGAllocs": {"one": {"ConstraintFiltered": {"missing drivers": 1} if meets else {}}}}

    cluster.servers[0].nomad.plan = plan  # type: ignore[method-assign,assignment]
    verdict = AllocationsRunning(cluster.job).verdict(cluster)
    assert verdict == pending(f"{LEFT_OUT}{dead['Name']}")
    assert ("other-" in str(verdict), len(plans) < 15) == (False, True)


def test_a_sysbatch_job_is_not_expected_on_a_client_that_joined_later() -> None:
    cluster = recorded("system-dead-docker")
    job = body(cluster, f"{cluster.job.id}?")
    job["Type"] = "sysbatch"
    assert len(job_state(cluster.job.nomad, job["ID"], stale=True).left_out) == 1
    second_node(cluster)["CreateIndex"] = job["JobModifyIndex"] + 1
    assert job_state(cluster.job.nomad, job["ID"], stale=True).left_out == ()


def test_an_earlier_lack_of_room_does_not_count() -> None:
    cluster = recorded("system-replaced")
    oldest = min(body(cluster, "/evaluations"), key=lambda evaluation: evaluation["ModifyIndex"])
    oldest["FailedTGAllocs"] = {"one": {"DimensionExhausted": {"cpu": 1}}}
    assert AllocationsRunning(cluster.job).verdict(cluster) == ok("2 allocations")


def test_an_update_has_not_stalled_while_anything_may_finish_it() -> None:
    cluster = recorded("system-stalled")
    state = job_state(cluster.job.nomad, cluster.job.id, stale=True)
    for change in (
        {"in_flux": True},
        {"evaluations": (replace(state.evaluations[0], status="pending"),)},
        {"deployments": (replace(state.deployments[0], status="running", version=state.version),)},
        {"clients": tuple({**client, "Drain": True} for client in state.clients)},
    ):
        assert judge_state(replace(state, **change), "running") == pending(), change


def test_clients_of_one_group_and_ami_have_the_same_drivers() -> None:
    cluster = recorded("system-dead-docker")
    check, second = SameDrivers(), cluster.clients[1]
    dead = "only 1 of 2 hosts of clients have a healthy driver docker", second.instance_id, "Failed to connect"
    assert check.verdict(cluster) == pending(*dead)
    second.instance = replace(second.instance, image_id="ami-without-docker")
    assert check.verdict(cluster) == ok("2 clients")
