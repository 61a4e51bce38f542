import contextlib
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from nomad_testkit.ec2.machines.nspawn.attachments import Attachments
from nomad_testkit.ec2.machines.volumes import AttachedVolume


@contextlib.contextmanager
def _ended_process() -> Iterator[int]:
    """Yield the pid of a process that has ended, and that nobody has waited for."""
    with subprocess.Popen(["true"]) as process:
        os.waitid(os.P_PID, process.pid, os.WEXITED | os.WNOWAIT)
        yield process.pid


def test_a_volume_waits_for_the_next_boot_of_a_host_that_has_ended(tmp_path: Path) -> None:
    volume = AttachedVolume("vol-1", tmp_path, "/dev/sdf")
    attachments = Attachments()
    with _ended_process() as init:
        attachments.booted(init)
        attachments.attach("vol-1", volume)
        attachments.booted(init)
        assert attachments.detach("vol-1") is volume


def test_a_volume_that_a_running_host_cannot_get_is_an_error(tmp_path: Path) -> None:
    attachments = Attachments()
    attachments.booted(os.getpid())
    with pytest.raises(FileNotFoundError):
        attachments.attach("vol-1", AttachedVolume("vol-1", tmp_path / "missing", "/dev/sdf"))
