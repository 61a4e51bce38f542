"""Repeat a request while an agent or a host does not respond."""

from collections.abc import Callable

from nomad_testkit.cluster.answers import Unanswered
from nomad_testkit.errors import AgentApiError, HostError, WaitTimeout
from nomad_testkit.wait import Deadline, Ok, Pending, pending_on, wait_until

START_SECONDS = 60.0
"""Seconds for agents that are starting, as after a fault, to answer and elect a leader."""
PATIENCE = 60.0
"""Seconds for which a host or an agent on a busy machine may fail to respond."""


def once_started[T](request: Callable[[], T]) -> T:
    """Retry a read while agents do not answer, for START_SECONDS at most. Raises its last error."""
    deadline = Deadline.after(START_SECONDS)

    def may_retry(error: AgentApiError | Unanswered) -> bool:
        is_transient = not error.refused if isinstance(error, Unanswered) else error.is_transient
        return is_transient and not deadline.passed

    probe = pending_on(AgentApiError, Unanswered, when=may_retry)(lambda: Ok(request()))
    return wait_until("the agents to answer", probe, deadline=deadline)


def settled[T](look: Callable[[], T | Pending], within: float | Deadline = PATIENCE) -> T | Pending:
    """Call `look` until it returns anything but Pending, or else return the last Pending. No response is Pending."""
    last = Pending("")

    def probe() -> Ok[T] | Pending:
        nonlocal last
        seen = pending_on(AgentApiError, HostError)(look)()
        if not isinstance(seen, Pending):
            return Ok(seen)
        last = seen
        return seen

    deadline = within if isinstance(within, Deadline) else Deadline.after(within)
    try:
        return wait_until("an action", probe, deadline=deadline, longest=1.0)
    except WaitTimeout:
        return last
