"""Why a project's job is not judged: its file, its id, or a limit of the target."""

import json
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest
from support.fakes.recorded_cluster import recorded

from nomad_testkit.checks.causes import explained_state
from nomad_testkit.errors import AgentApiError, UsageError
from nomad_testkit.jobs.job import submitted
from nomad_testkit.scenarios.jobs import proof
from nomad_testkit.scenarios.jobs.outcome import FAILS, NOT_JUDGED
from nomad_testkit.scenarios.jobs.proof import Proof
from nomad_testkit.scenarios.jobs.sources import JobFile, read_jobs, refusal

SPEC = {"ID": "web", "TaskGroups": [{"Name": "web", "Tasks": [{"Name": "web", "Driver": "exec"}]}]}


def read(folder: Path, text: str, *, parses_hcl1: bool) -> JobFile:
    """Read a job file with a Nomad that refuses it as HCL2."""

    def parse(hcl: str, *, variables: str = "", hcl1: bool = False, canonicalize: bool = True) -> dict[str, Any]:
        if hcl1 and parses_hcl1:
            return SPEC
        raise AgentApiError("nomad", "http://x", 400, "no")

    (file := folder / "web.nomad.hcl").write_text(text)
    (job,) = read_jobs(Mock(nomad=Mock(parse=parse)), [file])
    return job


def test_a_job_in_hcl1_is_read_as_such(tmp_path: Path) -> None:
    job = read(tmp_path, 'job "web" {}', parses_hcl1=True)
    assert job.obstacle is None
    assert job.spec is not None


@pytest.mark.parametrize(
    ("text", "state"),
    [
        ('job "web" {', FAILS),
        ('job "web" { count = [[ .count ]] }', NOT_JUDGED),
        ('job "web" {\n{% if a %}\n{% endif %}\n}', NOT_JUDGED),
    ],
)
def test_a_file_that_nomad_cannot_parse_fails_unless_it_is_a_template(tmp_path: Path, text: str, state: str) -> None:
    obstacle = read(tmp_path, text, parses_hcl1=False).obstacle
    assert obstacle is not None
    assert obstacle.state == state


def test_a_job_whose_id_is_taken_is_not_judged() -> None:
    nomad = Mock(job_prefix="", find_job=lambda _: {"ID": "web", "Stop": False, "Meta": {}})
    nomad.in_namespace.return_value = nomad
    with pytest.raises(UsageError) as caught:
        submitted(nomad, json.dumps(SPEC), keep_id=True).__enter__()
    assert refusal(caught.value).state == NOT_JUDGED
    assert refusal(UsageError(str(caught.value))).state == FAILS


@pytest.mark.parametrize(("target", "state"), [("embedded", NOT_JUDGED), ("aws", FAILS)])
def test_a_limit_of_the_embedded_target_is_no_defect(monkeypatch: pytest.MonkeyPatch, target: str, state: str) -> None:
    cluster = recorded("batch-out-of-memory")
    object.__setattr__(cluster, "target", SimpleNamespace(name=target))
    for path, by_host in cluster.answers["nomad"].items():
        for alloc in by_host["*"]["body"] if "/allocations" in path else ():
            for task in alloc["TaskStates"].values():
                task["Events"] = [{"Type": "Driver Failure", "DisplayMessage": "unable to apply caps"}]
    found = explained_state(cluster, cluster.job.nomad, cluster.job, stale=True)
    monkeypatch.setattr(proof, "explained_state", lambda *_, **__: found)
    tried = Proof(Mock(), cluster.job, settle=0)
    tried.look(1.0, Mock())
    assert (tried.outcome.state, "unable to apply caps" in tried.outcome.seen) == (state, True)


def test_a_failed_proof_counts_each_failing_allocation_once(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = recorded("batch-out-of-memory")
    found = explained_state(cluster, cluster.job.nomad, cluster.job, stale=True)
    failed = replace(found.allocations[0], desired="run", restarts=0, replaced_at=())
    replacement = replace(failed, status="running", replaced_at=(1,))
    others = [replace(failed, name=status, status=status) for status in ("failed", "running")]
    found = replace(found, allocations=(failed, replacement, *others))
    monkeypatch.setattr(proof, "explained_state", lambda *_, **__: found)
    monkeypatch.setattr(proof, "failed_outputs", lambda *_: [])
    tried = Proof(Mock(), cluster.job, settle=0)
    tried.look(1.0, Mock())
    assert tried.conclusion().extent == 2
