"""Which instances of a service are evidence; tests/shared_clusters/test_changes_and_checks.py has real ones."""

from dataclasses import dataclass
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest
from verdicts import broken, pending

from nomad_testkit.checks import Check, Ok, Pending, require
from nomad_testkit.checks.own_instances import OwnInstances
from nomad_testkit.checks.service_health import CheckResult, ServiceInstance
from nomad_testkit.cluster.check import Settling
from nomad_testkit.errors import AgentApiError, CheckFailed
from nomad_testkit.jobs.job import Job
from nomad_testkit.jobs.own_jobs import OwnJobs

CHANGE = 50
"""The index of version 1."""


class World:
    """The job `shop` at version 1, whose health check takes up to 12 s to fail."""

    def __init__(self) -> None:
        self.now = 0.0
        self.check: dict[str, Any] = {"Interval": 10e9, "Timeout": 2e9}
        self.service = {"Name": "Web", "Checks": [self.check]}
        group = {"Name": "g", "Count": 1, "Services": [self.service], "Tasks": [{"Name": "t"}]}
        spec = {"ID": "shop", "Type": "service", "Version": 1, "JobModifyIndex": CHANGE, "TaskGroups": [group]}
        self.nomad = Mock()
        self.nomad.in_namespace.return_value, self.nomad.job.return_value = self.nomad, spec
        self.nomad.job_evaluations.return_value = self.nomad.job_deployments.return_value = []
        self.nomad.job_allocations.return_value = self.allocations = list[dict[str, Any]]()
        self.job = Job(self.nomad, spec)
        self.cluster: Any = SimpleNamespace(_own_jobs=OwnJobs())
        self.cluster._own_jobs.submitted.append(self.job)

    def update(self) -> None:
        self.job._changes.note_version(CHANGE, ["web"])

    def add(self, name: str, **facts: Any) -> dict[str, Any]:
        allocation = {"ID": name, "Name": name, "TaskGroup": "g", "NodeID": "n", "CreateIndex": 60, "JobVersion": 1}
        tasks = {"t": {"State": "running", "StartedAt": "2027-01-01T00:00:00Z"}}
        self.allocations.append(allocation | {"DesiredStatus": "run", "ClientStatus": "running", "TaskStates": tasks})
        self.allocations[-1].update(facts)
        return self.allocations[-1]

    def deploy(self, status: str = "running", **group: Any) -> None:
        deployment = {"ID": "d", "JobVersion": 1, "Status": status, "TaskGroups": {"g": group}}
        self.nomad.job_deployments.return_value = [deployment]

    def look(self, *allocations: str, count: int | None = None, checks: int = 1, **how: bool) -> tuple[list[str], Any]:
        results = (CheckResult("alive", "passing", ""),) * checks
        own = OwnInstances.of(self.cluster, "web", **how)
        instances = own.among(
            [ServiceInstance("", "", 1, (), allocation=one, checks=results) for one in allocations], count
        )
        return [one.allocation for one in instances], own.objection(instances, count)


@pytest.fixture
def world(monkeypatch: pytest.MonkeyPatch) -> World:
    made = World()
    for module in ("checks.own_instances", "jobs.change_log"):
        monkeypatch.setattr(f"nomad_testkit.{module}.time", SimpleNamespace(monotonic=lambda: made.now))
    return made


def test_others_count_only_if_the_name_is_not_the_tests(world: World) -> None:
    world.add("a")
    assert world.look("a", "foreign", "") == (["a"], None)
    world.service["Name"] = "another"
    assert world.look("a", "foreign", "") == (["a", "foreign", ""], None)


def test_a_name_stays_the_tests_for_service_gone_until_the_test_ends(world: World) -> None:
    own = world.cluster._own_jobs = OwnJobs()
    own.begin_test()
    with own.running(world.job):
        world.add("a")
        world.look()
    assert world.look("a", "foreign", also_former=True)[0] == ["a"]
    assert world.look("a", "foreign")[0] == ["a", "foreign"]
    own.end_test()
    assert world.look("a", "foreign", also_former=True)[0] == ["a", "foreign"]


