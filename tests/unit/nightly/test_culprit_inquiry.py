"""What the search concludes from its trials. The mixes are real; a function of their files stands for pytest."""

import json
import subprocess
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from support.command_line import call
from support.fakes.ami_trees import seen, store_ami

from nomad_testkit import Example, Settings
from nomad_testkit.baseline.record import Record
from nomad_testkit.errors import Cause
from nomad_testkit.events import JobEvent
from nomad_testkit.nightly.culprit.investigation import Investigation
from nomad_testkit.nightly.culprit.of_night import investigate
from nomad_testkit.nightly.culprit.repository import changes_since
from nomad_testkit.nightly.culprit.session import Ended, Workspace
from nomad_testkit.nightly.culprit.symptom import Gate, symptoms
from nomad_testkit.nightly.night import ExampleRun
from nomad_testkit.nightly.output.screen import Screen
from nomad_testkit.nightly.preflight import Plan
from nomad_testkit.nightly.project import Project
from nomad_testkit.nightly.request import Places, Request
from nomad_testkit.nightly.revisions.revision import Baseline, Revision
from nomad_testkit.nightly.session import launcher
from nomad_testkit.plugin.night_request import TrialRequest
from nomad_testkit.report.model import ClusterRecord, RunReport, TestRecord
from nomad_testkit.results.of_events import of_job
from nomad_testkit.targets.embedded import imported
from nomad_testkit.wait import Deadline

UNIT = "/etc/systemd/system/nomad.service"
OLD = {UNIT: "[Service]", "/etc/motd": "a"}
NEW = {UNIT: "[Service]\nProtectSystem=strict", "/etc/motd": "b", **{f"/etc/{n}": "" for n in range(98)}}
SMALL = "--nomad-var=num_servers=1"
PASSED = TestRecord("test_cluster.py::test_a", "passed", call_seconds=1)


def failed(*subjects: str, test: str = PASSED.nodeid, seconds: float = 1) -> TestRecord:
    """Return a failed test; without `seconds`, its cluster has failed."""
    causes = tuple(Cause("kind", subject) for subject in subjects)
    outcome: Any = "failed" if seconds else "error"
    return TestRecord(
        test, outcome, call_seconds=seconds, headline=" ".join(subjects), causes=causes, subject=test.replace(".py", "")
    )


def report_of(*tests: TestRecord) -> RunReport:
    return RunReport("failed", 0, 1, tests, (ClusterRecord("nt-1", "destroyed", 0, ready_seconds=20),))


class Session:
    """What one trial was given."""

    def __init__(self, options: Sequence[str], seconds: float, trial: TrialRequest) -> None:
        self.options, self.seconds, self.trial = options, seconds, trial
        self._layers = {
            ami: [Path(layer), imported.images_path() / below / "root"] for ami, layer, below in trial.mixes
        }

    def given(self, option: str) -> list[str]:
        return [one.partition("=")[2] for one in self.options if one.startswith(f"--nomad-{option}=")]

    def is_strict(self, role: str = "") -> bool:
        ami = dict(one.split("=") for one in self.given("amis"))[role] if role else self.given("ami")[-1]
        layers = self._layers.get(ami, [imported.images_path() / ami / "root"])
        return b"strict" in (seen(*layers)[UNIT][1] or b"")


def strict_fails(session: Session) -> TestRecord:
    return failed("a") if session.is_strict() else PASSED


class Night:
    """A red night, whose trials end as `behaves` says; None is one that hangs."""

    def __init__(self, folder: Path) -> None:
        self.old, self.new = store_ami(OLD), store_ami(NEW)
        self.request = Request()
        self.project = Project("a", Settings(), Places.within(folder), {}, False, True)
        self.plan = Plan(Example.load("nomad-consul-colocated-cluster"), ["colocated", "rollout"], {}, {})
        self.candidate = Revision({"": self.new})
        self.start = Revision({"": self.old}, origin="last good", baseline=Baseline(Path("record.json")))
        self.behaves: Callable[[Session], TestRecord | None] = strict_fails
        self.sessions: list[Session] = []

    def run(self, options: Sequence[str], seconds: float, trial: TrialRequest) -> Ended:
        self.sessions.append(Session(options, seconds, trial))
        test = self.behaves(self.sessions[-1])
        return Ended(report_of(test)) if test else Ended(None, "it hangs")

    def searched(self, *tests: TestRecord) -> Investigation | None:
        report = report_of(*(tests or [failed("a")]))
        example = ExampleRun(self.request, self.project.places, project=self.project, plan=self.plan)
        example.candidate, example.start, example.tested = self.candidate, self.start, launcher.Tested(1, report)
        return investigate(example, Screen(print, verbose=True))

    def found(self, *tests: TestRecord) -> Investigation:
        found = self.searched(*tests)
        assert found
        return found


