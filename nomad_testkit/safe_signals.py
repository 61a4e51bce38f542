"""Postpone a signal while the main thread is in code that an exception would break.

Python runs a signal handler between any two calls. If it raises while `threading` or `logging` handles a lock, the lock
stays held or is released twice: the process hangs, or fails with a RuntimeError. In a finalizer, the exception is lost.
"""

import _thread
import signal
import time
from collections.abc import Callable
from types import FrameType

Handler = Callable[[int, FrameType | None], None]

_DELAY = 0.005
_MAX_ATTEMPTS = 200
"""After about a second a signal is handled anyway, since unsafe code may block, as a log does on a full pipe."""
_UNSAFE_MODULES = ("threading", "logging", "concurrent.futures.thread", "weakref", "_weakrefset")
"""They handle locks, or have callbacks that the garbage collector runs."""
_RESPONSE_MODULES = ("http.client", "urllib3.response")
"""The finalizer of a response is written in C, and calls `closed` and `close`."""


def is_safe(frame: FrameType | None) -> bool:
    """Return whether an exception may be raised in a frame."""
    if frame and frame.f_globals.get("__name__") in _UNSAFE_MODULES and not _is_waiting(frame):
        return False
    while frame:
        # A second signal may arrive while the first is being postponed.
        if _is_finalizer(frame) or frame.f_code is SafeHandler.__call__.__code__:
            return False
        frame = frame.f_back
    return True


def _is_waiting(frame: FrameType) -> bool:
    name = frame.f_code.co_qualname
    if name == "Condition.wait":
        return frame.f_locals.get("gotit") is False  # set just before the `try` that restores the lock
    return name in ("Thread.join", "Thread._wait_for_tstate_lock")


def _is_finalizer(frame: FrameType) -> bool:
    if frame.f_code.co_name in ("close", "closed"):
        return frame.f_globals.get("__name__") in _RESPONSE_MODULES
    return frame.f_code.co_name == "__del__"


class SafeHandler:
    """Calls a signal handler that raises; where that is unsafe, it sends the signal again a moment later."""

    def __init__(self, handler: Handler) -> None:
        self._handler = handler
        self._attempts = 0
        self._pending: list[_thread.LockType] = []
        """A lock for each postponed signal, held until it has been sent."""

    def __call__(self, number: int, frame: FrameType | None) -> None:
        __tracebackhide__ = True
        if is_safe(frame) or not self._postpone(number):
            self._attempts = 0
            self._handler(number, frame)

    def _postpone(self, number: int) -> bool:
        """Arrange for the signal to come again, and return whether it will."""
        self._attempts += 1
        if self._attempts > _MAX_ATTEMPTS:
            return False
        main, sent = _thread.get_ident(), _thread.allocate_lock()
        sent.acquire()

        def send() -> None:
            time.sleep(_DELAY)
            signal.pthread_kill(main, number)
            sent.release()

        try:
            _thread.start_new_thread(send, ())  # `threading` needs locks that the interrupted code may hold
        except RuntimeError:  # the process has reached its limit of threads
            return False
        self._pending.append(sent)
        return True

    def flush(self) -> None:
        """Wait for the postponed signals. Call it before the handler is removed, or SIGTERM kills the process."""
        while self._pending:
            self._pending.pop().acquire()