def test_a_found_job_is_followed_once_it_is_changed(world: World) -> None:
    own = world.cluster._own_jobs = OwnJobs()
    world.add("old", JobVersion=0)
    assert world.look("old")[1] is None
    own.note_change(world.job)
    assert world.look("old", "foreign") == (["old", "foreign"], pending("old of version 0 is still registered"))


@pytest.mark.parametrize(("failures", "seconds"), [(0, 14), (3, 38)])
def test_an_allocation_from_before_a_change_counts_after_its_checks_have_run(
    world: World, failures: int, seconds: int
) -> None:
    world.check["FailuresBeforeCritical"] = failures
    world.update()
    world.add("kept", CreateIndex=CHANGE - 1)
    world.add("new")
    assert world.look("kept", "new")[1].seconds == seconds
    world.now += seconds
    assert world.look("kept", "new")[1] is None


def test_a_restart_begins_the_wait_anew_and_so_does_the_next_start(world: World) -> None:
    task = world.add("a")["TaskStates"]["t"]
    world.look("a")
    world.now += 100
    world.job._note_touch("a")
    task["State"] = "pending"
    assert world.look("a")[1] == pending("its main task t is pending")
    world.now += 100
    task |= {"State": "running", "StartedAt": "2027-01-01T00:03:00Z"}
    assert world.look("a")[1].seconds == 14


def test_what_no_check_has_shown_yet_is_no_result(world: World) -> None:
    world.add("a")
    assert isinstance(world.look("a", checks=0)[1], Settling)
    world.check["InitialStatus"] = "passing"
    assert isinstance(world.look("a")[1], Settling)


def test_a_change_has_to_be_carried_out(world: World) -> None:
    world.update()
    world.add("a")
    world.nomad.job_evaluations.return_value = [{"Status": "pending"}]
    assert world.look("a")[1] == pending("the scheduler has not looked at")
    world.nomad.job_evaluations.return_value = []
    second = world.add("b", ClientStatus="pending")
    assert world.look("a")[1] == pending("b on n is pending; it has no passing instance")
    assert world.look(count=0)[1] == pending("about to register")
    second |= {"DesiredStatus": "stop", "ClientStatus": "running"}
    assert world.look("a", "b", count=2)[1] == pending("being stopped by Nomad, and still registered")


def test_allocations_that_await_a_promotion_count_beside_their_canary(world: World) -> None:
    world.update()
    for name in ("a", "b"):
        world.add(name, JobVersion=0, CreateIndex=1)
    world.deploy(DesiredCanaries=1, PlacedCanaries=["canary"])
    assert world.look("a", "b", count=2)[1] == pending("0 of 1 canaries")
    world.add("canary")
    assert world.look("a", "b", "canary", count=3) == (["a", "b", "canary"], None)
    assert world.look("a", "b", "canary", count=1) == (["canary"], None)


def test_what_survives_a_failed_update_counts_once_the_test_knows(world: World) -> None:
    world.update()
    world.add("old", JobVersion=0)
    world.deploy("failed")
    assert world.look("old")[1] == broken("shop is not deployed: deployment failed")
    assert world.job.deployment().status == "failed"
    assert world.look("old") == (["old"], None)


def test_without_nomad_only_a_list_from_after_the_last_change_will_do(world: World) -> None:
    world.add("a")
    world.look("a")
    world.nomad.job.side_effect = AgentApiError("nomad", "url", None, "refused")
    assert world.look("a", "foreign") == (["a"], None)
    world.update()
    with pytest.raises(AgentApiError):
        world.look("a")


@dataclass(frozen=True, eq=False)
class Scripted(Check[None]):
    answers: Any
    wanted = "anything"

    def observe(self, cluster: object) -> None:
        return None

    def judge(self, observed: None) -> Any:
        return self.answers.pop(0) if len(self.answers) > 1 else self.answers[0]


def test_only_the_wait_for_new_results_outlasts_the_deadline(world: World) -> None:
    require(world.cluster, Scripted([Settling("old", seconds=0.0), Ok("")]), within=0)
    with pytest.raises(CheckFailed):
        require(world.cluster, Scripted([Pending("wrong"), Ok("")]), within=0)
