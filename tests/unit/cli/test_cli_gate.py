"""What a night releases, what `accept` changes about that, and the night's commit point."""

import json
import shutil
import signal
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from support.command_line import call, json_answer
from support.fakes.made_nights import Nights

from nomad_testkit.amis.keep import PASSED_TAG, NightlyAmis
from nomad_testkit.ec2.machines.qemu import accelerator
from nomad_testkit.errors import Cause, PackerError
from nomad_testkit.nightly import steps
from nomad_testkit.nightly.project import read_project
from nomad_testkit.nightly.request import Request
from nomad_testkit.nightly.revisions.store import Records, Store
from nomad_testkit.report.model import TestRecord
from nomad_testkit.results.accepted_file import FOLDER, read_accepted
from nomad_testkit.results.of_errors import from_cause
from nomad_testkit.results.result import FAILED, FINDING, Result

pytestmark = pytest.mark.ci

FILE = Path("nomad-accepted.toml")
ENTRY = '[[accepted]]\nid = "job-87eba76e"\nsubject = "worker"\nvalues = ["gone"]\nreason = "a"\n'


def test_the_printed_command_accepts_one_loss_until_it_is_spent(nights: Nights) -> None:
    nights.night(True)
    nights.node_class, nights.jobs = "", {"api": "not judged"}
    fact, job = nights.lost()["failures"]
    assert fact["accept"] in call("nightly", "--target", "aws").stdout
    assert fact["accept"] in Path("nomad-artifacts/report.html").read_text()
    assert call(*fact["accept"].split()[1:]).exit_code == 0
    assert nights.lost()["failures"] == [job]
    nights.jobs = {"api": "works"}
    assert [nights.night(True)["acceptances"][0]["state"] for _ in range(2)] == ["used", "spent"]


def test_all_failures_of_a_downloaded_verdict_are_added_once(nights: Nights) -> None:
    nights.night(True)
    nights.jobs = {}
    Path("downloaded.json").write_text(json.dumps(nights.lost()), encoding="utf-16")
    shutil.rmtree("nomad-artifacts")
    FILE.write_text("\ufeff# Ours.\n" + ENTRY, newline="\r\n")
    reason = 'a "reason"\n[[accepted]] \\ \x7f \U0001f600'
    for _ in range(2):
        json_answer("accept", "--all", "--from", "downloaded.json", "--reason", reason, "--until", "2099-01-01")
    assert [(one.reason, str(one.until)) for one in read_accepted(FILE)] == [("a", "None"), (reason, "2099-01-01")]
    assert (FILE.read_text(), len(list(Path(FOLDER).iterdir()))) == ("\ufeff# Ours.\n" + ENTRY, 1)
    assert nights.night(True)["releasable"]


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        ("--all", "cannot be accepted, since it keeps the night from judging: no such package"),
        ("", "expected either the ids of failures, or --all"),
        ("job-1", "has no failure job-1"),
        ("--all --until 2020-01-01", "--until: found 2020-01-01"),
        ("--all --from absent.json", "download its night.json"),
        ("--all --from nomad-artifacts/junit.xml", "expected the night.json of release 0.7"),
    ],
)
def test_accept_refuses_bad_input_and_a_failed_build(nights: Nights, arguments: str, error: str) -> None:
    nights.builds = [PackerError("no such package")]
    nights.night(False)
    result = call("accept", "--reason", "a", *arguments.split())
    assert (result.exit_code, error in result.stderr, Path(FOLDER).exists()) == (2, True, False), result.output


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("<<<<<<< HEAD", "expected TOML"),
        ("[accepted]", "double brackets"),
        (ENTRY + "untill = 2030-01-01", "did you mean until"),
        (ENTRY + 'until = "2030-01-01"', "a date without quotes"),
        (ENTRY.replace('["gone"]', "[]"), "found no values"),
        (ENTRY.replace("worker", "api"), "found the id job-87eba76e, expected job-"),
    ],
)
def test_a_damaged_file_is_refused_before_the_build(nights: Nights, text: str, error: str) -> None:
    FILE.write_text(text)
    result = call("nightly", "--target", "aws")
    assert (result.exit_code, error in result.output, nights.amis()) == (2, True, nights.others)


def test_accept_losses_warns(nights: Nights) -> None:
    assert "warning: --accept-losses" in nights.night(True, "--accept-losses")["notes"][-1]


@pytest.mark.parametrize("has_tags", [True, False])
def test_a_runner_without_state_misses_no_job(nights: Nights, has_tags: bool) -> None:
    good = nights.night(True)["ami"]
    shutil.rmtree("state")
    nights.jobs = {"api": "not judged"}
    if has_tags:
        nights.old_jobs = nights.jobs  # the typo is in the job, so only the old results show it
    else:
        nights.ec2.delete_tags(Resources=[good], Tags=[{"Key": "nomad-testkit-results-00"}])
    assert [loss["key"] for loss in nights.lost()["losses"]] == ["api"]


def test_a_machine_without_kvm_loses_nothing_and_forgets_nothing(
    nights: Nights, monkeypatch: pytest.MonkeyPatch
) -> None:
    def night(*outcomes: Any, exits: int = 0) -> Any:
        monkeypatch.setattr(accelerator, "has_kvm", lambda: bool(outcomes))
        nights.tests = [TestRecord("a", outcome, subject="test_boot::a") for outcome in outcomes]
        return json_answer("nightly", exits=exits)

    monkeypatch.setattr(NightlyAmis, "of", NightlyAmis)
    night("passed")
    assert "no regression: this machine has no working KVM" in str(night()["notes"])
    assert night("skipped", exits=1)["losses"][0]["key"] == "test_boot::a"


