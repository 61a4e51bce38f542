"""Which instances of a service are evidence; tests/hosts/shared_clusters/test_changes_and_checks.py has real ones."""

from contextlib import nullcontext
from contextvars import Context
from dataclasses import dataclass, replace
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest
from support.cases.verdicts import broken, pending

from nomad_testkit.changes.log import not_acting
from nomad_testkit.changes.outages import Outage
from nomad_testkit.checks import Check, Ok, Pending, require
from nomad_testkit.checks.own_instances import OwnInstances
from nomad_testkit.checks.service_health import CheckResult, ServiceInstance
from nomad_testkit.cluster.freshness import FOLLOW_SECONDS, NOTICE_SECONDS, Settling, Unnoticed, asking
from nomad_testkit.errors import AgentApiError, CheckFailed
from nomad_testkit.jobs.job import Job
from nomad_testkit.jobs.own_jobs import OwnJobs
from nomad_testkit.wait import Deadline, deadlines_within

CHANGE = 50
"""The index of version 1."""


def host_at(number: int) -> Mock:
    return Mock(instance_id=f"i-{number}", private_ip=f"10.0.0.{number}", aliases=(), addresses=())


class World:
    """The job `shop` at version 1, whose health check takes up to 12 s to fail."""

    def __init__(self) -> None:
        self.now = 0.0
        self.failing: tuple[str, ...] = ()
        self.check: dict[str, Any] = {"Interval": 10e9, "Timeout": 2e9}
        self.service = {"Name": "Web", "Checks": [self.check]}
        group: Any = {"Name": "g", "Count": 1, "Services": [self.service], "Tasks": [{"Name": "t"}]}
        spec = {"ID": "shop", "Type": "service", "Version": 1, "JobModifyIndex": CHANGE, "TaskGroups": [group]}
        self.nomad = Mock()
        self.nomad.in_namespace.return_value, self.nomad.job.return_value = self.nomad, spec
        self.nomad.job_evaluations.return_value = self.nomad.job_deployments.return_value = []
        self.nomad.job_allocations.return_value = self.allocations = list[dict[str, Any]]()
        self.group, self.job = group, Job(self.nomad, spec)
        self.changes = self.job.changes
        server, *self.clients = hosts = [host_at(number) for number in range(3)]
        server.nomad = self.nomad
        self.nomad.nodes.return_value = []
        self.nomad.get.side_effect = AgentApiError("nomad", "url", 404, "not found")
        self.cluster: Any = SimpleNamespace(_own_jobs=OwnJobs(), changes=self.changes, hosts=hosts, nomad=self.nomad)
        self.cluster.consul_servers = self.cluster.nomad_servers = [server]
        self.cluster._own_jobs.submitted.append(self.job)

    def update(self) -> None:
        self.job.history.note_version(["web"])
        self.job.note_verb(index=CHANGE)

    def cut_off(self, host: str, *agents: Any) -> None:
        self.changes.note_outage(Outage(frozenset({host}), lambda: False, agents, begins_at=self.now))

    def other_job(self, kind: str = "service") -> dict[str, Any]:
        """Submit a job whose one allocation is returned, and still pending."""
        allocation = {"DesiredStatus": "run", "ClientStatus": "pending", "JobVersion": 0, "ID": "other"}
        nomad = Mock(**{"job_evaluations.return_value": [], "job_allocations.return_value": [allocation]})
        nomad.in_namespace.return_value = nomad
        self.changes.note_verb(Job(nomad, {"ID": "other", "Type": kind, "Version": 0, "JobModifyIndex": 70}), index=0)
        return allocation

    def add(self, name: str, **facts: Any) -> dict[str, Any]:
        allocation = {"ID": name, "Name": name, "TaskGroup": "g", "NodeID": "n", "CreateIndex": 60, "JobVersion": 1}
        allocation["NodeName"] = "i-1"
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
        instance = ServiceInstance("i-1", "", 1, self.failing, "10.0.0.1", checks=results, period=7)
        instances = own.among([replace(instance, allocation=one) for one in allocations], count)
        return [one.allocation for one in instances], own.objection(instances, count)


