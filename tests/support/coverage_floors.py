"""Run pytest under coverage.py, and fail if the tests reach less of a package than its floor.

Prints each package's figure of statements and branches, and the detectors' ways to fail. Arguments go to pytest.
"""

import io
import subprocess
import sys
import tempfile
from pathlib import Path

import detector_coverage
from coverage import Coverage

CHECKOUT = Path(__file__).resolve().parents[2]
PACKAGE = CHECKOUT / "nomad_testkit"
TOP_LEVEL = "*.py"
"""The row of the modules that are in no package."""
FLOORS = {
    "agents": 88,
    "amis": 88,
    "audit": 96,
    "baseline": 97,
    "changes": 93,
    "checks": 97,
    "cli": 76,
    "cluster": 89,
    "deployment": 82,
    "downloads": 95,
    "ec2": 73,
    "examples": 97,
    "faults": 85,
    "files": 96,
    "hcl": 96,
    "jobs": 89,
    "modules": 89,
    "nightly": 93,
    "onboarding": 92,
    "operations": 90,
    "plugin": 91,
    "provision": 83,
    "redaction": 95,
    "report": 97,
    "results": 98,
    "runs": 96,
    "scenarios": 93,
    "settings": 97,
    "ssh": 75,  # it is small, and varies by a whole point
    "suite": 42,
    "sweep": 92,
    "targets": 84,
    TOP_LEVEL: 95,
}
"""For each package, the least percent of its statements and branches. Runs vary, so leave half a point."""
SETTINGS = """
[run]
branch = true
# With `source`, each process would search the package for files that it has not run. The report names all files.
include = {package}/*
data_file = {folder}/data
# Many tests run pytest or the command line in a process of its own.
patch = subprocess
disable_warnings = no-data-collected, no-sysmon
"""


def packages() -> dict[str, list[Path]]:
    """Return the source files of each row."""
    found = {init.parent.name: sorted(init.parent.rglob("*.py")) for init in sorted(PACKAGE.glob("*/__init__.py"))}
    return {**found, TOP_LEVEL: sorted(PACKAGE.glob(TOP_LEVEL))}


def measure(settings: Path, arguments: list[str]) -> int:
    """Run the tests, and return their status."""
    command = [sys.executable, "-m", "coverage", "run", f"--rcfile={settings}", "-m", "pytest"]
    return subprocess.call([*command, *arguments], cwd=CHECKOUT)


def report(coverage: Coverage) -> list[str]:
    """Print the figures, and return what is wrong with them."""
    wrong = []
    print(f"{'package':<12}{'statements and branches':>26}{'floor':>8}")
    for package, files in packages().items():
        percent = coverage.report(morfs=[str(file) for file in files], file=io.StringIO())
        floor = FLOORS.get(package)
        print(f"{package:<12}{percent:>25.1f}%{floor or 0:>7}%")
        if floor is None:
            wrong.append(f"{package}: tests reach {percent:.1f}% of its code; add its floor to {Path(__file__).name}")
        elif percent < floor:
            wrong.append(f"{package}: tests reach {percent:.1f}% of its code, expected {floor}% or more")
    return wrong


def main(arguments: list[str]) -> int | str:
    with tempfile.TemporaryDirectory(prefix="coverage-") as folder:
        settings = Path(folder, "settings.ini")
        settings.write_text(SETTINGS.format(package=PACKAGE, folder=folder))
        if status := measure(settings, arguments):
            return status
        coverage = Coverage(config_file=settings)
        coverage.combine()
        wrong = [*report(coverage), *detector_coverage.report(coverage)]
    return "\n".join(wrong) or 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
