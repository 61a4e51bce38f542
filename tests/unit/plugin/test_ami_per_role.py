"""The fixture nomad_ami with several AMIs."""

import pytest

pytestmark = pytest.mark.ci

TEST = """
import pytest

@pytest.fixture(scope="session")
def nomad_target():
    return None

def test_it(nomad_ami):
    print("found", nomad_ami)
"""
SERVER, CLIENT = "--nomad-amis=server=ami-00000001", "--nomad-amis=client=ami-00000002"


@pytest.mark.parametrize(
    ("options", "lines"),
    [
        ([SERVER], ["*::test_it found ami-00000001"]),
        ([SERVER, CLIENT], ["*::test_it?server? found ami-00000001", "*::test_it?client? found ami-00000002"]),
    ],
)
def test_a_test_runs_once_for_each_ami(pytester: pytest.Pytester, options: list[str], lines: list[str]) -> None:
    pytester.makepyfile(TEST)
    result = pytester.runpytest_inprocess("-vs", *options)
    result.assert_outcomes(passed=len(lines))
    result.stdout.fnmatch_lines(lines)
