"""A short command of Terraform leaves no provider behind."""

import gc
from pathlib import Path

import pytest
from support.eventually import eventually

from nomad_testkit.files.locks import FileLock
from nomad_testkit.interrupts import termination_raises
from nomad_testkit.provision.terraform.process import Runner
from nomad_testkit.provision.terraform.tool import Tool

PROGRAM = "read -r line; exec 9>lock; flock 9; sleep 200 >&- 2>&- & kill -TERM $PPID"
MORE_THAN_A_PIPE_HOLDS = 2**20


def test_an_interrupt_ends_the_providers_too(tmp_path: Path) -> None:
    runner = Runner(Tool(Path("/bin/sh"), "OpenTofu", "1.11.5"), tmp_path, {}, tmp_path / "log")
    with pytest.raises(KeyboardInterrupt), termination_raises():
        runner.ask("-c", PROGRAM, stdin="now\n" * MORE_THAN_A_PIPE_HOLDS)
    gc.collect()  # warns of a pipe that is still open
    lock = FileLock(tmp_path / "lock")
    eventually("the provider's exit", lock.try_acquire, seconds=30)
    lock.release()
