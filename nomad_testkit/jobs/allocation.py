"""An allocation as a test uses it: its host, its files and its output, and commands in its tasks."""

import http.client
import posixpath
import shlex
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager, closing
from typing import Any, Literal

from nomad_testkit.errors import AgentApiError, CommandFailed, JobError, UsageError, near_miss
from nomad_testkit.jobs.addresses import Address, address_of
from nomad_testkit.jobs.base import ENDED, BaseJob
from nomad_testkit.jobs.changes import await_effect
from nomad_testkit.jobs.commands import command_for
from nomad_testkit.jobs.failures import NOT_FOUND, explaining, job_error, last_outputs
from nomad_testkit.jobs.ports import Port, ports_of
from nomad_testkit.jobs.signals import signal_name
from nomad_testkit.jobs.task_events import described_events
from nomad_testkit.jobs.task_runs import SECOND, main_tasks, started_tasks
from nomad_testkit.redaction import redact
from nomad_testkit.ssh import COMMAND_TIMEOUT, CommandResult
lazy from nomad_testkit.cluster.host import Host

Json = dict[str, Any]
HostFinder = Callable[[Mapping[str, Any]], "Host | None"]
"""Returns the host of a node."""
Stream = Literal["stdout", "stderr"]

GONE = "gone"


