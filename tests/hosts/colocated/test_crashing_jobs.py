"""No test is green for a job that crashes within its `min_healthy_time`, and none is red for a sound one.

Each case mostly waits, so the cases of a test run at the same time.
"""

from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from support.cases.own_jobs import NO_SECOND_TRY, hcl
from support.eventually import SECONDS

from nomad_testkit import Allocation, Cluster, Job, wait_until
from nomad_testkit.checks import AllocationsRunning, ServiceHealthy, ServiceResolves, Spread
from nomad_testkit.errors import CheckFailed, headline

pytestmark = pytest.mark.ci

SERVICE = 'service {\nname = "${JOB}"\n}'
RESTARTS = 'restart {\nattempts = 100\ninterval = "1h"\ndelay = "1s"\nmode = "delay"\n}'
PATIENT = 'update {\nmin_healthy_time = "1h"\nhealthy_deadline = "2h"\nprogress_deadline = "3h"\n}'
"""With this, a crash counts however slow the machine is."""
NO_DEPLOYMENT = PATIENT.replace("}", "max_parallel = 0\n}")
CRASHES_ON_REQUEST = "until [ -e local/crash ]; do sleep 0.2; done; rm local/crash; echo 'error: gave up' >&2; exit 3"


def shell(script: str, **blocks: str) -> str:
    return hcl(f'command = "/bin/sh"\nargs = ["-c", "{script}"]', **blocks)


def started_allocation(job: Job) -> Allocation:
    """Wait for one without `job.running`, which would itself have the job watched."""

    def started() -> list[Allocation]:
        return [one for one in job.allocations() if one.status == "running"]

    return wait_until("its start", started, within=SECONDS)[0]


def request_crash(allocation: Allocation) -> None:
    """Do it from the host: the crash could end a command in the task before that has reported its status."""
    directory = allocation.run("echo $NOMAD_TASK_DIR").stdout.strip()
    allocation.host.run(f"touch {directory}/crash", sudo=True)


def outcomes(cluster: Cluster, cases: Mapping[str, tuple[str, Callable[[Job], Any]]], **options: Any) -> dict[str, str]:
    """Run each case as the body of a test, and return the first line of its failure, or ``passed``."""

    def outcome(name: str) -> str:
        source, body = cases[name]
        try:
            with cluster.submitted(source, name=name, **options) as job:
                body(job)
        except CheckFailed as error:
            return headline(error)
        return "passed"

    with ThreadPoolExecutor(len(cases)) as pool:
        return dict(zip(cases, pool.map(outcome, cases), strict=True))


def test_a_job_that_crashes_fails_any_test_that_saw_it_run(nomad_cluster: Cluster) -> None:
    """Each task crashes only once it has been seen: a slow check would miss a task that crashes by the clock."""
    plain = shell(CRASHES_ON_REQUEST, group=PATIENT)
    system = shell(CRASHES_ON_REQUEST, job='type = "system"', group=PATIENT)
    service = shell(CRASHES_ON_REQUEST, group=f"{PATIENT}\n{SERVICE}\n{RESTARTS}")

    def crashes_after(make_check: Callable[[Job], Any]) -> Callable[[Job], None]:
        def body(job: Job) -> None:
            nomad_cluster.require(make_check(job), within=SECONDS)
            request_crash(started_allocation(job))

        return body

    def only_lists(job: Job) -> None:
        [allocation] = wait_until("an allocation", job.running, within=SECONDS)
        request_crash(allocation)

    def after_its_crash(change: Callable[[Job], None]) -> Callable[[Job], None]:
        def body(job: Job) -> None:
            [allocation] = wait_until("an allocation", job.running, within=SECONDS)
            request_crash(allocation)
            wait_until("its crash", lambda: "Terminated: Exit Code: 3" in allocation.events(), within=SECONDS)
            change(job)

        return body

    found = outcomes(
        nomad_cluster,
        {
            "running": (plain, crashes_after(AllocationsRunning)),
            "system": (system, crashes_after(lambda job: Spread(job, clients=2))),
            "healthy": (service, crashes_after(lambda job: ServiceHealthy(job.name, 1))),
            "resolves": (service, crashes_after(lambda job: ServiceResolves(job.name))),
            "listed": (service, only_lists),
            "stopped": (service, after_its_crash(Job.stop)),
            "scaled": (shell(CRASHES_ON_REQUEST, group=NO_DEPLOYMENT), after_its_crash(lambda job: job.scale(0))),
        },
        may_crash=False,
    )
    for name, said in found.items():
        assert f"crashed: task main of {name}-" in said, found
        assert "Exit Code: 3; its task main wrote: error: gave up" in said
        assert said.count("wrote") == 1


