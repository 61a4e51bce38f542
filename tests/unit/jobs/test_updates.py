"""What an update submits; tests/hosts/shared_clusters/test_job_verbs.py runs real ones."""

import copy
import json
import traceback
from collections.abc import Iterator
from contextlib import nullcontext
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from nomad_testkit.errors import JobError, UsageError
from nomad_testkit.jobs.job import Job, submitted
from nomad_testkit.jobs.owner import OWNER
from nomad_testkit.results.of_errors import failures_of

Json = dict[str, Any]

TEXT = 'variable "word" {}\nvariable "size" {}\njob "shop" {}'


@pytest.fixture
def nomad() -> Mock:
    """Stores the last job that was registered; the parser returns the variables in the meta block."""
    made = Mock(job_prefix="", namespace="default", sharing=None, stored=None)

    def parse(text: str, variables: str, canonicalize: bool) -> Json:
        groups = [
            {"Name": "a", "Count": 1, "Services": [{"Name": "shop", "Tags": ["blue"]}]},
            {"Name": "b", "Count": 1},
        ]
        return {"ID": "shop", "Name": "shop", "Priority": 90, "Meta": {"variables": variables}, "TaskGroups": groups}

    def register(spec: Json, **_: object) -> Json:
        version = made.stored["Version"] + 1 if made.stored else 0
        answer = {"JobModifyIndex": 10 + version}
        made.stored = copy.deepcopy(spec) | {"Version": version} | answer
        return answer

    def scale(job_id: str, name: str, count: int) -> Json:
        groups = {group["Name"]: group for group in made.stored["TaskGroups"]}
        groups[name]["Count"] = count
        return register(made.stored)

    made.in_namespace.return_value = made
    made.parse, made.register, made.scale_job = parse, register, scale
    made.job = made.find_job = lambda job_id: made.stored
    made.job_versions = lambda job_id: [made.stored]
    return made


@pytest.fixture(autouse=True)
def _nothing_to_stop(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Job, "stop", lambda *_, **__: None)


@pytest.fixture
def job(nomad: Mock) -> Iterator[Job]:
    with submitted(nomad, TEXT, count=2, datacenters=["eu"], word="one", size=1) as made:
        yield made


def variables(job: Job) -> list[str]:
    return sorted(job.spec["Meta"]["variables"].splitlines())


def test_what_is_not_given_stays(job: Job, nomad: Mock) -> None:
    job.scale(5, group="b")
    job.update(word="two")
    assert variables(job) == ["size = 1", 'word = "two"']
    assert (job.groups, job.spec["Datacenters"], job.version) == ({"a": 2, "b": 5}, ["eu"], 2)
    assert (nomad.stored["ID"], nomad.stored["Name"]) == (job.id, job.id)
    job.update(count=3)
    assert job.groups == {"a": 3, "b": 3}


def test_another_file_gets_the_variables_that_it_declares(
    job: Job, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "next.hcl").write_text('variable "word" {}\njob "other" {}')
    monkeypatch.chdir(tmp_path)
    job.update("next.hcl")
    assert variables(job) == ['word = "one"']
    monkeypatch.chdir("/")
    job.update(word="two")
    assert variables(job) == ['word = "two"']


def test_a_changed_specification_is_submitted_as_it_is(job: Job) -> None:
    job.update(job.spec | {"Priority": 20, "TaskGroups": [{"Name": "c", "Count": 7}]})
    assert (job.spec["Priority"], job.groups) == (20, {"c": 7})


@pytest.mark.parametrize(
    ("change", "message"),
    [
        (lambda job: job.update(wrod="two"), "but not wrod; did you mean word?"),
        (lambda job: job.update(count="2"), "count='2': expected an integer"),
        (lambda job: job.update(may_crash="yes"), "may_crash='yes': expected True or False"),
        (lambda job: job.scale(-1), "count=-1: expected an integer"),
        (lambda job: job.scale(1, group="c"), "has no group 'c': expected one of a, b"),
        (lambda job: job.running("c"), "has no group 'c'"),
        (lambda job: job.revert(), "expected an earlier version"),
        (lambda job: job.dispatch(), "expected a parameterized or periodic job"),
    ],
)
def test_a_refused_change_changes_nothing(job: Job, nomad: Mock, change: Any, message: str) -> None:
    before = copy.deepcopy((job.spec, nomad.stored))
    with pytest.raises(UsageError) as refused:
        change(job)
    assert message in str(refused.value)
    assert (job.spec, nomad.stored) == before
    job.update()
    assert variables(job) == ["size = 1", 'word = "one"']


def test_the_job_of_somebody_else_is_not_replaced(nomad: Mock) -> None:
    with submitted(nomad, TEXT, keep_id=True) as job:
        job.update(word="two")
        nomad.register({"ID": "shop"})
        with pytest.raises(JobError, match="somebody else has submitted its current version"):
            job.update(word="three")


