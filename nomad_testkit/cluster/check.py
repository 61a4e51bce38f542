"""The base of all checks: each observes every server, then judges the answers; `require` waits for several checks."""

from __future__ import annotations

import dataclasses
import logging
import re
import time
import types
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Callable, Hashable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import MISSING, dataclass, fields, is_dataclass
from functools import cache
from typing import Any, ClassVar, Generic, Literal, Protocol, TypeVar, Union, get_args, get_origin, get_type_hints

from nomad_testkit.agents.agent import AGENTS, AgentName
from nomad_testkit.cluster.answers import (
    FORBIDDEN,
    Answer,
    HostRef,
    T,
    T_co,
    Unanswered,
    ask_every,
    host_refs,
    is_empty,
    merged,
)
from nomad_testkit.cluster.groups import named, names_alone, with_names
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.needs import unmet
from nomad_testkit.errors import (
    AgentApiError,
    BrokenError,
    Cause,
    CheckFailed,
    HostError,
    NeedsAccess,
    NothingLookedAt,
    UsageError,
    WaitTimeout,
    did_you_mean,
    full_message,
)
from nomad_testkit.events import CheckEvent, WaitEvent, emit
from nomad_testkit.wait import Broken, Deadline, Ok, Pending, wait_until

logger = logging.getLogger(__name__)

__all__ = [
    "Answer",
    "Check",
    "ClusterView",
    "HostRef",
    "NotLookedAt",
    "T",
    "T_co",
    "Unanswered",
    "Verdict",
    "ask_every",
    "host_refs",
    "merged",
    "require",
]

ObservationT = TypeVar("ObservationT")
_SIMPLE = {int: "an integer", str: "a string", float: "a number", bool: "a boolean"}


@dataclass(frozen=True, slots=True)
class NotLookedAt:
    """The check cannot be made from here, so it neither holds nor fails; `needs` says what it would take."""

    needs: str

    @property
    def why(self) -> str:
        """The reason, as reports show it."""
        return f"needs {self.needs}"


Verdict = Ok[str] | Pending | Broken
"""Ok says what was seen, Pending what is still missing and where, Broken why waiting longer cannot help."""

UNNAMED = {"nomad_testkit": "unnamed"}
"""The metadata of an optional field whose value is shown without its name."""

DEFAULT_WITHIN = 60.0
_THREADS = 16
_HOSTS_AT_ONCE = 8000


class ClusterView(Protocol):
    """The part of a cluster that checks use. Views of your own may lack what is below `nomad_clients`."""

    @property
    def hosts(self) -> Sequence[Host]: ...
    @property
    def servers(self) -> Sequence[Host]: ...
    @property
    def clients(self) -> Sequence[Host]: ...
    @property
    def consul_servers(self) -> Sequence[Host]: ...
    @property
    def nomad_servers(self) -> Sequence[Host]: ...
    @property
    def nomad_clients(self) -> Sequence[Host]: ...
    @property
    def agents(self) -> tuple[AgentName, ...]: ...
    @property
    def missing_hosts(self) -> Sequence[str]:
        """Describe each group that has fewer running hosts than it should, and the state of the others."""
        ...

    def missing_rules(self) -> Sequence[str]:
        """List the security group rules that the agents lack."""
        ...


