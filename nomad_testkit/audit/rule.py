"""A rule: one function that judges facts, with its id, severity, reason and remedy."""

import inspect
import re
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from itertools import product
from typing import Any, Literal, get_args

from nomad_testkit.audit.findings import Severity
from nomad_testkit.errors import UsageError
from nomad_testkit.results.subject import Subject

Scope = Literal["host", "cluster"]
Worse = Literal["lower", "higher", "fuller"]
TOPICS = ("Survives a restart", "Survives a loss", "Runs workloads", "Has headroom", "Is locked")
OWN = "Your own"

_RULES: dict[str, Rule] = {}


class NotChecked(Exception):
    """Raised by a rule, or by a fact that it reads, if it cannot be observed from here; the message says why."""


@dataclass(frozen=True, slots=True)
class Suspicion:
    """What a rule yields instead of a text if it has no proof. It is a warning, whatever the rule's severity."""

    found: str
    unconfirmed: str
    """What would make it a defect, such as ``that the agent uses the file``."""

    def __str__(self) -> str:
        return f"{self.found} (not confirmed: {self.unconfirmed})"


Text = str | Suspicion


@dataclass(frozen=True, slots=True)
class Keyed:
    """What a new bundled rule yields. Acceptances and baselines store only its key, so its text may be reworded."""

    key: str
    """What is wrong, with its value, such as ``nomad: KillMode=mixed``."""
    text: Text


@dataclass(frozen=True, slots=True)
class About:
    """What a bundled rule yields: a text, and the values by which two audits are compared."""

    text: Text | Keyed
    subjects: tuple[Subject, ...]


def about(text: Text | Keyed, **values: Any) -> About:
    """Give a text the fields of its `Subject`. A list in one of them makes a subject of each item.

    >>> [one.port for one in about("two ports are open", protocol="tcp", port=[4646, 4647]).subjects]
    [4646, 4647]
    """
    choices = [value if isinstance(value, list) else [value] for value in values.values()]
    return About(text, tuple(Subject(**dict(zip(values, one, strict=True))) for one in product(*choices)))


def unless(doubt: str, found: str) -> Text:
    """Return a text as proven, or as a suspicion if something is not confirmed.

    >>> unless("", "no swap"), str(unless("that it is needed", "no swap"))
    ('no swap', 'no swap (not confirmed: that it is needed)')
    """
    return Suspicion(found, doubt) if doubt else found


@dataclass(frozen=True, slots=True)
class Rule:
    """A rule, as `rule` has registered it."""

    id: str
    severity: Severity
    scope: Scope
    topic: str
    reason: str
    remedy: str
    on_images: bool
    """Whether it also judges a host that has booted from an image without user data."""
    judge: Callable[[Any], Iterable[Any] | None]
    proof: str = ""
    """The evidence on which it reports an error."""
    worse: Worse | None = None
    """Which way the first number of a finding gets worse."""


def rule(
    id: str,
    severity: Severity,
    *,
    remedy: str,
    scope: Scope = "host",
    topic: str = OWN,
    on_images: bool = False,
    proof: str = "",
    worse: Worse | None = None,
) -> Callable[[Callable[[Any], Iterable[Any] | None]], Rule]:
    """Register a function as a rule; its docstring is the reason. Raise UsageError for a wrong argument.

    The function of a host's rule takes `HostFacts`, and yields a text for each defect. That of a cluster's rule takes
    `ClusterFacts`, and yields pairs of the affected `HostFacts` and a text. `proof` describes the evidence for an
    error. `worse` says which way the first number of a text gets worse: ``lower``, ``higher``, or ``fuller`` for a
    percentage. A comparison with a baseline then sees a finding that has become much worse.

    >>> @rule("swap-on", "warning", remedy="Remove the swap file from the image.")  # doctest: +SKIP
    ... def swap_on(host):
    ...     '''Our services must not be paged out.'''
    ...     if devices := host.run("swapon --noheadings --show=NAME"):
    ...         yield f"swap on {devices}"
    """
    for name, found, fits, expected in (
        ("id", id, re.fullmatch(r"[a-z][a-z0-9]*(-[a-z0-9]+)*", str(id)), "lower-case words with hyphens"),
        ("severity", severity, severity in get_args(Severity), "error or warning"),
        ("scope", scope, scope in get_args(Scope), "host or cluster"),
        ("worse", worse, worse in (None, *get_args(Worse)), "lower, higher or fuller"),
    ):
        if not fits:
            raise UsageError(f"rule {id!r}: {name}: found {found!r}, expected {expected}")

    def register(judge: Callable[[Any], Iterable[Any] | None]) -> Rule:
        if not (reason := " ".join((inspect.getdoc(judge) or "").split())):
            raise UsageError(f"rule {id!r}: found a function without a docstring, expected one that gives the reason")
        # pytest may import a conftest.py twice in one process.
        if id in _RULES and _origin(_RULES[id].judge) != _origin(judge):
            raise UsageError(f"rule {id!r}: expected a new id, found that of {':'.join(_origin(_RULES[id].judge))}")
        judges_images = on_images and scope == "host"
        _RULES[id] = Rule(id, severity, scope, topic, reason, remedy, judges_images, judge, proof, worse)
        return _RULES[id]

    return register


def registered() -> list[Rule]:
    """List the rules that are registered so far, by topic."""
    order = (*TOPICS, OWN)
    return sorted(_RULES.values(), key=lambda one: order.index(one.topic) if one.topic in order else len(order))


def _origin(judge: Callable[..., Any]) -> tuple[str, str]:
    return inspect.getsourcefile(judge) or "", judge.__qualname__