@pytest.mark.parametrize("is_used_at_first", [True, False])
def test_on_a_connected_cluster_an_update_is_isolated_and_keeps_its_services(
    nomad: Mock, is_used_at_first: bool
) -> None:
    registered = {"shop"} if is_used_at_first else set()
    nomad.job_prefix = "nomad-testkit-"
    nomad.sharing = Mock(region="eu", allows_faults=False, services=lambda *_: registered, is_foreign=lambda *_: False)
    with submitted(nomad, TEXT) as job:
        before = json.dumps(job.spec["TaskGroups"]), job.spec["Meta"][OWNER]
        registered ^= {"shop"}  # the other's instances have gone, or the job's own have come
        job.update(word="two")
        assert (json.dumps(job.spec["TaskGroups"]), job.spec["Meta"][OWNER]) == before
        assert (job.spec["Priority"], job.services[0].startswith("test-")) == (10, is_used_at_first)


@pytest.mark.parametrize(
    ("desired", "states", "is_listed"),
    [
        ("run", {"first": "dead", "main": "running", "last": "pending"}, True),
        ("run", {"first": "running", "main": "pending", "last": "pending"}, False),
        ("stop", {"first": "dead", "main": "running", "last": "pending"}, False),
    ],
)
def test_an_allocation_runs_once_its_main_task_does(
    nomad: Mock, desired: str, states: dict[str, str], is_listed: bool
) -> None:
    hooks = {"first": "prestart", "main": "", "last": "poststop"}
    tasks = [{"Name": name, "Lifecycle": {"Hook": hook}} for name, hook in hooks.items()]
    listed: Json = {"ID": "a", "Name": "shop.g[0]", "TaskGroup": "g", "CreateIndex": 1, "ClientStatus": "running"}
    listed |= {"DesiredStatus": desired, "TaskStates": {name: {"State": state} for name, state in states.items()}}
    nomad.job_allocations.return_value = [listed]
    job = Job(nomad, {"ID": "shop", "TaskGroups": [{"Name": "g", "Tasks": tasks}]})
    assert job.running() == ([listed] if is_listed else [])


HIDING = 'variable "name" {}\nvariable "count" {}\nvariable "var_files" {}\njob "shop" {}'


def variables_in(job: Job) -> list[str]:
    return sorted(job.spec["Meta"]["variables"].splitlines())


def test_variables_may_have_the_names_of_options(nomad: Mock) -> None:
    with submitted(nomad, HIDING, name="id", variables={"name": "a", "count": 5, "var_files": "f"}) as job:
        assert (job.id[:3], job.count) == ("id-", 2)
        job.update(count=3, variables={"name": "b"})
        assert variables_in(job) == ["count = 5", 'name = "b"', 'var_files = "f"']


def test_an_option_that_hides_a_variable_is_refused(nomad: Mock) -> None:
    with (
        pytest.raises(UsageError, match=r"count= is an option.*write variables=\{'count': ...\}"),
        submitted(nomad, HIDING, count=2, variables={"name": "a", "var_files": "f"}),
    ):
        pass


def test_a_variable_called_variables_stays_a_keyword(nomad: Mock) -> None:
    with submitted(nomad, 'variable "variables" {}\njob "shop" {}', variables={"a": 1}) as job:
        assert variables_in(job)[0].startswith("variables = {")


@pytest.mark.parametrize(
    ("given", "message"),
    [({"variables": ["word"]}, "expected a dictionary"), ({"variables": {"word": 1}, "word": 2}, "two for word")],
)
def test_unclear_variables_are_refused(nomad: Mock, given: Json, message: str) -> None:
    with pytest.raises(UsageError, match=message), submitted(nomad, TEXT, **given):
        pass


def test_any_exception_gets_the_tasks_without_changing_its_identity(nomad: Mock) -> None:
    state = {"StartedAt": "2027-01-01T00:00:00Z", "Events": [{"Type": "Started", "DisplayMessage": "at last"}]}
    names = dict.fromkeys(("ID", "JobID", "Name", "Namespace", "NodeName", "TaskGroup"), "a")
    numbers = dict.fromkeys(("CreateIndex", "ModifyIndex", "JobVersion"), 0)
    nomad.job_allocations.return_value = [{**names, **numbers, "ClientStatus": "running", "TaskStates": {"t": state}}]
    nomad.logs = lambda *_, stream, last: f"some {stream}, password=hunter22"
    with pytest.raises(KeyError) as raised, submitted(nomad, TEXT, word="", size=1):
        raise KeyError("x")
    shown = "".join(traceback.format_exception_only(raised.value))
    assert all(text in shown for text in ("Started: at last", "some stdout", "some stderr"))
    assert "hunter22" not in shown
    assert failures_of(raised.value, "a test") == failures_of(KeyError("x"), "a test")


@pytest.mark.parametrize("more", ["", 'group "other" {\ncount = 1\n}', "meta {\nsize = var.count\n}"])
def test_an_option_may_hide_a_variable_only_if_it_does_the_same(nomad: Mock, more: str) -> None:
    text = f'variable "count" {{}}\njob "shop" {{\ngroup "a" {{\ncount = var.count\n}}\n{more}\n}}'
    with pytest.raises(UsageError) if more else nullcontext(), submitted(nomad, text, count=1) as job:
        assert {group["Count"] for group in job.spec["TaskGroups"]} == {1}
