"""A job that is new or changed has to be judged, and what it newly reads has to be provided, or else accepted."""

from dataclasses import replace
from datetime import date
from pathlib import Path
from unittest.mock import Mock

import pytest
from support.detectors.case import cluster_of

from nomad_testkit.baseline.record import JOB_SPECS, Group, Record
from nomad_testkit.baseline.record_files import write_record
from nomad_testkit.baseline.views.job_services import service_facts
from nomad_testkit.baseline.views.jobs import FILE, UNPARSED
from nomad_testkit.errors import UsageError
from nomad_testkit.events import JobEvent
from nomad_testkit.jobs.lookups import Datum, data_named_by
from nomad_testkit.nightly.job_changes import JobChanges
from nomad_testkit.results.acceptances import Accepted
from nomad_testkit.results.of_events import of_job
from nomad_testkit.results.result import JOB, PASSED, Result, id_of
from nomad_testkit.results.verdict import judge
from nomad_testkit.scenarios.jobs.sources import JobFile, with_spec
from nomad_testkit.scenarios.jobs.unprovided import described_datum, unregistered_services

TODAY = date(2027, 1, 1)
SKIPPED = JobEvent("", "app", "app.hcl", "", "", "not judged", "no pull", failures=("its image cannot be pulled",))
CRASHED = replace(SKIPPED, failures=("task app: Terminated: Exit Code: 1",), is_excused=True)
APP = {FILE: "app.hcl", "type": "service"}


def verdict_of(row, *, earlier=(), accepted=(), edited=("app",)):
    return judge((), of_job(row), earlier, accepted, TODAY, edited)


def spec(template, *services):
    task = {"Name": "t", "Templates": [{"EmbeddedTmpl": template}], "Services": list(services)}
    return {"ID": "app", "TaskGroups": [{"Name": "g", "Tasks": [task]}]}


@pytest.mark.parametrize(
    ("old", "new", "files", "is_edited"),
    [
        (None, APP, (), True),
        (APP, APP, (), False),
        (APP, APP | {FILE: "moved.hcl"}, (), False),
        (APP, APP | {"type": "system"}, (), True),
        (APP, APP, ("app.hcl",), True),
        (APP, {UNPARSED: "a1"}, (), True),
        ({UNPARSED: "a1"}, {UNPARSED: "a1"}, (), False),
        ({UNPARSED: "a1"}, {UNPARSED: "b2"}, (), True),
        ({UNPARSED: True}, {UNPARSED: "b2"}, (), False),
    ],
)
def test_which_jobs_are_edited(old, new, files, is_edited):
    changes = JobChanges(old and {"job app": old}, {"job app": new}, edited_files=files)
    assert changes.edited([SKIPPED]) == ({"app"} if is_edited else set())


def test_a_file_that_has_only_moved_is_not_edited(tmp_path):
    for name, checksums in {"old": {"a/job": "1", "b/job": "2"}, "new": {"c/job": "1", "b/job": "3"}}.items():
        write_record(Record({}, views={JOB_SPECS: {JOB_SPECS: Group({}, definitions=checksums)}}), tmp_path / name)
    assert JobChanges.between(tmp_path / "old", tmp_path / "new").edited_files == {"b/job"}


def test_a_copy_of_a_file_is_new(tmp_path):
    for name, checksums in {"old": {"a/job": "1"}, "new": {"a/job": "1", "b/job": "1"}}.items():
        write_record(Record({}, views={JOB_SPECS: {JOB_SPECS: Group({}, definitions=checksums)}}), tmp_path / name)
    assert JobChanges.between(tmp_path / "old", tmp_path / "new").edited_files == {"b/job"}


def test_unset_variables_are_accepted_by_file_and_in_any_order(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)

    def reason(path, *names):
        error = UsageError(" ".join(f'Unset variable "{name}";' for name in names))
        monkeypatch.setattr(JobFile, "parsed", Mock(side_effect=error))
        return with_spec(None, JobFile(Path(path), rendered="job")).obstacle.failures

    assert reason("a/nomad.job", "x", "y") == reason("a/nomad.job", "y", "x") != reason("b/nomad.job", "x", "y")


def test_only_an_edited_job_has_to_be_judged():
    (failure,) = verdict_of(SKIPPED).failures
    assert (failure.cause, failure.is_untested) == ("job app is new or changed, and cannot be judged: no pull", True)
    assert verdict_of(SKIPPED, edited=()).passed


