"""Jobs: where their text comes from, what makes them a test's own, and that they are always stopped."""

import copy
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest

from nomad_testkit.errors import AgentApiError, UsageError, WaitTimeout
from nomad_testkit.jobs.files import JobSource, literal, read_source
from nomad_testkit.jobs.job import Job, prepare, submitted

SPEC: dict[str, Any] = {
    "ID": "web",
    "Name": "web",
    "Datacenters": ["*"],
    "TaskGroups": [
        {
            "Name": "front",
            "Count": 2,
            "Services": [{"Name": "${JOB}"}],
            "Tasks": [{"Name": "server", "Services": [{"Name": "${BASE}-metrics"}]}],
        },
        {"Name": "back", "Count": 1, "Services": None, "Tasks": [{"Name": "queue", "Services": None}]},
    ],
}


class FakeNomad:
    """Answers as NomadClient does, from memory."""

    job_prefix = ""

    address = "http://127.31.16.5:4646"

    def __init__(self, spec: Mapping[str, Any] = SPEC) -> None:
        self.spec = dict(spec)
        self.calls: list[str] = []
        self.variables = ""
        self.statuses: list[str] = ["complete"]
        self.evaluated = ["complete"]
        self.errors: dict[str, list[AgentApiError]] = {}
        self.forgotten = self.only_hcl1 = False
        self.node = {"ID": "n-1", "Status": "ready", "Address": "172.31.0.5"}
        self.runs_on = 0
        """How many looks find the job as if nobody had stopped it."""

    def in_namespace(self, name: str) -> FakeNomad:
        assert name == "default"
        return self

    def nodes(self) -> list[dict[str, str]]:
        return [self.node]

    def _call(self, name: str) -> None:
        self.calls.append(name)
        if self.errors.get(name):
            raise self.errors[name].pop(0)

    def parse(self, hcl: str, *, variables: str = "", hcl1: bool = False, canonicalize: bool = True) -> dict[str, Any]:
        self._call("parse")
        if self.only_hcl1 and not hcl1:
            raise refused(400)
        self.variables = variables
        return copy.deepcopy(self.spec)

    def register(self, job: Mapping[str, Any]) -> dict[str, Any]:
        self._call("register")
        return {}

    def find_job(self, job_id: str) -> dict[str, Any]:
        if self.errors.get("find_job"):
            self._call("find_job")
        self.runs_on -= 1
        return {"ID": job_id, "ParentID": "", "Stop": self.runs_on < 0}

    def get(self, path: str, **params: str) -> list[dict[str, Any]]:
        return [self.find_job(self.spec["ID"]), {"ID": f"{params['prefix']}not-a-child", "ParentID": "", "Stop": False}]

    def deregister(self, job_id: str, *, purge: bool = False) -> dict[str, Any]:
        self._call(f"deregister purge={purge}")
        self.forgotten |= purge
        return {}

    def job_allocations(self, job_id: str, *, stale: bool = False) -> list[dict[str, Any]]:
        if self.forgotten:
            return []
        status = self.statuses.pop(0) if len(self.statuses) > 1 else self.statuses[0]
        return [
            {
                "ID": "a1",
                "Name": "web.front[0]",
                "NodeName": "i-1",
                "NodeID": "n-1",
                "ClientStatus": status,
                "TaskGroup": "front",
                "TaskStates": {"server": {"StartedAt": "2026-01-01T00:00:00Z"}},
            }
        ]

    def job_evaluations(self, job_id: str, *, stale: bool = False) -> list[dict[str, Any]]:
        return [{"Status": self.evaluated.pop(0) if len(self.evaluated) > 1 else self.evaluated[0]}]

    def logs(self, alloc_id: str, task: str, *, stream: str = "stdout") -> str:
        return f"{alloc_id} {task} {stream}\n"


@pytest.fixture
def nomad() -> FakeNomad:
    return FakeNomad()


def refused(status: int | None) -> AgentApiError:
    return AgentApiError("nomad", "http://x", status, "no")


# -- where it comes from


