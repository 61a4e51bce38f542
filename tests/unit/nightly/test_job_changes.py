"""What a night makes of an edit of the team's jobs."""

import json
import subprocess
from dataclasses import replace
from datetime import date
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from nomad_testkit.baseline.comparison import compare_views
from nomad_testkit.baseline.difference import Difference
from nomad_testkit.baseline.record import JOB_SPECS, JOBS, SUITES, Facts, Group, Record
from nomad_testkit.baseline.views.job_facts import JobFacts
from nomad_testkit.baseline.views.job_services import Jobs, service_facts
from nomad_testkit.baseline.views.jobs import ADDRESS, FILE, UNPARSED
from nomad_testkit.checks.allocations import ParsedAllocation
from nomad_testkit.events import JobEvent
from nomad_testkit.jobs.durations import SECOND
from nomad_testkit.nightly.job_changes import JobChanges
from nomad_testkit.redaction.safe_code import words_in
from nomad_testkit.results.of_events import of_job
from nomad_testkit.results.result import DEFECT, FAILED, JOB, NOT_JUDGED, PASSED, Outcome, Result
from nomad_testkit.results.verdict import judge
from nomad_testkit.scenarios.jobs.crashes import Crashes
from nomad_testkit.scenarios.jobs.limits import MAX_KILL_TIMEOUT, OVER_LIMIT, cuts_of
from nomad_testkit.scenarios.jobs.view import _public_files

Json = dict[str, Any]
TODAY = date(2027, 1, 1)


def job(task: Json, name: str = "api", *, is_public: bool = True, count: int = 1) -> Facts:
    spec = {"ID": name, "TaskGroups": [{"Name": "g", "Count": count, "Tasks": [{"Name": "t", **task}]}]}
    facts = JobFacts(words_in(json.dumps(spec).replace("\\n", " ")), is_public, str).of(spec)
    return {**facts, **service_facts(spec, str), FILE: f"jobs/{name}.nomad"}


def service(name: str = "api", **more: Any) -> Json:
    return {"Services": [{"Name": name, "PortLabel": "http", **more}]}


def template(text: str, **more: Any) -> Json:
    return {"Templates": [{"DestPath": "x", "EmbeddedTmpl": text, **more}]}


def differences(old: Jobs, new: Jobs) -> list[Difference]:
    before, now = (Record({}, views={JOB_SPECS: {JOB_SPECS: Group(jobs)}}) for jobs in (old, new))
    return list(compare_views(before, now).differences)


@pytest.mark.parametrize(
    ("old", "new", "sentence"),
    [
        (job({}), job({}, count=0), "count 1 -> 0"),
        (job(service()), job(service("api-internal")), "service api -> api-internal"),
        (job({}), job(service()), "service api added"),
        (job(service(Tags=["a", "b"])), job(service(Tags=["b"])), "service api: tags: removed `a`"),
        (job({"Env": {"LEGACY_MODE": "off"}}), job({}), "env LEGACY_MODE removed"),
        (job({}), job({"KillTimeout": 300 * SECOND}), "kill_timeout set to 5m"),
        (job({"Resources": {"MemoryMB": 64}}), job({"Resources": {"MemoryMB": 96}}), "memory 64 -> 96"),
        (job({"Config": {"image": "a:3f9a1c2b"}}), job({"Config": {"image": "a:2"}}), "config image a:3f9a1c2b -> a:2"),
        (job(template("a\nport 1")), job(template("a\nport 2")), "template x: data: removed `port 1`; added `port 2`"),
        (job({"Env": {"A": "x"}}, is_public=False), job({"Env": {"A": "y"}}, is_public=False), "env A changed"),
        (job({"Env": {"A": "x"}}, is_public=False), job({"Env": {"A": "x"}}), ""),
        (job(template("a", Uid=-1, Perms="0644")), job(template("a", Once=False)), ""),
        (job(service()), {FILE: "jobs/api.nomad", UNPARSED: True}, ""),
    ],
)
def test_an_edit_is_one_change(old: Facts, new: Facts, sentence: str) -> None:
    found = [(str(one).removeprefix("jobs: "), one.is_loss) for one in differences({"job api": old}, {"job api": new})]
    assert found == ([(f"job api: {sentence}", False)] if sentence else [])


