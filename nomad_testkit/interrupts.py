"""Ctrl-C, SIGTERM, SIGHUP and the time limit end a deployment; none of them cuts a teardown short.

The teardown itself is in `deployment.teardown`.
"""

import errno
import os
import signal
import termios
import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from types import FrameType

from nomad_testkit.safe_signals import Handler, SafeHandler

_TERMINATING = (signal.SIGTERM, signal.SIGHUP)
"""A closed terminal sends SIGHUP."""


class Terminated(KeyboardInterrupt):
    """SIGTERM or SIGHUP came; a KeyboardInterrupt, because callers handle both alike."""


class Expired(Terminated):
    """A deployment's time limit passed; the message states the limit."""


_expired: list[str] = []
"""The reason of the next SIGTERM, if a time limit sends it."""


@contextmanager
def _handled(numbers: Iterable[signal.Signals], handler: Handler) -> Iterator[None]:
    """Handle signals while the block runs; an ignored SIGHUP stays ignored, for nohup.

    Only the main thread may set handlers: in another, this does nothing.
    """
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    chosen = [number for number in numbers if number != signal.SIGHUP or signal.getsignal(number) is not signal.SIG_IGN]
    before = {number: signal.signal(number, handler) for number in chosen}
    try:
        yield
    finally:
        for number, old in before.items():
            if signal.getsignal(number) is handler:  # otherwise another handler has replaced it
                signal.signal(number, old)


@contextmanager
def termination_raises() -> Iterator[None]:
    """Make SIGTERM and SIGHUP raise Terminated in the main thread, as Ctrl-C raises KeyboardInterrupt.

    All three raise only where that is safe. An ignored SIGHUP stays ignored, for nohup, and a program's own handler of
    SIGINT stays in place. In another thread this does nothing.
    """

    def interrupt(number: int, frame: FrameType | None) -> None:
        __tracebackhide__ = True
        if number == signal.SIGINT:
            raise KeyboardInterrupt
        if number == signal.SIGHUP:
            detach_terminal()
            raise Terminated("SIGHUP")
        raise Expired(_expired.pop()) if _expired else Terminated("SIGTERM")

    numbers: list[signal.Signals] = list(_TERMINATING)
    if signal.getsignal(signal.SIGINT) is signal.default_int_handler:
        numbers.append(signal.SIGINT)
    handler = SafeHandler(interrupt)
    with _handled(numbers, handler):
        try:
            yield
        finally:
            handler.flush()


@contextmanager
def interrupts_kept() -> Iterator[None]:
    """Raise an interrupt again if the block has ended in spite of it, or with another error.

    A library may hide the exception in a place that `safe_signals` does not know.
    """
    numbers = (signal.SIGINT, *_TERMINATING)
    handlers = {int(number): old for number in numbers if callable(old := signal.getsignal(number))}
    raised: list[KeyboardInterrupt] = []

    def handler(number: int, frame: FrameType | None) -> None:
        try:
            handlers[number](number, frame)
        except KeyboardInterrupt as interrupt:
            raised.append(interrupt)
            raise

    with _handled(map(signal.Signals, handlers), handler):
        try:
            yield
        except Exception:
            if not raised:
                raise
    if raised:
        raise raised[0]


@contextmanager
def interruptible_children() -> Iterator[None]:
    """Let SIGINT end the programs that the block starts, even if this process ignores it, as a background job does.

    A program inherits an ignored signal, but not a handler.
    """
    ignored = [signal.SIGINT] if signal.getsignal(signal.SIGINT) is signal.SIG_IGN else []
    with _handled(ignored, lambda number, frame: None):
        yield


def detach_terminal() -> None:
    """Redirect output from a closed terminal to /dev/null: an EIO would cut the teardown short."""
    null = os.open(os.devnull, os.O_RDWR | os.O_CLOEXEC)
    for descriptor in [int(path.name) for path in Path("/dev/fd").iterdir()]:  # pytest and the progress hold duplicates
        try:
            termios.tcgetattr(descriptor)
        except termios.error as error:
            if error.args[0] == errno.EIO:
                os.dup2(null, descriptor, inheritable=descriptor <= 2)
    os.close(null)


def expire(why: str) -> None:
    """Raise Expired in the main thread, which has to be within `termination_raises`."""
    _expired.append(why)
    # Directed at the main thread: a signal to another thread does not wake it from a wait.
    signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGTERM)


@contextmanager
def time_limit(seconds: float | None, why: str, report: Callable[[str], None]) -> Iterator[threading.Event]:
    """Raise Expired in the main thread after `seconds`, unless the block has ended; None means no limit.

    The event that is yielded is set then: code other than the block may catch the exception. `report` gets the reason,
    because a worker of pytest-xdist shows no interrupt. Use within `termination_raises`, which handles the signal.
    Outside the main thread this does nothing.
    """
    main, expired = threading.main_thread(), threading.Event()
    if seconds is None or threading.current_thread() is not main:
        yield expired
        return
    lock, over = threading.Lock(), False

    def end_block() -> None:
        with lock:
            if not over:
                expired.set()
                report(why)
                expire(why)

    timer = threading.Timer(max(0.0, seconds), end_block)
    timer.daemon = True
    timer.start()
    try:
        yield expired
    finally:
        with lock:
            over = True
        timer.cancel()


@contextmanager
def deferred(
    report: Callable[[str], None],
    why: str = "destroying the cluster first, which takes a few seconds",
    *,
    once: bool = False,
) -> Iterator[None]:
    """Defer SIGINT, SIGTERM and SIGHUP until the block has ended, then raise; `report` gets a line for each signal.

    With `once`, a second signal raises at once.
    """
    came: list[int] = []

    def raise_it() -> None:
        if _expired and came[0] == signal.SIGTERM:
            raise Expired(_expired.pop())
        raise KeyboardInterrupt() if came[0] == signal.SIGINT else Terminated(signal.Signals(came[0]).name)

    def handler(number: int, frame: FrameType | None) -> None:
        came.append(number)
        if number == signal.SIGHUP:
            detach_terminal()
        # A signal that interrupts a write may not write to the same stream ("reentrant call"): the line is lost then.
        with suppress(RuntimeError):
            report(f"{signal.Signals(number).name}: {why}")
        if once and len(came) > 1:
            raise_it()

    with _handled((signal.SIGINT, *_TERMINATING), handler):
        yield
    if came:
        raise_it()
