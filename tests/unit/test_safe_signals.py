"""Wherever a signal arrives, it interrupts the block once, and leaves no lock held."""

import gc
import http.client
import io
import itertools
import logging
import queue
import signal
import socket
import sys
import threading
import weakref
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from types import FrameType, SimpleNamespace

import pytest
import urllib3
from support.eventually import SECONDS

from nomad_testkit import safe_signals, wait_until
from nomad_testkit.interrupts import Terminated, interrupts_kept, termination_raises


@pytest.fixture(autouse=True)
def no_garbage_of_other_tests() -> Iterator[None]:
    gc.disable()
    yield
    gc.enable()


class Channel:
    """Hides the errors of its finalizer, as paramiko's does."""

    def __del__(self) -> None:
        with suppress(BaseException):
            sorted([])


class Actions:
    """What the main thread does all the time, on objects that it shares with other threads."""

    def __init__(self) -> None:
        self.event, self.future, self.queue = threading.Event(), Future[None](), queue.Queue[int]()
        self.log = logging.StreamHandler(io.StringIO())
        self.record = logging.makeLogRecord({"msg": "a line"})
        member, pool = threading.Event(), ThreadPoolExecutor(1)
        self.members = weakref.WeakSet([member])
        pool.submit(int).result()
        self.garbage = [Channel(), member, pool, urllib3.HTTPResponse(io.BytesIO())]
        with socket.socket() as connection:
            self.garbage.append(http.client.HTTPResponse(connection))

    def wait_for_event(self) -> None:
        self.event.wait(0.001)

    def wait_for_future(self) -> None:
        with suppress(TimeoutError):
            self.future.result(0.001)

    def use_queue(self) -> None:
        self.queue.put(1)
        self.queue.get()

    def write_log(self) -> None:
        self.log.handle(self.record)

    def run_finalizers(self) -> None:
        self.garbage.clear()


def signal_at(point: int, number: int, action: Callable[[], None]) -> bool:
    """Run an action, and handle a signal at one of the points where Python would. Return whether it has that many."""
    points, handler = itertools.count(), signal.getsignal(number)
    assert callable(handler)

    def profile(frame: FrameType, event: str, argument: object) -> None:
        if event in ("call", "c_return") and next(points) == point:
            sys.setprofile(None)
            handler(number, frame)

    sys.setprofile(profile)
    try:
        action()
    finally:
        sys.setprofile(None)
    return next(points) > point


@pytest.mark.parametrize(("number", "kind"), [(signal.SIGINT, KeyboardInterrupt), (signal.SIGTERM, Terminated)])
@pytest.mark.parametrize("name", ["wait_for_event", "wait_for_future", "use_queue", "write_log", "run_finalizers"])
def test_a_signal_interrupts_at_every_point(name: str, number: int, kind: type[KeyboardInterrupt]) -> None:
    for point in itertools.count():
        actions = Actions()
        action = getattr(actions, name)
        try:
            with termination_raises():
                was_sent = signal_at(point, number, action)
        except kind:
            other = threading.Thread(target=action, daemon=True)
            other.start()
            other.join(SECONDS)
            assert not other.is_alive(), f"the signal at point {point} left a lock held"
        else:
            assert not was_sent, f"the signal at point {point} was lost"
            break
        finally:
            actions.run_finalizers()
    assert point > 5


@pytest.mark.parametrize("waits_for", ["event", "thread"])
def test_a_blocked_thread_is_interrupted_at_once(waits_for: str) -> None:
    """Most signals arrive there, and `is_safe` knows these places by names inside of `threading`."""
    over = threading.Event()
    first = threading.Thread(target=over.wait)
    second = threading.Thread(target=first.join)
    first.start()
    second.start()
    thread = first if waits_for == "event" else second

    def is_safe() -> bool:
        frame = sys._current_frames()[thread.ident or 0]
        return frame.f_globals is vars(threading) and safe_signals.is_safe(frame)

    try:
        wait_until("a wait that may be interrupted", is_safe, within=SECONDS)
    finally:
        over.set()
        second.join()


def test_a_signal_is_not_postponed_for_ever() -> None:
    held, reached = threading.Lock(), []
    held.acquire()
    # It blocks in C, as a write does, so the innermost frame is one of `logging`.
    full_pipe = SimpleNamespace(write=len, flush=partial(held.acquire, timeout=SECONDS))
    handler = logging.StreamHandler(full_pipe)

    def log() -> None:
        with termination_raises():
            signal_at(0, signal.SIGTERM, handler.flush)
            reached.append("the end")

    with pytest.raises(Terminated):
        log()
    del full_pipe.flush  # `logging` calls it once more at exit
    assert not reached


@pytest.mark.parametrize("then", [None, RuntimeError("release unlocked lock")])
def test_a_deployment_keeps_an_interrupt_that_a_library_hides(then: Exception | None) -> None:
    def deploy() -> None:
        with suppress(BaseException):
            signal.raise_signal(signal.SIGTERM)
        if then:
            raise then

    with pytest.raises(Terminated), termination_raises(), interrupts_kept():
        deploy()
