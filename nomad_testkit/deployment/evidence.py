"""Evidence of a failure: logs and API responses of hosts, agents and instances, in owner-only files."""

import contextlib
import json
import logging
import re
import shlex
import threading
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import requests

from nomad_testkit.agents.agent import AGENTS, AgentName
from nomad_testkit.agents.clients.session import AgentClient
from nomad_testkit.agents.configuration import read_files
from nomad_testkit.cluster.agent_logs import log_files_function
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.groups import group_names
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.host_watch import CLOUD_INIT_LOG, USER_DATA_LOG
from nomad_testkit.deployment.failed_units import FAILED_UNITS_FILE, failed_units
from nomad_testkit.errors import AgentApiError, HostError, WaitTimeout
from nomad_testkit.files.private import private_folder, write_private
from nomad_testkit.files.scripts import script, with_variables
from nomad_testkit.jobs.task_output import TaskOutput, failed_outputs, outputs_of
from nomad_testkit.redaction import redact
from nomad_testkit.runs.journal import Journal
from nomad_testkit.targets.base import Target
from nomad_testkit.wait import Deadline, Ok, Pending, wait_until

logger = logging.getLogger(__name__)

BOUND_SECONDS = 20.0
"""For all evidence together; the rest is left out."""
_TASKS_SECONDS = 3.0
_JOURNAL_LINES = 2000
LOG_BYTES = 1 << 18
"""The most that is read of a log: each megabyte takes a second to redact, and provisioning may write hundreds."""
_THREADS = 4
"""Concurrent tasks for one host."""
_MOST_LOGINS = 8
"""Hosts of a connected cluster whose journals are read."""

Task = tuple[str, Callable[[], str | None]]
"""A file's name, and the function that returns its text; None if there is nothing to save."""

HOSTS_FILE = "hosts.json"
"""Maps hosts to their folders."""
INCOMPLETE_FILE = "incomplete.txt"


def journal_file(agent: str) -> str:
    """Return the file name for the journal of ``consul`` or ``nomad``."""
    return f"{agent}-journal.log"


def output_file(agent: str) -> str:
    """Return the file name for the ends of the files that ``consul`` or ``nomad`` logs to."""
    return f"{agent}-output.log"


def log_end(path: str) -> str:
    """Return the command that prints a log; of a longer one than LOG_BYTES its size and its end."""
    note = f"(the last {LOG_BYTES >> 10} KiB of %s bytes)\\n"
    return f"find {path} -size +{LOG_BYTES}c -printf '{note}' 2>/dev/null; tail -c {LOG_BYTES} {path}"


def _journal(unit: str) -> str:
    return (
        f"journalctl -u {shlex.quote(unit)} --no-pager -o short-iso-precise -n {_JOURNAL_LINES} | tail -c {LOG_BYTES}"
    )


_COMMANDS: Mapping[str, str] = {
    "user-data.log": log_end(USER_DATA_LOG),
    "cloud-init-output.log": log_end(CLOUD_INIT_LOG),
    "cloud-init.log": f"tail -n {_JOURNAL_LINES} /var/log/cloud-init.log | tail -c {LOG_BYTES}",
}
_CONFIG_FILES: Mapping[AgentName, str] = {"consul": "consul-config.json", "nomad": "nomad-config.txt"}
_CONSUL_PATHS: Mapping[str, str] = {
    "members": "/v1/agent/members",
    "peers": "/v1/status/peers",
    "leader": "/v1/status/leader",
    "autopilot": "/v1/operator/autopilot/health",
    "services": "/v1/catalog/services",
    "nodes": "/v1/catalog/nodes",
    "checks": "/v1/health/state/any",
}
_NOMAD_PATHS: Mapping[str, str] = {
    "members": "/v1/agent/members",
    "peers": "/v1/status/peers",
    "leader": "/v1/status/leader",
    "autopilot": "/v1/operator/autopilot/health",
    "nodes": "/v1/nodes?resources=true",
    "jobs": "/v1/jobs",
    "evaluations": "/v1/evaluations",
    "allocations": "/v1/allocations?resources=true",
    "deployments": "/v1/deployments",
}


