"""One attempt at an operation: a sequence of steps, of which the first that fails decides the result."""

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace

from nomad_testkit.checks.probe_tasks import STARTS
from nomad_testkit.checks.retries import settled
from nomad_testkit.cluster.answers import FORBIDDEN
from nomad_testkit.cluster.check import NotLookedAt
from nomad_testkit.cluster.host import Host
from nomad_testkit.errors import AgentApiError, Cause, FaultError, HostError, JobError, WaitTimeout
from nomad_testkit.scenarios.actions.results import Action, Outcome, at_once
from nomad_testkit.scenarios.api_errors import as_api_errors
from nomad_testkit.wait import Broken, Ok, Pending

_LASTING = re.compile(r"/[^\s:]*: (read-only file system|permission denied|operation not permitted)")
"""The kernel has refused a path to an agent that runs. Its mounts and its user do not change, so no retry can help."""


class Stopped(Exception):
    """Ends an attempt early, with its outcome."""

    def __init__(self, outcome: Pending | Broken | NotLookedAt) -> None:
        super().__init__(outcome)
        self.outcome = outcome


def until[T](look: Callable[[], T | Pending | Broken | NotLookedAt], within: float = STARTS) -> T:
    """Call `look` until it returns a value. Raises Stopped for any other answer, and for Pending at the deadline."""

    def permitted() -> T | Pending | Broken | NotLookedAt:
        try:
            with as_api_errors():
                return look()
        except AgentApiError as error:
            if error.status is not None and _LASTING.search(error.message):
                return Broken(str(error))
            if error.status != FORBIDDEN:
                raise
            return _refusal(error)

    seen = settled(permitted, within)
    if isinstance(seen, Pending):
        raise Stopped(replace(seen, seen=f"{seen.seen} after {within:g} s"))
    if isinstance(seen, Broken | NotLookedAt):
        raise Stopped(seen)
    return seen


def concluded(outcome: Outcome) -> str:
    """Return what a step has seen. Raises Stopped unless it has passed."""
    if not isinstance(outcome, Ok):
        raise Stopped(outcome)
    return outcome.value


def _judge_error(error: AgentApiError) -> Broken | NotLookedAt:
    if error.status == FORBIDDEN:
        return _refusal(error)
    return Broken(str(error))


def _refusal(error: AgentApiError) -> NotLookedAt:
    return NotLookedAt(f"a token with more rights ({error.message.strip()})")


@dataclass(frozen=True, slots=True)
class Attempt:
    """An operation on a host. `steps` returns what was seen, or raises."""

    host: Host
    action: str
    steps: Callable[[], str]
    remedy: str
    """For a failure that has no cause of its own."""

    def run(self) -> Action:
        """Try the operation."""
        outcome: Outcome
        try:
            with as_api_errors():
                outcome = Ok(self.steps())
        except Stopped as stopped:
            outcome = stopped.outcome
        except AgentApiError as error:
            outcome = _judge_error(error)
        except (FaultError, HostError, JobError, WaitTimeout) as error:
            outcome = Broken(str(error))
        if isinstance(outcome, Pending | Broken) and not outcome.causes:
            outcome = replace(outcome, cause=Cause("action-failed", self.action, remedy=self.remedy))
        return Action(self.host, self.action, outcome)


def run_all(attempts: Sequence[Attempt]) -> list[Action]:
    """Try operations at the same time."""
    return at_once(attempts, lambda attempt: [attempt.run()])
