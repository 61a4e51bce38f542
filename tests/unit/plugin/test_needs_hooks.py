"""The marker nomad_needs skips a test before its fixtures use a cluster that lacks something."""

import pytest
from support.fakes.fake_clusters import deployments_alone, run

CONFTEST = """
from types import SimpleNamespace
import pytest

@pytest.fixture(scope="session")
def nomad_cluster():
    return SimpleNamespace(agents=("nomad",), hosts=[], example=None)

@pytest.fixture(scope="session")
def keys(nomad_cluster):
    return nomad_cluster.consul
"""
TESTS = """
import pytest

pytestmark = [pytest.mark.ci, pytest.mark.nomad_needs("nomad")]

@pytest.mark.nomad_needs("consul", "example")
def test_before_a_wider_fixture(keys):
    pass

@pytest.mark.parametrize("agent", ["nomad", pytest.param("consul", marks=pytest.mark.nomad_needs("consul"))])
def test_by_parameter(agent, nomad_cluster):
    assert agent in nomad_cluster.agents
"""


@pytest.fixture
def project(pytester: pytest.Pytester, monkeypatch: pytest.MonkeyPatch) -> pytest.Pytester:
    deployments_alone(pytester, monkeypatch)
    pytester.makeconftest(CONFTEST)
    return pytester


def test_unmet_needs_skip_with_the_reason(project: pytest.Pytester) -> None:
    project.makepyfile(test_some=TESTS)
    result = run(project, "-rs")
    result.assert_outcomes(passed=1, skipped=2)
    result.stdout.fnmatch_lines(["SKIPPED*test_some.py:5: needs a cluster with Consul and a cluster deployed from*"])


@pytest.mark.parametrize(
    ("needs", "fixture", "error"),
    [
        ('"consol"', "nomad_cluster", "found the need 'consol'*did you mean consul?"),
        ("consul=True", "nomad_cluster", "expected only names of needs*"),
        ('"consul"', "", "expected a test that uses the fixture nomad_cluster"),
    ],
)
def test_a_wrong_marker_is_a_usage_error(project: pytest.Pytester, needs: str, fixture: str, error: str) -> None:
    project.makepyfile(test_some=f"import pytest\n@pytest.mark.nomad_needs({needs})\ndef test_it({fixture}): pass")
    result = run(project)
    assert result.ret == pytest.ExitCode.USAGE_ERROR
    result.stderr.fnmatch_lines([f"*test_some.py::test_it: the marker nomad_needs: {error}"])


@pytest.mark.parametrize(("example", "expected"), [("", "2 deselected"), ("mine", "2 tests collected")])
def test_the_second_plan_is_selected_only_for_terraform(pytester: pytest.Pytester, example: str, expected: str) -> None:
    (pytester.mkdir("mine") / "main.tf").touch()
    options = [f"--nomad-example={example}"] if example else []
    result = pytester.runpytest("--pyargs", "nomad_testkit.suite.test_terraform", "--co", *options)
    assert expected in result.outlines[-1]