class Check(ABC, Generic[ObservationT]):
    """One expectation of a cluster. Subclasses are frozen dataclasses, whose repr appears in reports.

    The bundled checks raise UsageError for an argument that does not match its field's type. Yours take any.
    """

    survives_lost_hosts: ClassVar[bool] = False
    """Whether the check may hold while hosts of the example are missing."""

    cluster_needs: ClassVar[tuple[str, ...]] = ()
    """What a cluster must have for the check to be made, such as ``shell`` or ``driver:docker``; else it is skipped."""

    only_deployed: ClassVar[bool] = False
    """Whether the check is about how nomad_testkit deploys, so that a connected cluster need not pass it."""

    @property
    def needs_fresh_evidence(self) -> bool:
        """Whether `require` judges it only after the agents that a fault or an operation touched have responded."""
        return type(self).__module__.startswith("nomad_testkit.") and not self.survives_lost_hosts

    @property
    def required_agents(self) -> tuple[AgentName, ...]:
        """The agents without which a cluster cannot be asked."""
        return ()

    def __post_init__(self) -> None:
        check_arguments(self)

    def __str__(self) -> str:
        """Return the call that makes this check, such as ``NodesReady(2)``, without arguments that are defaults."""
        made: Any = self  # users' checks need not be dataclasses
        given = [
            (field, getattr(made, field.name)) for field in (fields(made) if is_dataclass(made) else ()) if field.repr
        ]
        shown = [
            repr(value)
            if field.default is field.default_factory is MISSING or field.metadata == UNNAMED
            else f"{field.name}={value!r}"
            for field, value in given
            if value != field.default
        ]
        return f"{type(self).__name__}({', '.join(shown)})"

    @property
    @abstractmethod
    def wanted(self) -> str:
        """What this check expects, in words."""

    @abstractmethod
    def observe(self, cluster: ClusterView) -> ObservationT:
        """Ask every server for what `judge` needs. Raises AgentApiError and HostError."""

    @abstractmethod
    def judge(self, observed: ObservationT) -> Verdict:
        """Decide from the observation alone."""

    def verdict(self, cluster: ClusterView) -> Verdict | NotLookedAt:
        """Observe and judge once. The verdict is never Ok if a host is missing or does not answer.

        A check that `survives_lost_hosts` is the exception: it may hold while hosts are missing. A negative verdict
        for which `judge` gives no cause has the check itself as its cause.
        """
        missing = () if self.survives_lost_hosts else tuple(getattr(cluster, "missing_hosts", ()))
        try:
            verdict = self._look(cluster) if not (lacking := _unmet_by(cluster, self)) else NotLookedAt(lacking)
        except (AgentApiError, HostError, Unanswered) as error:
            host = error.host if isinstance(error, Unanswered) else ""
            verdict = Pending(str(error), Cause("check-failed", name_of(self), host))
        if missing and isinstance(verdict, Ok | Pending):
            seen = [*missing, verdict.seen] if isinstance(verdict, Pending) else missing
            return Pending("; ".join(seen), Cause("hosts-missing"))
        if isinstance(verdict, Pending | Broken):
            return dataclasses.replace(verdict, cause=_causes(self, verdict))
        return verdict

    def _look(self, cluster: ClusterView) -> Verdict | NotLookedAt:
        observed = observed_or_not(cluster, lambda: self.observe(cluster))
        if isinstance(observed, NotLookedAt):
            return observed
        verdict = self.judge(observed)
        # In a user's check an empty observation may be the list of what is wrong.
        if isinstance(verdict, Ok) and type(self).__module__.startswith("nomad_testkit.") and is_empty(observed):
            return Pending("nothing was read: there is no host to ask")
        return verdict


def _causes(check: Check[Any], verdict: Pending | Broken) -> tuple[Cause, ...]:
    return verdict.causes or (Cause("check-failed", name_of(check)),)


def needs_of(check: Check[Any]) -> tuple[str, ...]:
    """Return all that a check needs of a cluster."""
    return (*["dedicated"] * check.only_deployed, *check.required_agents, *check.cluster_needs)


def _unmet_by(cluster: ClusterView, check: Check[Any]) -> str:
    # The example of a dedicated cluster says which agents it has: a test that expects another one has to fail.
    needs = needs_of(check)
    return unmet(cluster, *(need for need in needs if need not in AGENTS or is_shared(cluster)))


def is_shared(cluster: object) -> bool:
    """Return whether others use a cluster, so that it has more in it than the checks know of."""
    return bool(unmet(cluster, "dedicated"))


def observed_or_not(cluster: ClusterView, observe: Callable[[], T]) -> T | NotLookedAt:
    """Return what `observe` returns, or NotLookedAt if this machine or its token has no access.

    A cluster that nomad_testkit deployed gave it every right: there, a refusal is an answer, and may soon be over.
    """
    try:
        return observe()
    except NeedsAccess as error:
        return NotLookedAt(error.needs)
    except (AgentApiError, Unanswered) as error:
        if is_shared(cluster) and (getattr(error, "status", None) == FORBIDDEN or getattr(error, "refused", False)):
            return NotLookedAt(f"a token with more rights ({error})")
        raise


