"""What a rehearsal does at the same time, and what has to wait for the jobs' first proof."""

import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any
from unittest.mock import MagicMock, Mock

import pytest

from nomad_testkit.errors import CheckFailed, TerraformError
from nomad_testkit.events import JobEvent, listen
from nomad_testkit.scenarios.jobs import verdicts
from nomad_testkit.scenarios.jobs.outcome import WORKS, Outcome
from nomad_testkit.scenarios.jobs.proof import Proof
from nomad_testkit.scenarios.jobs.submission import Submission
from nomad_testkit.scenarios.rollout import rehearsal as baseline
from nomad_testkit.wait import Deadline, Ok, Pending, wait_until


class Stage:
    """A cluster with one job, whose proof lasts until it has `settled`; `done` lists what has happened."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.done: list[str] = []
        self.settled = threading.Event()
        self.cluster = MagicMock(run_id="run", nomad_clients=["client"], names={})
        self.cluster.nomad.deregister = lambda job: self.done.append(f"deregister {job}")
        job = Mock(
            notes=[], source=None, warnings=(), excuse="", is_paused=False, stop=lambda: self.done.append("stop job")
        )
        job.name, job.key = "web", ("default", "web")
        job.job.spec = job.started.return_value.spec = {"Type": "service", "TaskGroups": []}
        monkeypatch.setattr(Submission, "present", lambda *_: job)
        monkeypatch.setattr(verdicts, "prove", self._prove)
        monkeypatch.setattr(Proof, "conclusion", lambda proof: proof.outcome)
        fakes = {
            "present_jobs": lambda _: [{}],
            "sample_service": self._sample,
            "traffic": lambda *_, **__: self._noted("traffic"),
            "writing": lambda _: self._noted("writes"),
            "_containers_respond": lambda _: False,
            "_baseline": lambda *_, **__: self._noted("baseline"),
        }
        for name, fake in fakes.items():
            monkeypatch.setattr(baseline, name, fake)

    def _noted(self, what: str) -> MagicMock:
        self.done.append(what)
        return MagicMock(verify=lambda **_: self.done.append("verify"), **{"__exit__.return_value": False})

    @contextmanager
    def _sample(self, *_: object, **__: object) -> Iterator[str]:
        yield "sample"
        self.done.append("await sample")

    def _prove(self, cluster: object, proofs: Sequence[Proof], within: float, cancelled: Callable[[], bool]) -> None:
        def probe() -> Ok[None] | Pending:
            return Ok(None) if self.settled.is_set() or cancelled() else Pending("it settles")

        wait_until("the job", probe, deadline=Deadline.after(60), interval=0.01)
        if self.settled.is_set():
            self.done.append("proved")
            proofs[0].done, proofs[0].outcome = True, Outcome(WORKS, "it runs")


@pytest.fixture
def stage(monkeypatch: pytest.MonkeyPatch) -> Stage:
    return Stage(monkeypatch)


def test_the_block_plans_while_jobs_settle_and_changes_only_afterwards(stage: Stage) -> None:
    with baseline.prepared_rehearsal(stage.cluster) as begin:
        stage.done.append("plan")
        stage.settled.set()
        begin()
        stage.done.append("change")
    assert stage.done[:7] == ["plan", "proved", "baseline", "traffic", "writes", "change", "verify"]
    assert stage.done[7:] == ["deregister sample", "stop job", "await sample"]


def test_a_rehearsal_has_begun_before_its_block(stage: Stage) -> None:
    stage.settled.set()
    with baseline.rehearsal(stage.cluster):
        assert stage.done == ["proved", "baseline", "traffic", "writes"]


def test_a_rehearsal_that_never_began_does_not_pass(stage: Stage) -> None:
    with pytest.raises(CheckFailed, match="proves nothing"), baseline.prepared_rehearsal(stage.cluster):
        pass


def test_a_failed_plan_ends_the_proof_without_blaming_the_job(stage: Stage) -> None:
    events: list[Any] = []
    stop = listen(events.append)
    try:
        with pytest.raises(TerraformError), baseline.prepared_rehearsal(stage.cluster):
            raise TerraformError("no plan")
    finally:
        stop()
    (job,) = (event for event in events if isinstance(event, JobEvent))
    assert (job.before, job.failed, job.cause) == ("not judged", False, "its proof was interrupted")
    assert stage.done == ["stop job"]
