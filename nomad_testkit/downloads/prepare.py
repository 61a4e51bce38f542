"""Make everything slow that a first deployment needs at the same time: Consul, Nomad and the base image."""

import os
import signal
import sys
import textwrap
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from nomad_testkit.downloads import base_image
from nomad_testkit.downloads.agents import sources
from nomad_testkit.downloads.agents.binary import AgentName, Source
from nomad_testkit.downloads.cache import Cache
from nomad_testkit.errors import TestkitError
from nomad_testkit.events import Progress
from nomad_testkit.files.locks import FileLock
from nomad_testkit.redaction import redact
from nomad_testkit.settings import Settings
from nomad_testkit.wait import Deadline

# Measured on two processors: Go keeps any number of them busy.
_GO_CPU_SECONDS = 400.0
_SECONDS: dict[Source, float] = {"release": 10.0, "conda-forge": 15.0}
_BASE_IMAGE_SECONDS = 35.0
_HOWS: dict[Source, str] = {"release": "downloaded", "conda-forge": "from conda-forge", "build": "built by Go"}
_STEPS, _STEP_SECONDS = ("base image: ", "a build of "), 30.0
"""The beginnings of the lines that report a step, and the seconds between two that are shown."""


@dataclass(frozen=True, slots=True)
class Work:
    """One thing that is still to be made, and roughly how long this takes on an idle machine."""

    what: str
    """For example ``consul 1.16.3, built by Go``."""
    seconds: float

    def __str__(self) -> str:
        return f"{self.what} ({duration(self.seconds)})"


def work_left(settings: Settings, *, cache: Cache) -> list[Work]:
    """List what `make_missing` would make; an unreachable release site costs about 3 s.

    Raises AgentSourceError if the settings ask for the newest version and the release site does not say it.
    """
    left = []
    for name, version, binary in sources.wanted(settings):
        if binary is None and (source := sources.next_source(name, version, cache=cache)) is not None:
            seconds = _SECONDS.get(source) or _GO_CPU_SECONDS / len(os.sched_getaffinity(0))
            left.append(Work(f"{name} {version}, {_HOWS[source]}", seconds))
    if cache.find("base-image", base_image.image_key()) is None:
        left.append(Work("the base image", _BASE_IMAGE_SECONDS))
    return left


def make_missing(settings: Settings, *, cache: Cache, progress: Progress) -> None:
    """Put the agents and the base image into the cache, unless they are there.

    While Go builds one of them, the others are made. Each line of `progress` says how long it will take. It gets only
    some steps of mmdebstrap and Go; a log in the cache has all. Raises AgentSourceError, ImageError and CacheError.
    """
    left = work_left(settings, cache=cache)
    if not left:
        return
    ends = time.monotonic() + sum(work.seconds for work in left)
    log, pause = cache.root / "prepare.log", Deadline.after(_STEP_SECONDS)

    def report(line: str) -> None:
        nonlocal pause
        with suppress(OSError), log.open("a") as file:  # the cache explains why it cannot write
            print(time.strftime("%F %T"), redact(line), file=file)
        if line.startswith(_STEPS):
            if not pause.passed:
                return
            pause, line = Deadline.after(_STEP_SECONDS), textwrap.shorten(line, 90, placeholder=" ...")
        remaining = ends - time.monotonic()
        progress(f"{line} ({duration(remaining)} left)" if remaining > 0 else f"{line} (longer than usual)")

    def maker(name: AgentName, version: str | None, binary: Path | None) -> _Maker:
        get = partial(sources.get_agent, name, version, binary=binary, cache=cache, progress=report)
        return lambda meanwhile: get(meanwhile=meanwhile)

    agents = [maker(*wanted) for wanted in sources.wanted(settings)]
    with _as_first(cache) as is_first:
        if is_first:
            progress(f"making what is needed once, {duration(ends - time.monotonic())}: {'; '.join(map(str, left))}")
            progress(f"the details are in {log}")
        _together([*agents, lambda _: base_image.base_image(cache, report)])


@contextmanager
def _as_first(cache: Cache) -> Iterator[bool]:
    """Yield False if another process is filling the cache: `setup` starts one that prints to the same terminal."""
    lock, is_first = FileLock(cache.root, create=False), True
    with suppress(OSError):  # there is no cache yet
        is_first = lock.try_acquire()
    try:
        yield is_first
    finally:
        lock.release()


def duration(seconds: float) -> str:
    """Say roughly how long something takes.

    >>> duration(14), duration(190)
    ('about 20 s', 'about 3 min')
    """
    return f"about {-(-seconds // 10) * 10:.0f} s" if seconds < 90 else f"about {seconds / 60:.0f} min"


_Maker = Callable[[Callable[[], None]], object]
"""Makes one thing; it calls its argument while it only waits, or not at all."""


def _together(makers: Sequence[_Maker]) -> None:
    """Make one thing after the other, each while the one before only waits.

    Unlike with threads, Ctrl-C and any error end them all.
    """
    if not makers:
        return
    begun = False

    def others() -> None:
        nonlocal begun
        begun = True
        _together(makers[1:])

    makers[0](others)
    if not begun:
        others()


def _main() -> int:
    """Make what a first deployment with the settings in the environment needs: ``python -m …``, as `setup` does."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    try:
        settings = Settings.load(environ=os.environ)
        if settings.target == "embedded":
            make_missing(settings, cache=Cache(), progress=lambda line: print(f"nomad_testkit: {line}", flush=True))
    except KeyboardInterrupt, TestkitError:
        return 1  # a suite that needs it says why
    return 0


if __name__ == "__main__":
    sys.exit(_main())
