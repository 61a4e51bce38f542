"""Wait for a condition in a test."""

from collections.abc import Callable

from nomad_testkit.wait import Deadline, Ok, Pending, wait_until

SECONDS = 240.0
"""The time limit for what is expected to happen, on however slow a machine; below the limits of a run itself."""


def eventually[T](
    what: str, look: Callable[[], T], holds: Callable[[T], object] = bool, *, seconds: float = SECONDS, where: str = ""
) -> T:
    """Call `look` until its result holds, by default until it is true, and return it; a time-out shows the last one."""

    def probe() -> Ok[T] | Pending:
        seen = look()
        return Ok(seen) if holds(seen) else Pending(str(seen)[-2000:])

    return wait_until(what, probe, deadline=Deadline.after(seconds), where=where)


def expired_once(what: str, look: Callable[[], object]) -> Deadline:
    """Return a deadline that has passed, but whose clock does not say so before `look` returns something true."""

    def clock() -> float:
        eventually(what, look)
        return 0.0

    return Deadline(0.0, clock)
