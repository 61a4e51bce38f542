"""What the terminal and the log get while a real session of pytest runs."""

from pathlib import Path

import pytest
from support.eventually import eventually

from nomad_testkit.nightly.output import screen as screen_module
from nomad_testkit.nightly.output.screen import LiveTests, Screen
from nomad_testkit.nightly.session.launcher import Watch, run_session
from nomad_testkit.nightly.verdict import left_suites
from nomad_testkit.plugin.night_request import SessionRequest
from nomad_testkit.report.model import TestRecord
from nomad_testkit.results.result import ERROR, id_of

OURS = """
import os, time
def test_first():
    print("password=" + "made-up-0f-" + "the-test")
    raise ValueError("broken")
def test_ends_once_that_is_shown():
    for _ in range(3000):
        if os.path.exists("shown"):
            return
        time.sleep(0.02)
    raise TimeoutError
"""
OPTIONS = ["--nomad-tests=test_ours.py", "--nomad-planned=nomad_tests", "--nomad-report=report.html"]


@pytest.mark.ci
def test_a_failure_is_shown_at_once_and_the_log_has_the_rest(pytester):
    def terminal(line):
        lines.append(line.split(maxsplit=3)[2:])
        if "FAILED" in line:
            Path("shown").touch()

    pytester.makepyfile(test_ours=OURS)
    lines: list[list[str]] = []
    screen = Screen(terminal, verbose=False)
    screen.begin_log(Path("log"))
    run_session([*OPTIONS, "-m", "nomad_tests"], watch=Watch(screen.output, LiveTests(screen, [])))
    assert [name for name, _ in lines] == ["tests", "FAILED"]
    assert "broken" in lines[1][1]
    assert "1 failed, 1 passed" in Path("log").read_text()
    assert "made-up-0f-the-test" not in Path("log").read_text()


@pytest.mark.parametrize(
    ("verbose", "log", "is_shown"), [(False, "log", False), (True, "log", True), (False, "", True)]
)
def test_the_terminal_gets_all_on_request_or_without_a_log(tmp_path, verbose, log, is_shown):
    lines: list[str] = []
    screen = Screen(lines.append, verbose=verbose)
    screen.begin_log(tmp_path / log)
    screen.detail("packer: connected")
    screen.detail("warning: not validated")
    assert ("packer: connected" in lines, lines[-1]) == (is_shown, "warning: not validated")


@pytest.mark.ci
def test_a_reviews_session_leaves_the_ami_alone_and_expects_the_bases_failure(pytester):
    pytester.makepyfile(test_ours=OURS)
    pytester.makeconftest("import pytest\n@pytest.fixture(scope='session')\ndef nomad_target(): raise OSError")
    Path("shown").touch()
    asked = SessionRequest(inherited={id_of(ERROR, "test_ours.py::test_first"): ["ValueError: broken"]}, may_leave=True)
    report = run_session([*OPTIONS, "-m", "ami or nomad_tests"], asked).require_verdict()
    assert (report.outcome, report.count("xfailed"), left_suites(report)) == ("passed", 1, ["ami"])


WAITS = """
import os
from nomad_testkit import wait
from nomad_testkit.plugin import long_waits
def test_waits():
    wait.REMINDER_SECONDS = long_waits.LONG_SECONDS = 0
    probe = lambda: wait.Ok(None) if os.path.exists("shown") else wait.Pending("a-0 is missing")
    wait.wait_until("clients ready", probe, deadline=wait.Deadline.after(60))
"""


@pytest.mark.ci
def test_a_long_wait_is_shown_while_it_lasts(pytester):
    def terminal(line):
        if "waiting   for clients ready" in line and "a-0 is missing" in line:
            Path("shown").touch()

    pytester.makepyfile(test_ours=WAITS)
    watch = Watch(lambda line: None, wait=Screen(terminal, verbose=False).waiting)
    assert run_session([*OPTIONS, "-m", "nomad_tests"], watch=watch).status == 0


def test_the_plans_failure_comes_first():
    lines: list[str] = []
    live = LiveTests(Screen(lines.append, verbose=False), [], awaits_plan=True)
    for module in ("test_compare", "test_rollout", "test_reboot"):
        live(TestRecord(module, "failed", subject=f"{module}::a", headline=module))
    assert [line.split()[-1] for line in lines] == ["test_rollout", "test_compare", "test_reboot"]


@pytest.mark.ci
def test_the_log_stays_in_place_while_a_build_is_elsewhere(pytester, tmp_path, monkeypatch):
    screen = Screen(print, verbose=False)
    screen.begin_log(Path("log"))
    monkeypatch.chdir(tmp_path)
    screen.detail("building")
    assert (pytester.path / "log").read_text() == "building\n"


def test_a_silence_is_broken_whatever_its_reason(monkeypatch):
    monkeypatch.setattr(screen_module, "QUIET_SECONDS", 0.01)
    lines: list[str] = []
    screen = Screen(lines.append, verbose=False)
    screen.step("build", "building the AMI")
    with screen.kept_alive():
        eventually("two reminders", lambda: len(lines) > 2)
    assert lines[2].endswith("s  waiting   still running; the latest step: building the AMI")


def test_a_session_with_the_terminal_is_not_disturbed(monkeypatch):
    monkeypatch.setattr(screen_module, "QUIET_SECONDS", 0.01)
    lines: list[str] = []
    screen = Screen(lines.append, verbose=False)
    began = screen._shown_at
    with screen.lent(), screen.kept_alive():
        eventually("a reminder to be due", lambda: screen._shown_at > began)
    assert lines == []
