"""Pin the failures of the cases that have no pin yet. No pin is ever changed: users' acceptances hold the same."""

import argparse
import importlib
import inspect
from collections.abc import Callable
from pathlib import Path

from nomad_testkit.results.acceptances import Accepted
from nomad_testkit.results.accepted_file import as_toml, read_accepted
from nomad_testkit.results.result import JOB, Result
from nomad_testkit.wait import deadlines_within
from support.detectors.case import Cases

FOLDER = Path(__file__).parents[2] / "releases/detectors"
MODULES = sorted({file.stem for file in Path(__file__).parent.glob("[a-z]*.py")} - {"case", "pins"})
_GIVE_A_KEY = """\
A new kind of failure stores a key and values: give its verdict a `Cause` with a kind and a subject, or let its rule
yield `Keyed`. If a release already has this failure, pass --released."""


def families_of(module: str) -> dict[str, Callable[[], Cases]]:
    """Return the public generators of a module."""
    members = vars(importlib.import_module(f"support.detectors.{module}"))
    return {name: one for name, one in members.items() if name[0] != "_" and inspect.isgeneratorfunction(one)}


def failures_in(module: str, family: str) -> dict[str, list[Result]]:
    """Run the cases of a family. Each wait in them looks once."""
    with deadlines_within(0):
        cases = list(families_of(module)[family]())
    assert len(dict(cases)) == len(cases), f"two cases of {module}.{family} have the same name"
    return dict(cases)


def pins_of(module: str) -> list[Accepted]:
    """Return the pins of a module: the reason of each is its family, and the example is its case."""
    file = FOLDER / f"{module}.toml"
    return list(read_accepted(file)) if file.exists() else []


def stores_sentence(failure: Result) -> bool:
    """Return whether its values are made of its sentence. A job's always are, since they quote Nomad."""
    return bool(failure.sentences) and failure.kind != JOB


def add_pins(module: str, *, is_released: bool = False) -> int:
    """Append a pin for each failure of each new case, and return their number."""
    pinned = {(one.reason, one.example) for one in pins_of(module)}
    new = []
    for family in families_of(module):
        for case, failures in failures_in(module, family).items():
            if (family, case) in pinned:
                continue
            if any(map(stores_sentence, failures)) and not is_released:
                raise SystemExit(f"{module}.{family}: {case!r} would store its sentence.\n{_GIVE_A_KEY}")
            new += [Accepted(one.id, one.values, family, subject=one.subject, example=case) for one in failures]
    with (FOLDER / f"{module}.toml").open("a") as file:
        file.writelines(f"{as_toml(one)}\n" for one in new)
    return len(new)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--released", action="store_true", help="a release has these failures, with their sentences")
    given = parser.parse_args()
    for module in MODULES:
        print(f"{module}: {add_pins(module, is_released=given.released)} new pins")


if __name__ == "__main__":
    main()