def collect(
    hosts: Sequence[Host],
    folder: Path,
    *,
    target: Target | None = None,
    journal: Journal | None = None,
    deadline: Deadline | None = None,
    reachable: bool = True,
    tasks_of: Callable[[Host, Deadline], Sequence[Task]] | None = None,
) -> Path:
    """Collect the evidence of a failure into `folder`, in parallel, by default within BOUND_SECONDS; never raise.

    A part that cannot be collected leaves a line in ``incomplete.txt``. If the hosts are not `reachable`, because they
    are being destroyed, only their consoles are read. `tasks_of` returns what to collect of a host, in place of
    everything.
    """
    deadline = deadline or Deadline.after(BOUND_SECONDS)
    try:
        private_folder(folder)
        folder.chmod(0o700)
        save_api_failures(target, folder)
        instances = sorted((host.instance.group, host.instance.instance_id) for host in hosts)
        # Those of an interrupted deployment have no names yet.
        names = group_names([(instance_id, group) for group, instance_id in instances])
        entries = [_host_entry(host, host.name or names[host.instance.instance_id]) for host in hosts]
        own: list[Task] = [(HOSTS_FILE, lambda: json.dumps(entries, indent=1))]
        if journal is not None and journal.path.is_file():
            own.append(("journal.jsonl", lambda: journal.path.read_text(errors="replace")))
        lost = _lost(target, deadline) if target is not None else None
        of_host = tasks_of or partial(_of_host, target=target, reachable=reachable)
        queues = [
            [(f"{entry['folder']}/{name}", task) for name, task in of_host(host, deadline)]
            for host, entry in zip(hosts, entries, strict=True)
            if lost is None
        ]
        problems = [f"every host: {lost}"] if lost is not None else []
        if problems := problems + _run_all([own, *queues], folder, deadline):
            _write(folder / INCOMPLETE_FILE, "\n".join(sorted(problems)) + "\n")
    except Exception as error:  # must never hide the failure that it explains
        logger.warning("evidence cannot be written to %s: %s", folder, error)
    return folder


def collect_connected(cluster: Cluster, folder: Path, failure: str) -> Path:
    """Collect evidence from a cluster that others use, as `collect` does, without burdening it.

    Its state is fetched once. SSH is used only on a few hosts with Nomad: those that the `failure` names, then servers.
    """
    own = [host for host in cluster.own_hosts if host.has_ssh]
    words = set(re.findall(r"[\w.-]*\w", failure))
    named = [host for host in own if words & {host.name, host.private_ip}]
    logins = list(dict.fromkeys([*named, *(host for host in cluster.nomad_servers if host in own)]))[:_MOST_LOGINS]
    states = {
        "nomad": (cluster.nomad_servers[:1], _NOMAD_PATHS),
        "consul": (cluster.consul_servers[:1], _CONSUL_PATHS),
    }

    def tasks_of(host: Host, deadline: Deadline) -> list[Task]:
        tasks: list[Task] = [
            (f"{agent}-api.json", partial(_dump_cluster, cluster, agent, paths, deadline))
            for agent, (first, paths) in states.items()
            if host in first
        ]
        return tasks + (_of_units(host, cluster.agents, deadline) if host in logins else [])

    return collect(cluster.hosts, folder, tasks_of=tasks_of)


def save_task_outputs(cluster: Cluster, error: BaseException, folder: Path) -> None:
    """Add the output of failed tasks to the evidence in `folder`; never raise.

    The error has that of the jobs that are purged by now. Others, such as a fixture's, are read unless the cluster is
    shared.
    """

    def read_others() -> None:
        with contextlib.suppress(AgentApiError):  # the servers' own responses are in the evidence
            save(failed_outputs(cluster.nomad, cluster.nomad.get("/v1/allocations", namespace="*", stale="true")))

    def save(outputs: Sequence[TaskOutput]) -> None:
        for output in outputs:
            _write(folder / output.file, output.text)

    with contextlib.suppress(Exception):  # must never hide the failure that it explains
        save(outputs_of(error))
        if cluster.has("dedicated", "nomad"):
            _run_all([[("tasks", read_others)]], folder, Deadline.after(_TASKS_SECONDS))


def _dump_cluster(cluster: Cluster, agent: str, paths: Mapping[str, str], deadline: Deadline) -> str:
    return _dump(getattr(cluster, agent), paths, deadline)


def _host_entry(host: Host, name: str) -> dict[str, str]:
    instance = host.instance
    return {
        "instance_id": instance.instance_id,
        "group": instance.group,
        "private_ip": instance.private_ip,
        "address": host.address,
        "name": name,
        # The nodes of a connected cluster may have any name.
        "folder": f"{name}-{instance.instance_id}".replace("/", "_"),
    }


def _lost(target: Target, deadline: Deadline) -> str | None:
    """Return why the target died, or None; wait at most half of the time left."""
    answer: list[str | None] = []

    def ask() -> None:
        with contextlib.suppress(Exception):
            answer.append(target.lost())

    asking = threading.Thread(target=ask, name="nomad-testkit evidence", daemon=True)
    asking.start()
    asking.join(deadline.remaining() / 2)
    return answer[0] if answer else None


def _of_host(host: Host, deadline: Deadline, *, target: Target | None, reachable: bool) -> list[Task]:
    tasks: list[Task] = []
    if target is not None:
        tasks.append(("console.log", lambda: target.console(host.instance)))
    if reachable:
        # The agents' state first: it changes while the rest is read.
        tasks.append(("nomad-api.json", lambda: _dump(host.nomad, _NOMAD_PATHS, deadline)))
        tasks.append(("consul-api.json", lambda: _dump(host.consul, _CONSUL_PATHS, deadline)))
        tasks += _of_units(host, AGENTS, deadline)
        tasks += [(name, partial(_output, host, command, deadline)) for name, command in _COMMANDS.items()]
        tasks += [(name, partial(_configuration, host, agent, deadline)) for agent, name in _CONFIG_FILES.items()]
        tasks.append(("agents.json", lambda: json.dumps([one.describe() for one in host.agents.values()], indent=1)))
    return tasks