@pytest.mark.parametrize(
    ("task", "is_public"),
    [
        ({"Env": {"DB_PASSWORD": "swordfish"}}, True),
        ({"Env": {"URL": "postgres://app:swordfish@db"}}, True),
        ({"Config": {"auth": [{"password": "swordfish"}], "args": ["--password", "swordfish"]}}, True),
        (template("a\npassword = swordfish"), True),
        ({"Env": {"A": "swordfish", "B": 73619284}, **template("swordfish"), **service(Tags=["a=swordfish"])}, False),
        (service(Checks=[{"Path": "/up?k=swordfish", "Header": {"X": ["swordfish"]}}]), False),
    ],
)
def test_no_secret_is_recorded(task: Json, is_public: bool) -> None:
    assert not {"swordfish", "73619284"} & words_in(str(job(task, is_public=is_public)))


MESH: Json = {"SidecarService": {}}
UPSTREAM = service("proxy", Connect={"SidecarService": {"Proxy": {"Upstreams": [{"DestinationName": "api"}]}}})


@pytest.mark.parametrize(
    ("user", "old", "new", "lost"),
    [
        (template('{{ service "api|any" }}'), service(), service("b"), "by any job"),
        (template('{{ service "api" }}'), service(), service(Provider="nomad"), "in Consul"),
        (template('{{ nomadService 1 (env "ID") "api" }}'), service(Provider="nomad"), {}, "by any job"),
        (template('{{ service "v1.api" }}'), service(Tags=["v1"]), service(), "the tag v1"),
        ({"Env": {"A": "http://API.service.consul"}}, service(), {}, "by any job"),
        ({"Env": {"A": "_api._tcp.service.consul"}}, service(), {}, "by any job"),
        (UPSTREAM, service(Connect=MESH), service(), "service mesh"),
        (template('{{ service "api" }}'), service(Tags=["v1"]), service("${meta.name}"), ""),
        (template('{{ service "external" }}'), service(), {}, ""),
        (template("# api.service.consul"), service(), {}, ""),
    ],
)
def test_a_service_that_is_looked_up_must_stay(user: Json, old: Json, new: Json, lost: str) -> None:
    proxy = {"job proxy": job(user, "proxy")}
    found = differences({"job api": job(old), **proxy}, {"job api": job(new), **proxy})
    assert [lost in one.sentence for one in found if one.is_loss] == ([True] if lost else [])


@pytest.mark.parametrize(
    ("is_accepted", "others"), [(False, []), (True, ["edge", "config nomad: Client.MaxKillTimeout"])]
)
def test_symptoms_follow_their_cause(is_accepted: bool, others: list[str]) -> None:
    new = {
        "job proxy": job(template('{{ service "api" }}') | service("proxy"), "proxy"),
        "job edge": job(template('{{ service "proxy" }}'), "edge"),
    }
    old = {**new, "job api": job(service())}
    results = [
        *(one.result() for one in differences(old, new)),
        Result(DEFECT, OVER_LIMIT, FAILED),
        Result(JOB, "bystander", FAILED),
        Difference(SUITES, JOBS, "proxy: GET /", 200, 502, True).result(),
        Result(JOB, "edge", FAILED),
        Difference("clients", "config nomad", MAX_KILL_TIMEOUT, "10m", "30s", True).result(),
    ]
    failures = judge((), JobChanges(old, new).with_causes(results, lambda _: is_accepted), (), (), TODAY).failures
    assert [one.subject for one in failures] == ["services: api", OVER_LIMIT, "bystander", *others]
    assert "but job proxy still looks it up; job proxy now answers 502" in failures[0].cause


def test_a_rejected_file_is_one_failure() -> None:
    changes = JobChanges({"job api": job({})}, {"job api.nomad": {FILE: "jobs/api.nomad", UNPARSED: True}})
    earlier = changes.still_expected([Result(JOB, "api", PASSED)], [])
    subjects: dict[Outcome, str] = {FAILED: "api.nomad", NOT_JUDGED: "api"}
    for outcome, subject in subjects.items():
        failures = judge((), [Result(JOB, "api.nomad", outcome)], earlier, (), TODAY).failures
        assert [one.subject for one in failures] == [subject]


def shell(script: str) -> str:
    return subprocess.check_output(["sh", "-ec", script], text=True).strip()


