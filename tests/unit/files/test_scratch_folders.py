"""A temporary directory of a killed process is removed by the next one."""

import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from nomad_testkit.files.scratch import remove_abandoned, scratch_folder

KILLED = """
import os, signal
from nomad_testkit.files.scratch import scratch_folder
with scratch_folder() as folder:
    (folder / "secret.tfvars").touch()
    os.kill(os.getpid(), signal.SIGKILL)
"""


def test_only_the_directory_of_a_dead_process_is_removed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (temporary := tmp_path / "temporary").mkdir()
    monkeypatch.setenv("TMPDIR", str(temporary))
    monkeypatch.setattr(tempfile, "tempdir", str(temporary))
    subprocess.run([sys.executable, "-c", KILLED], check=False)
    assert len(list(temporary.glob("*/secret.tfvars"))) == 1
    with scratch_folder() as own:
        remove_abandoned()
        assert list(temporary.iterdir()) == [own]
    assert not list(temporary.iterdir())
