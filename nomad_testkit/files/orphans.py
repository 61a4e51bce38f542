"""End a program in good order, or remove a directory, when the process that needs it is killed."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import IO

from nomad_testkit.files.forks import keep_from_children

_holding: list[int] = []


class _Lifeline:
    """The pipe whose end tells another process that this one has died."""

    def __init__(self, pipe: IO[bytes]) -> None:
        self.drop = pipe.close


@contextmanager
def terminated_if_orphaned(pid: int, grace: int | None = None) -> Iterator[None]:
    """Send a program exactly one SIGTERM if this process dies within the block.

    The kernel's parent-death signal comes once for each thread of the parent that the child is passed on to, and at a
    second signal Terraform and Packer exit without writing their state or cleaning up. With `grace`, the program's
    process group is killed so many seconds later.
    """
    then = "" if grace is None else f'; sleep {grace}; kill -s KILL -- "-$0"'
    command = ["/bin/sh", "-c", f'read -r _ || {{ kill -TERM "$0"{then}; }}', str(pid)]
    quiet = subprocess.DEVNULL
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=quiet, stderr=quiet, start_new_session=True) as guard:
        assert guard.stdin is not None
        lifeline = _Lifeline(guard.stdin)
        keep_from_children(lifeline)
        try:
            yield
        finally:
            guard.kill()


@contextmanager
def removed_if_orphaned(folder: Path) -> Iterator[None]:
    """Remove a directory if this process dies within the block, once the heirs of its `lifelines` have exited too."""
    command = ["/bin/sh", "-c", 'read -r _ || rm -rf --one-file-system -- "$0"', str(folder)]
    quiet = subprocess.DEVNULL
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=quiet, stderr=quiet, start_new_session=True) as guard:
        assert guard.stdin is not None
        _holding.append(guard.stdin.fileno())
        try:
            yield
        finally:
            _holding.remove(guard.stdin.fileno())
            guard.kill()


def lifelines() -> list[int]:
    """List the file descriptors with which a program keeps those directories until it has cleaned up."""
    return list(_holding)