def test_a_file_is_read_or_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("batch.nomad.hcl").write_text("mine")
    assert read_source("batch.nomad.hcl") == JobSource("batch.nomad.hcl", "mine", Path())
    with pytest.raises(UsageError, match=r"no job file none\.hcl: expected a file at .*none\.hcl or .*unit/jobs/none"):
        read_source("none.hcl")


def test_variables_are_written_as_hcl() -> None:
    assert [literal(one) for one in (1, True, ["x", {"k": None}])] == ["1", "true", '["x", {"k": null}]']
    assert literal("%{if} ${x}") == '"%%{if} $${x}"'
    with pytest.raises(UsageError, match="job variable when is a object; HCL takes strings"):
        literal(object(), "when")


# -- what it becomes


def test_a_job_gets_a_name_count_and_datacenters_of_its_own(nomad: Any) -> None:
    job = prepare(nomad, "job {}", count=6, datacenters=["a"])
    assert re.fullmatch("web-[0-9a-f]{6}", job["ID"])
    assert (job["Name"], job["Datacenters"]) == (job["ID"], ["a"])
    assert [group["Count"] for group in job["TaskGroups"]] == [6, 6]


def test_what_a_job_says_of_datacenters_is_left_to_nomad(nomad: Any) -> None:
    for said in (None, ["*"], ["dc1"]):  # without any, a client that comes later in another zone gets its share
        nomad.spec["Datacenters"] = said
        assert prepare(nomad, "job {}")["Datacenters"] == said
    assert prepare(nomad, "job {}", datacenters=["dc2"])["Datacenters"] == ["dc2"]


def test_a_job_that_nomad_cannot_parse_is_the_users_error_and_another_status_is_not(nomad: Any) -> None:
    for refusals in (2, 1):  # neither language has it, or only the value of a variable was wrong
        nomad.errors["parse"] = [refused(400)] * refusals
        with pytest.raises(UsageError, match=r"the given HCL: Nomad cannot parse this job: no(?!.*HCL1)"):
            prepare(nomad, "job {")
    nomad.only_hcl1 = True
    with pytest.raises(UsageError, match=r"no \(it is written in HCL1: convert it with `nomad job run -hcl1 -output`"):
        prepare(nomad, "job {")
    nomad.errors["parse"] = [refused(500)]
    with pytest.raises(AgentApiError):
        prepare(nomad, "job {")


def test_a_variable_that_the_job_does_not_declare_is_refused(nomad: Any) -> None:
    """Nomad itself would pass over it, and a misspelt name would change nothing."""
    with pytest.raises(UsageError, match=r"batch\.nomad\.hcl: the job declares message, driver, count, but not mesage"):
        prepare(nomad, "bundled:batch", mesage="x")
    with pytest.raises(UsageError, match="declares no variables, but not x"):
        prepare(nomad, "job {}", x=1)
    assert nomad.calls == []


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"datacenters": "dc1"}, "datacenters='dc1': expected a list, such as ['dc1']"),
        ({"var_files": "x.hcl"}, "var_files='x.hcl': expected a list, such as ['x.hcl']"),
        ({"count": -1}, "count=-1: expected an integer of 0 or more"),
        ({"count": "3"}, "count='3': expected an integer of 0 or more"),
    ],
)
def test_options_that_do_not_fit_are_refused(options: dict[str, Any], message: str, nomad: Any) -> None:
    with pytest.raises(UsageError, match=re.escape(message)):
        prepare(nomad, "job {}", **options)


def test_groups_services_and_logs_of_a_job(nomad: Any) -> None:
    job = Job(nomad, SPEC)
    assert (job.name, job.count, job.groups) == ("web", 3, {"front": 2, "back": 1})
    assert job.services == ("web", "web-front-server-metrics")
    assert job.logs() == {"a1": "a1 server stdout\n"}
    assert job.logs(task="server", stream="stderr") == {"a1": "a1 server stderr\n"}


# -- its end


STOPPED = ["deregister purge=False", "deregister purge=True"]


def test_a_job_is_waited_for_and_then_purged_at_the_end_of_the_block(nomad: Any) -> None:
    """Nomad 1.8 and newer forgets a purged job's allocations at once, while their tasks still run."""
    nomad.statuses = ["running", "complete"]
    with submitted(nomad, "job {}") as job:
        assert job.id.startswith("web-")
        assert nomad.calls == ["parse", "register"]
    assert nomad.calls[2:] == STOPPED
    assert nomad.statuses == ["complete"]


