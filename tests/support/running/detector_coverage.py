"""Count the detectors' ways to fail that the unit tests take, and fail unless they take all.

`tox -e coverage` runs it.
"""

import sys
from pathlib import Path

from coverage import Coverage

from support.running.ways_to_fail import ways_in

CHECKOUT = Path(__file__).resolve().parents[3]
DETECTORS = ("audit", "checks", "scenarios", "operations", "baseline")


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


if __name__ == "__main__":
    measured = Coverage()
    measured.load()
    sys.exit("\n".join(report(measured)) or 0)