def test_a_job_without_an_update_block_fails_if_it_crashes_by_itself(nomad_cluster: Cluster) -> None:
    """The failure calls it crashed if the check saw it run, and otherwise dead or not deployed."""
    crashes = "sleep 5; echo 'error: gave up' >&2; exit 3"

    def requires(job: Job) -> None:
        nomad_cluster.require(AllocationsRunning(job), within=SECONDS)

    cases = {
        kind: (shell(crashes, job=f'type = "{kind}"', group=NO_SECOND_TRY), requires) for kind in ("service", "batch")
    }
    found = outcomes(nomad_cluster, cases)
    for said in found.values():
        assert "Exit Code: 3" in said, found
        assert "its task main wrote: error: gave up" in said


def test_a_sound_job_passes_also_in_a_hurry_and_after_it_was_killed(nomad_cluster: Cluster) -> None:
    sleeps = shell("echo $$ > local/pid; exec sleep 1000", group=RESTARTS)

    def in_a_hurry(job: Job) -> None:
        started_allocation(job)
        wait_until("every server", lambda: AllocationsRunning(job).verdict(nomad_cluster), within=SECONDS)
        nomad_cluster.require(AllocationsRunning(job), within=0)

    def is_killed(job: Job) -> None:
        [allocation] = wait_until("an allocation", job.running, within=SECONDS)
        allocation.host.run(f"kill -9 {wait_until('its pid', lambda: allocation.read('local/pid'))}", sudo=True)
        wait_until("its restart", lambda: allocation.restarts, within=SECONDS)
        nomad_cluster.require(AllocationsRunning(job), within=SECONDS)

    def is_restarted(job: Job) -> None:
        [allocation] = wait_until("an allocation", job.running, within=SECONDS)
        allocation.restart()
        nomad_cluster.require(AllocationsRunning(job), within=SECONDS)

    cases = {
        "hurry": (sleeps, in_a_hurry),
        "killed": (sleeps, is_killed),
        "restarted": (sleeps, is_restarted),
        "worker": (shell("sleep 6", group=RESTARTS), lambda job: wait_until("a run", job.running, within=SECONDS)),
    }
    assert outcomes(nomad_cluster, cases) == dict.fromkeys(cases, "passed")


def test_by_default_a_task_may_recover_but_not_loop(nomad_cluster: Cluster, caplog: pytest.LogCaptureFixture) -> None:
    """The test sees each task before its first crash, after which only one of them stays up."""
    policy = 'restart {\nattempts = 2\ndelay = "1s"\ninterval = "1h"\nmode = "delay"\n}'
    first = "test -e local/tried || { touch local/tried; until [ -e local/crash ]; do sleep 0.2; done; exit 3; }"

    def body(job: Job) -> None:
        [allocation] = wait_until("an allocation", job.running, within=SECONDS)
        request_crash(allocation)
        wait_until("its restart", lambda: allocation.restarts, within=SECONDS)
        job.stop()  # which watches a recovery for 10 s, and not for the job's hour

    cases = {
        name: (shell(f"{first}; {then}", group=f"{PATIENT}\n{policy}"), body)
        for name, then in {"recovers": "exec sleep 1000", "loops": "exit 3"}.items()
    }
    found = outcomes(nomad_cluster, cases)
    assert (found["recovers"], "crashed: task main of loops-" in found["loops"]) == ("passed", True), found
    (line,) = [line for line in caplog.messages if line.startswith("a task has recovered")]
    assert "crashed: task main of recovers-" in line


def test_an_author_can_expect_crashes(nomad_cluster: Cluster) -> None:
    with nomad_cluster.submitted(shell(CRASHES_ON_REQUEST, group=f"{PATIENT}\n{RESTARTS}"), may_crash=True) as job:
        nomad_cluster.require(AllocationsRunning(job), within=SECONDS)
        [allocation] = job.running()
        request_crash(allocation)
        wait_until("its crash", lambda: "Terminated: Exit Code: 3" in allocation.events(), within=SECONDS)
