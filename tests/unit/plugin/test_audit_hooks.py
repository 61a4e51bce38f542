"""The audit in pytest: which runs select it, and where its findings appear."""

import html
import re
import xml.etree.ElementTree as ET

import pytest
from markdown_it import MarkdownIt
from support.fakes.fake_clusters import deployments_alone, log, run
from support.fakes.scripted_audit import CONFTEST, HOSTILE, SECRET

from nomad_testkit.audit import rules

pytestmark = pytest.mark.ci

# A plugin, since the fixtures of a conftest.py need not apply to tests outside of its folder.
FIXTURES = """
from types import SimpleNamespace as Fake
import pytest

@pytest.fixture(scope="session")
def nomad_cluster():
    names = ("clients-0", "servers-0", "servers-1")
    return Fake(run_id="nt-1", hosts=[Fake(name=name, instance=Fake(group=name[:-2])) for name in names])

@pytest.fixture(scope="session")
def nomad_target():
    return None

@pytest.fixture(scope="session")
def nomad_ami_host():
    from nomad_testkit.amis.inspection import boot

    boot.await_boot = lambda host, deadline: None
"""
SUITE = ("--pyargs", "nomad_testkit.suite")
AUDIT = (*SUITE, "-m", "audit")
BUNDLED = len([one for one in rules() if one.judge.__module__.startswith("nomad_testkit.")])
SHOWN = f"{HOSTILE} postgres://app:(hidden)@db"


@pytest.fixture
def project(pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch) -> pytest.Pytester:
    deployments_alone(pytester, monkeypatch)
    monkeypatch.delenv("GITHUB_ACTIONS", raising=False)
    monkeypatch.setenv("PYTEST_ADDOPTS", "-Werror -Wignore::pytest.PytestAssertRewriteWarning")
    pytester.makepyfile(fake_fixtures=FIXTURES)
    pytester.makeconftest(CONFTEST + "pytest_plugins = ['fake_fixtures']")
    return pytester


def waive(project: pytest.Pytester, *lines: str) -> None:
    project.makeini("[pytest]\nnomad_audit_waivers =" + "".join(f"\n  {line}" for line in lines))


@pytest.mark.parametrize(
    ("arguments", "selected"),
    [
        (SUITE, False),
        ((*SUITE, "-m", "not faults"), False),
        ((*SUITE, "-m", "colocated or audit"), True),
        (("--pyargs", "nomad_testkit.suite.test_audit"), True),
    ],
)
def test_the_audit_runs_only_on_request(project: pytest.Pytester, arguments: tuple[str, ...], selected: bool) -> None:
    result = run(project, *arguments, "--collect-only", "-q")
    assert result.ret == 0
    assert ("test_rule[own-error]" in result.stdout.str()) == selected


def test_findings_reach_every_report(project: pytest.Pytester, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("GITHUB_ACTIONS", "true")
    monkeypatch.setenv("GITHUB_STEP_SUMMARY", str(project.path / "summary.md"))
    waive(project, "own-error on clients: They <b>page</b>.", "own-warning on db: Old.")
    result = run(project, *AUDIT, "-n2", "-rs", "--nomad-report=report.html", "--junitxml=junit.xml")
    result.assert_outcomes(passed=BUNDLED + 1, failed=1, skipped=1, warnings=2)
    assert log(project) == [f"audit of {BUNDLED + 3}"]
    result.stdout.fnmatch_lines(
        [
            "own-error on servers-0: swap on /swapfile",
            "why: Our services need it.",
            "remedy: Remove the swap.",
            "*AuditWarning: own-warning on servers-1: <script>*",
            "*AuditWarning: own-warning on db: the waiver matches no finding (Old.)",
        ]
    )
    result.stdout.fnmatch_lines(["SKIPPED*not checked: needs a shell"])
    result.stdout.fnmatch_lines(["::error *own-error on servers-0*", "::warning title=own-warning::servers-1: *50%25*"])
    assert "evidence" not in result.stdout.str()

    page, junit, summary = ((project.path / name).read_text() for name in ("report.html", "junit.xml", "summary.md"))
    assert SECRET not in page + junit + summary + result.stdout.str()
    rows = [
        ["error", "own-error", "servers-0", "swap on /swapfile", "Remove the swap."],
        ["warning", "own-warning", "servers-1", SHOWN, "Be careful."],
        [
            "unused waiver",
            "own-warning",
            "db",
            "the waiver matches no finding (Old.)",
            "Remove or correct the waiver.",
        ],
        ["waived", "own-error", "clients-0", "swap on /swapfile (waived: They <b>page</b>.)", ""],
        ["not checked", "own-unseen", "", "needs a shell", ""],
    ]
    assert cells(MarkdownIt("commonmark").enable("table").render(summary)) == rows
    section = page.partition('<h2 id="audit">')[2].partition("</section>")[0]
    assert cells(section) == [[f"{rule} {status}", *rest] for status, rule, *rest in rows]
    tree = ET.fromstring(junit)
    assert [one.get("message", "").splitlines()[0] for one in tree.iter("failure")] == [
        "own-error on servers-0: swap on /swapfile"
    ]
    assert {"name": "warning", "value": f"own-warning on servers-1: {SHOWN}"} in [
        one.attrib for one in tree.iter("property")
    ]


def cells(markup: str) -> list[list[str]]:
    """Return the text of each table's body; a tag that was not escaped is lost."""
    rows = re.findall(r"(?s)<tr>(.*?)</tr>", "".join(re.findall(r"(?s)<tbody>.*?</tbody>", markup)))
    found = [re.findall(r"(?s)<t[dh]\b[^>]*>(.*?)</t[dh]>", row) for row in rows]
    return [[" ".join(html.unescape(re.sub("<[^>]*>", " ", cell)).split()) for cell in row] for row in found]


def test_strict_fails_warnings_and_only_selected_rules_run(project: pytest.Pytester) -> None:
    waive(project, "own-error: Intended.")
    result = run(project, *AUDIT, "--nomad-audit-strict", "-k", "own-warning or own-error")
    result.assert_outcomes(passed=1, failed=1, warnings=0)
    result.stdout.fnmatch_lines(["FAILED*test_rule[[]own-warning[]]*"])
    assert log(project) == ["audit of 2"]


def test_an_audit_that_checks_nothing_fails(project: pytest.Pytester, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("BLIND", "1")
    result = run(project, *AUDIT, "-vv")
    assert result.ret == pytest.ExitCode.TESTS_FAILED
    result.stdout.fnmatch_lines(["*rules could be checked from here: needs a shell*", "*no audit: see *"])


def test_an_unknown_rule_stops_only_an_audit(project: pytest.Pytester) -> None:
    waive(project, "own-eror: Intended.")
    result = run(project, *AUDIT)
    assert (result.ret, log(project)) == (pytest.ExitCode.USAGE_ERROR, [])
    result.stderr.fnmatch_lines(["*nomad_audit_waivers in *tox.ini: *", "*did you mean own-error*"])
    assert run(project, *SUITE, "-m", "colocated", "--collect-only").ret == 0


def test_findings_of_an_image_only_warn(project: pytest.Pytester) -> None:
    waive(project, "own-warning: Intended.", "own-error on db: Needed in a cluster.")
    result = run(project, *SUITE, "-m", "ami", "-k", "audit", "--nomad-audit-strict")
    result.assert_outcomes(passed=1, warnings=1)
    result.stdout.fnmatch_lines(["*AuditWarning: own-error on clients-0, servers-0: swap on /swapfile"])
