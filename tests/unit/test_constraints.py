"""CI's lock file pins each dependency, and names no registry."""

import tomllib
from collections import defaultdict
from pathlib import Path

from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from nomad_testkit.setup import TOX

ROOT = Path(__file__).parents[2]
LINES = [line for line in (ROOT / ".ci/constraints.txt").read_text().splitlines() if line and not line.startswith("#")]


def test_each_line_is_only_a_name_and_a_version() -> None:
    for pin in map(Requirement, LINES):
        assert (pin.url, [one.operator for one in pin.specifier]) == (None, ["=="]), pin


def test_each_requirement_has_a_pin_that_meets_it() -> None:
    pins: dict[str, list[str]] = defaultdict(list)
    for pin in map(Requirement, LINES):
        pins[canonicalize_name(pin.name)] += [one.version for one in pin.specifier]
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())
    of_groups = [one for group in project["dependency-groups"].values() for one in group if isinstance(one, str)]
    for wanted in map(
        Requirement, [*project["project"]["dependencies"], *project["build-system"]["requires"], *of_groups, *TOX]
    ):
        versions = pins[canonicalize_name(wanted.name)]
        assert versions, f"{wanted} has no pin; run .ci/lock"
        assert all(version in wanted.specifier for version in versions), (
            f"{wanted} has the pin {versions}; run .ci/lock"
        )
