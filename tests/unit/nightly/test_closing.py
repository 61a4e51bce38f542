"""What a night ends with: on the terminal, at the top of its report, and on GitHub."""

import subprocess
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from support.fakes.judged_nights import closing_lines, facts, judged_night

from nomad_testkit.baseline.difference import Difference
from nomad_testkit.baseline.record import Record
from nomad_testkit.bundled_suites import JOBS_TEST
from nomad_testkit.events import JobEvent
from nomad_testkit.nightly.culprit.investigation import Investigation
from nomad_testkit.nightly.culprit.repository import traced
from nomad_testkit.nightly.night import Night
from nomad_testkit.nightly.output.caveats import caveats_of, key_of
from nomad_testkit.nightly.output.closing import closing_of
from nomad_testkit.nightly.output.files import write_outputs
from nomad_testkit.nightly.output.screen import Screen
from nomad_testkit.nightly.output.summary import summarize
from nomad_testkit.nightly.revisions.revision import Baseline, Revision
from nomad_testkit.nightly.session import launcher
from nomad_testkit.report.closing import Culprit
from nomad_testkit.report.markdown import Links, markdown_of
from nomad_testkit.report.model import ClusterRecord, Origin, RunReport, TestRecord
from nomad_testkit.report.page import render
from nomad_testkit.results.acceptances import Accepted, utc_today
from nomad_testkit.results.of_events import of_job
from nomad_testkit.results.result import DEFECT, ERROR, FAILED, JOB, PASSED, Result
from nomad_testkit.results.verdict import judge
from nomad_testkit.substitutions import of_stand_in

GONE = Difference("clients", "units", "old.service", True, None, is_loss=True).result()
NEW = Difference("clients", "units", "new.service", None, True, is_loss=False).result()
CULPRIT = Culprit("main.tf:3", ("~ main.tf:3 (uncommitted)", "    - unit = <old>"), (GONE.id,), "main.tf", 3)
FINDINGS = tuple(
    {"rule": rule, "status": "warning", "hosts": [], "found": "so", "remedy": "", "known": known}
    for rule, known in (("swap-on", False), ("no-drain", True))
)


@pytest.fixture(autouse=True)
def _in_empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def defect(subject: str, cause: str = "") -> Result:
    return Result(DEFECT, subject, FAILED, cause or f"{subject} is broken", "Mend it.", ("found",))


def night_with(*results: Result, accepted: Sequence[Result] = (), substituted: str = "a for b") -> Night:
    tests = (TestRecord("a", "passed", findings=FINDINGS),)
    report = RunReport("passed", 0, 1, tests, origin=Origin("b" * 40), substitutions=(substituted,))
    acceptances = [Accepted(one.id, one.values, "Known.") for one in accepted]
    return judged_night(
        tested=launcher.Tested(0, report),
        verdict=judge((), [*results, *accepted], (), acceptances, utc_today()),
    )


def red_night() -> Night:
    slower = Difference("clients", "config nomad", "Client.GCInterval", 60 * 10**9, 90 * 10**9, is_loss=False)
    twice = [defect(name, "it leaks") for name in ("a", "b")]
    night = night_with(defect("dns"), GONE, slower.result(), NEW, accepted=twice)
    night.first.investigation = Investigation("culprit", "Proof.", culprits=(CULPRIT.name,), proven=(CULPRIT,))
    return night


def test_a_red_night_says_everything_once_and_in_order() -> None:
    assert closing_lines(red_night()) == [
        "failed: 1 failure and 1 regression: 1 unit, 1 check; 2 changes to read; it must not ship",
        "tested: ami-2 at commit bbbbbbb against the last good ami-1 at commit aaaaaaa",
        "regression: old.service is no longer active on clients",
        "   culprit: main.tf:3 (uncommitted)",
        "     - unit = <old>",
        f"   to accept it: nomad-testkit accept {GONE.id} --reason TEXT",
        "failure: dns is broken",
        "   remedy: Mend it.",
        f"   to accept it: nomad-testkit accept {defect('dns').id} --reason TEXT",
        "accepted failure: it leaks (Known.)",
        "changed: clients: nomad's Client.GCInterval 1 min -> 90 s",
        "changed: clients: new.service is now active",
        "audit: 1 new warning: swap-on; 1 known warning",
        "not tested: a for b",
        "report: out/report.html",
    ]


