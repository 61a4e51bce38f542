"""Wait for a condition, never for a fixed time: deadlines, probes and the one waiting loop."""

import copy
import inspect
import logging
import math
import sys
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from contextvars import copy_context
from dataclasses import dataclass, field
from typing import Any, cast, overload

from nomad_testkit.errors import AgentApiError, BrokenError, Cause, JobError, UsageError, WaitTimeout, stable
from nomad_testkit.slips import is_asserting

logger = logging.getLogger(__name__)

Clock = Callable[[], float]
DEFAULT_WITHIN = 60.0
REMINDER_SECONDS = 10.0
"""A wait logs this often that it goes on."""


@dataclass(frozen=True, slots=True)
class Ok[T]:
    """The condition holds; `value` is what the wait returns."""

    value: T


@dataclass(frozen=True, slots=True)
class _Negative:
    """What Pending and Broken have in common.

    Either is true, so that it can stand for a problem, as in ``problem or Ok(...)``. Only as the result of
    `Check.verdict` is it false.
    """

    _is_verdict: bool = field(default=False, init=False, compare=False, repr=False)

    def __bool__(self) -> bool:
        __tracebackhide__ = True
        if getattr(self, "_is_verdict", False):
            return False
        if is_asserting(sys._getframe(1), if_unknown=False):
            raise UsageError(
                f"asserting {self!r} tests nothing, since it is always true; "
                "write `assert isinstance(result, Ok)` or `assert problem is None`"
            )
        return True

    @property
    def causes(self) -> tuple[Cause, ...]:
        """Its causes, whether it was given none, one or several."""
        cause = getattr(self, "cause", None)
        return (cause,) if isinstance(cause, Cause) else tuple(cause or ())


@dataclass(frozen=True, slots=True)
class Pending(_Negative):
    """The condition does not hold yet; `seen` is the current state."""

    seen: str
    cause: Cause | tuple[Cause, ...] | None = field(default=None, compare=False, repr=False)
    """Why, as a value; the error of a wait that ends here has it."""


@dataclass(frozen=True, slots=True)
class Broken(_Negative):
    """The condition can no longer come true; `reason` says why."""

    reason: str
    cause: Cause | tuple[Cause, ...] | None = field(default=None, compare=False, repr=False)
    """Why, as a value; the error of the wait has it."""


def as_verdict[T](answer: T) -> T:
    """Return an answer as `Check.verdict` does: a Pending or a Broken as a copy that is false."""
    if not isinstance(answer, _Negative):
        return answer
    verdict = copy.copy(answer)
    object.__setattr__(verdict, "_is_verdict", True)
    return verdict


def either[T](problem: Pending | Broken | None, otherwise: T) -> Pending | Broken | T:
    """Return a problem if there is one. ``or`` would drop one that `Check.verdict` has returned.

    >>> either(Pending("no leader"), Ok("fine"))
    Pending(seen='no leader')
    """
    return otherwise if problem is None else problem


def led_by[V: Pending | Broken](cause: str, symptom: V) -> V:
    """Put a cause, if there is one, before what an answer says.

    >>> led_by("its check fails", Pending("it is not healthy"))
    Pending(seen='its check fails; it is not healthy')
    """
    return _reworded(symptom, lambda text: f"{cause}; {text}") if cause else symptom


def with_lines[V: Pending | Broken](answer: V, lines: Iterable[str], *, separator: str = "\n    ") -> V:
    """Add lines below what an answer says. Acceptances hold only its first line."""
    return _reworded(answer, lambda text: separator.join([text, *lines]))


def _reworded[V: Pending | Broken](answer: V, change: Callable[[str], str]) -> V:
    name = "reason" if isinstance(answer, Broken) else "seen"
    return cast(V, copy.replace(answer, **{name: change(getattr(answer, name))}))


def causes_in(answers: Iterable[Pending | Broken]) -> tuple[Cause, ...]:
    """Return the causes of several answers, each once."""
    return tuple(dict.fromkeys(cause for answer in answers for cause in answer.causes))


_most_seconds = math.inf


