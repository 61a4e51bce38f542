"""One state of a project. A night has two for each example: the candidate that it tests, and its start."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Literal

from nomad_testkit.amis.keep import NightlyAmi
from nomad_testkit.baseline.record import Record
from nomad_testkit.results.result import Result

Failures = Mapping[str, Sequence[str]]
"""The values of each failure, by its id."""


@dataclass(frozen=True)
class Baseline:
    """How a revision has behaved."""

    file: Path | None = None
    """The record of its cluster."""
    suites: Record | None = None
    """What its suites have shown."""
    why_missing: str = ""
    """Why there is no file."""
    notes: Sequence[str] = ()

    @property
    def results(self) -> Sequence[Result]:
        """The tests, jobs and checks that were judged."""
        return self.suites.results if self.suites else ()


@dataclass(frozen=True)
class Revision:
    """AMIs and a configuration. A start that is missing one of them is deployed with the candidate's."""

    amis: Mapping[str, str] = field(default_factory=dict)
    """By name; a single one has the empty name."""
    configuration: Path | None = None
    """The root module in a copy of the Terraform configuration."""
    origin: Literal["tonight", "given", "last good", "base"] = "tonight"
    commit: str = ""
    subject: str = ""
    """The name under which the store has its record."""
    built: Sequence[NightlyAmi] = ()
    """The AMIs that this night has built for it."""
    is_on_stand_in: bool = field(default=False, kw_only=True)
    """Whether it has built one of them on an image that is not the team's."""
    withheld: str = field(default="", kw_only=True)
    """Why it is a last good night without some of its AMIs, whose absence is no loss; empty if it has all."""
    baseline: Baseline = field(default_factory=Baseline)
    gaps: Sequence[Result] = ()
    """A failure for each part that should exist, and cannot be had."""
    notes: Sequence[str] = ()
    """How it differs from what a reader would expect."""

    @property
    def exists(self) -> bool:
        """Whether there is anything to deploy."""
        return bool(self.amis or self.configuration)

    @property
    def is_new(self) -> bool:
        """Whether it is a candidate that can become the last good night, unlike one with given AMIs."""
        return bool(self.built) or not self.amis

    def counterparts(self, amis: Mapping[str, str]) -> dict[str, str]:
        """Return the AMIs of another revision that its own would replace; one for all hosts may have become a set."""
        if not any(self.amis):
            return dict(amis)
        return {name: ami for name, ami in amis.items() if name in ("", *self.amis)}


def subject_of(amis: Mapping[str, str], configuration: Path | None = None) -> str:
    """Return what a record was made of: AMIs, or a stored configuration."""
    return " ".join([*sorted(amis.values()), *([str(configuration)] if configuration else [])])