def require(
    cluster: ClusterView,
    *checks: Check[Any],
    within: float | Deadline = DEFAULT_WITHIN,
    on_pending: Callable[[str], None] | None = None,
) -> None:
    """Wait until all checks hold at the same time; `within` is in seconds.

    `on_pending` gets each change of what was seen. After a fault or an operation, the agents that it touched have to
    respond first: until then the servers may still report the state from before.

    Raises CheckFailed at the deadline, or as soon as one check can no longer hold. The message says for each failed
    check what was wanted, what was seen on which host, and after how many seconds and tries. Checks that cannot be made
    from here count neither way; if no other is left, raises NothingLookedAt, with which pytest skips the test.

    >>> require(cluster, RaftPeers(3), Registered("nomad-client", 3), within=60)  # doctest: +SKIP
    """
    __tracebackhide__ = True  # pytest then shows the test's own line
    _refuse_arguments(checks, within)
    deadline = within if isinstance(within, Deadline) else Deadline.after(within)
    started, began, now = deadline.clock(), time.time(), time.monotonic
    asked_at = now()
    names = getattr(cluster, "names", {})
    doubts = any(check.needs_fresh_evidence for check in checks)
    first: Sequence[Check[Any]] = getattr(cluster, "fresh_evidence", tuple)() if doubts else ()
    failing: dict[Check[Any], Pending | Broken] = dict.fromkeys(first, Pending("not asked yet"))
    held: dict[Check[Any], tuple[str, float]] = {}
    unseen: dict[Check[Any], NotLookedAt] = {}
    tries = 0

    def look(some: Sequence[Check[Any]]) -> None:
        for check, verdict in zip(some, verdicts(cluster, some), strict=True):
            before = held.pop(check, None)
            failing.pop(check, None)
            if isinstance(verdict, Ok):
                held[check] = (verdict.value, before[1] if before else now() - asked_at)
            elif isinstance(verdict, NotLookedAt):
                unseen[check] = verdict
            else:
                failing[check] = verdict

    def probe() -> Ok[None] | Pending | Broken:
        nonlocal tries
        # Only the failed checks are asked again. Once they hold, all checks have to hold in the same round.
        again = list(failing)
        tries += 1
        look(again or checks)
        if again and not failing:
            look(checks)
        if not failing:
            return Ok(None)
        if any(isinstance(verdict, Broken) for verdict in failing.values()):
            return Broken("see below")
        seen = "; ".join(f"{check}: {seen_in(verdict)}" for check, verdict in failing.items())
        emit(WaitEvent(run_of(cluster), with_names(seen, names), deadline.remaining()))
        return Pending(seen)

    def tell() -> None:
        for check in dict.fromkeys([one for one in first if one in failing] or checks):
            verdict = failing.get(check) or unseen.get(check)
            seen, seconds = held.get(check) or (seen_in(verdict) if verdict else "", now() - asked_at)
            facts = (run_of(cluster), name_of(check), check.wanted, seen, check in held, began, seconds, tries)
            why_not = verdict.why if isinstance(verdict, NotLookedAt) else ""
            emit(CheckEvent(*facts, looked_at=not why_not, why_not=why_not))

    try:
        wait_until("the checks", probe, deadline=deadline, on_pending=on_pending)
        tell()
    except (WaitTimeout, BrokenError):
        tell()
        chosen = {check: verdict for check, verdict in failing.items() if isinstance(verdict, Broken)} or failing
        causes = [cause for check, verdict in chosen.items() for cause in _causes(check, verdict)]
        report = _report(chosen, len(checks), deadline.clock() - started, tries)
        cause, _, rest = with_names(report + explained(cluster), names).partition("\n")
        raise CheckFailed(f"{names_alone(cause)}\n{rest}", causes=named(causes, names)) from None
    finally:
        emit(WaitEvent(run_of(cluster), "", 0.0))
    if not held.keys() - first:
        raise NothingLookedAt("; ".join(f"{check}: {seen_in(verdict)}" for check, verdict in unseen.items()))