@contextmanager
def deadlines_within(seconds: float) -> Iterator[None]:
    """Shorten every deadline that any thread sets during the block.

    >>> with deadlines_within(5):
    ...     Deadline.after(300).remaining() <= 5
    True
    """
    global _most_seconds  # checks wait in threads of their own, which inherit no context
    before, _most_seconds = _most_seconds, seconds
    try:
        yield
    finally:
        _most_seconds = before


@dataclass(frozen=True, slots=True)
class Deadline:
    """A point in time on a monotonic clock.

    >>> session = Deadline.after(300)
    >>> session.child(10_000).remaining() <= 300
    True
    """

    at: float
    clock: Clock = time.monotonic

    @classmethod
    def after(cls, seconds: float, *, clock: Clock = time.monotonic) -> Deadline:
        """Return a deadline `seconds` from now."""
        return cls(clock() + min(seconds, _most_seconds), clock)

    def child(self, seconds: float) -> Deadline:
        """Return a deadline `seconds` from now, but not after this one."""
        return Deadline(min(self.at, self.clock() + seconds), self.clock)

    def remaining(self) -> float:
        """Return the seconds left, never below 0."""
        return max(0.0, self.at - self.clock())

    @property
    def passed(self) -> bool:
        """Whether no time is left."""
        return self.remaining() == 0.0


@overload
def wait_until[T](
    what: str,
    probe: Callable[[], Ok[T] | Pending | Broken],
    *,
    within: float | Deadline | None = ...,
    deadline: Deadline | None = ...,
    where: str = ...,
    interval: float = ...,
    longest: float = ...,
    sleep: Callable[[float], None] = ...,
    on_pending: Callable[[str], None] | None = ...,
) -> T: ...
@overload
def wait_until[T](
    what: str,
    probe: Callable[[], T | None],
    *,
    within: float | Deadline | None = ...,
    deadline: Deadline | None = ...,
    where: str = ...,
    interval: float = ...,
    longest: float = ...,
    sleep: Callable[[float], None] = ...,
    on_pending: Callable[[str], None] | None = ...,
) -> T: ...
def wait_until(
    what: str,
    probe: Callable[[], Any],
    *,
    within: float | Deadline | None = None,
    deadline: Deadline | None = None,
    where: str = "",
    interval: float = 0.2,
    longest: float = 0.0,
    sleep: Callable[[float], None] = time.sleep,
    on_pending: Callable[[str], None] | None = None,
) -> Any:
    """Call `probe` until it returns a true value, and return that value; `within` is in seconds, by default 60.

    A transient JobError, as for a file that is not there yet, counts as false. To describe what it sees, or to give up
    early, a probe can return Pending or Broken instead, and at last Ok with any value.

    The first call is made at once and the last at the deadline. `interval` is in seconds, and grows by half each time
    up to `longest`, if that is more. `on_pending` gets each change of what was seen.

    Raise BrokenError as soon as the probe returns Broken, and WaitTimeout at the deadline: it states what was awaited,
    what was last seen, where, for how long and after how many tries. Both have the causes of the last answer; if it has
    none, their cause is what was awaited.

    >>> wait_until("a number", lambda: 42, within=1)
    42
    """
    __tracebackhide__ = True  # pytest then shows the test's own line
    if within is not None and deadline is not None:
        raise UsageError("wait_until(): expected within= or deadline=, found both")
    if deadline is None:
        deadline = deadline_of(DEFAULT_WITHIN if within is None else within)
    if not callable(probe):
        raise UsageError(f"wait_until({what!r}, {probe!r}): expected a description, then a function such as a lambda")
    started = deadline.clock()
    tries = 0
    place = f" on {where}" if where else ""
    last, reminded = "", 0.0
    while True:
        final = deadline.passed
        answer = _ask(what, probe)
        tries += 1
        if isinstance(answer, Ok):
            return answer.value
        elapsed = deadline.clock() - started
        if isinstance(answer, Broken):
            broken = BrokenError(
                f"waited for {what}{place}; it can no longer come: {answer.reason} (after {elapsed:.1f} s)"
            ).with_causes(answer.causes or [Cause("broken", stable(what))])
            broken.seen, broken.cause = answer.reason, f"{what}: {answer.reason}"
            raise broken
        if answer.seen != last and on_pending is not None:
            on_pending(answer.seen)
        last = answer.seen
        if final:
            late = WaitTimeout(
                f"waited for {what}{place}; last seen: {last or 'nothing'} (after {elapsed:.1f} s and {tries} tries)"
            ).with_causes(answer.causes or [Cause("timeout", stable(what))])
            late.seen = f"{last or 'nothing was seen'}, after {elapsed:.0f} s"
            late.cause = f"{what}: {late.seen}"
            raise late
        if elapsed - reminded >= REMINDER_SECONDS:
            reminded = elapsed
            limit = f", at most {deadline.remaining():.0f} s more" if deadline.at != math.inf else ""
            logger.info("waiting for %s%s%s: %s", what, place, limit, last, extra={"waited": elapsed})
        sleep(min(interval, deadline.remaining()))
        interval = max(interval, min(interval * 1.5, longest))


