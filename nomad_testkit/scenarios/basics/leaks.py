"""The agents' secrets, looked for in the environment of a task of each driver and in the files that it can read."""

import io
import re
import shlex
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial

from nomad_testkit.agents.agent import Agent
from nomad_testkit.agents.configuration import assignments, option_values, read_files
from nomad_testkit.checks.probe_tasks import Client, one_client_a_group
from nomad_testkit.checks.retries import PATIENCE
from nomad_testkit.cluster.check import Verdict
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.errors import Cause, HostError
from nomad_testkit.jobs.probes import MESSAGE, Probe, submit
from nomad_testkit.redaction import LEAST, is_secret_name
from nomad_testkit.redaction.tokens import is_reference
from nomad_testkit.scenarios.actions.results import Trial
from nomad_testkit.scenarios.basics.attempts import Attempt, Stopped, run_all, until
from nomad_testkit.scenarios.basics.probing import (
    await_allocation,
    await_process,
    run_first,
    service_spec,
    task_of,
)
from nomad_testkit.wait import Broken, Ok, Pending

Secrets = Mapping[str, str]
"""By value, where an agent has it, such as ``nomad's CONSUL_HTTP_TOKEN``."""

_SEARCHED = ("/etc", "/usr/local/etc")
"""Where hosts keep settings. By default the exec driver copies both for each task."""
_NAME_OR_PATH = re.compile(r"[a-z_./-]+|(/[a-z][\w.-]*){2,}|arn:.*")
"""Such as Consul's token ``anonymous``, or where a secret is kept."""
_READABLE = "readable: "
_IN_ENVIRONMENT = (
    "Add the variable to the client's option \"env.denylist\", which replaces Nomad's default list, or take it out "
    "of the agent's environment."
)
_IN_FILE = "Let only the agent's user read the file, or leave it out of the client's chroot_env."
_REMEDY = "Run a task with this driver by hand, and read the client's log."


def try_reading_secrets(
    cluster: Cluster, *, is_waived: Callable[[str, Host], bool] = lambda *_: False
) -> dict[Host, list[str]]:
    """Require that no task gets a secret of its host's agents; `is_waived` takes an audit rule and a host.

    Return the files of each host that an exec task reads in spite of their mode. That is no failure, since it is
    Nomad's default: such a task has the capability dac_override.
    """
    __tracebackhide__ = True
    trial = Trial(cluster, "no task sees a secret of the agents")
    overridden: dict[Host, list[str]] = {}

    def look(client: Client, probe: Probe, known: Secrets, files: Sequence[str]) -> str:
        environment, readable = _seen_by(cluster, client, probe, files)
        public = _readable_by_nobody(client.host, readable)
        if private := [file for file in readable if file not in public]:
            overridden[client.host] = private
        if (failure := judge(probe.driver, known, environment, public)) is not None:
            raise Stopped(failure)
        return f"its environment has none of {len(known)} secrets"

    attempts = []
    for client in one_client_a_group(cluster):
        known, files = _secrets_on(client.host)
        for probe in client.probes:
            # A raw_exec task is meant to see its host, and a container has no file of the host.
            tries_files = probe.driver == "exec" and not is_waived("secret-readable", client.host)
            steps = partial(look, client, probe, known, files if tries_files else [])
            attempts.append(Attempt(client.host, f"secrets in a task of {probe.driver}", steps, _REMEDY))
    trial.conclude(run_all(attempts), needs="a client")
    return overridden


def _seen_by(cluster: Cluster, client: Client, probe: Probe, files: Sequence[str]) -> tuple[dict[str, str], list[str]]:
    """Run a task, and return its environment and those of some files that it can open."""
    spec = service_spec([probe])
    if files:
        run_first(task_of(spec), _opening(files))
    with submit(cluster, spec) as job:
        allocation = await_allocation(cluster, client.host, job, "running")
        readable = []
        if files:
            readable = _opened(until(lambda: judge_start(allocation.logs()), PATIENCE).value)
        return _environment(client.host, await_process(client.host, job, allocation.id)), readable


def judge_start(log: str) -> Verdict:
    """Require that a probe has printed its line, and so has tried all files. Ok has its log."""
    if MESSAGE not in log:
        return Pending("the task has not printed its line")
    return Ok(log)