class Allocation(dict[str, Any]):
    """One allocation of a job. As a dictionary it is Nomad's entry in the job's list, at the time of that list.

    `task` may be omitted if the group has one main task, or a leader. The methods raise JobError, with the cause and
    the task's last output.

    >>> [allocation] = job.running()  # doctest: +SKIP
    >>> allocation.run("cat local/app.conf").stdout  # doctest: +SKIP
    'port = 8080'
    """

    def __init__(self, job: BaseJob, listed: Mapping[str, Any], host_of: HostFinder) -> None:
        super().__init__(listed)
        self._job, self._host_of = job, host_of
        self._group: Json | None = None

    def __repr__(self) -> str:
        return f"<Allocation {self}: {self['ClientStatus']}>"

    def __str__(self) -> str:
        return f"{self.name} ({self.id[:8]})"

    def __reduce__(self) -> tuple[Any, ...]:
        return dict, (dict(self),)  # a copy or a pickle cannot take the job's connections along

    @property
    def id(self) -> str:
        """Its id in Nomad."""
        return str(self["ID"])

    @property
    def name(self) -> str:
        """Its name, such as ``web-3f9a1c.page[0]``."""
        return str(self["Name"])

    @property
    def group(self) -> str:
        """The name of its task group."""
        return str(self["TaskGroup"])

    @property
    def version(self) -> int:
        """The version of the job that it ran when it was listed."""
        return int(self["JobVersion"])

    @property
    def host(self) -> Host:
        """The client that it is placed on."""
        with self._explaining("find the host of"):
            node = self._job.nomad.node(self["NodeID"])
        if (host := self._host_of(node)) is None:
            why = f"its node {self['NodeName']} is on none of the hosts that the job's cluster has now"
            raise JobError(f"cannot find the host of {self}: {why}")
        return host

    @property
    def status(self) -> str:
        """Its status now: pending, running, complete, failed, lost or unknown; ``gone`` once Nomad has forgotten it."""
        with self._explaining("read"):
            try:
                return str(self._read()["ClientStatus"])
            except AgentApiError as error:
                if error.status != NOT_FOUND:
                    raise
                return GONE

    @property
    def restarts(self) -> int:
        """How often Nomad has restarted its tasks. Like `status` and `events`, it can lag behind `logs`."""
        return sum(int(state["Restarts"]) for state in self._task_states().values())

    def events(self, task: str | None = None) -> list[str]:
        """List a task's last ten events, the oldest first, such as ``Terminated: Exit Code: 3``."""
        return described_events(self._task_states().get(self._task(task)) or {})

    def run(
        self,
        command: str | Sequence[str],
        *,
        task: str | None = None,
        timeout: float = COMMAND_TIMEOUT,
        check: bool = True,
    ) -> CommandResult:
        """Run a command in a task, as `nomad alloc exec` does, and return its status, stdout and stderr.

        A string is run by /bin/sh, in the task's working directory; a list needs no shell in the task. `timeout` is in
        seconds. Raises CommandFailed if the status is not 0 and `check` is true.
        """
        __tracebackhide__ = True
        task = self._task(task)
        if not isinstance(command, str) and not (command := list(command)):
            raise UsageError(f"{self}: run({command!r}): expected a command line, or a list with a program")
        shown = redact(command if isinstance(command, str) else shlex.join(command))
        what = f"run `{shown}` in task {task} of"
        try:
            with self._explaining(what, task):
                arguments = command_for(self._job.nomad, self.id, self._spec_of(task), command, timeout)
                result = CommandResult(*self._job.nomad.execute(self.id, task, arguments, timeout=timeout))
        except TimeoutError as late:
            raise job_error(self._job, f"{what} {self}", str(late), allocation=self.id, task=task) from None
        if check and result.status != 0:
            stdout, stderr = redact(result.stdout), redact(result.stderr)
            error = CommandFailed(f"task {task} of {self}", shown, result.status, stdout, stderr)
            for output in last_outputs(self._job, [], self, task):
                error.add_note(str(output))
            raise error
        return result

    def read(self, path: str, *, task: str | None = None) -> str:
        """Read a text file, such as ``local/app.conf`` of a task or the shared ``alloc/data/ready``.

        The path may also begin with the name of a task, as for `nomad alloc fs`. Nomad refuses to read ``secrets/``;
        `run` can.
        """
        __tracebackhide__ = True
        whole = posixpath.normpath(path).lstrip("/")
        first, is_directory, _ = whole.partition("/")
        if is_directory and task is None and first in self._task_names():
            task = first
        elif first != "alloc":
            task = self._task(task)
            whole = f"{task}/{whole}"
        with self._explaining(f"read {whole} of", task or ""):
            return self._job.nomad.read_file(self.id, whole)

    def logs(self, *, task: str | None = None, stream: Stream = "stdout") -> str:
        """Return the output of one task so far, or of all tasks joined. A task that has not started has none."""
        __tracebackhide__ = True
        if stream not in ("stdout", "stderr"):
            raise UsageError(f"{self}: stream={stream!r}: {near_miss(stream, ('stdout', 'stderr'))}")
        names = self._task_names() if task is None else [self._task(task)]
        started = started_tasks(self._task_states())
        with self._explaining(f"read the {stream} of"):
            return "".join(self._job.nomad.logs(self.id, name, stream=stream) for name in names if name in started)

    def port(self, label: str | None = None) -> int:
        """Return the number of a port on its host; `label` may be omitted if it has only one."""
        return self._port(label).number

    def address(self, label: str | None = None) -> Address:
        """Return the host and port at which the test's own client reaches a TCP port; as a string, ``host:port``.

        It is a port of 127.0.0.1 that leads through the host's SSH, so it needs no security group rule. It stays the
        same while the allocation runs, and serves only this user. If the task does not listen yet, a connection is
        accepted and then closed. An sshd with ``AllowTcpForwarding no`` allows six connections at once, and no
        half-close. Data that a client sends counts as an action of the test, as `fetch` does.

        On a connected cluster it is the port's own address, if there is no SSH, or if the job is somebody else's and
        faults are not allowed. That address has to accept a connection now, and checks do not notice its use.

        >>> requests.get(f"http://{allocation.address('http')}/health")  # doctest: +SKIP
        """
        __tracebackhide__ = True
        return address_of(self._job, self, self._port(label), self._job.changes.note_action)

    def fetch(self, path: str = "/", *, port: str | None = None, timeout: float = COMMAND_TIMEOUT) -> str:
        """Send an HTTP GET request to one of its ports, and return the body. A status of 400 or more is an error.

        The request comes from its own host, by SSH, since security groups may close the ports of jobs to others.
        """
        __tracebackhide__ = True
        chosen, host = self._port(port), self.host
        try:
            with closing(http.client.HTTPConnection(chosen.address, chosen.number)) as connection:
                connection.sock = host.ssh.dial(chosen.address, chosen.number)
                connection.sock.settimeout(timeout)
                connection.request("GET", f"/{path.removeprefix('/')}")
                response = connection.getresponse()
                body = response.read().decode(errors="replace")
            if response.status < 400:
                return body
            why = f"it answered {response.status}: {body[:200]}"
        except (OSError, http.client.HTTPException) as cause:
            why = str(cause) or type(cause).__name__
        finally:
            self._job.changes.note_action()  # even a GET may change what a task does
        error = job_error(self._job, f"fetch {path} from port {chosen.label} of {self}", why, allocation=self.id)
        error.is_transient = True
        raise error

    def signal(self, name: str, *, task: str | None = None) -> None:
        """Send a signal, such as ``SIGHUP`` or ``HUP``, to a task. Raises UsageError for one that its driver lacks."""
        __tracebackhide__ = True
        task = self._task(task)
        name = signal_name(name, self._spec_of(task)["Driver"])
        before = self._task_states().get(task) or {}
        what = f"send {name} to task {task} of"
        with self._explaining(what, task):
            self._job.nomad.put(f"/v1/client/allocation/{self.id}/signal", {"Task": task, "Signal": name})
        self._await(what, lambda now: (now["TaskStates"].get(task) or {}) != before)
        self._job.note_verb()

    def restart(self, *, task: str | None = None) -> None:
        """Restart one task in place, or all that run. It waits until they have exited, but not for their start."""
        __tracebackhide__ = True
        task = "" if task is None else self._task(task)
        before = _starts(self._task_states(), task)
        with self._explaining("restart", task):
            self._job.nomad.restart_allocation(self.id, task, stops_within=self._seconds_to_stop())
        self._await("restart", lambda now: not before & _starts(now["TaskStates"], task))
        self._job.note_verb()

    def stop(self) -> None:
        """Stop it, so that Nomad places another one, except in a sysbatch job. It waits for neither."""
        __tracebackhide__ = True
        with self._explaining("stop"):
            self._job.nomad.put(f"/v1/allocation/{self.id}/stop", None)
        self._await("stop", lambda now: now["DesiredStatus"] != "run" or now["ClientStatus"] in ENDED)
        if self._job.spec.get("Type") == "system":  # Nomad only stops it, and would leave its client empty
            with self._explaining("replace"):
                self._job.nomad.evaluate_job(self._job.id)
        self._job.note_verb()

    def _await(self, verb: str, has_effect: Callable[[Json], bool]) -> None:
        """Wait until the servers know of a change, so that no check judges the state from before it."""
        __tracebackhide__ = True
        await_effect(self._job, f"{verb} {self}", lambda: has_effect(self._read()))

    def _seconds_to_stop(self) -> float:
        tasks = self._tasks()
        slowest = max((task.get("ShutdownDelay") or 0) + (task.get("KillTimeout") or 0) for task in tasks)
        return float((((self._group or {}).get("ShutdownDelay") or 0) + slowest) / SECOND)

    def _spec_of(self, task: str) -> Json:
        return next(one for one in self._tasks() if one["Name"] == task)

    def _explaining(self, verb: str, task: str = "") -> AbstractContextManager[None]:
        return explaining(self._job, f"{verb} {self}", allocation=self.id, task=task)

    def _read(self) -> Json:
        return dict(self._job.nomad.get(f"/v1/allocation/{self.id}"))

    def _task_states(self) -> Json:
        with self._explaining("read"):
            return dict(self._read()["TaskStates"])

    def _tasks(self) -> list[Json]:
        """List the tasks of the version that it runs, with those that Nomad has added, such as a Connect sidecar."""
        if self._group is None:
            with self._explaining("read"):
                groups = self._read()["Job"]["TaskGroups"]
            self._group = next(group for group in groups if group["Name"] == self.group)
        return list(self._group["Tasks"])

    def _task_names(self) -> list[str]:
        return [task["Name"] for task in self._tasks()]

    def _task(self, name: str | None) -> str:
        names = self._task_names()
        if name is not None:
            if name not in names:
                raise UsageError(f"{self} has no task {name!r}: {near_miss(name, names)}")
            return name
        chosen = main_tasks(self._tasks())
        if len(chosen) != 1:
            raise UsageError(f"{self} has the tasks {', '.join(names)}; choose one with task=")
        return chosen[0]

    def _port(self, label: str | None) -> Port:
        with self._explaining("read"):
            ports = {port.label: port for port in ports_of(self._read())}
        if label is None and len(ports) == 1:
            (label,) = ports
        if label is None:
            raise UsageError(f"{self}: expected one port, or the label of one; found {', '.join(ports) or 'no port'}")
        if label not in ports:
            raise UsageError(f"{self} has no port {label!r}: {near_miss(label, ports)}")
        return ports[label]


def _starts(states: Json, task: str) -> set[tuple[str, str]]:
    """Identify the present runs of one task, or of all."""
    running = {name: state for name, state in states.items() if state["State"] == "running"}
    return {(name, state["StartedAt"]) for name, state in running.items() if task in ("", name)}
