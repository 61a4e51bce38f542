"""A record of how a cluster behaved."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from nomad_testkit.results.result import FAILED, PASSED, WARNED, Result
from nomad_testkit.results.subject import Subject
lazy from nomad_testkit.examples.example import Example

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
OF_EACH_HOST = (CONFIG, NODE, UNITS, LIMITS, PORTS, ROUTES, FIREWALL, HOST)
"""The kinds of facts that a host has whether or not it is the leader, or runs the probes."""
UNIT, EFFECT, DEFAULTS = "unit", "effect", "defaults"
"""Kinds of what is `written`: the text of a unit's directives, what systemd has made of them, and known defaults."""
MASKED = "masked"
TASK_STARTS = "it starts"
"""The key of the fact that a probe task runs."""
OBSERVATION = "observation"
"""The section of a difference that says that another section can no longer be observed."""

SUITES = "the suites"
"""The name of the group with the results of a night's tests, which belong to no host."""
TIMERS, REACH = "timers", "reach"
"""Sections of that group: how each timer's service ends, and whether other hosts reach each port of a job."""
UNPROVIDED = "unprovided"
"""The section of that group with what the jobs read, and nothing provides. An older record does not have it."""
SUCCEEDS, RUNS_ON, CANNOT_RUN = "succeeding", "still running", "unable to run"
"""How the facts of TIMERS begin, but for other failures."""
CLOUD, FILES, CONFIGURATION = "what the cloud grants", "the team's files", "the configuration"
"""The views of a record. The last has one group, of the same name."""
JOB_SPECS = "the team's jobs"
"""The view with the parsed jobs. It has one group, of the same name, with a section for each job."""
ROLE = "role"
"""The section of CLOUD with what a group's hosts may do."""
_CLOUD_BY_OWNERS = f"{CLOUD}, by resource"
"""The stored name of CLOUD if its values have owners."""
TERRAFORM = "Terraform"
"""The example in the record of any Terraform configuration."""
THE_AMI = "the AMI"
"""Begins the group of a difference between two AMIs."""


def kind_of(section: str) -> str:
    """Return the kind of a section's facts."""
    return section.partition(" ")[0]


def recorded_name(example: Example | None) -> str:
    """Return what a record calls its example. A team's configuration is the same one in another directory."""
    if example is None:
        return ""
    return TERRAFORM if example.can_reapply else example.name


class FindingValues(NamedTuple):
    """What a finding is compared by, besides its rule."""

    severity: str
    """Its own: a finding that is not confirmed is a warning, whatever its rule."""
    subjects: frozenset[Subject]

    def joined(self, other: FindingValues | None) -> FindingValues:
        """Add the subjects of another finding with the same key."""
        return self._replace(subjects=self.subjects | other.subjects) if other else self

    def described_subjects(self) -> tuple[dict[str, Any], ...]:
        """Return them as JSON types."""
        return tuple(one.describe() for one in sorted(self.subjects))


@dataclass(frozen=True)
class Group:
    """What the hosts of one group had in common."""

    sections: Mapping[str, Facts]
    hosts: int = 0
    roles: tuple[str, ...] = ()
    unseen: Mapping[str, str] = field(default_factory=dict)
    """Why a section, or all of a kind, could not be observed."""
    uneven: Mapping[str, Sequence[str]] = field(default_factory=dict)
    """By section, the facts that only some hosts may have had."""
    definitions: Mapping[str, str] = field(default_factory=dict)
    """A checksum of what each of the team's units does, and MASKED for a masked timer of the distribution.

    The jobs have one for each file that is not parsed, and on a declared cluster for each file."""
    members: Mapping[str, Group] = field(default_factory=dict, compare=False, repr=False)
    """Each host alone, by its name. It is not stored."""
    context: Mapping[str, Facts] = field(default_factory=dict, compare=False, repr=False)
    """Facts that may explain a difference, and are neither compared nor stored."""
    written: Mapping[str, Facts] = field(default_factory=dict)
    """What the team has set for its agents and units, or in its files."""
    findings: Mapping[str, FindingValues] = field(default_factory=dict)
    """By the keys of the section FINDINGS. An older record has none."""

    def is_on_every_host(self, section: str, key: str) -> bool:
        """Return whether all hosts are known to have had one of its facts."""
        return key not in self.uneven.get(section, ())

    def describe(self) -> dict[str, Any]:
        """Return it as JSON types."""
        described: dict[str, Any] = {
            "hosts": self.hosts,
            "roles": list(self.roles),
            "unseen": dict(sorted(self.unseen.items())),
            "sections": {key: dict(sorted(facts.items())) for key, facts in sorted(self.sections.items())},
        }
        if self.hosts:
            described["uneven"] = {section: sorted(keys) for section, keys in sorted(self.uneven.items())}
        if self.definitions:
            described["definitions"] = dict(sorted(self.definitions.items()))
        if self.written:
            described["written"] = {key: dict(sorted(facts.items())) for key, facts in sorted(self.written.items())}
        if self.findings:
            described["findings"] = {
                key: {"severity": one.severity, "subjects": list(one.described_subjects())}
                for key, one in sorted(self.findings.items())
            }
        return described

    def why_unseen(self, section: str) -> str:
        """Return why a section could not be observed; empty if it was."""
        return self.unseen.get(section) or self.unseen.get(kind_of(section), "")