@pytest.fixture
def world(monkeypatch: pytest.MonkeyPatch) -> World:
    made = World()
    for module in ("changes.log", "cluster.freshness", "jobs.history"):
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
    own.note_found(world.job)
    assert world.look("old")[1] is None
    world.update()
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


def test_a_restart_begins_the_wait_anew(world: World) -> None:
    task = world.add("a")["TaskStates"]["t"]
    world.look("a")
    world.now += 100
    world.job.note_verb()
    assert world.look("a")[1].seconds == 14
    world.now += 100
    task["State"] = "pending"
    assert world.look("a")[1] == pending("its main task t is pending")


def test_any_action_begins_a_wait_that_ends_with_the_test(world: World) -> None:
    world.add("a")
    with not_acting():
        world.changes.note_action()
    assert world.look("a")[1] is None
    world.changes.note_action()
    world.now += 4
    assert world.look("a")[1].seconds == 10
    with asking(fresh=False):
        assert world.look("a")[1] is None
    world.changes.begin_test()
    assert world.look("a")[1] is None


def test_an_allocation_that_is_newer_than_the_action_does_not_wait(world: World) -> None:
    world.changes.note_action()
    world.job.note_verb(index=0, is_submission=True)
    world.add("a")
    assert world.look("a")[1] is None
    world.now += 1
    world.changes.note_action()
    assert world.look("a")[1].seconds == 14


def test_what_another_thread_does_meanwhile_does_not_put_a_check_off(world: World) -> None:
    world.add("a")
    with asking():
        world.now += 14
        Context().run(world.changes.note_action)
        world.other_job()
        assert world.look("a")[1] is None


@pytest.mark.parametrize(
    ("template", "seconds"),
    [
        ({"EmbeddedTmpl": '{{ env "NOMAD_PORT_key" }} {{ .Node }}', "Splay": 5e9}, 14),
        ({"EmbeddedTmpl": '{{ key "a" }}', "Splay": 5e9}, 24),
        ({"EmbeddedTmpl": '[[ range nomadService "a" ]]', "LeftDelim": "[[", "Wait": {"Min": 1e9}}, 15),
        ({"SourcePath": "local/unknown.tpl", "Splay": 5e9, "ChangeMode": "noop"}, 19),
    ],
)
def test_a_template_that_reads_data_reacts_late(world: World, template: dict[str, Any], seconds: int) -> None:
    world.group["Tasks"][0]["Templates"] = [template]
    world.add("a")
    world.changes.note_action()
    assert world.look("a")[1].seconds == seconds


def test_the_wait_begins_once_nomad_has_carried_out_the_verb_of_another_job(world: World) -> None:
    world.add("a")
    other = world.other_job()
    world.now += 30
    assert world.look("a")[1].seconds == 14
    other["ClientStatus"] = "running"
    world.now += 5
    assert world.look("a")[1].seconds == 14
    world.now += 14
    assert world.look("a")[1] is None


def test_a_verb_that_nomad_never_carries_out_is_given_up(world: World) -> None:
    world.add("a")
    world.other_job()
    for seconds in (FOLLOW_SECONDS + 1, 14):
        world.now += seconds
        objection = world.look("a")[1]
    assert objection is None


def test_a_batch_job_acts_at_its_start_and_at_its_end(world: World) -> None:
    world.add("a")
    batch = world.other_job("batch")
    for status in ("running", "complete"):
        batch["ClientStatus"] = status
        assert world.look("a")[1].seconds == 14
        world.now += 14
        assert world.look("a")[1] is None


def test_an_action_reaches_a_service_that_is_not_the_tests(world: World) -> None:
    world.service["Name"] = "another"
    world.changes.note_action()
    assert world.look("")[1].seconds == 2 + 7  # by Consul's interval
    group = {"Name": "g", "Tasks": [], "Services": [{"Name": "web", "Checks": [world.check]}]}
    world.nomad.get.side_effect = None
    world.nomad.get.return_value = {"TaskGroup": "g", "Job": {"ID": "theirs", "TaskGroups": [group]}}
    assert world.look("foreign")[1].seconds == 2 + 12  # by its job


