"""The commands of `nomad alloc` on a running task. The servers forward them to its client."""

from collections.abc import Sequence
from dataclasses import dataclass

from nomad_testkit.checks.probe_tasks import Client
from nomad_testkit.checks.retries import PATIENCE
from nomad_testkit.cluster.check import NotLookedAt, Verdict
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.jobs.allocation import Allocation
from nomad_testkit.jobs.job import Job
from nomad_testkit.jobs.probes import MESSAGE, submit
from nomad_testkit.scenarios.actions.results import Action
from nomad_testkit.scenarios.basics.attempts import Attempt, Stopped, concluded, until
from nomad_testkit.scenarios.basics.probing import (
    TASK,
    await_allocation,
    await_process,
    main_pids,
    processes_of,
    run_first,
    service_spec,
    task_of,
)
from nomad_testkit.wait import Broken, Ok, Pending

_REMEDY = "Repeat the command on a task of this client, and read the client's log."
_SIGNALLED = "got SIGUSR1"


def try_commands(cluster: Cluster, client: Client) -> list[Action]:
    """Try logs, fs, exec, signal and restart, with the client's cheapest driver."""
    host, probe = client.host, client.probes[0]
    spec, has_shell = service_spec([probe]), probe.driver != "docker"
    if has_shell:  # a signal ends `wait`, and with it the script
        run_first(task_of(spec), f"trap 'echo {_SIGNALLED}; wait' USR1")
    results: list[Action] = []

    def steps() -> str:
        with submit(cluster, spec) as job:
            task = _Task(host, job, await_allocation(cluster, host, job, "running"), has_shell)
            commands = (task.logs, task.fs, task.exec, task.signal, task.restart)
            results.extend(Attempt(host, f"alloc {one.__name__}", one, _REMEDY).run() for one in commands)
        return "it ran and stopped"

    return [Attempt(host, f"{probe.driver} task", steps, _REMEDY).run(), *results]


@dataclass(frozen=True, slots=True)
class _Task:
    """A running probe, with a method for each command."""

    host: Host
    job: Job
    allocation: Allocation
    has_shell: bool

    def logs(self) -> str:
        return self._await_output(MESSAGE)

    def fs(self) -> str:
        # An allocation has no method that lists a directory.
        listed = until(lambda: self.job.nomad.get(f"/v1/client/fs/ls/{self.allocation.id}?path={TASK}"), PATIENCE)
        return concluded(judge_directory([entry["Name"] for entry in listed]))

    def exec(self) -> str:
        self._needs_shell()
        if until(self.host.nomad.agent, PATIENCE)["config"]["Client"].get("DisableRemoteExec"):
            raise Stopped(NotLookedAt("a client without disable_remote_exec"))
        command = ["/bin/sh", "-c", 'echo "$NOMAD_ALLOC_ID"']
        # Not `run`: it words a time-out and a failed command differently, and acceptances hold these texts.
        line = until(lambda: self.job.nomad.exec_output(self.allocation.id, TASK, command), PATIENCE)
        return concluded(judge_exec(line, self.allocation.id))

    def signal(self) -> str:
        self._needs_shell()
        until(lambda: self.allocation.signal("SIGUSR1"), PATIENCE)
        return self._await_output(_SIGNALLED)

    def restart(self) -> str:
        before = await_process(self.host, self.job, self.allocation.id)
        until(lambda: self.allocation.restart(task=TASK), PATIENCE)
        return until(lambda: judge_restart(before, self._pids())).value

    def _pids(self) -> list[int]:
        return main_pids(processes_of(self.host, self.job), self.allocation.id)

    def _needs_shell(self) -> None:
        if not self.has_shell:
            raise Stopped(NotLookedAt("raw_exec or exec, since the probe's image has no shell"))

    def _await_output(self, text: str) -> str:
        return until(lambda: judge_log(self.allocation.logs(), text), PATIENCE).value


def judge_log(log: str, text: str) -> Verdict:
    """Require that a task has printed a text."""
    if text not in log:
        return Pending(f"expected {text!r} in the task's log, found {log[-100:]!r}")
    return Ok(f"the task printed {text!r}")


def judge_directory(names: Sequence[str]) -> Verdict:
    """Require that a listing is that of a task's directory."""
    if "local" not in names:
        return Broken(f"expected local in the task's directory, found {', '.join(names) or 'nothing'}")
    return Ok("it lists the task's directory")


def judge_exec(line: str, allocation: str) -> Verdict:
    """Require that a command has run in the environment of its task."""
    if line != allocation:
        return Broken(f"expected a command to print the id of its allocation, found {line!r}")
    return Ok("a command ran in the task")


def judge_restart(old_pid: int, pids: Sequence[int]) -> Verdict:
    """Require that a new process has replaced a task's old one."""
    if old_pid in pids:
        return Pending("the task's old process still runs")
    if not pids:
        return Pending("the task has not started again")
    return Ok("the task has a new process")
