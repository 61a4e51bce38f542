"""The process that has submitted a job to a cluster that others use: the job carries its name."""

import os
import socket
from dataclasses import dataclass
from pathlib import Path

OWNER = "nomad_testkit_owner"
"""The key in a job's meta block."""
SUBMITTED = "nomad_testkit_submitted"
"""The key in the meta block of a job that `nomad-testkit job run` submitted to a connected cluster."""


@dataclass(frozen=True, slots=True)
class Owner:
    """The process that submitted a job.

    >>> Owner.parse(str(Owner.this())).alive
    True
    """

    host: str
    process: int
    started: str
    """In clock ticks since boot, since another process may get the same number later; empty where /proc is missing."""

    @classmethod
    def this(cls) -> Owner:
        """Return this process."""
        return cls(socket.gethostname(), os.getpid(), _started(os.getpid()))

    @classmethod
    def parse(cls, text: str) -> Owner:
        """Read what `str` returns."""
        host, process, started = text.rsplit(" ", 2)
        return cls(host, int(process), started)

    @property
    def alive(self) -> bool | None:
        """Whether it still runs; None for a process on another machine."""
        if self.host != socket.gethostname():
            return None
        try:
            os.kill(self.process, 0)
        except ProcessLookupError:
            return False
        except PermissionError:  # another user's
            pass
        return _started(self.process) == self.started

    def __str__(self) -> str:
        return f"{self.host} {self.process} {self.started}"


def _started(process: int) -> str:
    try:
        # The name of the program, in parentheses, may contain spaces.
        return Path(f"/proc/{process}/stat").read_text().rpartition(")")[2].split()[19]
    except OSError:
        return ""
