"""Kill deployments at random moments, one after the other, and check each time that nothing is left."""

import os
import random
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass

from nomad_testkit.cli.bench.machine_state import MachineState
from nomad_testkit.deployment.teardown import forget_dead
from nomad_testkit.errors import TeardownError, WaitTimeout
from nomad_testkit.events import Progress
from nomad_testkit.settings import ENV_PREFIX
from nomad_testkit.wait import Deadline, Ok, Pending, wait_until

GONE_SECONDS = 120.0
"""How long leftovers may last: a cloud whose creator was killed before it took a lease exits after a minute."""
_KEPT = (f"{ENV_PREFIX}STATE", f"{ENV_PREFIX}CACHE")
"""The user's other variables could change the deployment, keep it, or move it to AWS."""
_ONE_SERVER = """
from nomad_testkit import Example, Settings, deployed
from nomad_testkit.errors import TestkitError, full_message
from nomad_testkit.targets.embedded.target import EmbeddedTarget

example = Example.load("nomad-consul-colocated-cluster").replace(num_servers=1, num_clients=0)
progress = lambda line: print(line, flush=True)
try:
    with EmbeddedTarget.open(Settings(), progress=progress) as target:
        with deployed(Settings(), example, target=target, progress=progress):
            pass
except TestkitError as error:
    raise SystemExit(full_message(error))
"""


@dataclass(frozen=True, slots=True)
class Killed:
    """One deployment and its end."""

    after: float
    """Seconds from its start to the SIGKILL."""
    during: str
    """Its last line of progress; empty if it had exited before."""
    gone: float
    """Seconds from the SIGKILL until nothing was left."""

    def __str__(self) -> str:
        if not self.during:
            return f"it had ended by itself after {self.after:.1f} s"
        return f"killed after {self.after:.1f} s, at {self.during!r}; all gone {self.gone:.1f} s later"


def run_soak(runs: int, *, seed: int, progress: Progress) -> tuple[float, list[Killed]]:
    """Return the seconds of an undisturbed deployment, and `runs` more that were killed within that time.

    Raise TeardownError if the first one fails, or if a killed one leaves something.
    """
    progress("deploying one server undisturbed")
    started = time.monotonic()
    with _deploying() as process:
        output, _ = process.communicate()
    if process.returncode:
        raise TeardownError(f"the deployment that was not killed failed:\n{output[-3000:]}")
    whole, moments = time.monotonic() - started, random.Random(seed)  # noqa: S311
    ended = []
    for number in range(1, runs + 1):
        ended.append(_deploy_and_kill(moments.uniform(0, whole), f"{number} of {runs} with seed {seed}"))
        progress(f"{number} of {runs}: {ended[-1]}")
    return whole, ended


def summary(ended: Sequence[Killed], *, whole: float, seed: int) -> str:
    """Sum up a soak.

    >>> print(summary([Killed(1.0, "creating servers", 0.5), Killed(9.0, "", 0.0)], whole=9.5, seed=7))
    2 deployments of 9.5 s each, seed 7: 1 killed, 1 had ended before; nothing was left of any
    all of a killed one was gone after 0.5 s at most
    """
    killed = [one for one in ended if one.during]
    text = f"{len(ended)} deployments of {whole:.1f} s each, seed {seed}: {len(killed)} killed, "
    text += f"{len(ended) - len(killed)} had ended before; nothing was left of any"
    if killed:
        text += f"\nall of a killed one was gone after {max(one.gone for one in killed):.1f} s at most"
    return text


def _deploy_and_kill(after: float, which: str) -> Killed:
    before = MachineState.take()
    which = f"deployment {which}, killed after {after:.2f} s"
    with _deploying() as process:
        with suppress(subprocess.TimeoutExpired):
            process.communicate(timeout=after)
        by_itself = process.poll() is not None
        process.kill()
        killed = time.monotonic()
        try:
            output, _ = process.communicate(timeout=GONE_SECONDS)
        except subprocess.TimeoutExpired as error:
            raise TeardownError(f"{which}: something that it started still holds its output") from error
    last = (output.splitlines() or ["its start"])[-1]

    def probe() -> Ok[None] | Pending:
        forget_dead(lambda line: None)  # as the next run of pytest does
        left = MachineState.take().left_since(before)
        return Pending(str(left)) if left else Ok(None)

    try:
        wait_until("nothing to be left", probe, deadline=Deadline.after(GONE_SECONDS))
    except WaitTimeout as error:
        raise TeardownError(f"{which} at {last!r}: {error}") from error
    return Killed(after, "" if by_itself else last, time.monotonic() - killed)


@contextmanager
def _deploying() -> Iterator[subprocess.Popen[str]]:
    """Deploy and destroy one server in another process, which is killed at the end of the block."""
    with subprocess.Popen(
        [sys.executable, "-c", _ONE_SERVER],
        env={name: value for name, value in os.environ.items() if name in _KEPT or not name.startswith(ENV_PREFIX)},
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    ) as process:
        try:
            yield process
        finally:
            process.kill()
