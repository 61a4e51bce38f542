"""Windows gets one sentence. It is simulated, by its name and a module that it is missing."""

import sys

import pytest

from nomad_testkit.errors import NO_WINDOWS

pytestmark = pytest.mark.ci

WINDOWS = "import platform, sys, pytest; platform.system = lambda: 'Windows'; sys.modules['termios'] = None"


def test_the_command(pytester: pytest.Pytester) -> None:
    result = pytester.run(sys.executable, "-c", f"{WINDOWS}; from nomad_testkit.cli import main; main()", "--help")
    assert (result.ret, result.errlines) == (1, [NO_WINDOWS])


def test_only_tests_with_a_cluster_fail(pytester: pytest.Pytester) -> None:
    pytester.makepyfile(
        test_fixtures="def test_other(): pass\ndef test_cluster(nomad_cluster): pass\ndef test_ami(nomad_ami): pass",
        test_library="from nomad_testkit import deployed",
        test_own_mistake="import no_such_module",
    )
    result = pytester.run(sys.executable, "-c", f"{WINDOWS}; pytest.main()", "--continue-on-collection-errors")
    result.assert_outcomes(passed=1, errors=4)
    assert result.outlines.count(NO_WINDOWS) == 3
    assert "termios" not in result.stdout.str()