@dataclass(frozen=True)
class Identity:
    """What a group of hosts is, whatever it is called."""

    addresses: tuple[str, ...] = ()
    """Those of its auto scaling group or its instances in Terraform."""
    moved_from: tuple[str, ...] = field(default=(), compare=False)
    """The addresses from which `moved` blocks lead to these. They are not stored."""
    earlier_names: tuple[str, ...] = ()
    """Acceptances may hold these."""


@dataclass(frozen=True)
class Record:
    """How a cluster behaved. It has no secret, and nothing that belongs to one deployment, such as an address."""

    groups: Mapping[str, Group]
    target: str = ""
    example: str = ""
    details: Mapping[tuple[str, str, str], str] = field(default_factory=dict, compare=False, repr=False)
    """For a fact, by its group, section and key, the log line or remedy that explains it. It is not stored."""
    results: Sequence[Result] = ()
    """The tests, jobs and checks that its night has judged."""
    views: Mapping[str, Mapping[str, Group]] = field(default_factory=dict)
    """The groups of each view; release 0.6 recorded none."""
    names_owners: bool = True
    """Whether CLOUD names each chosen value after its resource. Release 0.7 recognized such values by patterns."""
    identities: Mapping[str, Identity] = field(default_factory=dict)
    """By the names of the groups; releases up to 0.8 recorded none."""
    caveats: Sequence[str] = field(default=(), compare=False)
    """A checksum of each thing that its night has not tested."""

    @property
    def unprovided(self) -> Facts | None:
        """What its jobs read, and nothing provided; None if that was not recorded."""
        return self.groups[SUITES].sections.get(UNPROVIDED) if SUITES in self.groups else None

    def describe(self) -> dict[str, Any]:
        """Return it as JSON types, in an order that keeps the changes of its file small."""
        groups, views = _described(self.groups), {name: _described(view) for name, view in sorted(self.views.items())}
        if CLOUD in views and self.names_owners:
            views[_CLOUD_BY_OWNERS] = views.pop(CLOUD)
        results: dict[str, dict[str, str]] = {}
        for one in sorted(self.results, key=lambda one: (one.kind, one.subject)):
            results.setdefault(one.kind, {})[one.subject] = one.outcome
        identities = {
            name: {"addresses": list(one.addresses), "earlier_names": list(one.earlier_names)}
            for name, one in sorted(self.identities.items())
        }
        about = {"target": self.target, "example": self.example, "identities": identities}
        return {**about, "groups": groups, "results": results, "views": views, "caveats": sorted(self.caveats)}

    @classmethod
    def from_description(cls, facts: Mapping[str, Any]) -> Record:
        """Read the result of `describe`. Raise KeyError, TypeError, ValueError or AttributeError."""
        groups = _groups(facts["groups"])
        views = {name: _groups(view) for name, view in facts.get("views", {}).items()}
        names_owners = CLOUD not in views
        if _CLOUD_BY_OWNERS in views:
            views[CLOUD] = views.pop(_CLOUD_BY_OWNERS)
        if not (groups or any(one.definitions for one in views.get(JOB_SPECS, {}).values())):  # only declared jobs
            raise ValueError("it has no group of hosts")
        results = tuple(
            Result(kind, subject, outcome if outcome in (WARNED, FAILED) else PASSED)
            for kind, outcomes in facts.get("results", {}).items()
            for subject, outcome in outcomes.items()
        )
        target, example = str(facts.get("target", "")), str(facts.get("example", ""))
        identities = {
            name: Identity(tuple(map(str, one["addresses"])), earlier_names=tuple(map(str, one["earlier_names"])))
            for name, one in facts.get("identities", {}).items()
        }
        caveats = tuple(map(str, facts.get("caveats", ())))
        return cls(groups, target, example, {}, results, views, names_owners, identities, caveats)


def _described(groups: Mapping[str, Group]) -> dict[str, Any]:
    return {name: group.describe() for name, group in sorted(groups.items())}


def _groups(stored: Mapping[str, Any]) -> dict[str, Group]:
    return {
        name: Group(
            sections={key: _facts(key, values) for key, values in group["sections"].items()},
            hosts=int(group.get("hosts", 0)),
            roles=tuple(group.get("roles", ())),
            unseen=dict(group.get("unseen", {})),
            uneven={key: list(keys) for key, keys in group.get("uneven", {}).items()},
            definitions=dict(group.get("definitions", {})),
            written={key: _facts(key, values) for key, values in group.get("written", {}).items()},
            findings={
                key: FindingValues(str(one["severity"]), frozenset(map(Subject.from_description, one["subjects"])))
                for key, one in group.get("findings", {}).items()
            },
        )
        for name, group in stored.items()
    }


def _facts(section: str, stored: Mapping[str, Any]) -> Facts:
    for value in stored.values():
        items = value if isinstance(value, list) else [value]
        if any(isinstance(item, list | dict) for item in items):
            raise ValueError(f"a nested value in the section {section!r}")
    return dict(stored)
