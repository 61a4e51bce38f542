"""The fields of a difference, which its sentence is made of."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from nomad_testkit.baseline.record import Value


@dataclass(frozen=True)
class ChangedFact:
    """One fact that differs; a value is None in the record that does not have it."""

    group: str
    section: str
    key: str
    old: Value
    new: Value
    is_loss: bool
    detail: str = ""
    """The log line or finding behind it, if the record has just been made."""
    items: Sequence[str] = field(default=(), compare=False)
    """The parts of a loss that are accepted one by one, if its values only sum them up."""
    hosts: Sequence[str] = ()
    """The hosts that have lost it, if others of the group have not."""
    sentence: str = field(default="", compare=False)
    """What has happened, without the place, if its key and values do not tell that well. No acceptance matches it."""
    parts: Sequence[str] = field(default=(), compare=False)
    """Of a file or a text: its changed attributes, and its lines after ``-`` or ``+``."""
    package: str = field(default="", compare=False)
    """The package, or the upgraded agent, with which it has come or gone."""
    about: Sequence[Mapping[str, Any]] = field(default=(), compare=False)
    """For a finding, the fields of each `Subject`."""
