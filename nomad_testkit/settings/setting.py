"""One setting: its names, its help, and how its text is read."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any, TypeVar

from nomad_testkit.settings import values as read

T = TypeVar("T")
ENV_PREFIX = "NOMAD_TESTKIT_"
SEPARATOR = ";"
"""Separates the values of a repeatable setting in its environment variable."""


@dataclass(frozen=True, slots=True)
class Setting:
    """One row of the table."""

    name: str
    """The name of the field; users write it with the prefix ``nomad_``."""
    default: Any
    parse: read.Parse
    metavar: str | None
    """None for a switch, which takes no value."""
    help: str
    repeatable: bool = False
    """Whether it is a list of KEY=VALUE, or of values if it is `listed`."""
    ec2: bool = False
    """Whether the embedded EC2 starts with it; `CloudConfig` then needs a field of the same name."""

    @property
    def listed(self) -> bool:
        """Whether it is repeatable, and its values have an order instead of keys."""
        return self.repeatable and isinstance(self.default, tuple)

    @property
    def key(self) -> str:
        """The ini key."""
        return f"nomad_{self.name}"

    @property
    def option(self) -> str:
        """The command line option."""
        return "--" + self.key.replace("_", "-")

    @property
    def variable(self) -> str:
        """The environment variable."""
        return ENV_PREFIX + self.name.upper()

    @property
    def description(self) -> str:
        """The help text, with the default and the other ways to set it."""
        default, several = "none" if self.repeatable else format_value(self.default), ("", "")
        if self.repeatable:
            several = (f" separated by '{SEPARATOR}'", " one per line")
        return f"{self.help} (default: {default}; environment {self.variable}{several[0]}, ini {self.key}{several[1]})"

    def texts(self, given: str | Sequence[str] | None) -> list[str]:
        """Split the given text into single values; empty ones are dropped."""
        parts = [given] if isinstance(given, str) else list(given or ())
        if self.repeatable and isinstance(given, str):
            parts = given.split(SEPARATOR)
        return [part.strip() if self.repeatable else part for part in parts if part.strip()]


def setting_field(default: T, parse: read.Parse, metavar: str | None, help: str, **flags: bool) -> T:
    """Declare a field of `Settings`: its default, and the facts that `table` makes a `Setting` from."""
    facts = {"parse": parse, "metavar": metavar, "help": help, **flags}
    if isinstance(default, dict):  # a dataclass refuses the default {}
        return field(default_factory=lambda: default, metadata=facts)
    return field(default=default, metadata=facts)


def format_value(value: object) -> str:
    """Return a value as users write it."""
    if isinstance(value, bool):
        return "on" if value else "off"
    if isinstance(value, float):
        return f"{value:g}"
    if isinstance(value, tuple):
        return ",".join(map(str, value)) or "none"
    return "none" if value is None else str(value)