@pytest.fixture
def night(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Night:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("NOMAD_TESTKIT_STATE", str(tmp_path / "state"))
    made = Night(tmp_path)
    monkeypatch.setattr(Workspace, "run", lambda _, *arguments: made.run(*arguments))
    return made


def test_the_culprit_comes_first_with_its_lines(night: Night) -> None:
    found = night.found()
    proof = "the last good AMI with it fails in the same way, and tonight's AMI without it does not"
    assert found.lines()[:3] == [
        f"The culprit is {UNIT}: {proof}.",
        f"~ {UNIT}",
        "    + ProtectSystem=strict",
    ]
    facts = json.loads(json.dumps(found.describe()))
    assert (facts["result"], facts["culprits"], facts["changes"]) == ("culprit", [UNIT], 100)
    assert [trial["result"] for trial in facts["trials"]] == ["passes", "fails", "fails", "passes"]
    assert all({SMALL, "--nomad-baseline=record.json"} <= {*session.options} for session in night.sessions)
    assert sorted(path.name for path in imported.images_path().iterdir()) == sorted([night.old, night.new])


def test_a_trial_that_may_hang_leaves_time_for_others(night: Night) -> None:
    night.found()
    assert [session.given("timeout") for session in night.sessions] == [["60"]] * 4
    assert night.sessions[0].seconds <= 300
    assert all(session.seconds < 120 for session in night.sessions[1:])


def test_a_trial_waits_three_times_as_long_as_the_old_ami_needs(night: Night) -> None:
    night.behaves = lambda session: failed("a") if session.is_strict() else replace(PASSED, call_seconds=15)
    assert night.found(failed("a", seconds=180)).culprits == (UNIT,)
    assert [session.trial.longest_wait for session in night.sessions] == [None, 45, 45, 45]


def test_a_test_that_fails_otherwise_in_less_time_gets_its_own_time(night: Night) -> None:
    def behaves(session: Session) -> TestRecord:
        return failed("early" if session.trial.longest_wait else "a") if session.is_strict() else PASSED

    night.behaves = behaves
    assert night.found(failed("a", seconds=180)).culprits == (UNIT,)


def test_a_cause_that_shows_late_gets_the_time_that_it_took_in_the_night(night: Night) -> None:
    def behaves(session: Session) -> TestRecord:
        cause = "a" if float(session.given("timeout")[0]) > 90 else "timeout"
        return failed(cause, seconds=0) if session.is_strict() else PASSED

    night.behaves = behaves
    assert night.found(replace(failed("a", seconds=0), setup_seconds=100)).culprits == (UNIT,)
    assert all(session.trial.setup_only for session in night.sessions)


@pytest.mark.parametrize(
    ("behaves", "result", "sentence"),
    [
        (lambda _: failed("a"), "outside", "in Terraform, user data, jobs or outside: the last good AMI fails"),
        (lambda _: PASSED, "not-reproducible", "not reproducible: tonight's AMI passes on a second try"),
        (lambda one: failed("b") if one.is_strict() else PASSED, "not-reproducible", "fails otherwise on a second"),
        (lambda _: failed("b", seconds=0), "inconclusive", "does not run with the last good AMI either: b"),
        (lambda _: replace(PASSED, outcome="skipped"), "inconclusive", "does not run with the last good AMI"),
        (lambda one: None if one.is_strict() else PASSED, "inconclusive", "cannot be tried again: it hangs"),
    ],
)
def test_the_reruns_may_end_the_search(night: Night, behaves: Any, result: str, sentence: str) -> None:
    night.behaves = behaves
    found = night.found()
    assert (found.result, found.culprits, sentence in found.lines()[0]) == (result, (), True)
    assert SMALL not in night.sessions[-1].options


@pytest.mark.parametrize("small", [PASSED, failed("a"), failed("b", seconds=0), None])
def test_the_nights_size_is_tried_if_the_smallest_shows_no_difference(night: Night, small: TestRecord | None) -> None:
    night.behaves = lambda session: small if SMALL in session.options else strict_fails(session)
    assert night.found().culprits == (UNIT,)


def test_what_the_old_ami_shows_too_is_not_searched(night: Night) -> None:
    night.behaves = lambda session: failed("a", "b") if session.is_strict() else failed("b")
    found = night.found(failed("a", "b"))
    assert (found.culprits, "A part of the failure is not in the AMI" in "".join(found.details)) == ((UNIT,), True)


def test_a_failure_that_the_culprit_has_hidden_is_reported(night: Night) -> None:
    night.behaves = lambda one: failed("b") if len(night.sessions) == 4 else strict_fails(one)
    assert "Without that, tonight's AMI fails otherwise: b" in night.found().details


def test_a_flaky_test_gives_way_to_the_next_failure(night: Night) -> None:
    night.behaves = lambda session: strict_fails(session) if session.trial.test == PASSED.nodeid else PASSED
    found = night.found(failed("a"), failed("flaky", test="test_ami.py::test_b"))
    assert (found.culprits, found.details[-1].startswith("test_b: The failure is not reproducible")) == ((UNIT,), True)


@pytest.mark.parametrize(
    ("trials", "result", "suspects"), [(1, "inconclusive", 0), (2, "suspects", 100), (3, "suspects", 1)]
)
def test_the_time_limit_leaves_suspects(
    night: Night, monkeypatch: pytest.MonkeyPatch, trials: int, result: str, suspects: int
) -> None:
    monkeypatch.setattr(Deadline, "after", lambda _: Deadline(trials, lambda: len(night.sessions)))
    found = night.found()
    assert (found.result, found.culprits, len(found.suspects)) == (result, (), suspects)
    assert found.lines()[0].startswith("No culprit is proven: ")
    assert "time limit ended" in found.lines()[0]
    assert (UNIT in "".join(found.details)) == bool(suspects)


def test_a_set_has_a_mix_for_each_role(night: Night) -> None:
    night.candidate = Revision({"server": night.new, "client": night.new})
    night.behaves = lambda session: failed("a") if session.is_strict("server") else PASSED
    found = night.found()
    assert (found.culprits, found.lines()[1]) == ((UNIT,), f"~ {UNIT} in the AMI server")


def test_a_rollout_goes_from_the_old_ami_to_a_mix_at_the_nights_size(night: Night) -> None:
    assert night.found(failed("a", test="test_rollout.py::test_a")).culprits == (UNIT,)
    for session in night.sessions:
        assert (session.given("from-ami"), SMALL in session.options) == ([night.old], False)
        assert session.given("ami") != [night.old]


def test_aws_has_only_the_reruns_and_only_on_request(night: Night) -> None:
    night.project = replace(night.project, settings=Settings(target="aws"))
    assert night.searched() is None
    night.request = Request(culprit_seconds=600)
    assert (night.found().result, [one.given("ami") for one in night.sessions]) == (
        "reproducible",
        [[night.old], [night.new]],
    )


def test_a_night_without_amis_tries_the_last_good_configuration(night: Night) -> None:
    night.candidate, night.start = Revision(), Revision({}, Path("earlier"), "last good")
    night.behaves = lambda session: PASSED if session.given("infrastructure") == ["earlier"] else failed("a")
    assert night.found().lines()[0].startswith("The cause is in tonight's configuration")


def test_nothing_is_searched_if_it_is_off_or_without_a_last_good_night(night: Night) -> None:
    night.request = Request(culprit_seconds=0)
    assert night.searched() is None
    night.request, night.start = Request(), Revision()
    assert (night.searched(), night.sessions) == (None, [])


def test_trouble_of_the_search_is_a_result(night: Night) -> None:
    def deleted_meanwhile(session: Session) -> TestRecord:
        test = strict_fails(session)
        if test.bad and (image := imported.imported_image(night.old)):
            imported.delete_image(image)
        return test

    night.behaves = deleted_meanwhile
    assert night.found().lines()[0].endswith(f"the search failed: {night.old} is not stored on this machine")


@pytest.mark.parametrize(
    ("test", "result", "trials"), [(PASSED.nodeid, "reproducible", 2), ("test_rollout.py::a", "inconclusive", 0)]
)
def test_the_bundled_ami_is_not_mixed(night: Night, test: str, result: str, trials: int) -> None:
    night.start = replace(night.start, amis={"": "ami-bundled"})
    night.behaves = lambda session: PASSED if session.given("ami") == ["ami-bundled"] else failed("a")
    found = night.found(failed("a", test=test))
    assert (found.result, len(night.sessions)) == (result, trials)
    assert found.sentence.endswith("ami-bundled cannot be mixed, since it was not built or imported on this machine.")


def test_a_failed_deployment_comes_first_and_a_rollout_last() -> None:
    tests = [
        failed("c", test="test_rollout.py::c", seconds=0),
        failed("a", test="test_cluster.py::slow", seconds=60),
        failed("a", test="test_cluster.py::fast"),
        failed("b", test="test_ami.py::b", seconds=5),
        failed("d", test="test_audit.py::d", seconds=0),
    ]
    assert [one.test for one in symptoms(report_of(PASSED, *tests), Gate())] == [tests[4], tests[3], tests[2], tests[0]]


def test_commits_and_files_since_the_last_good_night_are_listed(tmp_path: Path) -> None:
    def git(*arguments: str) -> str:
        command = ["git", "-C", str(tmp_path), "-c", "user.name=a", "-c", "user.email=a@example.com", *arguments]
        return subprocess.check_output(command, text=True).strip()

    def commit(file: str) -> str:
        (tmp_path / file).write_text("a")
        git("add", file)
        git("commit", "-m", f"Add {file}")
        return git("rev-parse", "HEAD")

    git("init")
    good, later = commit("main.tf"), commit("boot.sh")
    (artifacts := tmp_path / "artifacts").mkdir()
    (tmp_path / "env/lib").mkdir(parents=True)
    by_products = ("artifacts/report.html", "env/pyvenv.cfg", "env/lib/six.py", "nomad-testkit.tar.zst")
    for file in ("main.tf", "a new.tf", *by_products):
        (tmp_path / file).write_text("b")
    assert changes_since(f"{good}-dirty", tmp_path, artifacts=artifacts)[1:] == [
        f"  {later[:7]} Add boot.sh",
        "Files changed since the last good night:",
        "  boot.sh",
        "  main.tf (uncommitted)",
        "  a new.tf (uncommitted)",
    ]
    assert "shallow clone" in changes_since("0" * 40, tmp_path, artifacts=artifacts)[0]
    assert "unknown" in changes_since("--output=a", tmp_path, artifacts=artifacts)[0]


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        ("OLD ami-0123456789abcdef0", "found no AMI ami-0123456789abcdef0 that was built or imported"),
        ("OLD OLD", "twice, expected two different AMIs"),
        ("OLD NEW --time-limit 0", "found '0', expected a duration above 0"),
    ],
)
def test_bisect_refuses_bad_input(night: Night, arguments: str, error: str) -> None:
    result = call("ami", "bisect", *arguments.replace("OLD", night.old).replace("NEW", night.new).split())
    assert (result.exit_code, error in result.stderr, night.sessions) == (2, True, [])


def with_job(state: str, *failures: str) -> TestRecord:
    event = JobEvent("nt-1", "api", "api.hcl", "", "", state, "", failed=bool(failures), failures=failures)
    results = tuple(replace(one, tests=(PASSED.nodeid,)) for one in of_job(event))
    return replace(PASSED, outcome="failed" if failures else "passed", results=results)


def test_another_failure_of_a_job_does_not_clear_the_ami(night: Night) -> None:
    night.behaves = lambda session: with_job("fails", "exit 127" if session.is_strict() else "exit 1")
    assert night.found(with_job("fails", "exit 127")).culprits == (UNIT,)


def test_a_job_that_is_no_longer_judged_has_a_culprit(night: Night) -> None:
    night.start = replace(night.start, baseline=Baseline(suites=Record({}, results=with_job("works").results)))
    night.behaves = lambda session: with_job("not judged" if session.is_strict() else "works")
    assert night.found(with_job("not judged")).culprits == (UNIT,)