@pytest.fixture
def commit(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> str:
    monkeypatch.chdir(tmp_path)
    return shell("""mkdir jobs staging; echo 'job "api" {}' | tee jobs/api.nomad > staging/api.nomad
        echo 'resource "nomad_job" "api" {}' > main.tf
        git init -q; git add -A; git -c user.name=a -c user.email=a@example.com commit -qm a; git rev-parse HEAD""")


@pytest.mark.parametrize(
    ("edit", "old", "other", "is_deleted"),
    [
        ("rm jobs/api.nomad", job({}), {}, True),
        ("rm jobs/api.nomad", None, {}, True),
        ("rm jobs/api.nomad", None, job(template('{{ service "api" }}'), "other"), False),
        ("rm -r jobs; echo jobs > .gitignore", job({}), {}, False),
        ("mv jobs elsewhere", job({}), {}, False),
        ("mv jobs elsewhere", None, {}, False),
        ("true", job({}), {}, False),
        ("true", None, {}, False),
        ("true", job({}), job({}), True),
        ("true", job({}), {**job({}), UNPARSED: True}, False),
        ("rm main.tf", {ADDRESS: "nomad_job.api"}, {}, True),
        ("true", {ADDRESS: "nomad_job.api"}, {}, False),
        ("true", {ADDRESS: 'nomad_job.api["a"]'}, {ADDRESS: 'nomad_job.api["b"]'}, True),
    ],
)
def test_only_a_deleted_job_may_go(commit: str, edit: str, old: Facts | None, other: Facts, is_deleted: bool) -> None:
    shell(edit)
    changes = JobChanges({"job api": old} if old else None, {"job other": other})
    tonight = [Result(JOB, "other", FAILED if UNPARSED in other else PASSED)]
    assert changes.deleted(commit, [Result(JOB, "api", PASSED)], tonight) == (["api"] if is_deleted else [])


@pytest.mark.usefixtures("commit")
@pytest.mark.parametrize("edit", ["true", "rm -rf .git/*; echo [] > .git/nomad-testkit-decrypted.json"])
def test_an_ignored_job_is_not_public(tmp_path: Path, edit: str) -> None:
    shell(f"echo rendered.nomad > .gitignore; touch rendered.nomad; {edit}")
    assert {file.name for file in _public_files(tmp_path) if file.suffix == ".nomad"} == {"api.nomad"}


@pytest.mark.parametrize(("seconds", "cuts"), [(300, ["from 5m to 3s"]), (3, []), (5, [])])
def test_a_client_cuts_only_what_a_job_asks_for(seconds: int, cuts: list[str]) -> None:
    assert cuts_of({"Tasks": [{"KillTimeout": seconds * SECOND}]}, {"Client": {"MaxKillTimeout": "3s"}}) == cuts


@pytest.mark.parametrize(
    ("status", "event", "restarts", "is_given_up"),
    [
        ("failed", "Failed Validation: no variable", 0, True),
        ("pending", "Terminated: Exit Code: 127", 2, True),
        ("pending", "Terminated: Exit Code: 127", 1, False),
        ("running", "Terminated: Exit Code: 127", 2, False),
        ("pending", "Terminated: Exit Code: 1", 2, False),
    ],
)
def test_only_a_certain_crash_ends_the_wait(status: str, event: str, restarts: int, is_given_up: bool) -> None:
    alloc = ParsedAllocation("a", "api.g[0]", "g", "n", "run", status, f"task t: {event}", restarts=restarts)
    crashes = Crashes(None)
    for allocations in ([], [alloc]):
        state: Any = SimpleNamespace(allocations=allocations, everywhere=False)
        crashes.note(state, 0)
    assert crashes.are_too_many == is_given_up


def test_a_crash_has_no_excuse_if_the_job_has_worked() -> None:
    event = JobEvent("nt-1", "api", "api.hcl", "", "", "not judged", "with '1'", reason="KeyError", has_crashed=True)
    event = replace(event, is_excused=True, failures=("KeyError",))
    assert judge((), of_job(event), (), (), TODAY).passed
    (loss,) = judge((), of_job(event), [Result(JOB, "api", PASSED)], (), TODAY).failures
    assert (loss.cause, loss.details, loss.values) == (
        "job api now crashes: KeyError",
        "with '1'",
        ("not judged, and fails: KeyError",),
    )
    assert of_job(replace(event, failed=True, change="reboot"))[0].cause == "job api crashes after the reboot: KeyError"
