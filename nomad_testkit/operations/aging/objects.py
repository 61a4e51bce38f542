"""The objects that a used cluster has, and the check that every server still has them."""

import logging
import secrets
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any

from nomad_testkit.agents.agent import AgentName
from nomad_testkit.agents.clients.session import AgentClient
from nomad_testkit.checks import Answer, Check, ClusterView, Verdict, ask_every
from nomad_testkit.checks.per_agent import servers_of
from nomad_testkit.checks.retries import once_started
from nomad_testkit.cluster.answers import FORBIDDEN, merged
from nomad_testkit.errors import AgentApiError, TestkitError
from nomad_testkit.wait import Ok, Pending

logger = logging.getLogger(__name__)

Json = Mapping[str, Any]
STOPPED_JOB = "the stopped job"
_NOT_FOUND = 404
_NO_SUCH_API = (_NOT_FOUND, 405, 501)


@dataclass(frozen=True, slots=True)
class Stored:
    """An object, as the servers returned it when it was new."""

    what: str
    path: str
    fields: Json = field(repr=False, hash=False)
    """The part of the response that every version returns alike. It may contain secrets."""
    select: Callable[[Any], Json] = field(repr=False, compare=False)

    def defect(self, api: AgentClient) -> str:
        """Describe what is wrong with one server's own copy; empty if nothing. Raises AgentApiError if it is silent."""
        try:
            found = self.select(api.get(self.path, **api.stale))
        except AgentApiError as error:
            if error.status is None:
                raise
            if error.status == _NOT_FOUND:
                return f"{self.what} is lost"
            return f"{self.what} cannot be read: {error.message.strip()}"
        changed = [name for name, value in self.fields.items() if found.get(name) != value]
        return f"{self.what} has another {' and '.join(changed)}" if changed else ""


@dataclass(frozen=True)
class StateKept(Check[tuple[Answer[list[str]], ...]]):
    """Every server of an agent has some objects in its own state."""

    agent: AgentName
    objects: Sequence[Any] = field(repr=False)

    @property
    def wanted(self) -> str:
        return f"every {self.agent.title()} server has the state from before the snapshot"

    def observe(self, cluster: ClusterView) -> tuple[Answer[list[str]], ...]:
        """Read each object from each server with ``?stale``, or else the leader would answer for all."""
        return ask_every(
            servers_of(cluster, self.agent),
            lambda host: [defect for one in self.objects if (defect := one.defect(host.api(self.agent)))],
        )

    def judge(self, observed: tuple[Answer[list[str]], ...]) -> Verdict:
        if defects := merged(observed, list):
            return Pending("; ".join(defects))
        return Ok(f"{len(observed)} servers have {', '.join(one.what for one in self.objects)}")


def _only(*names: str) -> Callable[[Any], Json]:
    return lambda answer: {name: answer.get(name) for name in names}


class Objects:
    """Writes objects through one agent's API, and deletes them again. Its methods raise AgentApiError."""

    def __init__(self, api: Callable[[], AgentClient]) -> None:
        self._api = api  # a function, since the server that answers is replaced
        self.name = f"nomad-testkit-aged-{secrets.token_hex(3)}"
        self.stored: list[Stored] = []
        self.refused: list[str] = []
        """The kinds of objects that the cluster's token may not write."""
        self._created: list[str] = []

    def write(self, path: str, body: object, *, delete: str = "") -> Any:
        """Send an object and return the response; `delete` is the path that deletes it."""
        response = once_started(lambda: self._api().send("PUT", path, body))
        if delete and delete not in self._created:
            self._created.append(delete)
        return response.json() if response.content else None

    def keep(self, what: str, path: str, select: Callable[[Any], Json], *, delete: bool = False) -> None:
        """Read an object that every server has to keep; with `delete`, the same path deletes it."""
        if delete:
            self._created.append(path)
        self.stored.append(Stored(what, path, select(once_started(lambda: self._api().get(path))), select))

    @contextmanager
    def if_supported(self, kind: str) -> Iterator[None]:
        """Leave the block if the agent is older than this kind of object, or if it is about ACLs and they are off."""
        try:
            yield
        except AgentApiError as error:
            if error.status == FORBIDDEN:
                self.refused.append(kind)
            elif error.status not in _NO_SUCH_API and "ACL support disabled" not in error.message:
                raise

    def delete(self) -> None:
        """Delete all that was written, the last first. Never raises: the cluster may be broken by now."""
        for path in reversed(self._created):
            try:
                self._api().delete(path)
            except TestkitError as error:
                logger.warning("%s is left in the cluster: %s", path, error)
                if getattr(error, "status", None) is None or "No cluster leader" in str(error):  # so are the others
                    return


