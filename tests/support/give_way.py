"""Run a command that gives way while a suite of this checkout has a cluster: `python give_way.py COMMAND...`.

The heartbeats of agents cannot wait. At all other times the command has its usual share of a busy machine.
"""

import json
import os
import select
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

from nomad_testkit.ec2.control import DESCRIPTION
from nomad_testkit.ec2.indices import STATE
from nomad_testkit.ec2.machines.syscalls import pidfd_open

NICE = 15
POLL_SECONDS = 1.0


def has_own_cloud(clouds: Path = STATE, environments: Path = Path(sys.prefix).parent) -> bool:
    """Return whether the Python of one of tox's environments runs an embedded EC2."""
    for description in clouds.glob(f"cloud-*/{DESCRIPTION}"):
        with suppress(OSError, ValueError, KeyError):  # it is just starting, or has ended
            command = Path("/proc", str(json.loads(description.read_text())["warden_pid"]), "cmdline").read_text()
            if any(word.startswith(f"{environments}/") for word in command.split("\0")):
                return True
    return False


def threads_of(pid: int) -> Iterator[int]:
    """Yield the threads of a process and of its descendants; each has its own nice value."""
    with suppress(OSError):  # it has ended
        for task in Path("/proc", str(pid), "task").iterdir():
            yield int(task.name)
            with suppress(OSError):
                for child in (task / "children").read_text().split():
                    yield from threads_of(int(child))


def set_nice(pid: int, nice: int) -> None:
    """Set the priority of a process and its descendants. Only root can raise it again, and only root sees clouds."""
    for thread in threads_of(pid):
        with suppress(OSError):
            os.setpriority(os.PRIO_PROCESS, thread, nice)
    # Where the kernel schedules each session as a group, a nice value counts only within the session (sched(7)).
    # A session that the process does not lead is the user's terminal.
    with suppress(OSError):
        if os.getsid(pid) == pid:
            Path("/proc", str(pid), "autogroup").write_text(str(nice))


def watch(pid: int, has_to_give_way: Callable[[], bool], seconds: float = POLL_SECONDS) -> None:
    """Lower and restore the priority of a process until it exits."""
    usual, ended = os.getpriority(os.PRIO_PROCESS, pid), pidfd_open(pid)
    recent = [False, False]
    while True:
        recent = [*recent[-2:], has_to_give_way()]
        if any(recent):  # it is restored twice, for a process that has just inherited the lower one
            set_nice(pid, max(usual, NICE) if recent[-1] else usual)
        if select.select([ended], [], [], seconds)[0]:
            return


if __name__ == "__main__":
    command = os.getpid()
    if child := os.fork():
        os.waitpid(child, 0)
        os.execvp(sys.argv[1], sys.argv[1:])
    # The watcher is no child of the command, and does not keep its output open.
    if not os.fork():
        os.closerange(0, 3)
        with suppress(OSError, KeyboardInterrupt):
            watch(command, has_own_cloud)
    os._exit(0)