@pytest.mark.parametrize("earlier", [(), [Result(JOB, "app", PASSED)]], ids=["new", "regression"])
@pytest.mark.parametrize(
    ("accepted", "later", "passes"),
    [
        (SKIPPED, SKIPPED, True),
        (SKIPPED, replace(SKIPPED, failures=("its artifact cannot be downloaded",)), False),
        (SKIPPED, CRASHED, False),
        (CRASHED, CRASHED, True),
        (CRASHED, replace(CRASHED, failures=("task app: Terminated: Exit Code: 2",)), False),
        ("as 0.10 stored it", SKIPPED, True),
        ("as 0.10 stored it", CRASHED, False),
    ],
)
def test_an_accepted_skip_covers_only_its_reason(earlier, accepted, later, passes):
    values = ("not judged",) if isinstance(accepted, str) else verdict_of(accepted).failures[0].values
    acceptance = Accepted(id_of(JOB, "app"), values, "known")
    assert verdict_of(later, earlier=earlier, accepted=[acceptance]).passed is passes


def test_an_accepted_skip_lasts_as_long_as_the_job_is_skipped():
    accepted = [Accepted(one.id, one.values, "known") for one in verdict_of(SKIPPED).failures]
    first = verdict_of(SKIPPED, accepted=accepted)
    second = verdict_of(SKIPPED, earlier=first.remembered, accepted=accepted, edited=())
    assert (second.passed, second.spent) == (True, [])
    assert verdict_of(replace(SKIPPED, after="works"), accepted=accepted).spent == accepted


@pytest.mark.parametrize(
    ("before", "reads", "cause"),
    [
        (["the key a"], "the key a", ""),
        (None, "the key a", ""),
        ([], "the service db in Consul", ""),
        (["the key a"], "the key mail/relay", "job app newly reads the key mail/relay, which nothing provides"),
        (
            ["the variable nomad/jobs/edge"],
            "the variable nomad/jobs/egde",
            (
                "job app newly reads the variable nomad/jobs/egde, which nothing provides; "
                "did you mean the variable nomad/jobs/edge?"
            ),
        ),
    ],
)
def test_what_is_newly_read_has_to_be_provided(before, reads, cause):
    changes = JobChanges({"job other": service_facts(spec('{{ service "db" }}'), str)}, {})
    found = changes.new_inputs([replace(SKIPPED, unprovided=(reads,))], before)
    assert [one.cause for one in found] == ([cause] if cause else [])


@pytest.mark.parametrize(
    ("template", "paths"),
    [
        ('{{ key "a" }}{{ keyOrDefault "b" "off" }}{{ if keyExists "c" }}{{ end }}', ["a", "b", "c"]),
        ('{{ if nomadVarExists "a" }}{{ with nomadVar "a" }}{{ end }}{{ end }}', ["a"]),
        ('{{ with secret "kv/data/a" }}{{ end }}{{ with secret "pki/issue/b" "ttl=1h" }}{{ end }}', ["kv/data/a"]),
        ('{{ key (printf "a/%s" "b") }} key "c"', []),
    ],
)
def test_optional_reads_count_too(template, paths):
    assert [datum.path for datum in data_named_by(spec(template))] == paths


def test_only_a_computed_path_loses_the_names_of_hosts():
    job = spec('{{ key "db-1/url" }}')
    assert [described_datum(Datum("key", path), job) for path in ("db-1/url", "clients-2/url")] == [
        "the key db-1/url",
        "the key #/url",
    ]


@pytest.mark.parametrize(
    ("template", "missing"),
    [
        ('{{ service "v1.api" }}{{ service "by-script" }}{{ nomadService "outside" }}', []),
        ('{{ service "apj" }}', ["the service apj in Consul"]),
        ('{{ service "v2.api" }}', ["the service api with the tag v2 in Consul"]),
        ('{{ nomadService "api" }}', ["the service api in Nomad's namespace default"]),
    ],
)
def test_a_service_is_provided_by_a_job_or_by_the_cluster(template, missing):
    cluster = cluster_of([], [])
    cluster.consul.services.return_value = {"by-script": []}
    cluster.nomad.get.return_value = [{"Namespace": "default", "Services": [{"ServiceName": "outside", "Tags": None}]}]
    jobs = {"user": spec(template), "api": spec("", {"Name": "api", "Tags": ["v1"]})}
    assert unregistered_services(cluster, jobs)["user"] == missing