def _of_units(host: Host, agents: Sequence[AgentName], deadline: Deadline) -> list[Task]:
    def journal(agent: AgentName) -> str:
        return _output(host, _journal(*host.units(agent)), deadline)

    def status() -> str:
        units = shlex.join([*host.units(*agents), "cloud-final"])
        return _output(host, f"systemctl --no-pager --failed; systemctl --no-pager status {units}", deadline)

    def log_files(agent: AgentName) -> str | None:
        read = with_variables(script(__file__, "log_file_ends.sh"), bytes=LOG_BYTES)
        command = log_files_function(host, agent) + read
        return host.run(command, sudo=True, check=False, timeout=deadline.remaining()).stdout or None

    return [
        *((journal_file(agent), partial(journal, agent)) for agent in agents),
        ("units.txt", status),
        (FAILED_UNITS_FILE, lambda: failed_units(host, timeout=deadline.remaining())),
        *((output_file(agent), partial(log_files, agent)) for agent in agents),
    ]


def _configuration(host: Host, name: AgentName, deadline: Deadline) -> str:
    agent = host.known_agents.get(name)
    agent = agent if agent and agent.config_paths else host.survey(timeout=deadline.remaining()).get(name)
    files = read_files(host.ssh, agent.config_paths if agent else (), timeout=deadline.remaining())
    return "\n".join(f"==> {path} <==\n{text}" for path, text in files.items()) or "(no process or unit names any)\n"


def _output(host: Host, command: str, deadline: Deadline) -> str:
    ended = host.run(command, sudo=True, check=False, timeout=deadline.remaining())
    return ended.stdout if ended.status == 0 or ended.stdout else f"({ended.stderr.strip() or 'no output'})\n"


def _dump(agent: AgentClient, paths: Mapping[str, str], deadline: Deadline) -> str:
    """Return an agent's API responses as JSON, from stale reads: there may be no leader."""
    answers: dict[str, Any] = {}
    for name, path in paths.items():
        if deadline.passed:
            break  # nobody waits for the rest
        try:
            answers[name] = agent.autopilot_health() if name == "autopilot" else agent.get(path, stale="true")
        except Exception as error:
            answers[name] = f"({error})"
            if isinstance(error.__cause__, requests.ConnectionError):
                break  # each further request would wait as long: no such agent, or its port is closed
    return json.dumps(answers, indent=1)


def _run_all(queues: Sequence[Sequence[Task]], folder: Path, deadline: Deadline) -> list[str]:
    """Run each queue in its own daemon threads and list what is missing.

    A hanging task delays neither another host's tasks nor the end of this process.
    """
    left = {name for queue in queues for name, _ in queue}
    problems: list[str] = []
    lock = threading.Lock()

    def work(waiting: list[Task]) -> None:
        while deadline.remaining():
            with lock:
                if not waiting:
                    return
                name, task = waiting.pop(0)
            try:
                found = _with_retry(task, deadline)
                text = redact(found or "")
                if found is not None and deadline.remaining():
                    _write(folder / name, text)
            except Exception as error:
                with lock:
                    problems.append(f"{name}: {error}")
            with lock:
                left.discard(name)

    def probe() -> Ok[None] | Pending:
        with lock:
            return Pending(f"{len(left)} parts are missing") if left else Ok(None)

    for queue in queues:
        waiting = list(queue)
        for _ in range(min(_THREADS, len(waiting))):
            threading.Thread(target=work, args=(waiting,), name="nomad-testkit evidence", daemon=True).start()
    with contextlib.suppress(WaitTimeout):
        wait_until("the evidence", probe, deadline=deadline, interval=0.05)
    with lock:
        return problems + [f"{name}: not collected in time" for name in left]


def _with_retry(task: Callable[[], str | None], deadline: Deadline) -> str | None:
    """Run a task, and once more after an SSH error: a test may have failed because the connection was lost."""
    try:
        return task()
    except HostError:
        if deadline.passed:
            raise
        return task()


def _write(path: Path, text: str) -> None:
    private_folder(path.parent)
    write_private(path, text, errors="replace")


API_FILE = "ec2-api.log"


def save_api_failures(target: Target | None, folder: Path) -> None:
    """Write the failures of a target's API into the evidence `folder`, if it had any; never raise."""
    with contextlib.suppress(Exception):  # must never hide the failure that it explains
        if target is not None and (failures := target.api_failures()):
            write_private(folder / API_FILE, redact("\n".join(failures)) + "\n", errors="replace")


def note_api_failures(error: BaseException, folder: Path) -> None:
    """Add a note to an error if the evidence in `folder` has failures of the API; never raise."""
    path = folder.absolute() / API_FILE
    with contextlib.suppress(OSError, IndexError):
        entries = [line for line in path.read_text(errors="replace").splitlines() if not line.startswith(" ")]
        error.add_note(
            f"requests to the embedded EC2 failed or were retried, which may be the cause: see {path}; "
            f"the last of {len(entries)}: {entries[-1]}"
        )