def pending_on[**P, T](
    *errors: type[Exception], when: Callable[[Any], bool] = lambda error: True
) -> Callable[[Callable[P, T]], Callable[P, T | Pending]]:
    """Decorate a probe, so that it returns Pending for these errors. It still raises one for which `when` is false."""

    def decorate(probe: Callable[P, T]) -> Callable[P, T | Pending]:
        def patient(*args: P.args, **kwargs: P.kwargs) -> T | Pending:
            try:
                return probe(*args, **kwargs)
            except errors as error:
                if not when(error):
                    raise
                return Pending(str(error))

        return patient

    return decorate


pending_if_transient = pending_on(AgentApiError, when=lambda error: error.is_transient)
"""Decorates a probe that outlasts an election or a restart, but not a refusal."""


@contextmanager
def repeating(work: Callable[[], object], interval: float, name: str) -> Iterator[None]:
    """Call `work` in a thread after each `interval` seconds of the block, whose end waits for a call in progress."""
    over = threading.Event()

    def repeat() -> None:
        while not over.wait(interval):
            work()

    thread = threading.Thread(target=repeat, name=name, daemon=True)
    thread.start()
    try:
        yield
    finally:
        over.set()
        thread.join()


@contextmanager
def in_background[T](work: Callable[[Deadline], T], name: str) -> Iterator[Future[T]]:
    """Call `work` in a thread. Its deadline passes at the end of the block, which then waits for it to return."""
    future, over = Future[T](), threading.Event()
    limit = Deadline(sys.float_info.max, lambda: math.inf if over.is_set() else time.monotonic())

    def run() -> None:
        try:
            future.set_result(work(limit))
        except BaseException as error:
            future.set_exception(error)

    thread = threading.Thread(target=run, name=name, daemon=True)
    thread.start()
    try:
        yield future
    finally:
        over.set()
        thread.join()


def in_this_context[**P, T](function: Callable[P, T]) -> Callable[P, T]:
    """Wrap a function for other threads, which do not inherit the caller's context variables."""
    context = copy_context()
    return lambda *args, **kwargs: context.copy().run(function, *args, **kwargs)


def is_seconds(value: object) -> bool:
    """Return whether a value can be the length of a wait."""
    return isinstance(value, int | float) and not isinstance(value, bool) and value >= 0


def deadline_of(within: float | Deadline) -> Deadline:
    """Return the deadline for an argument `within`. Raises UsageError."""
    if isinstance(within, Deadline):
        return within
    if not is_seconds(within):
        raise UsageError(f"within={within!r}: expected seconds, 0 or more, or a Deadline")
    return Deadline.after(within)


def _ask(what: str, probe: Callable[[], object]) -> Ok[Any] | Pending | Broken:
    __tracebackhide__ = True
    try:
        value = probe()
    except JobError as error:
        if not error.is_transient:
            raise
        return Pending(str(error))
    if isinstance(value, Ok | Pending | Broken):
        return value
    if remedy := _why_always_true(value):
        raise UsageError(f"the condition for {what} returned a {type(value).__name__}, which is always true; {remedy}")
    return Ok(value) if value else Pending(repr(value))


def _why_always_true(value: object) -> str:
    """Return the remedy for a value that would end any wait at once, whatever it stands for; else an empty text."""
    if inspect.isroutine(value):
        return "call it"
    if isinstance(value, Iterator) or inspect.isawaitable(value):
        return "return a list, or use all() or any()"
    return str(getattr(type(value), "_no_condition", ""))
