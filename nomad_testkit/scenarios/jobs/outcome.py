"""What a job has shown in one proof."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Literal

lazy from nomad_testkit.cluster.calls import Page
lazy from nomad_testkit.jobs.refusals import Refusal
lazy from nomad_testkit.scenarios.jobs.pages import Answers

State = Literal["works", "fails", "not judged"]
WORKS: State = "works"
FAILS: State = "fails"
NOT_JUDGED: State = "not judged"


@dataclass(frozen=True, slots=True)
class Outcome:
    """A verdict, and for a job that works all that it has to show again after a change."""

    state: State
    seen: str
    responding: frozenset[str] = frozenset()
    """The ports and services that other hosts reached."""
    places: frozenset[tuple[str, str]] = frozenset()
    """For a system job, each task group with each group of hosts on which it ran."""
    allocations: frozenset[str] = frozenset()
    """The ids of those that ran."""
    crashes: int = 0
    runs_long: bool = False
    """Whether a batch job ran without a failure, but did not end."""
    pages: Mapping[str, Answers] = field(default_factory=dict)
    """What its HTTP ports answered, by the name of the request."""
    services: Mapping[str, Page | None] = field(default_factory=dict)
    """The services that accept connections, each with a page that responds, if it has one."""
    node_facts: frozenset[str] = frozenset()
    """The references to its clients, such as ``meta.role``, that had a value."""
    shortest_run: float = 0.0
    """Seconds for which its tasks ran at least."""
    is_machine_busy: bool = False
    """Whether it is not judged because this machine was too busy to start it."""
    failures: tuple[str, ...] = ()
    """How it has failed, or why it is not judged, without what differs between deployments."""
    extent: int = 1
    """How many of its allocations or ports fail."""
    ports: frozenset[str] = frozenset()
    """One name for each port that it listens on."""
    reason: str = ""
    """Why it has failed, without the states of its allocations; empty if `seen` says no more than that."""
    has_crashed: bool = False
    cannot_run: bool = False
    """Whether a task's program, configuration, template or memory is at fault, rather than any value that it reads."""
    is_excused: bool = False
    """Whether it has failed, and is not judged since that may be the test's fault."""
    refusals: tuple[Refusal, ...] = ()
    """What its templates may not read, if that has failed its first proof."""
    is_crowded_out: bool = False
    """Whether another job has its id, or may have taken its port or its room."""
    waits_for_data: bool = False
    """Whether a template misses something."""
    remedy: str = ""
    is_of_registry: bool = False
    """Whether it is not judged because of a registry, which `seen` quotes."""
