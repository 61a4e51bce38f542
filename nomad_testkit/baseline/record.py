"""A record of how a cluster behaved, and its file."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any

from nomad_testkit.errors import TestkitError, UsageError
from nomad_testkit.files.formats import numbered, require_format
from nomad_testkit.files.ownership import replace_user_file
from nomad_testkit.files.private import private_folder

if TYPE_CHECKING:
    from nomad_testkit.examples.example import Example

Value = str | int | float | bool | list[str] | None
Facts = Mapping[str, Value]

AT_TIMES = "(at times)"
"""The value of a fact that depends on timing. It is never a difference, and it keeps the same fact from being new."""
VARIES = "(varies)"
"""The value of a fact that each host has, but not alike."""

CONFIG, NODE, METRICS, UNITS, LIMITS = "config", "node", "metrics", "units", "limits"
PORTS, ROUTES, HOST, TASK, ERRORS, WARNINGS = "ports", "routes", "host", "task", "errors", "warnings"
FIREWALL, FINDINGS, JOBS = "firewall", "findings", "jobs"
"""The kinds of facts. A section's name is its kind, and then whose facts they are, as in ``config nomad``."""
TASK_STARTS = "it starts"
"""The key of the fact that a probe task runs."""
OBSERVATION = "observation"
"""The section of a difference that says that another section can no longer be observed."""

SUITES = "the suites"
"""The name of the group with the results of a night's tests, which belong to no host."""
_LARGEST = 16 << 20
"""The bytes of a file. A group of hosts takes some 40 KiB."""


def kind_of(section: str) -> str:
    """Return the kind of a section's facts."""
    return section.partition(" ")[0]


def recorded_name(example: Example | None) -> str:
    """Return what a record calls its example. A team's configuration is the same one in another directory."""
    if example is None:
        return ""
    return "Terraform" if example.can_reapply else example.name


@dataclass(frozen=True)
class Group:
    """What the hosts of one group had in common."""

    sections: Mapping[str, Facts]
    hosts: int = 0
    roles: tuple[str, ...] = ()
    unseen: Mapping[str, str] = field(default_factory=dict)
    """Why a section, or all of a kind, could not be observed."""

    def why_unseen(self, section: str) -> str:
        """Return why a section could not be observed; empty if it was."""
        return self.unseen.get(section) or self.unseen.get(kind_of(section), "")


@dataclass(frozen=True)
class Record:
    """How a cluster behaved. It has no secret, and nothing that belongs to one deployment, such as an address."""

    groups: Mapping[str, Group]
    target: str = ""
    example: str = ""
    details: Mapping[tuple[str, str, str], str] = field(default_factory=dict, compare=False, repr=False)
    """For a fact, by its group, section and key, the log line or remedy that explains it. It is not stored."""

    def describe(self) -> dict[str, Any]:
        """Return it as JSON types, in an order that keeps the changes of its file small."""
        groups = {
            name: {
                "hosts": group.hosts,
                "roles": list(group.roles),
                "unseen": dict(sorted(group.unseen.items())),
                "sections": {key: dict(sorted(facts.items())) for key, facts in sorted(group.sections.items())},
            }
            for name, group in sorted(self.groups.items())
        }
        return {"target": self.target, "example": self.example, "groups": groups}

    @classmethod
    def from_description(cls, facts: Mapping[str, Any]) -> Record:
        """Read the result of `describe`. Raise KeyError, TypeError, ValueError or AttributeError."""
        groups = {
            name: Group(
                sections={key: _facts(key, values) for key, values in group["sections"].items()},
                hosts=int(group.get("hosts", 0)),
                roles=tuple(group.get("roles", ())),
                unseen=dict(group.get("unseen", {})),
            )
            for name, group in facts["groups"].items()
        }
        if not groups:
            raise ValueError("it has no group of hosts")
        return cls(groups, str(facts.get("target", "")), str(facts.get("example", "")))


def _facts(section: str, stored: Mapping[str, Any]) -> Facts:
    for value in stored.values():
        items = value if isinstance(value, list) else [value]
        if any(isinstance(item, list | dict) for item in items):
            raise ValueError(f"a nested value in the section {section!r}")
    return dict(stored)


def _load(file: Path) -> Any:
    with file.open("rb") as opened:
        content = opened.read(_LARGEST + 1)
    if len(content) > _LARGEST:
        raise ValueError(f"more than {_LARGEST >> 20} MiB")
    try:
        return json.loads(content)
    except RecursionError:
        raise ValueError("lists or objects that are nested too deeply") from None


def read_file(file: Path) -> dict[str, Any]:
    """Return the content of a record's file. Raise UsageError."""
    try:
        facts: dict[str, Any] = _load(file)
        require_format(file, facts, error=UsageError)
        Record.from_description(facts)
    except OSError as error:
        raise UsageError(f"the baseline {file} cannot be read: {error.strerror}") from error
    except (KeyError, TypeError, ValueError, AttributeError, OverflowError) as error:
        found = f"no {error}" if isinstance(error, KeyError) else str(error)
        raise UsageError(
            f"{file}: expected a baseline that nomad_testkit wrote, found {found}; restore or delete it"
        ) from error
    return facts


def read_record(file: Path) -> Record:
    """Read a record. Raise UsageError."""
    return Record.from_description(read_file(file))


def write_record(record: Record, file: Path, **more: Any) -> None:
    """Write a record with `more` facts, whole or not at all. Raise TestkitError."""
    try:
        private_folder(file.parent)
        replace_user_file(file, json.dumps(numbered({**more, **record.describe()}), indent=1) + "\n")
    except OSError as error:
        raise TestkitError(f"the baseline cannot be written to {file}: {error.strerror}") from error