def test_a_job_is_purged_once_nomad_has_evaluated_its_end(nomad: Any) -> None:
    """A server of 1.11.3 ends, again and again, over the deployment of a job that was purged earlier."""
    nomad.statuses, nomad.evaluated = ["complete"], ["pending", "pending", "complete"]
    Job(nomad, SPEC).stop()
    assert nomad.evaluated == ["complete"]
    assert nomad.calls == STOPPED


def test_a_job_whose_stop_nomad_forgot_is_stopped_again(nomad: Any) -> None:
    """As Nomad does if the job's deployment succeeds at that moment."""
    nomad.statuses, nomad.runs_on = ["running", "running", "complete"], 1
    Job(nomad, SPEC).stop()
    assert nomad.calls == [STOPPED[0], *STOPPED]


@pytest.mark.parametrize("errors", [[], [refused(403)]])
def test_an_error_in_the_block_still_stops_the_job_and_gets_one_of_that_as_a_note(
    errors: list[AgentApiError], nomad: Any
) -> None:
    nomad.errors["deregister purge=False"] = [*errors]
    with pytest.raises(ZeroDivisionError) as failure, submitted(nomad, "job {}"):
        raise ZeroDivisionError
    assert nomad.calls[2:] == STOPPED[: 1 if errors else 2]
    notes = getattr(failure.value, "__notes__", [])
    assert len(notes) == len(errors)
    assert all("could not be stopped: nomad at http://x answered 403: no" in note for note in notes)


def test_a_registration_without_an_answer_is_undone_all_the_same(nomad: Any) -> None:
    nomad.errors["register"] = [refused(None)]
    with pytest.raises(AgentApiError), submitted(nomad, "job {}"):
        pytest.fail("the block must not run")
    assert nomad.calls == ["parse", "register", *STOPPED]


@pytest.mark.parametrize(("status", "tries"), [(None, 2), (500, 2), (404, 1)])  # 404: it is gone already
def test_a_server_that_cannot_stop_the_job_now_is_asked_again(status: int | None, tries: int, nomad: Any) -> None:
    nomad.errors["deregister purge=False"] = [refused(status)]
    Job(nomad, SPEC).stop(purge=False)
    assert nomad.calls == ["deregister purge=False"] * tries


@pytest.mark.parametrize("status", ["lost", "unknown"])
def test_what_a_lost_client_ran_does_not_keep_a_job_from_its_end(status: str, nomad: Any) -> None:
    nomad.statuses = [status]
    Job(nomad, SPEC).stop(within=0)


@pytest.mark.parametrize("status", ["running", "pending"])
def test_a_job_that_does_not_end_is_told_with_what_still_runs(status: str, nomad: Any) -> None:
    nomad.statuses = [status]
    seen = rf"the end of web on http://127\.31\.16\.5:4646; last seen: web\.front\[0\] on i-1 is {status}"
    with pytest.raises(WaitTimeout, match=seen):
        Job(nomad, SPEC).stop(within=0)


@pytest.mark.parametrize(("status", "gone"), [("down", []), ("ready", ["172.31.0.5"])])
def test_stop_does_not_wait_for_a_host_that_is_gone(status: str, gone: list[str], nomad: Any) -> None:
    nomad.statuses, nomad.node["Status"] = ["running"], status
    job = Job(nomad, SPEC)
    job.follow(lambda: nomad, gone=lambda: gone)
    job.stop(within=0)


def test_a_refusal_ends_the_wait_for_a_job_at_once(nomad: Any) -> None:
    nomad.errors["find_job"] = [refused(403)]
    with pytest.raises(AgentApiError, match="403"):
        Job(nomad, SPEC).stop()


def test_a_stop_does_not_wait_for_a_delayed_replacement(nomad: Any) -> None:
    nomad.job_evaluations = lambda job_id: [{"Status": "pending", "WaitUntil": "2099-01-01T00:00:00Z"}]
    Job(nomad, SPEC).stop(within=0)
    assert nomad.forgotten