def verdicts(cluster: ClusterView, checks: Sequence[Check[Any]]) -> list[Verdict | NotLookedAt]:
    """Ask each check once, in parallel: a host that is not up yet costs each a time-out."""
    # Each check holds every server's list of all hosts, which is many megabytes in a large cluster.
    threads = min(_THREADS, len(checks), max(1, _HOSTS_AT_ONCE // (len(getattr(cluster, "hosts", ())) or 1)))
    with ThreadPoolExecutor(threads, thread_name_prefix="nomad-testkit-require") as pool:
        return list(pool.map(lambda check: check.verdict(cluster), checks))


def _refuse_arguments(checks: Sequence[object], within: object) -> None:
    __tracebackhide__ = True
    if not checks:
        raise CheckFailed("require() was given no check, so nothing would have been verified; name at least one")
    for item in checks:
        if isinstance(item, type) and issubclass(item, Check):
            raise UsageError(f"require({item.__name__}): expected a check, found its class; write {item.__name__}(...)")
        if not isinstance(item, Check):
            raise UsageError(f"require({item!r}): expected a check such as NodesReady(3), found {type(item).__name__}")
    if not isinstance(within, Deadline) and (
        isinstance(within, bool) or not isinstance(within, int | float) or not within >= 0
    ):
        raise UsageError(f"require(within={within!r}): expected seconds, 0 or more, or a Deadline")


def run_of(cluster: object) -> str:
    """Return the id of a cluster's run; empty for an object without one."""
    return str(getattr(cluster, "run_id", ""))


def name_of(check: Check[Any]) -> str:
    """Name a check for a report: its class, and the agent that it is about."""
    agents = getattr(check, "agents", ())
    return " ".join([type(check).__name__, *([getattr(check, "agent", "")] if len(agents) != 1 else agents)]).strip()


def explained(cluster: ClusterView) -> str:
    """List the blocked connections that may explain a failure; empty if there are none. Never raises."""
    try:
        # A view that was written for release 0.1 calls them obstacles, or has none.
        ask: Callable[[], Sequence[str]] = getattr(cluster, "missing_rules", getattr(cluster, "obstacles", tuple))
        missing_rules = ask()
    except Exception as error:  # the API may be gone, for example, and that must not hide the verdict
        logger.warning("the security groups cannot be read: %s", full_message(error))
        return ""
    if not missing_rules:
        return ""
    return "\n".join(["", "Blocked connections:", *(f"- {rule}" for rule in missing_rules)])


def seen_in(verdict: Verdict | NotLookedAt) -> str:
    """Return what a verdict says that was seen, or why it is broken."""
    match verdict:
        case Ok(value):
            return value
        case Pending(seen):
            return seen
        case Broken(reason):
            return reason
        case NotLookedAt():
            return f"not looked at: {verdict.why}"


def count_unseen(unseen: Sequence[tuple[str, str]], total: int) -> list[str]:
    """Count and name the checks that were not looked at, each given with the reason; a line for each reason.

    >>> count_unseen([("UnitsActive", "needs SSH")], 5)
    ['1 of 5 checks not looked at: UnitsActive; needs SSH']
    """
    names: dict[str, dict[str, None]] = {}
    for name, why in unseen:
        names.setdefault(why, {})[name] = None
    counts = Counter(why for _, why in unseen)
    return [f"{counts[why]} of {total} checks not looked at: {', '.join(by)}; {why}" for why, by in names.items()]


def brief(seen: str) -> str:
    """Shorten what was seen to its first line, without the log that may follow.

    >>> brief("clients-0: nomad is failed; its journal ends:\\n    nomad exited")
    'clients-0: nomad is failed'
    """
    return re.sub(r"(; (its journal|/\S+) ends)?:$", "", (seen.strip().splitlines() or [""])[0])


def _report(chosen: Mapping[Check[Any], Pending | Broken], total: int, elapsed: float, tries: int) -> str:
    """Describe the failed checks; the cause comes first, since pytest's summary and JUnit XML show only one line."""
    first, *others = chosen
    more = f" (and {len(others)} more)" if others else ""
    after = f"after {elapsed:.1f} s and {tries} {'try' if tries == 1 else 'tries'}"
    lines = [
        f"{first}: {brief(seen_in(chosen[first]))}, after {elapsed:.0f} s{more}",
        f"{len(chosen)} of {total} checks failed {after}:",
    ]
    for check, verdict in chosen.items():
        lines += [f"- {check}", f"    wanted: {check.wanted}", f"    seen:   {seen_in(verdict)}"]
        if isinstance(verdict, Broken):
            lines.append("    Waiting longer cannot help.")
    return "\n".join(lines)


def check_arguments(made: Any) -> None:
    """Compare each field of a bundled check with its type; what other checks take, only their authors know.

    In both, a list becomes a tuple and 3.0 becomes 3 where the field's type asks for it.

    Numbers must not be negative. Strings, tuples and mappings must not be empty, unless that is their default. Raises
    UsageError that names the class and the field, with what was expected and found.

    >>> from nomad_testkit.checks import NodesReady
    >>> NodesReady("3")
    Traceback (most recent call last):
        ...
    nomad_testkit.errors.UsageError: NodesReady(count='3'): expected an integer, found the string '3'
    """
    cls: type = type(made)
    bundled = cls.__module__.startswith(f"{__name__.partition('.')[0]}.")
    hints = _hints(cls)
    for field in dataclasses.fields(made):
        value, hint = getattr(made, field.name), hints.get(field.name)
        if (fitting := _converted(value, hint)) is not value:
            value = fitting
            object.__setattr__(made, field.name, value)
        if not bundled:
            continue
        if field.repr and hint is not None and (wrong := _wrong(value, hint)):
            raise UsageError(f"{type(made).__name__}({field.name}={value!r}): {wrong}")
        # A check of nothing would hold in any cluster.
        if isinstance(value, str | tuple | Mapping) and not value and field.default != value:
            raise UsageError(f"{type(made).__name__}({field.name}={value!r}): expected at least one, found it empty")


def _converted(value: object, hint: Any) -> object:
    if isinstance(value, list) and get_origin(hint) is tuple:
        return tuple(value)
    return int(value) if isinstance(value, float) and hint in (int, int | None) and value.is_integer() else value


@cache
def _hints(cls: Hashable) -> Mapping[str, Any]:
    try:
        return get_type_hints(cls)  # cached, since it evaluates each annotation
    except (NameError, TypeError):  # a user's check may import its types for the type checker only
        return {}


def _wrong(value: object, hint: Any) -> str | None:
    """Say what was expected and found, or None if the value fits. Any value fits a type that is not supported here."""
    origin = get_origin(hint)
    if origin is Literal:
        return _wrong_choice(value, get_args(hint))
    if origin is tuple:
        return _wrong_tuple(value, get_args(hint))
    if origin in (Union, types.UnionType):
        several = [_wrong(value, member) for member in get_args(hint)]
        return None if None in several else several[0]
    if hint in _SIMPLE:
        return _wrong_simple(value, hint)
    if isinstance(hint, type) and origin is None and not getattr(hint, "_is_protocol", False):
        return None if isinstance(value, hint) else f"expected a {hint.__name__}, found {_kind(value)}"
    return None


def _wrong_choice(value: object, choices: Sequence[object]) -> str | None:
    if value in choices:
        return None
    hint = did_you_mean(str(value).lower(), [str(choice) for choice in choices])
    return f"expected {' or '.join(map(repr, choices))}, found {_kind(value)}{hint}"


def _wrong_tuple(value: object, inner: Sequence[Any]) -> str | None:
    if not isinstance(value, tuple):
        return f"expected a tuple, found {_kind(value)}"
    if len(inner) == 2 and inner[1] is Ellipsis:
        return next((wrong for item in value if (wrong := _wrong(item, inner[0]))), None)
    return None


def _wrong_simple(value: object, hint: type) -> str | None:
    allowed = (int, float) if hint is float else (hint,)
    if not isinstance(value, allowed) or (isinstance(value, bool) and hint is not bool):
        return f"expected {_SIMPLE[hint]}, found {_kind(value)}"
    if isinstance(value, int | float) and value < 0:
        return f"expected {_SIMPLE[hint]} of 0 or more, found {value}"
    return None


def _kind(value: object) -> str:
    if isinstance(value, type):
        return f"the class {value.__name__}"
    names = {bool: "boolean", int: "integer", float: "number", str: "string"}
    return f"the {names.get(type(value), type(value).__name__)} {value!r}"