def test_a_step_and_an_outage_concern_only_their_hosts_and_agents(world: World) -> None:
    world.add("a")
    world.changes.note_action_on(world.clients[1:])
    world.cut_off("i-2", "consul", "nomad")
    world.cut_off("i-1", "nomad")
    assert world.look("a")[1] is None
    world.changes.note_action_on(world.clients[:1])
    assert world.look("a")[1].seconds == 14


def test_an_instance_that_is_cut_off_is_never_evidence(world: World) -> None:
    world.add("a")
    world.cut_off("i-1", "consul")
    assert isinstance(world.look("a")[1], Unnoticed)
    with asking(fresh=False):
        assert world.look("a")[1] is None
    world.now += NOTICE_SECONDS
    assert world.look("a")[1] == Pending("a fault has cut off consul on i-1, which the servers have not noticed")


def test_the_instance_of_a_lost_allocation_stops_counting_only_under_a_fault(world: World) -> None:
    allocation = world.add("a", ClientStatus="lost")
    world.failing = ("'Serf Health Status' is critical",)
    assert world.look("a")[0] == ["a"]
    world.cut_off("i-1", "consul")
    assert world.look("a")[0] == []
    allocation["ClientStatus"] = "running"
    assert world.look("a")[0] == ["a"]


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
    assert world.look("a")[1] == pending("b on i-1 is pending; it has no passing instance")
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


def seconds_waited(world: World) -> float:
    """Return for how long a `require` that begins much later would wait for results."""
    world.now += 100
    require(world.cluster, Scripted([Ok("")]))
    objection = world.look("a")[1]
    return 0 if objection is None else float(objection.seconds)


def test_each_require_waits_once_the_test_has_the_environment_for_a_subprocess(world: World) -> None:
    world.add("a")
    assert seconds_waited(world) == 0
    world.changes.note_exposure()
    assert [seconds_waited(world), seconds_waited(world)] == [14, 14]
    world.changes.begin_test()
    assert seconds_waited(world) == 0
    end = world.changes.keep_exposed()
    world.changes.begin_test()
    assert seconds_waited(world) == 14
    end()
    assert seconds_waited(world) == 0


def test_each_require_waits_under_a_fault_on_any_host_and_just_after_it(world: World) -> None:
    world.add("a")
    end = world.changes.fault()
    assert [seconds_waited(world), seconds_waited(world)] == [14, 14]
    world.now += 100
    end()
    assert world.look("a")[1].seconds == 14
    assert seconds_waited(world) == 0


def test_only_the_wait_for_new_results_outlasts_the_deadline(world: World) -> None:
    require(world.cluster, Scripted([Settling("old", seconds=0.0), Ok("")]), within=0)
    with pytest.raises(CheckFailed):
        require(world.cluster, Scripted([Pending("wrong"), Ok("")]), within=0)


@pytest.mark.parametrize(("kind", "passes"), [(Settling, True), (Unnoticed, False)])
def test_the_wait_for_an_action_is_no_part_of_within_but_that_for_a_fault_is(
    world: World, kind: Any, passes: bool
) -> None:
    answers = [kind("old", seconds=9.0), kind("old", seconds=9.0), Pending("wrong"), Pending("wrong"), Ok("")]
    total = len(answers)
    deadline = Deadline(25, lambda: 10 * (total - len(answers)))  # each look takes 10 s
    with nullcontext() if passes else pytest.raises(CheckFailed, match="wrong"):
        require(world.cluster, Scripted(answers), within=deadline)


def test_a_wait_for_evidence_has_an_end(world: World) -> None:
    with deadlines_within(0), pytest.raises(CheckFailed, match="old"):
        require(world.cluster, Scripted([Settling("old", seconds=9.0)]))


@pytest.mark.parametrize("status", ["failed", "complete"])
def test_an_instance_of_an_allocation_that_has_ended_by_itself_is_named(world: World, status: str) -> None:
    world.add("new")
    world.add("old", ClientStatus=status)
    assert world.look("new", "old", count=1)[1] == pending(f"old on i-1 is {status}", end="and still registered")


def test_an_instance_of_an_allocation_that_nomad_has_forgotten_is_named(world: World) -> None:
    world.add("old")
    assert world.look("old")[1] is None
    world.allocations.clear()
    assert world.look("old")[1] == pending("the allocation old of shop is gone, and still registered")
