"""A cloud ends with its user, however that ends. A kept cloud proves that the tests would notice one that does not."""

import os
import signal

import pytest
from support.labs.pytest_runs import Project, PytestRun, await_end_of

from nomad_testkit.errors import WaitTimeout

TESTS = """
import os
import time

import pytest


@pytest.mark.parametrize("number", [1, 2])
def test_uses_it(nomad_target, signs, number):
    {first}
    signs.give("running", str(nomad_target.ec2.warden_pid))
    signs.wait("nobody gives this sign")
"""
FORKS = "if os.fork() == 0: time.sleep(600)"


def start(project: Project, *arguments: str, first: str = "") -> PytestRun:
    project.write(TESTS.format(first=first or "pass"))
    return project.start("-p", "no:cacheprovider", *arguments)


def test_a_cloud_that_outlives_its_user_is_noticed(project: Project) -> None:
    run = start(project, first="nomad_target.keep()")
    warden = int(project.await_sign(run, "running"))
    run.kill()
    with pytest.raises(WaitTimeout, match=str(warden)):
        await_end_of(warden, 1)
    os.kill(warden, signal.SIGHUP)  # as SIGTERM and SIGINT do
    await_end_of(warden)


@pytest.mark.parametrize(
    ("workers", "number", "first"),
    [
        (0, signal.SIGKILL, FORKS),
        (2, signal.SIGKILL, ""),
    ],
)
def test_it_ends_with_a_pytest_that_gets_a_signal(
    project: Project, workers: int, number: signal.Signals, first: str
) -> None:
    run = start(project, f"-n{workers}", first=first)
    warden = int(project.await_sign(run, "running"))
    os.kill(run.process.pid, number)
    await_end_of(warden)
    run.await_end()
