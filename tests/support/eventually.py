"""Wait for a condition in a test."""

from collections.abc import Callable
from contextlib import suppress
from typing import TypeVar

from nomad_testkit.wait import Deadline, Ok, Pending, wait_until

T = TypeVar("T")

SECONDS = 240.0
"""The time limit for what is expected to happen, on however slow a machine; below the limits of a run itself."""


def eventually(
    what: str, look: Callable[[], T], holds: Callable[[T], object] = bool, *, seconds: float = SECONDS, where: str = ""
) -> T:
    """Call `look` until its result holds, by default until it is true, and return it; a time-out shows the last one."""

    def probe() -> Ok[T] | Pending:
        seen = look()
        return Ok(seen) if holds(seen) else Pending(str(seen)[-2000:])

    return wait_until(what, probe, deadline=Deadline.after(seconds), where=where)


def with_enough_time(attempt: Callable[[float], None]) -> None:
    """Test a time limit that has to expire after something else has happened, however long that takes.

    `attempt` gets the limit in seconds, and is repeated with a longer one while its assertions fail.
    """
    for seconds in (0.3, 2.0, 10.0):
        with suppress(AssertionError):
            return attempt(seconds)
    return attempt(60.0)
