"""Run a command on the processor time that others leave: `python give_way.py COMMAND...`."""

import os
import sys
from contextlib import suppress
from pathlib import Path

NICE = 15

if __name__ == "__main__":
    os.nice(NICE)
    # Where the kernel schedules each session as a group, a nice value counts only within the session (sched(7)).
    # A session that this process does not lead is the user's terminal.
    if os.getsid(0) == os.getpid():
        with suppress(OSError):
            Path("/proc/self/autogroup").write_text(str(NICE))
    os.execvp(sys.argv[1], sys.argv[1:])
