"""Count the detectors' ways to fail that their tests take, and fail unless they take all.

coverage_floors.py does that in CI; this runs only the detectors' own tests. Further arguments go to pytest.
"""

import subprocess
import sys
import tempfile
from pathlib import Path

from coverage import Coverage
from ways_to_fail import ways_in

CHECKOUT = Path(__file__).resolve().parents[2]
DETECTORS = ("audit", "checks", "scenarios", "operations", "baseline")
TESTS = [
    *(f"tests/unit/{package}" for package in DETECTORS),
    *(f"tests/unit/nightly/test_{name}.py" for name in ("change_lines", "host_news", "job_changes")),
    *(f"tests/unit/provision/terraform/test_{name}.py" for name in ("rendered", "rollout_change")),
    "tests/unit/changes",
    "tests/unit/test_detectors.py",
    "tests/releases/test_stored_failures.py",
]


def measure(data_file: Path, arguments: list[str]) -> int:
    """Run the tests, and return their status."""
    packages = ",".join(f"nomad_testkit/{package}" for package in DETECTORS)
    command = [sys.executable, "-m", "coverage", "run", f"--source={packages}", f"--data-file={data_file}"]
    return subprocess.call([*command, "-m", "pytest", "-q", "--tier=quick", *TESTS, *arguments], cwd=CHECKOUT)


def ways_of(coverage: Coverage, package: str) -> dict[str, bool]:
    """Return whether each way to fail of a package was taken, by its file and line."""
    ways = {}
    for file in sorted((CHECKOUT / "nomad_testkit" / package).rglob("*.py")):
        missing = coverage.analysis2(str(file))[3]
        for way in ways_in(file.read_text(), has_rules="bundled" in file.parts):
            note = "" if way.is_certain else " (it needs a statement of its own)"
            ways[f"{file.relative_to(CHECKOUT)}:{way.line}{note}"] = way.is_certain and way.line not in missing
    return ways


def report(coverage: Coverage) -> list[str]:
    """Print the figures, and return what is wrong with them."""
    untaken = []
    print(f"{'package':<12}{'ways to fail':>14}")
    for package in DETECTORS:
        ways = ways_of(coverage, package)
        print(f"{package:<12}{f'{sum(ways.values())} of {len(ways)}':>14}")
        untaken += [way for way in ways if not ways[way]]
    return [f"no test takes {way}; add a case to tests/support/detectors" for way in untaken]


def main(arguments: list[str]) -> int | str:
    with tempfile.TemporaryDirectory(prefix="coverage-") as folder:
        if status := measure(Path(folder, "data"), arguments):
            return status
        coverage = Coverage(data_file=Path(folder, "data"))
        coverage.load()
        wrong = report(coverage)
    return "\n".join(wrong) or 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
