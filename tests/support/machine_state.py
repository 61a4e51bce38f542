"""What tests need to find what a run left on this machine."""

import re
import subprocess
from collections.abc import Callable, Iterable

from nomad_testkit.cli.bench.machine_state import MachineState as MachineState

NothingLeft = Callable[..., None]
"""The value of the fixture `nothing_left`."""


def listeners_of(pids: Iterable[int]) -> list[str]:
    """List the sockets of these processes that listen in this network namespace, in the words of ``ss``."""
    wanted = set(pids)
    lines = subprocess.run(["ss", "-Hltnuwp"], capture_output=True, text=True, check=True).stdout.splitlines()
    return [line for line in lines if wanted & {int(pid) for pid in re.findall(r"pid=(\d+)", line)}]
