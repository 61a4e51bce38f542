"""A cluster by hand, from `up` to `down`: `test_stock_debian.py` runs this on its machines, and no other run does."""

import subprocess
import sys
from pathlib import Path

import pytest

COMMANDS = """
    up nomad-consul-colocated-cluster --name trial --servers 1 --clients 1
    status trial
    check
    job run bundled:exec
    job logs exec
    down trial
"""


@pytest.mark.usefixtures("nothing_left")
def test_a_cluster_by_hand(tmp_path: Path) -> None:
    for command in COMMANDS.strip().splitlines():
        subprocess.run([sys.executable, "-m", "nomad_testkit", *command.split()], cwd=tmp_path, check=True)
