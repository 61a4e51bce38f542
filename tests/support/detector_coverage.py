"""Measure how much of the detectors the tests without hosts reach, and fail if that has fallen.

Prints coverage.py's figure of statements and branches for each package, and each way to fail that no test has taken.
Further arguments go to pytest.
"""

import io
import subprocess
import sys
import tempfile
from pathlib import Path

from coverage import Coverage
from ways_to_fail import ways_in

CHECKOUT = Path(__file__).resolve().parents[2]
FLOORS = {
    "audit": (100, 96),
    "checks": (100, 96),
    "scenarios": (100, 93),
    "operations": (100, 90),
    "baseline": (100, 97),
}
"""For each package, the least percent of its ways to fail, and of its statements and branches. Raise them freely."""
TESTS = [
    *(f"tests/unit/{package}" for package in FLOORS),
    *(f"tests/unit/nightly/test_{name}.py" for name in ("change_lines", "host_news", "job_changes")),
    *(f"tests/unit/provision/terraform/test_{name}.py" for name in ("rendered", "rollout_change")),
    "tests/unit/changes",
    "tests/unit/test_detectors.py",
    "tests/releases/test_stored_failures.py",
]


def measure(data_file: Path, arguments: list[str]) -> int:
    """Run the tests, and return their status."""
    packages = ",".join(f"nomad_testkit/{package}" for package in FLOORS)
    command = [sys.executable, "-m", "coverage", "run", "--branch", f"--source={packages}", f"--data-file={data_file}"]
    return subprocess.call([*command, "-m", "pytest", "-q", "--tier=quick", *TESTS, *arguments], cwd=CHECKOUT)


def ways_of(coverage: Coverage, package: str) -> dict[str, bool]:
    """Return whether each way to fail of a package was taken, by its file and line."""
    ways = {}
    for file in sorted((CHECKOUT / "nomad_testkit" / package).rglob("*.py")):
        missing = coverage.analysis2(str(file))[3]
        for way in ways_in(file.read_text(encoding="utf-8"), has_rules="bundled" in file.parts):
            note = "" if way.is_certain else " (it needs a statement of its own)"
            ways[f"{file.relative_to(CHECKOUT)}:{way.line}{note}"] = way.is_certain and way.line not in missing
    return ways


def report(coverage: Coverage) -> list[str]:
    """Print the figures, and return what is wrong with them."""
    wrong, untaken = [], []
    print(f"{'package':<12}{'ways to fail':>20}{'statements and branches':>26}")
    for package, (least_ways, least_code) in FLOORS.items():
        ways = ways_of(coverage, package)
        taken = sum(ways.values())
        of_ways = 100 * taken / len(ways)
        of_code = coverage.report(include=[f"{CHECKOUT}/nomad_testkit/{package}/*"], file=io.StringIO())
        print(f"{package:<12}{f'{taken} of {len(ways)}':>13}{of_ways:>6.0f}%{of_code:>25.1f}%")
        untaken += [way for way in ways if not ways[way]]
        if of_ways < least_ways:
            wrong.append(f"{package}: tests take {of_ways:.0f}% of its ways to fail, expected {least_ways}% or more")
        if of_code < least_code:
            wrong.append(f"{package}: tests reach {of_code:.1f}% of its code, expected {least_code}% or more")
    for way in untaken:
        print(f"no test takes {way}")
    return wrong


def main(arguments: list[str]) -> int | str:
    with tempfile.TemporaryDirectory(prefix="coverage-") as folder:
        if status := measure(Path(folder, "data"), arguments):
            return status
        coverage = Coverage(data_file=Path(folder, "data"))
        coverage.load()
        wrong = report(coverage)
    return "\n".join([*wrong, "Add cases to tests/support/detectors."]) if wrong else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