def fill_nomad(objects: Objects) -> None:
    """Write a namespace, a node pool, jobs, variables under two keys, and ACL objects."""
    name, namespace = objects.name, "default"
    described = {"Name": name, "Description": "written before the snapshot"}
    with objects.if_supported("namespaces"):
        objects.write(f"/v1/namespace/{name}", described)
        objects.keep("the namespace", f"/v1/namespace/{name}", _only(*described), delete=True)
        namespace = name
    with objects.if_supported("node pools"):
        objects.write("/v1/node/pools", described)
        objects.keep("the node pool", f"/v1/node/pool/{name}", _only(*described), delete=True)
    with objects.if_supported("jobs"):
        for release in "123":
            path = _register(objects, name, namespace, Type="batch", ParameterizedJob={}, Meta={"release": release})
        objects.keep("the job with its versions", f"{path}/versions?namespace={namespace}", _versions)
        objects.keep(STOPPED_JOB, stop_a_job(objects, "stopped", namespace), _only("Stop", "Version"))
    with objects.if_supported("variables"):
        _variable(objects, "the variable under the former key", f"/v1/var/{name}/former?namespace={namespace}")
        objects.write("/v1/operator/keyring/rotate", None)
        _variable(objects, "the variable under the active key", f"/v1/var/{name}/active?namespace={namespace}")
    with objects.if_supported("ACL objects"):
        rules = f'namespace "{name}" {{ policy = "read" }}'
        objects.write(f"/v1/acl/policy/{name}", {**described, "Rules": rules})
        objects.keep("the ACL policy", f"/v1/acl/policy/{name}", _only("Rules"), delete=True)
        token = objects.write("/v1/acl/token", {"Name": name, "Type": "client", "Policies": [name]})["AccessorID"]
        objects.keep("the ACL token", f"/v1/acl/token/{token}", _only("SecretID", "Policies"), delete=True)
        role = objects.write("/v1/acl/role", {**described, "Policies": [{"Name": name}]})["ID"]
        objects.keep("the ACL role", f"/v1/acl/role/{role}", _only("Name", "Policies"), delete=True)


def stop_a_job(objects: Objects, suffix: str, namespace: str = "default") -> str:
    """Register a job and then stop it; return the path that reads it."""
    for stop in (False, True):
        path = _register(objects, f"{objects.name}-{suffix}", namespace, Type="service", Stop=stop)
    return f"{path}?namespace={namespace}"


def _register(objects: Objects, name: str, namespace: str, **more: object) -> str:
    """Register a job that places nothing, so that it needs neither a client nor a driver."""
    task = {"Name": "task", "Driver": "exec", "Config": {"command": "/bin/true"}}
    groups = [{"Name": "group", "Count": 0, "Tasks": [task]}]
    job = {"ID": name, "Namespace": namespace, "Datacenters": ["nowhere"], "TaskGroups": groups, **more}
    path = f"/v1/job/{name}"
    objects.write(f"/v1/jobs?namespace={namespace}", {"Job": job}, delete=f"{path}?namespace={namespace}&purge=true")
    return path


def _versions(answer: Json) -> Json:
    return {"history": [(job["Version"], job["Meta"]) for job in answer["Versions"]]}


def _variable(objects: Objects, what: str, path: str) -> None:
    objects.write(path, {"Items": {"value": what}})
    objects.keep(what, path, _only("Items"), delete=True)


def fill_consul(objects: Objects) -> None:
    """Write keys and ACL objects."""
    name = objects.name
    with objects.if_supported("keys"):
        for what, key, values in (("the key", "once", [1]), ("the overwritten key", "twice", [1, 2])):
            for value in values:
                objects.write(f"/v1/kv/{name}/{key}?flags={value}", value)
            objects.keep(what, f"/v1/kv/{name}/{key}", lambda keys: _only("Value", "Flags")(keys[0]), delete=True)
    with objects.if_supported("ACL objects"):
        rules = f'key_prefix "{name}/" {{ policy = "read" }}'
        policy = objects.write("/v1/acl/policy", {"Name": name, "Rules": rules})["ID"]
        objects.keep("the ACL policy", f"/v1/acl/policy/{policy}", _only("Name", "Rules"), delete=True)
        role = objects.write("/v1/acl/role", {"Name": name, "Policies": [{"ID": policy}]})["ID"]
        objects.keep("the ACL role", f"/v1/acl/role/{role}", _only("Name", "Policies"), delete=True)
        token = objects.write("/v1/acl/token", {"Description": name, "Roles": [{"ID": role}]})["AccessorID"]
        objects.keep("the ACL token", f"/v1/acl/token/{token}", _only("SecretID", "Roles"), delete=True)
