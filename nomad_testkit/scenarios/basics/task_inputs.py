"""What a client prepares for a task: templates that read a variable and a key, and an artifact."""

import re
import secrets
from collections.abc import Iterator
from dataclasses import replace
from functools import partial

from nomad_testkit.agents.inventory import with_port
from nomad_testkit.checks.probe_tasks import Client
from nomad_testkit.checks.retries import PATIENCE
from nomad_testkit.cluster.check import NotLookedAt, Verdict
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.downloads.agents.versions import is_newer
from nomad_testkit.faults.changes import delete_data
from nomad_testkit.faults.repairs import Repairs
from nomad_testkit.jobs.allocation import Allocation
from nomad_testkit.jobs.ports import ports_of
from nomad_testkit.jobs.probes import MESSAGE, job_network, pinned_spec, submit
from nomad_testkit.scenarios.actions.tasks import CLOSED_DIRECTORY
from nomad_testkit.scenarios.basics.attempts import Attempt, Stopped, until
from nomad_testkit.scenarios.basics.probing import await_allocation, run_first, service_spec, task_of
from nomad_testkit.wait import Broken, Ok, Pending

_FILE = "local/conf/value"
_FIRST_WITH_VARIABLES = "1.4.0"
_DISABLED_FUNCTION = re.compile(r"error calling \w+: function is disabled")
_TEMPLATES = "See the client's `template` and `consul` blocks, and the lines about templates in its log."
_ARTIFACTS = "See the client's `artifact` block, and the sandbox of its unit."


def input_attempts(cluster: Cluster, client: Client) -> Iterator[Attempt]:
    """Yield the operations for one client."""
    host = client.host
    yield Attempt(host, "template with a variable", partial(_render_variable, cluster, client), _TEMPLATES)
    if cluster.has("consul"):
        yield Attempt(host, "template with a Consul key", partial(_render_key, cluster, client), _TEMPLATES)
    if client.probes[0].driver == "raw_exec":  # the other drivers run every probe as nobody
        yield Attempt(host, "template for the user nobody", partial(_read_as_nobody, cluster, client), _TEMPLATES)
    yield Attempt(host, "artifact", partial(_download, cluster, client), _ARTIFACTS)


def _render_variable(cluster: Cluster, client: Client) -> str:
    if is_newer(_FIRST_WITH_VARIABLES, client.node["Attributes"]["nomad.version"].partition("+")[0]):
        raise Stopped(NotLookedAt(f"Nomad {_FIRST_WITH_VARIABLES}"))
    name = f"probe-variable-{secrets.token_hex(4)}"
    path = f"nomad/jobs/{name}"  # a job may read this one without a policy
    with Repairs() as repairs:
        until(lambda: cluster.nomad.put_variable(path, {"value": name}), PATIENCE)
        repairs.add(f"delete {path}", lambda: until(lambda: cluster.nomad.delete_variable(path), PATIENCE))
        return _render(cluster, client, name, f'{{{{ with nomadVar "{path}" }}}}{{{{ .value }}}}{{{{ end }}}}')


def _render_key(cluster: Cluster, client: Client) -> str:
    if (until(client.host.consul.agent, PATIENCE).get("DebugConfig") or {}).get("ACLsEnabled"):
        raise Stopped(NotLookedAt("a job of your own, since your ACL policies decide which keys a task may read"))
    if "consul.version" not in client.node["Attributes"]:
        raise Stopped(NotLookedAt("a client that uses Consul"))
    name = f"probe-key-{secrets.token_hex(4)}"
    key = f"nomad-testkit/{name}"
    with Repairs() as repairs:
        repairs.plan(f"delete {key}", delete_data, cluster, [], prefix=key)
        until(lambda: cluster.consul.put_key(key, name), PATIENCE)
        return _render(cluster, client, name, f'{{{{ key "{key}" }}}}')


def _render(cluster: Cluster, client: Client, name: str, template: str) -> str:
    """Run the job `name`, whose template has to yield that name."""
    spec = service_spec(client.probes[:1])
    task_of(spec).setdefault("Templates", []).append({"DestPath": _FILE, "EmbeddedTmpl": template})
    with submit(cluster, spec, name=name, keep_id=True) as job:
        try:
            _expect_file(await_allocation(cluster, client.host, job, "running"), name)
        except Stopped as stopped:
            if denied := _DISABLED_FUNCTION.search(_reason(stopped)):
                raise Stopped(NotLookedAt(f"a client that permits the function ({denied[0]})")) from None
            raise
    return "it was rendered"


def _read_as_nobody(cluster: Cluster, client: Client) -> str:
    spec = pinned_spec("batch", [replace(client.probes[0], as_nobody=True)])
    task_of(spec)["Templates"] = [{"DestPath": _FILE, "EmbeddedTmpl": MESSAGE}]
    run_first(task_of(spec), f'read -r line < {_FILE}; [ -n "$line" ] || exit 1')
    with submit(cluster, spec) as job:
        try:
            await_allocation(cluster, client.host, job, "complete")
        except Stopped as stopped:
            # The cluster tests judge whether a task may run as nobody at all.
            reason = _reason(stopped)
            if refusal := CLOSED_DIRECTORY.search(reason):
                raise Stopped(NotLookedAt(f"a client that runs tasks as nobody ({refusal[0]})")) from None
            if client.host.agent("nomad").user != "root":
                raise Stopped(NotLookedAt("a client that runs as root")) from None
            raise
    return "the task read it"


def _download(cluster: Cluster, client: Client) -> str:
    """Let a task download the page of another probe on its own host, so that no firewall is in the way."""
    host, probe = client.host, replace(client.probes[0], host_network=job_network(client.node)[0])
    has_proxy = f"grep -qiz '^http_proxy=.' /proc/{host.survey()['nomad'].pid}/environ"
    if host.run(has_proxy, sudo=True, check=False).status == 0:
        raise Stopped(NotLookedAt("a job of your own, since the client downloads through a proxy"))
    with submit(cluster, pinned_spec("http", [probe])) as server:
        serving = await_allocation(cluster, host, server, "running")
        # `Allocation.port` has no address, and that of a named host network is not the host's.
        (port,) = ports_of(until(lambda: server.nomad.get(f"/v1/allocation/{serving.id}")))
        spec = service_spec([probe])
        source = f"http://{with_port(port.address, port.number)}/page"
        task_of(spec)["Artifacts"] = [{"GetterSource": source, "GetterMode": "file", "RelativeDest": _FILE}]
        # The server may not listen yet.
        spec["TaskGroups"][0]["RestartPolicy"] = {"Attempts": 5, "Delay": 2 * 10**9, "Mode": "fail"}
        with submit(cluster, spec) as job:
            _expect_file(await_allocation(cluster, host, job, "running"), MESSAGE)
    return "it was downloaded"


def _expect_file(allocation: Allocation, content: str) -> None:
    until(lambda: judge_file(allocation.read(_FILE).strip(), content), PATIENCE)


def judge_file(found: str, content: str) -> Verdict:
    """Require that a template or an artifact has given a task's file its content."""
    if found != content:
        return Pending(f"expected {content!r} in {_FILE}, found {found[:100]!r}")
    return Ok("it has its content")


def _reason(stopped: Stopped) -> str:
    return stopped.outcome.reason if isinstance(stopped.outcome, Broken) else ""
