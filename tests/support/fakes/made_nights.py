"""Nights in an account of moto, with made-up builds and sessions."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from botocore.exceptions import ClientError

from nomad_testkit.amis import keep as nightly_amis
from nomad_testkit.amis.build import BuiltAmi, keep_image
from nomad_testkit.amis.inspection.difference import AmiDiff, FileChange
from nomad_testkit.amis.recipe import Recipe
from nomad_testkit.baseline.comparison import compare
from nomad_testkit.baseline.record import Group, Record
from nomad_testkit.baseline.record_files import read_record, write_record
from nomad_testkit.events import JobEvent
from nomad_testkit.nightly import differences, preflight
from nomad_testkit.nightly.project import Project
from nomad_testkit.nightly.session import launcher, suites
from nomad_testkit.plugin.night_request import SessionRequest
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.stored import Inputs
from nomad_testkit.report.model import RunReport, TestRecord
from nomad_testkit.results.of_events import of_job
from nomad_testkit.runs.run import Run
from nomad_testkit.runs.substituted import stored_substitutions
from nomad_testkit.substitutions import record
from nomad_testkit.targets.aws import patience
from support.command_line import json_answer
from support.fakes.moto_account import launch, moto_account


def job_events(rows: Mapping[str, str]) -> tuple[JobEvent, ...]:
    return tuple(JobEvent("nt-1", job, "", "", "", row, "") for job, row in rows.items())


class Nights:
    """An account, and the verdict of the next night."""

    def __init__(self, client: Any) -> None:
        self.client, self.ec2 = client, client("ec2")
        (self.instance,) = launch(client)
        self.others = self.amis()
        self.verdict: bool | BaseException = True
        self.options: Sequence[str] = ()
        self.substituted: list[str] = []
        self.old_user_data: list[str] = []
        self.builds: list[BaseException | None] = []
        """How the next builds end."""
        self.node_class, self.jobs = "web", {"api": "works"}
        self.recorded: list[str] = []
        """The AMIs that were deployed only to record them."""
        self.is_recordable = True
        self.old_jobs = {"api": "works"}
        self.tests: list[TestRecord] = []
        """Further tests of the next nights."""
        self.files: tuple[FileChange, ...] = ()
        """How the AMIs differ."""
        self.example = "nomad-consul-colocated-cluster"

    def amis(self) -> set[str]:
        return {image["ImageId"] for image in self.ec2.describe_images(Owners=["self"])["Images"]}

    @contextmanager
    def built(self, *args: Any, **kwargs: Any) -> Iterator[BuiltAmi]:
        if self.builds and (error := self.builds.pop(0)):
            raise error
        run = Run.new("")
        run.note({"target": {"name": "aws"}})
        ami = self.ec2.create_image(InstanceId=self.instance, Name=run.run_id)["ImageId"]
        record(self.substituted)
        yield BuiltAmi(ami, run.run_id)
        keep_image(self.ec2, ami, run.run_id)

    def refuse(self, monkeypatch: pytest.MonkeyPatch, action: str, *codes: str) -> None:
        """Make the next calls of an action fail."""
        real, left = getattr(self.ec2, action), list(codes)

        def refused(**arguments: Any) -> Any:
            if left:
                raise ClientError({"Error": {"Code": left.pop()}}, action)
            return real(**arguments)

        monkeypatch.setattr(self.ec2, action, refused)
        monkeypatch.setattr(patience, "INTERVAL", 0.001)

    def run_session(
        self, options: Sequence[str], asked: SessionRequest | None = None, *, quiet: bool, watch: object = None
    ) -> launcher.Tested:
        self.options, self.asked = options, asked or SessionRequest()
        only_records = "--maxfail=0" in options
        if only_records and not self.is_recordable:
            return launcher.Tested(1, RunReport("failed", 0, 1, (TestRecord("a", "error", headline="no leader"),)))
        cluster = Record({"clients": Group({"node": {"node_class": self.node_class}})}, "aws", self.example)
        for file in self.given("--nomad-new-baseline"):
            write_record(cluster, Path(file))
        if only_records:
            self.recorded += self.given("--nomad-ami")
            test = TestRecord(
                "test_compare::a", "passed", results=tuple(of_job(job)[0] for job in job_events(self.old_jobs))
            )
            return launcher.Tested(0, RunReport("passed", 0, 1, (test,)))
        folders = list(map(Path, self.given("--nomad-from-infrastructure")))
        self.old_user_data = [file.read_text() for folder in folders for file in folder.glob("boot.sh")]
        self.old_inputs = [Inputs.read(folder) for folder in folders]
        if isinstance(self.verdict, BaseException):
            raise self.verdict
        outcome: Any = "passed" if self.verdict else "failed"
        substituted = tuple(stored_substitutions(Path("nomad-artifacts")))
        jobs = job_events(self.jobs)
        results = [of_job(job)[0] for job in jobs]
        for file in self.given("--nomad-baseline")[-1:]:
            if Path(file).exists():
                results += [one.result() for one in compare(read_record(Path(file)), cluster).differences]
        compared = TestRecord("test_compare.py::a", "passed", subject="test_compare::a", results=tuple(results))
        tests = (TestRecord("test_a.py::test_a", outcome, subject="test_a::test_a"), compared, *self.tests)
        planned = [test.subject for test in tests]
        planned += [suite for suite in self.given("--nomad-planned") if suite not in options[1].split()]
        report = RunReport(outcome, 0, 1, tests, jobs=jobs, substitutions=substituted, planned=tuple(planned))
        return launcher.Tested(0 if self.verdict else 1, report)

    def given(self, option: str) -> list[str]:
        """Return the values of an option of the last session."""
        return [one.partition("=")[2] for one in self.options if one.startswith(f"{option}=")]

    def lost(self, *options: str) -> Any:
        """Run a night that is red although its tests pass."""
        self.verdict = True
        return json_answer("nightly", "--target", "aws", *options, exits=1)

    def night(self, passes: bool, *options: str) -> Any:
        self.verdict = passes
        return json_answer("nightly", "--target", "aws", *options, exits=0 if passes else 1)


@contextmanager
def made_nights(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[Nights]:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("NOMAD_TESTKIT_STATE", str(tmp_path / "state"))
    with moto_account(monkeypatch) as client:
        made = Nights(client)
        monkeypatch.setattr(nightly_amis, "open_target", lambda *_, **__: nullcontext(SimpleNamespace(client=client)))
        monkeypatch.setattr(Recipe, "built", made.built)
        monkeypatch.setattr(Recipe, "validate", lambda *_, **__: None)
        # The builds and sessions are made up, so most tests need no settings.
        monkeypatch.setattr(Project, "require_subject", lambda _: None)
        monkeypatch.setattr(suites, "run_session", made.run_session)
        # Unit tests have no Terraform, and download none.
        monkeypatch.setattr(preflight, "validate_example", lambda *_: {})
        monkeypatch.setattr(differences, "open_target", lambda *_, **__: nullcontext())
        monkeypatch.setattr(differences, "diff_amis", lambda _, old, new, **__: AmiDiff(old, new, files=made.files))
        monkeypatch.setattr(TerraformExample, "preflight", lambda *_: None)
        yield made
