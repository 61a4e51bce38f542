"""A session's verdict, page and job summary end with what was substituted."""

import html
import json

import pytest
from support.fakes.fake_clusters import deployments_alone, run

from nomad_testkit.plugin.night_request import SessionRequest
from nomad_testkit.runs.substituted import FILE, store_substitutions, stored_substitutions
from nomad_testkit.substitutions import HEADING

pytestmark = pytest.mark.ci

TESTS = """
import pytest
from nomad_testkit.redaction import remember
from nomad_testkit.substitutions import record, state

@pytest.fixture(scope="session")
def nomad_cluster():
    remember("b1gs33cr3t-value")
    state("subnet-a stands in for <b>theirs</b> with b1gs33cr3t-value", lambda line: None)
    yield
    record(["swapon in the teardown"])

@pytest.mark.parametrize("n", range(4))
def test_it(nomad_cluster, n):
    pass

def test_plain():
    pass
"""


@pytest.mark.parametrize("workers", [(), ("-n", "2")])
def test_every_output_has_each_substitution_once(
    pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch, workers: tuple[str, ...]
) -> None:
    deployments_alone(pytester, monkeypatch)
    monkeypatch.setenv("GITHUB_ACTIONS", "true")
    monkeypatch.setenv("GITHUB_STEP_SUMMARY", str(pytester.path / "summary.md"))
    pytester.makepyfile(TESTS)
    store_substitutions(pytester.path / "night", ["Debian stands in for Ubuntu"])
    request = SessionRequest(substitutions="night").option(pytester.path / "request.json")
    result = run(pytester, "-q", "--nomad-report=page.html", request, *workers)
    result.assert_outcomes(passed=5)
    lines = stored_substitutions(pytester.path / "night")
    assert [line.split()[0] for line in lines] == ["Debian", "subnet-a", "swapon"]
    assert "b1gs33cr3t" not in lines[1]
    assert HEADING not in result.stdout.str()  # `nightly` prints them
    page = (pytester.path / "page.html").read_text()
    assert [page.count(html.escape(line)) for line in lines] == [1, 1, 1]
    assert "- swapon in the teardown\n" in (pytester.path / "summary.md").read_text()


def test_the_verdict_ends_with_them(pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch) -> None:
    deployments_alone(pytester, monkeypatch)
    pytester.makepyfile(TESTS)
    heading, subnet, swap, _ = run(pytester, "-q").outlines[-4:]
    assert (heading, swap) == (f"{HEADING}:", "  - swapon in the teardown")
    assert subnet.startswith("  - subnet-a stands in for <b>theirs</b>")
    assert HEADING not in run(pytester, "-k", "plain").stdout.str()


@pytest.mark.parametrize("text", ["", "[]", "{}", json.dumps({"format": 99, "substitutions": []})])
def test_an_unreadable_record_is_not_taken_for_none(pytester: pytest.Pytester, text: str) -> None:
    (pytester.path / FILE).write_text(text)
    (line,) = stored_substitutions(pytester.path)
    assert f"{pytester.path / FILE} cannot be read" in line
