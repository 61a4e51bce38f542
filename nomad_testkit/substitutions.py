"""What a run replaced or only simulated, and so did not test. Every verdict and report ends with these lines."""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager

from nomad_testkit.errors import TestkitError, headline
lazy from nomad_testkit.events import Progress

HEADING = "substituted or only simulated, and so not tested"
_OF_STAND_IN = "; to test the real image, give its disk's URL and checksum in nomad_sources"
"""Ends the line of a stand-in, and marks it: AMIs, runs and reports store only the lines."""
_collecting: dict[object, list[str]] = {}


def state(line: str, progress: Progress) -> None:
    """Print one substitution now, and record it for the verdict; callable from any thread.

    The line has to be understood alone, days later: what was asked for, and what took its place. It holds no secret.

    >>> with collected() as lines:
    ...     state("subnet-0a stands in for subnet-77", print)
    subnet-0a stands in for subnet-77
    >>> lines
    ['subnet-0a stands in for subnet-77']
    """
    progress(line)
    record([line])


def record(lines: Iterable[str]) -> None:
    """Record substitutions for the verdict without printing them."""
    for line in lines:
        for found in tuple(_collecting.values()):
            if line not in found:
                found.append(line)


@contextmanager
def collected() -> Iterator[list[str]]:
    """Yield a list that gets each substitution of this process once, until the block ends."""
    key = object()
    _collecting[key] = []
    try:
        yield _collecting[key]
    finally:
        del _collecting[key]


def of_stand_in(line: str) -> str:
    """Return the line for an image that is not the team's own, and so may be the cause of any failure."""
    return line + _OF_STAND_IN


def stand_in_warnings(lines: Iterable[str]) -> list[str]:
    """Return what the report of a failure begins with, given the substitutions of its run."""
    return [f"this failed on a stand-in: {line}" for line in lines if line.endswith(_OF_STAND_IN)]


@contextmanager
def stand_ins_first() -> Iterator[None]:
    """Begin the message of an error with the stand-ins that the block has used; its cause stays the same."""
    with collected() as lines:
        try:
            yield
        except TestkitError as error:
            if warnings := stand_in_warnings(lines):
                error.cause = headline(error)
                error.args = ("\n".join([*warnings, str(error)]),)
            raise


@contextmanager
def stand_ins_excused() -> Iterator[None]:
    """Undo `stand_ins_first`, for a stand-in on which an earlier version has worked."""
    try:
        yield
    except TestkitError as error:
        if _OF_STAND_IN in str(error):
            error.args = ("\n".join(line for line in str(error).split("\n") if not line.endswith(_OF_STAND_IN)),)
        raise


def closing_lines(lines: Sequence[str]) -> list[str]:
    """Return the end of a verdict; empty if nothing was substituted.

    >>> closing_lines(["swapon /swapfile"])
    ['substituted or only simulated, and so not tested:', '  - swapon /swapfile']
    """
    return [f"{HEADING}:", *(f"  - {line}" for line in lines)] if lines else []