def test_a_night_deletes_no_input(nights: Nights) -> None:
    nights.night(True)
    shutil.rmtree("state")
    baseline, variables = Path("nomad-artifacts/baseline.json"), Path("nomad-artifacts/amis.tfvars.json")
    before, nights.node_class = baseline.read_text(), ""
    assert "also one of its outputs" in call("nightly", "--target", "aws", "--var-file", str(variables)).output
    assert variables.exists()
    assert call("nightly", "--baseline", str(baseline), "--", "--no-such-option").exit_code == 2
    assert nights.lost("--baseline", str(baseline))["losses"][0]["key"] == "node_class"
    assert baseline.read_text() == before


def test_trouble_after_the_commit_only_warns(nights: Nights, monkeypatch: pytest.MonkeyPatch) -> None:
    nights.night(True)
    monkeypatch.setenv("GITHUB_ACTIONS", "true")
    monkeypatch.setenv("GITHUB_STEP_SUMMARY", "/dev/full")
    monkeypatch.setenv("GITHUB_OUTPUT", "output")
    nights.refuse(monkeypatch, "deregister_image", "UnauthorizedOperation")
    night = nights.night(True)
    assert json.loads(Path("nomad-artifacts/night.json").read_text()) == night
    assert sum(note.startswith("warning: ") for note in night["notes"]) == 2
    assert night["ami"] in Path("output").read_text()
    assert nights.night(True)["from_amis"].get("default") == night["ami"]


class Killed(BaseException):
    """No step cleans up after it."""


@pytest.mark.parametrize(
    ("owner", "name", "is_committed"),
    [
        (Records, "write", False),
        (NightlyAmis, "attach", False),
        (NightlyAmis, "mark_good", False),
        (Records, "prune", True),
        (NightlyAmis, "delete", True),
    ],
)
def test_the_next_night_finds_the_old_night_or_the_new_one_whole(
    nights: Nights, monkeypatch: pytest.MonkeyPatch, owner: type, name: str, is_committed: bool
) -> None:
    old = nights.night(True)["ami"]
    nights.node_class = "db"
    with monkeypatch.context() as patched:
        patched.setattr(owner, name, Mock(side_effect=Killed))
        with pytest.raises(Killed):
            steps.run_night(Request(settings={"target": "aws"}), print)
    night = nights.night(True)
    assert (night["from_amis"].get("default") != old, not night["changes"], nights.recorded) == (
        is_committed,
        is_committed,
        [],
    )


def test_ctrl_c_during_the_commit_leaves_a_green_night(nights: Nights, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(NightlyAmis, "attach", lambda *_: signal.raise_signal(signal.SIGINT))
    assert nights.night(True)["ami"] == nights.night(False)["from_amis"].get("default")


def test_a_night_does_not_replace_one_that_has_passed_meanwhile(
    nights: Nights, monkeypatch: pytest.MonkeyPatch
) -> None:
    other = nights.night(False)["ami"]
    tags = [{"Key": PASSED_TAG, "Value": "2030"}]
    monkeypatch.setattr(NightlyAmis, "attach", lambda *_: nights.ec2.create_tags(Resources=[other], Tags=tags))
    assert f"has passed meanwhile, with {other}" in nights.lost()["failures"][0]["cause"]
    assert other in nights.amis()


@pytest.mark.parametrize("only_reads", [False, True])
def test_a_night_waits_for_another_of_its_name(nights: Nights, only_reads: bool) -> None:
    request, built_before = Request(settings={"target": "aws"}), []
    with ExitStack() as other:
        store = Store(request.night_name(), read_project(request).settings, print)
        other.enter_context(store.locked(print, only_reads=only_reads))

        def progress(line: str) -> None:
            if "another night" in line:
                built_before.append(nights.amis() - nights.others)
                other.close()

        assert steps.run_night(request, progress).is_releasable
    assert built_before == [set()]


def test_every_output_is_green_if_only_the_verdict_accepts_a_failure(
    nights: Nights, monkeypatch: pytest.MonkeyPatch
) -> None:
    junit = Path("nomad-artifacts/junit.xml")

    def run_session(options: list[str], *_: object, quiet: bool, watch: object = None) -> Any:
        junit.write_text("<testsuites><testsuite><testcase><failure/></testcase></testsuite></testsuites>")
        return nights.run_session(options, quiet=quiet)

    nights.night(False)
    json_answer("accept", "--all", "--reason", "a")
    monkeypatch.setattr("nomad_testkit.nightly.session.suites.run_session", run_session)
    assert json_answer("nightly", "--target", "aws")["releasable"]
    assert "<skipped" in junit.read_text()
    assert "found only what is accepted" in Path("nomad-artifacts/report.html").read_text()


def test_a_cluster_that_does_not_form_is_one_failure_that_cannot_be_accepted(nights: Nights) -> None:
    nights.night(True)
    first = TestRecord("a", "error", headline="no leader", reporter="a", subject="a", causes=(Cause("agent-failed"),))
    nights.tests, nights.jobs = [first, replace(first, nodeid="b", subject="b", outcome="skipped")], {}
    assert [(one["cause"], one["accept"]) for one in nights.lost()["failures"]] == [("no leader", None)]


def test_a_finding_and_its_demonstration_are_one_failure(nights: Nights) -> None:
    finding = Result(FINDING, "kill-mode", FAILED, "KillMode=mixed", values=("mixed",))
    shown = from_cause(Cause("task-restarted", "exec"), "")
    nights.tests = [TestRecord("a", "failed", subject="a", results=(finding, finding, shown))]
    assert [one["accept"].split()[2:-2] for one in nights.lost()["failures"]] == [[finding.id, shown.id]]
