"""A cluster by hand, from `up` to `down`: `test_stock_debian.py` runs this on its machines, and no other run does."""

import subprocess
import sys
from pathlib import Path

import pytest

from nomad_testkit.modules.bundle import fixtures_dir

COMMANDS = """
    up nomad-consul-colocated-cluster --name trial --servers 1 --clients 1 --timeout 1800
    status trial
    check --within 600
    job run ./patient.nomad.hcl --timeout 1200
    job logs exec
    down trial
"""


@pytest.mark.usefixtures("nothing_left")
def test_a_cluster_by_hand(tmp_path: Path) -> None:
    # An emulated processor needs minutes for the task's chroot.
    job = (fixtures_dir() / "jobs/exec.nomad.hcl").read_text()
    job = job.replace('deadline  = "1m"', 'deadline  = "15m"').replace('deadline = "2m"', 'deadline = "20m"')
    (tmp_path / "patient.nomad.hcl").write_text(job)
    for command in COMMANDS.strip().splitlines():
        subprocess.run([sys.executable, "-m", "nomad_testkit", *command.split()], cwd=tmp_path, check=True)
