"""Embedded EC2s that run on though nobody can attach to them.

A cloud has ended only when its warden has. Release 0.2 took the clouds of 0.1 for dead, and removed their control
sockets: their hosts run on until the warden is killed.
"""

import os
import select
import signal
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from nomad_testkit.ec2.control import SOCKET, description_of
from nomad_testkit.ec2.indices import STATE, claimed, index_of, lock_indices
from nomad_testkit.ec2.machines.syscalls import closing_fd, pidfd_open
from nomad_testkit.ec2.warden import remove_dead
from nomad_testkit.errors import Ec2Error
from nomad_testkit.files.existence import exists

PROC = Path("/proc")
_WARDEN = "nomad_testkit.ec2.warden"
ENDING_SECONDS = 20.0
"""For a warden to clean up after its cloud; it removes the cloud's folder last."""
_LAST_SECONDS = 2.0
"""For a warden without that folder, which is either about to exit or cut off."""


def living_warden(target: Mapping[str, Any], *, wait: bool = True) -> int | None:
    """Return the warden's process if the cloud of a run's target runs on, else None.

    A warden that is cleaning up after its cloud is waited for, unless `wait` is off.
    """
    pid, folder = target.get("warden_pid"), target.get("state_dir")
    if not isinstance(pid, int) or not _is_warden(pid):
        return None
    # The kernel may have given the number to the warden of another cloud.
    if any(description_of(other).get("warden_pid") == pid for other in STATE.glob("cloud-*") if str(other) != folder):
        return None
    seconds = (_LAST_SECONDS if is_cut_off(target) else ENDING_SECONDS) if wait else 0.0
    return None if ends(pid, seconds) else pid


def is_cut_off(target: Mapping[str, Any]) -> bool:
    """Whether the control socket of a run's cloud is gone, or another cloud has taken its place.

    A warden in a container may have another ``/run`` than this process: what counts is what the warden itself sees.
    """
    pid = target["warden_pid"]
    folder = PROC / str(pid) / "root" / str(target["state_dir"]).lstrip("/")
    try:
        return not exists(folder / SOCKET) or description_of(folder).get("warden_pid") != pid
    except PermissionError:  # only root sees it
        return False


def end_cut_off(target: Mapping[str, Any]) -> None:
    """End a cloud that is cut off, with all of its hosts. Raises Ec2Error if its warden does not end."""
    pid, folder = target["warden_pid"], Path(target["state_dir"])
    # Not SIGTERM: the warden would also remove the link and the folder of the cloud that has taken its place.
    with suppress(ProcessLookupError):
        os.kill(pid, signal.SIGKILL)
    if not ends(pid, ENDING_SECONDS):
        raise Ec2Error(f"the embedded EC2's warden, process {pid}, did not end within {ENDING_SECONDS:g} s of SIGKILL")
    with lock_indices():
        if not claimed(folder):
            remove_dead(index_of(folder))


def ends(pid: int, within: float) -> bool:
    """Whether a process ends within some seconds."""
    try:
        descriptor = pidfd_open(pid)
    except ProcessLookupError:
        return True
    with closing_fd(descriptor):
        return bool(select.select([descriptor], [], [], within)[0])


def _is_warden(pid: int) -> bool:
    try:
        return _WARDEN in (PROC / str(pid) / "cmdline").read_text(errors="replace").split("\0")
    except OSError:
        return False
