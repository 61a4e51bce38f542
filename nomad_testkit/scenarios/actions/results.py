"""Run actions on many hosts at once, and report their results as those of checks."""

import time
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace

from nomad_testkit.cluster.check import NotLookedAt, Verdict, seen_in
from nomad_testkit.cluster.groups import names_alone
from nomad_testkit.cluster.host import Host
from nomad_testkit.errors import Cause, CheckFailed, NothingLookedAt, stable
from nomad_testkit.events import CheckEvent, emit
from nomad_testkit.redaction import redact
from nomad_testkit.results.of_errors import from_cause, with_results
from nomad_testkit.results.result import Result
from nomad_testkit.wait import Broken, Ok, Pending
from nomad_testkit.words import limited
lazy from nomad_testkit.cluster.cluster import Cluster

Outcome = Verdict | NotLookedAt

_THREADS = 32
_MOST_SHOWN = 10


@dataclass(frozen=True, slots=True)
class Action:
    """An action that was tried on a host; Pending is a failure too, since the wait is over."""

    host: Host
    action: str
    """Such as ``reload of consul``."""
    outcome: Outcome

    @property
    def failed(self) -> bool:
        """Whether the action was tried and did not work."""
        return isinstance(self.outcome, Pending | Broken)

    @property
    def causes(self) -> tuple[Cause, ...]:
        """Why it failed: the causes of its outcome, or else the action itself."""
        if not isinstance(self.outcome, Pending | Broken):
            return ()
        causes = self.outcome.causes or (Cause("action-failed", stable(self.action)),)
        return tuple(replace(cause, host=cause.host or self.host.name) for cause in causes)

    def failures(self) -> list[Result]:
        """Return a result for each of its causes."""
        sentence, _, details = names_alone(str(self)).partition("\n")
        found = [from_cause(cause, seen_in(self.outcome)) for cause in self.causes]
        return [replace(one, cause=sentence, details=details) for one in found]

    def __str__(self) -> str:
        return redact(f"{self.host}: {self.action}: {seen_in(self.outcome)}")


def at_once[T](items: Sequence[T], action: Callable[[T], Iterable[Action]]) -> list[Action]:
    """Call `action` for all items in parallel, and return the results in the order of the items."""
    with ThreadPoolExecutor(_THREADS, thread_name_prefix="nomad-testkit-action") as pool:
        return [result for results in pool.map(lambda item: list(action(item)), items) for result in results]


class Trial:
    """One kind of action on a cluster, from its start to its verdict. Raises Lacking for a connected cluster."""

    def __init__(self, cluster: Cluster, wanted: str) -> None:
        cluster.needs("dedicated", "shell")
        self._run_id, self._wanted = cluster.run_id, wanted
        self._began, self._started = time.time(), time.monotonic()

    def conclude(self, results: Sequence[Action], *, needs: str, warns: bool = False) -> None:
        """Report the results. Raises CheckFailed, or NothingLookedAt unless the caller `warns` of further results.

        `needs` says what the cluster lacks if there is no result at all.
        """
        __tracebackhide__ = True
        self._emit(results)
        if failed := [result for result in results if result.failed]:
            more = f" (and {len(failed) - 1} more)" if failed[1:] else ""
            lines = [names_alone(str(failed[0]).splitlines()[0]) + more, f"wanted: {self._wanted}"]
            causes = [cause for result in failed for cause in result.causes]
            lines += [f"- {line}" for line in limited(failed, _MOST_SHOWN)]
            lines += dict.fromkeys(f"remedy: {cause.remedy}" for cause in causes if cause.remedy)
            error = CheckFailed("\n".join(lines)).with_causes(causes)
            raise with_results(error, [one for action in failed for one in action.failures()])
        if not warns and not any(isinstance(result.outcome, Ok) for result in results):
            raise NothingLookedAt(names_alone("; ".join(limited(results, _MOST_SHOWN))) or f"needs {needs}")

    def _emit(self, results: Sequence[Action]) -> None:
        """Emit an event for each action and kind of outcome, so that the report does not grow with the cluster."""
        alike: dict[tuple[str, bool, str], list[Action]] = {}
        for result in results:
            untried = result.outcome.why if isinstance(result.outcome, NotLookedAt) else ""
            alike.setdefault((result.action, result.failed, untried), []).append(result)
        seconds = time.monotonic() - self._started
        for (action, failed, untried), some in alike.items():
            hosts = limited([result.host.name or result.host.instance_id for result in some], _MOST_SHOWN)
            name = f"{action} on {', '.join(hosts)}" if untried else action
            seen = redact(seen_in(some[0].outcome)) if untried else "; ".join(limited(some, _MOST_SHOWN))
            facts = (self._run_id, name, self._wanted, seen, not (failed or untried), self._began, seconds)
            emit(CheckEvent(*facts, looked_at=not untried, why_not=redact(untried), subject=action))