def test_github_and_the_report_have_the_same_closing(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("GITHUB_ACTIONS", "true")
    monkeypatch.setenv("GITHUB_STEP_SUMMARY", "summary.md")
    monkeypatch.setenv("GITHUB_OUTPUT", "output")
    for name, value in {"SERVER_URL": "https://github.example", "REPOSITORY": "team/infra", "RUN_ID": "7"}.items():
        monkeypatch.setenv(f"GITHUB_{name}", value)
    night, said = red_night(), list[str]()
    write_outputs(night, said.append)
    assert [line.split("::")[1] for line in said] == [
        "error file=main.tf,line=3,title=regression%3A old.service",
        "error title=failure%3A dns",
        "warning title=swap-on",
    ]
    run = "https://github.example/team/infra"
    assert Path("summary.md").read_text().splitlines()[:12] == [
        f"## {closing_lines(night)[0]}",
        "",
        "Tested ami-2 at commit bbbbbbb against the last good ami-1 at commit aaaaaaa.",
        "",
        "### What failed",
        "",
        "- **regression:** old.service is no longer active on clients",
        f"  - culprit: [main.tf:3 (uncommitted)]({run}/blob/{'b' * 40}/main.tf#L3)",
        "    ```",
        "        - unit = <old>",
        "    ```",
        f"  - to accept it: `nomad-testkit accept {GONE.id} --reason TEXT`",
    ]
    for text in ("Mend it.", "(Known.)", "90 s", "swap-on", "a for b", f"]({run}/actions/runs/7#artifacts)"):
        assert text in Path("summary.md").read_text()
    page = night.first.places.report.read_text().partition("<body>")[2]
    texts = ["it must not ship", "ami-1 at commit", "unit = &lt;old&gt;", "Mend it.", "90 s", "a for b", "tests passed"]
    assert sorted(texts, key=page.index) == texts
    assert "Other failed tests" not in page  # the step is the evidence of its failure


def test_a_users_text_stays_text_in_the_summary() -> None:
    edit = Difference("a", "files", "/etc/a", True, True, is_loss=False, parts=["+ ````", "+ # b"])
    text = markdown_of(closing_of(summarize(night_with(defect("a", "<b>[a](b)\n# c"), edit.result()))), Links())
    assert "- **failure:** \\<b\\>\\[a\\](b) # c\n" in text
    assert "  `````\n  + ````\n  + # b\n  `````\n" in text


def test_many_failures_fit_and_none_is_silent() -> None:
    many = [
        Difference("clients", f"part{number:02}", f"part{number:02}", 1, 2, number < 30).result()
        for number in range(70)
    ]
    lines = closing_lines(night_with(*many))
    assert len([line for line in lines if not line.startswith("changed")]) <= 28
    assert "changed: 21 more, which the report has" in lines
    assert all(f"part{number:02}" in "".join(lines) for number in range(30))
    assert lines[2].endswith(f"[{many[0].id}]")


@pytest.mark.parametrize(
    ("cause", "details", "parts"),
    [
        ("it would:", "- update a\n  - delete b", ["it would: update a", "delete b"]),
        (
            "a-0: no (and 1 more)",
            "wanted: yes\n- a-0 (i-0123abcd): no\n- b-0 (i-4567abcd): slow",
            ["a-0: no", "b-0: slow"],
        ),
    ],
)
def test_a_cause_does_not_end_where_its_subject_begins(cause: str, details: str, parts: list[str]) -> None:
    night = night_with(replace(defect("a", cause), details=details))
    assert closing_lines(night)[2:4] == [f"failure: {parts[0]}", f"   also: {parts[1]}"]
    assert [facts(night)[key][0]["cause"] for key in ("failures", "results")] == ["; ".join(parts)] * 2


@pytest.mark.parametrize(
    ("failure", "is_blamed"), [(defect("dns"), True), (replace(defect("a"), is_of_plan=True), False), (GONE, False)]
)
def test_a_stand_in_is_blamed_only_for_what_an_image_can_cause(failure: Result, is_blamed: bool) -> None:
    (line,) = (one for one in closing_lines(night_with(failure, substituted=of_stand_in("Debian"))) if "Debian" in one)
    assert line.startswith("this failed on a stand-in") == is_blamed


@pytest.mark.parametrize(
    ("job", "is_new_stand_in", "is_blamed"), [("api", False, False), ("new", False, False), ("api", True, True)]
)
def test_a_stand_in_on_which_the_start_has_passed_is_not_blamed(
    job: str, is_new_stand_in: bool, is_blamed: bool
) -> None:
    night = night_with(Result(JOB, job, FAILED, "it crashes"), substituted=of_stand_in("Debian"))
    earlier = Baseline(suites=Record({}, results=[Result(JOB, "api", PASSED)]))
    night.first.start = replace(night.first.start, baseline=earlier)
    night.first.candidate = replace(night.first.candidate, is_on_stand_in=is_new_stand_in)
    assert any(line.startswith("this failed on a stand-in") for line in closing_lines(night)) == is_blamed


REMOVED = Difference("clients", "ingress", "access from 10.200.0.0/16", "tcp 22", None, is_loss=True).result()
OPENED = Difference("clients", "ingress", "access from 0.0.0.0/0", None, "tcp 22", is_loss=True).result()
SICK = Difference("clients", "node", "driver docker is healthy", True, False, is_loss=True).result()


@pytest.mark.parametrize(
    ("others", "label"),
    [((), "to confirm"), ((GONE,), "to confirm"), ((OPENED,), "regression"), ((SICK,), "regression")],
)
def test_a_removal_is_to_confirm_while_all_else_works(others: Sequence[Result], label: str) -> None:
    night = night_with(REMOVED, *others)
    assert f"{label}: {REMOVED.cause}" in closing_lines(night)
    assert (night.passed, REMOVED.id in [one["id"] for one in facts(night)["losses"]]) == (False, True)
    assert f"accepted regression: {REMOVED.cause} (Known.)" in closing_lines(night_with(accepted=[REMOVED]))


def test_a_green_headline_counts_the_changes() -> None:
    assert closing_lines(night_with(NEW))[0].startswith("passed: nothing broke in 1 test; 1 change to read")


def test_a_long_line_shows_where_it_differs() -> None:
    parts = [f"{sign} {'a' * 300}{text}{'z' * 300}" for sign, text in (("-", "{bucket}"), ("+", "bucket"))]
    edit = Difference("clients", "files", "/etc/a", True, True, is_loss=False, parts=parts)
    assert closing_lines(night_with(edit.result()))[3:5] == [
        f"   - ... {'a' * 40}{{bucket}}{'z' * 40} ...",
        f"   + ... {'a' * 40}bucket{'z' * 40} ...",
    ]


def test_a_cause_comes_first_and_its_symptoms_below_it() -> None:
    unplaced = Result(JOB, "api", FAILED, "api cannot be placed", values=("unplaced",), caused_by=(SICK.id,))
    lines = closing_lines(night_with(defect("dns"), unplaced, SICK))
    assert lines[0].startswith("failed: 1 failure and 1 regression")
    assert lines[2:4] == [f"regression: {SICK.cause}", f"   so: api cannot be placed [{unplaced.id}]"]


def test_caveats_that_the_start_had_take_one_line() -> None:
    def lines_after(*known: str) -> list[str]:
        night = with_report(night_with(), substitutions=("a: b", "c: d", "e: f"))
        every = caveats_of(night.first, night.first.report)
        earlier = Record({}, caveats=[key_of(one) for one in every if one.topic in known])
        night.first.start = replace(night.first.start, baseline=Baseline(suites=earlier))
        return [line for line in closing_lines(night) if line.startswith("not tested")]

    assert lines_after("a", "e") == ["not tested: c: d", "not tested, as before: a, e (2 in the report)"]


def test_no_line_is_a_command_for_a_runner(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("GITHUB_ACTIONS", "true")
    for name in ("GITHUB_STEP_SUMMARY", "GITHUB_OUTPUT"):
        monkeypatch.delenv(name, raising=False)
    night, said = night_with(defect("a", "it prints ##[error]no")), list[str]()
    write_outputs(night, said.append)
    for lines in (said, closing_lines(night)):
        assert ("[error]no" in "".join(lines), "##[" in "".join(lines)) == (True, False)


def with_report(night: Night, **fields: Any) -> Night:
    night.first.tested = launcher.Tested(0, replace(night.first.report, **fields))
    return night


@pytest.mark.parametrize(("version", "notes"), [("1.11.3", 0), ("2.0.5", 1)])
def test_an_agent_that_was_never_run_gets_a_note(version: str, notes: int) -> None:
    states = ({"versions": {"nomad": [version], "consul": []}},)
    clusters = [ClusterRecord(name, "destroyed", 0, states=states) for name in ("nt-1", "nt-2")]
    lines = closing_lines(with_report(night_with(), clusters=clusters))
    assert lines[0].startswith("passed")
    assert lines.count(f"note: nomad_testkit itself has never been tested with Nomad {version}") == notes


def test_both_clusters_share_a_substitution() -> None:
    asked = ("ami-0000000a", "ami-0000000b")
    lines = [f"the image under test, {own}, stands in for {one}" for own in ("ami-1", "ami-2") for one in asked]
    assert facts(with_report(night_with(), substitutions=lines))["substitutions"] == lines[2:]


@pytest.mark.parametrize(
    ("states", "reservation"),
    [
        (["works", "not judged"], ""),
        (["not judged", "not judged"], ", but none of your 2 jobs was judged"),
        ([], ", but none of your jobs was judged (see nomad_jobs)"),
    ],
)
def test_the_first_line_says_that_no_job_was_judged(states: list[str], reservation: str) -> None:
    jobs = [JobEvent("nt-1", f"job{number}", "", "", "", state, "") for number, state in enumerate(states)]
    night = with_report(night_with(), jobs=jobs, tests=(TestRecord("a", "passed", subject=JOBS_TEST),))
    assert closing_lines(night)[0].partition(";")[0] == f"passed: 1 test found no failure{reservation}"


@pytest.mark.parametrize(
    ("jobs", "others", "first"),
    [
        (["gpu"], [], "failed: nothing broke, but the job gpu cannot be judged; it must not ship"),
        (["gpu", "csi"], [], "failed: nothing broke, but 2 jobs cannot be judged; it must not ship"),
        (["gpu"], [defect("dns")], "failed: 2 failures: 1 check, 1 job; it must not ship"),
    ],
)
def test_the_first_line_says_if_only_jobs_cannot_be_judged(jobs: list[str], others: list[Result], first: str) -> None:
    skipped = [of_job(JobEvent("nt-1", name, "", "", "", "not judged", f"it needs {name}"))[0] for name in jobs]
    night = night_with()
    night.first.verdict = judge((), [*skipped, *others], (), (), utc_today(), edited=jobs)
    lines = closing_lines(night)
    assert lines[0] == first
    assert any("accept --all" in line for line in lines) == (len(jobs) > 1)


def test_a_job_that_has_failed_is_not_untested() -> None:
    rows = [JobEvent("nt-1", name, "", "", "", "not judged", "") for name in ("api", "gpu")]
    assert "not tested: 1 of 2 jobs: gpu" in closing_lines(
        with_report(night_with(Result(JOB, "api", FAILED)), jobs=rows)
    )


@pytest.mark.parametrize(
    ("reason", "start"),
    [
        ("read-only file system", "nomad fails on a-0: mkdir /a: read-only file system (seen in: Nomad leader)"),
        ("status 9/KILL", "nomad fails on a-0 (status 9/KILL): Nomad leader: a-0: nomad.service is failed"),
    ],
)
def test_a_failure_begins_with_its_cause(reason: str, start: str) -> None:
    error = (
        "Nomad leader: a-0 (i-8e3b3e52c7a709205, 127.32.0.5): nomad.service is failed, restarted 5 times: "
        "==> Error starting agent: client setup failed: mkdir /a: read-only file system"
    )
    failure = replace(defect(f"agent-failed: nomad: {reason}", error), hosts=("a-0",))
    assert closing_lines(night_with(failure))[2].startswith(f"failure: {start}")


def test_our_sentences_are_printed_whole_with_a_clause_to_a_line() -> None:
    clauses = [f"{'long ' * 60}(not confirmed: a; b);", "udp is closed too"]
    failure, live = defect("a", " ".join(clauses)), list[str]()
    assert closing_lines(night_with(failure))[2:4] == [f"failure: {clauses[0]}", f"      {clauses[1]}"]
    Screen(live.append, verbose=False).failures("", [failure])
    Screen(live.append, verbose=False).waiting(f"waiting {failure.cause}")
    for text in live:
        assert [line[17:].strip() for line in text.splitlines()] == clauses


def test_the_message_of_an_assertion_is_cut() -> None:
    failure = Result(ERROR, "test_a", FAILED, "assert " + "x " * 500, values=("x",))
    assert max(map(len, closing_lines(night_with(failure)))) <= 520


def test_only_what_was_written_as_a_remedy_is_printed_as_one() -> None:
    drain, lost = (replace(defect(name), remedy="", tests=("a",)) for name in ("drain", "traffic"))
    test = TestRecord("a", "failed", notes=(lost.cause, "b was not rebooted", "remedy: Drain it."))
    lines = closing_lines(with_report(night_with(drain, lost), tests=(test,)))
    assert lines[2:5] == ["failure: drain is broken", "   b was not rebooted", "   remedy: Drain it."]


def test_no_edit_of_the_team_is_pushed_off_the_screen() -> None:
    def file(number: int, line: str) -> Difference:
        return Difference("the AMI", "image files", f"/etc/{number}", None, True, is_loss=False, parts=[line])

    others = [file(number, "link to a.pem" if number < 73 else "content hidden") for number in range(100)]
    edits = [Difference("the configuration", f"resource aws_lb.n{one}", "size", one, 0, False) for one in range(1, 26)]
    lines = closing_lines(night_with(*(one.result() for one in (*others, *edits))))
    changed = [line for line in lines if line.startswith("changed")]
    assert ["aws_lb" in line for line in changed] == [True] * 25 + [False]
    assert changed[-1] == "changed: 28 more, which the report has"


@pytest.mark.parametrize(
    ("hosts", "where"),
    [(("clients-1", "clients-0", "servers-0"), "clients and servers"), (("i-12345678", "a-0"), "i-12345678, a-0")],
)
def test_several_failed_hosts_are_named_by_their_groups(hosts: tuple[str, ...], where: str) -> None:
    failure = replace(defect("agent-failed: nomad: status 9/KILL", "nomad.service is failed"), hosts=hosts)
    assert closing_lines(night_with(failure))[2].startswith(f"failure: nomad fails on {where} (")


def test_a_night_may_pass_without_a_build_or_a_test(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Night, "passed", True)
    monkeypatch.delenv("GITHUB_ACTIONS", raising=False)
    night = Night(replace(night_with().first, candidate=Revision(), tested=None, verdict=None))
    write_outputs(night, print)
    assert [line.partition(";")[0] for line in closing_lines(night)] == [
        "passed: no test ran",
        "report: out/report.html",
    ]


@pytest.mark.parametrize(
    ("section", "key", "value", "shown"),
    [
        ("config nomad", "Autopilot.LastContactThreshold", 200_000_000, "200 ms"),
        ("config nomad", "Server.RaftSnapshotThreshold", 1_000_000, "1000000"),
        ("config consul", "KVMaxValueSize", 524288, "512 KiB"),
        ("limits nomad.service", "limit of memory", 1025, "1025 bytes"),
        ("limits nomad.service", "limit of open files", 1024, "1024"),
    ],
)
def test_a_unit_is_shown_but_never_accepted(section: str, key: str, value: int, shown: str) -> None:
    result = Difference("clients", section, key, value, None, is_loss=True).result()
    assert (result.cause.rpartition("was ")[2], result.sentences) == (shown, (f"is gone, was {value}",))


def test_clusters_are_named_by_their_purpose() -> None:
    tests = tuple(TestRecord(name, "passed", run_id=name, subject=f"test_{name}::a") for name in ("rollout", "audit"))
    clusters = [ClusterRecord(test.run_id, "destroyed", 0, "terraform", ready_seconds=1) for test in tests]
    tests += (TestRecord("ami", "passed", subject="test_ami::a"),)
    page = render(RunReport("passed", 0, 1, tests, (*clusters, ClusterRecord("of-the-ami", "destroyed", 0))), Path())
    assert '"cluster-rollout">Upgraded cluster<' in page
    assert '"cluster-audit">Fresh cluster<' in page
    assert "of-the-ami" not in page


@pytest.mark.parametrize(
    ("name", "changed", "place"),
    [
        ("/etc/nomad.service", "+ ProtectSystem=strict", ("packer/set up.sh", 3)),
        ("jq", "", ("packer/set up.sh", 2)),
        ("/usr/bin/tunnel", "", ("packer/tunnel", 1)),
        ("/etc/other", "+ said in two places", ("", 0)),
    ],
)
def test_a_change_of_the_ami_is_traced_to_the_one_line_that_fits(
    name: str, changed: str, place: tuple[str, int]
) -> None:
    Path("packer").mkdir()
    Path("packer/tunnel").write_text("a\nb\n")
    Path("packer/set up.sh").write_text("set -e\ninstall curl\n")
    for command in ("init -q", "add .", "-c user.name=a -c user.email=a@example.com commit -qm a", "rev-parse HEAD"):
        commit = subprocess.check_output(["git", *command.split()], text=True)
    Path("packer/tunnel").unlink()
    Path("packer/set up.sh").write_text(
        "set -e\ninstall curl jq\necho ProtectSystem=strict\n" + "said in two places\n" * 2
    )
    found = Investigation("culprit", "", proven=(Culprit(name, (name, f"    {changed}")),))
    assert [(one.file, one.line) for one in traced(found, commit, Path("packer")).proven] == [place]