def _readable_by_nobody(host: Host, files: Sequence[str]) -> list[str]:
    """Select the files that a user without any privilege can open on a host. Raises HostError."""
    if not files:
        return []
    return _opened(host.run(f"chroot --userspec=65534:65534 / sh -c {shlex.quote(_opening(files))}", sudo=True).stdout)


def _opening(files: Sequence[str]) -> str:
    """Return a script that opens files without reading them, and prints those for which that works."""
    report = f'if [ -s "$file" ] && true < "$file"; then echo "{_READABLE}$file"; fi'
    return f"for file in {shlex.join(files)}; do {report}; done 2>/dev/null"


def _opened(output: str) -> list[str]:
    return re.findall(f"^{_READABLE}(.*)", output, re.MULTILINE)


def judge(driver: str, known: Secrets, environment: Mapping[str, str], readable: Sequence[str]) -> Broken | None:
    """Describe the variables and files in which a task has found secrets, without any value."""
    found, causes = [], []
    for name, value in sorted(environment.items()):
        for secret, origin in known.items():
            if secret in value:
                found.append(f"its variable {name} has the value of {origin}")
                causes.append(Cause("secret-in-task", f"{driver}: variable {name}", remedy=_IN_ENVIRONMENT))
                break
    for file in readable:
        found.append(f"it can read {file}, which has a secret of an agent")
        causes.append(Cause("secret-in-task", f"{driver}: file {file}", remedy=_IN_FILE))
    if found:
        return Broken("; ".join(found), tuple(causes))
    return None


def secrets_of_agents(host: Host) -> tuple[Secrets, list[str], list[str]]:
    """Return the secrets of a host's agents, their configuration's paths, and their key files. Raises HostError."""
    agents = [agent for agent in host.survey().values() if agent.pid]
    paths = [path for agent in agents for path in agent.config_paths]
    texts = read_files(host.ssh, paths)
    known: dict[str, str] = {}
    keys: list[str] = []
    for agent in agents:
        settings = [*_environment(host, agent.pid).items(), *assignments(agent, texts), *_options(agent)]
        known = {value: f"{agent.name}'s {name}" for name, value in secrets_in(settings)} | known
        keys += [value for name, value in settings if re.search(r"(?i)(key|token)_file$", name) and value[:1] == "/"]
    return known, paths, keys


def _secrets_on(host: Host) -> tuple[Secrets, list[str]]:
    """Return the secrets of a host's agents, and the files that have one. Raises HostError."""
    known, paths, keys = secrets_of_agents(host)
    files = []
    if known:  # on standard input, since a command line is public
        search = f"grep -rlsIF -D skip -f - -- {shlex.join([*_SEARCHED, *paths])}"
        values = io.BytesIO("\n".join(max(value.splitlines(), key=len) for value in known).encode())
        files = host.ssh.run(search, sudo=True, check=False, stdin=values).stdout.splitlines()
    return known, sorted({*files, *keys})


def secrets_in(settings: Iterable[tuple[str, str]]) -> Iterator[tuple[str, str]]:
    """Select the variables and settings that are secrets.

    >>> [name for name, _ in secrets_in([("acl.tokens.agent", "0123-4567"), ("encrypt", ""), ("node", "0123-4567")])]
    ['acl.tokens.agent']
    """
    for name, value in settings:
        *blocks, last = name.split(".")
        is_secret = is_secret_name(last) or blocks[-1:] == ["tokens"]
        is_public = blocks[-1:] in (["meta"], ["node_meta"]) or is_reference(value) or _NAME_OR_PATH.fullmatch(value)
        if is_secret and len(value.strip()) >= LEAST and not is_public:
            yield name, value


def _options(agent: Agent) -> Iterator[tuple[str, str]]:
    for name in {word.lstrip("-").partition("=")[0] for word in agent.arguments if word.startswith("-")}:
        yield from ((f"-{name}", value) for value in option_values(agent.arguments, name))


def _environment(host: Host, pid: int) -> dict[str, str]:
    # Unchecked, since the error of a failed command would quote its output.
    done = host.run(f"cat /proc/{pid}/environ", sudo=True, check=False)
    if done.status:
        raise HostError(f"{host}: cannot read the environment of process {pid}: {done.stderr.strip()}")
    return dict(entry.partition("=")[::2] for entry in done.stdout.split("\0") if entry)
