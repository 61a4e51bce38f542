"""The one place that decides whether something may be changed in a connected cluster.

Without `connect --allow-faults`, nothing that others made is changed. Allowed are only:

- the requests that `reads` knows, whatever their method;
- the jobs of tests, and in the connection's namespace other jobs that `harm` finds harmless;
- a job that the user names on the command line;
- Consul keys and Nomad variables that this process has created, or that begin with ``nomad-testkit/``;
- new namespaces with the prefix and the mark of `Cluster.namespace`. They count as the connection's namespace, and this
  process may delete them with their jobs and variables while they have that mark;
- logins, and Consul sessions of this process.
"""

import json
import re
from collections.abc import Callable, Mapping
from typing import Any, Protocol
from urllib.parse import parse_qs, quote, urlsplit

lazy import requests

from nomad_testkit.agents.clients.nomad import JOB_PREFIX
from nomad_testkit.errors import AgentApiError, WriteRefused
from nomad_testkit.jobs.owner import SUBMITTED
from nomad_testkit.jobs.stopping import submission_of
from nomad_testkit.targets.connected.joining import joined_service
from nomad_testkit.targets.connected.reads import JOB_CHANGES, api_paths, is_read
lazy from nomad_testkit.agents.clients.consul import ConsulClient
lazy from nomad_testkit.agents.clients.nomad import NomadClient
lazy from nomad_testkit.agents.clients.session import AgentSession
lazy from nomad_testkit.targets.connected.connection import Connection

KEY_PREFIX = "nomad-testkit/"
_HARMLESS = re.compile(r"acl/login|session/renew/.+")
_JOB = re.compile(rf"job/(.+?)(?:/({JOB_CHANGES}))?")
_ALLOCATION = re.compile(r"(?:client/)?allocation/([^/]+)/(?:exec|gc|restart|signal|stop)")
_DEPLOYMENT = re.compile(r"deployment/(?:allocation-health|fail|pause|promote|unblock)/([^/]+)")
_KEY = re.compile(r"(?:kv|var)/.+")
_NAMESPACE = re.compile(r"namespace/([^/]+)")
_SCOPE: tuple[str, ...] = ("region", "namespace", "dc", "ns", "partition")
_NOT_FOUND = 404
_ANY_CHANGE = "would change the cluster"


class Apis(Protocol):
    """What the policy reads of a cluster to judge a write."""

    connection: Connection

    @property
    def nomad(self) -> NomadClient: ...
    @property
    def consul(self) -> ConsulClient | None: ...
    def consul_at(self, url: str, **how: Any) -> ConsulClient: ...


class WritePolicy:
    """Judges the writes of one process to one cluster; also the `Sharing` of its Nomad clients."""

    def __init__(self, source: Apis) -> None:
        self._source = source
        self.region, self.allows_faults = source.connection.region, source.connection.allows_faults
        self._named: set[tuple[str, str]] = set()
        """The jobs that the user has named, by namespace and id."""
        self._submitted: set[tuple[str, str]] = set()
        """The jobs that this process has submitted; it may stop them, but each new version is judged."""
        self._created: set[tuple[str, ...]] = set()
        self._namespaces: dict[str, str] = {}
        """The namespaces that this process has created, each with the random mark in its meta block."""
        self._sessions: set[str] = set()
        """The ids of the Consul sessions that this process has created."""

    def require_faults_allowed(self, change: str = "") -> None:
        """Raise WriteRefused unless the user has allowed to disturb the cluster; `change` is what was to be done."""
        if not self.allows_faults:
            prefix = f"{change}: " if change else ""
            raise WriteRefused(
                f"{prefix}expected a cluster that may be disturbed, found {self._source}; "
                "`nomad-testkit connect --allow-faults` allows it"
            )

    def admit(self, session: AgentSession, request: requests.PreparedRequest) -> None:
        """Raise WriteRefused for a request that would change what it may not."""
        if self.allows_faults:
            return
        method, url = str(request.method), str(request.url)
        query = {name: values[0] for name, values in parse_qs(urlsplit(url).query, keep_blank_values=True).items()}
        for path in api_paths(session.address, url):
            if is_read(session.agent, method, path):
                continue
            if method in ("GET", "HEAD") and not _ALLOCATION.fullmatch(path):
                why = "is not a known read, and may change the cluster"
            else:
                why = self._objection(session, method, path, query, _decoded(request.body))
            if why:
                whole_path = path if path.startswith("/") else f"/v1/{path}"
                self.require_faults_allowed(f"{method} {whole_path} {why}")
            if path == "session/create":
                request.hooks["response"].append(self._remember_session)

    def _objection(self, session: AgentSession, method: str, path: str, query: dict[str, str], body: Any) -> str:
        if _HARMLESS.fullmatch(path):
            return ""
        scope = {name: query[name] for name in _SCOPE if name in query}
        fields = body if isinstance(body, dict) else {}
        if path.startswith("var/") and fields.get("Namespace"):  # for variables, Nomad prefers the body's
            scope["namespace"] = str(fields["Namespace"])

        def read(path: str, **params: str) -> Any:
            response = session.fetch("GET", f"/v1/{quote(path)}", params=scope | params, accept=(_NOT_FOUND,))
            return None if response.status_code == _NOT_FOUND else session.decode(response)

        if scope.get("region", self.region) != self.region:
            return f"is for the region {scope['region']}"
        if session.agent == "nomad" and (namespace := _NAMESPACE.fullmatch(path)):
            return self._namespace_objection(method, namespace[1], fields)
        is_content = session.agent == "nomad" and path.startswith(("job/", "var/"))
        if method == "DELETE" and is_content and self._owns_namespace(scope.get("namespace", "default")):
            return ""
        if _KEY.fullmatch(path):
            return self._key_objection(path, scope, "recurse" in query, read)
        if path == "txn":
            return self._transaction_objection(body, scope, read)
        if path.startswith("session/"):
            return self._session_objection(path)
        if (named := _JOB.fullmatch(path)) or path == "jobs":
            submits = method != "DELETE" and not (named and named[2])  # the others ignore a job in the body
            job = (fields.get("Job") or {}) if submits else {}
            if submits and not job:  # Nomad would also accept another spelling of the key
                return "has no Job in its body"
            if submits and fields.get("Region") not in (None, "", self.region):  # Nomad prefers it to the query's
                return f"is for the region {fields['Region']}"
            job_id = str(job.get("ID") or (named[1] if named else ""))
            return self._job_objection(scope.get("namespace", "default"), job_id, job)
        for kind, pattern in (("allocation", _ALLOCATION), ("deployment", _DEPLOYMENT)):
            if (match := pattern.fullmatch(path)) and (part := read(f"{kind}/{match[1]}")):
                return self._job_objection(part["Namespace"], part["JobID"], {})
        return _ANY_CHANGE

    def _job_objection(self, namespace: str, job_id: str, submitted: Mapping[str, Any]) -> str:
        if submitted.get("Multiregion"):
            return "is for several regions"
        own = self._named if submitted else self._named | self._submitted
        if job_id.startswith(JOB_PREFIX) or {(namespace, job_id), (namespace, job_id.rpartition("/")[0])} & own:
            return ""
        if namespace != self._source.connection.namespace and not self._owns_namespace(namespace):
            return f"is for the namespace {namespace}"
        if not submitted:
            foreign = not job_id or self.is_foreign(namespace, job_id)
            return f"would change the job {job_id!r}, which nomad_testkit did not submit" if foreign else ""
        if not (why := self.harm(namespace, {**submitted, "ID": job_id})):
            self._submitted.add((namespace, job_id))
        return why

    def _namespace_objection(self, method: str, name: str, submitted: Mapping[str, Any]) -> str:
        if self._owns_namespace(name):
            keeps_mark = method == "DELETE" or _mark_of(submitted) == self._namespaces[name]
            return "" if keeps_mark else "would remove the mark by which nomad_testkit knows its namespace"
        if method == "DELETE" or self._stored_namespace(name) is not None:
            return f"would change the namespace {name!r}, which this process did not create"
        if not (name.startswith(JOB_PREFIX) and submitted.get("Name") == name and (mark := _mark_of(submitted))):
            return "would create a namespace that stays, unlike one of Cluster.namespace"
        self._namespaces[name] = mark
        return ""

    def _owns_namespace(self, name: str) -> bool:
        """Return whether Nomad has the namespace that this process created, and not a later one with its name."""
        return name in self._namespaces and _mark_of(self._stored_namespace(name) or {}) == self._namespaces[name]

    def _stored_namespace(self, name: str) -> Mapping[str, Any] | None:
        try:
            return dict(self._source.nomad.get(f"/v1/namespace/{quote(name)}"))
        except AgentApiError as error:
            if error.status != _NOT_FOUND:
                raise
            return None

    def _key_objection(self, path: str, scope: Mapping[str, str], recurse: bool, read: Callable[..., Any]) -> str:
        if path.partition("/")[2].startswith(KEY_PREFIX):
            return ""
        place = (path, *scope.values())
        if recurse:
            present = [(f"kv/{name}", *scope.values()) for name in read(path, keys="") or ()]
        else:
            present = [place] if place in self._created or read(path) is not None else []
        if not self._created.issuperset(present):
            return f"would change data that this process did not create, outside of {KEY_PREFIX}"
        self._created.add(place)
        return ""

    def _transaction_objection(self, operations: Any, scope: Mapping[str, str], read: Callable[..., Any]) -> str:
        try:
            steps = [(kind, step["Verb"], step.get("Key")) for row in operations for kind, step in row.items()]
        except TypeError, LookupError, AttributeError:
            return _ANY_CHANGE
        writes = (step for step in steps if not str(step[1]).startswith(("get", "check")))
        objections = (
            self._key_objection(f"kv/{key or ''}", scope, verb == "delete-tree", read) if kind == "KV" else _ANY_CHANGE
            for kind, verb, key in writes
        )
        return next(filter(None, objections), "")

    def _session_objection(self, path: str) -> str:
        is_own = path == "session/create" or path.rpartition("/")[2] in self._sessions
        return "" if is_own else "would end a session that this process did not create"

    def _remember_session(self, response: requests.Response, **_: Any) -> None:
        created = _decoded(response.content)
        if isinstance(created, dict) and "ID" in created:
            self._sessions.add(created["ID"])

    # -- Sharing

    def is_foreign(self, namespace: str, job_id: str) -> bool:
        """Return whether a job exists that nomad_testkit did not submit."""
        return _is_foreign(self._source.nomad.in_namespace(namespace).find_job(job_id))

    def harm(self, namespace: str, job: Mapping[str, Any]) -> str:
        """Describe what the submission of a job as it is would do to those of others; empty if nothing."""
        nomad = self._source.nomad.in_namespace(namespace)
        earlier = nomad.find_job(job["ID"])
        if _is_foreign(earlier) and (namespace, job["ID"]) not in self._submitted:
            return f"would replace the job {job['ID']!r}, which nomad_testkit did not submit"
        if joined := joined_service(
            nomad,
            {**job, "Namespace": namespace},
            earlier,
            registered=lambda provider: self._registered(provider, namespace),
            is_foreign=lambda other: _is_foreign(other) and (other["Namespace"], other["ID"]) not in self._submitted,
        ):
            return joined
        preempted = (nomad.plan(job, diff=True).get("Annotations") or {}).get("PreemptedAllocs") or ()
        if victims := sorted({f"{allocation['Namespace']}/{allocation['JobID']}" for allocation in preempted}):
            return f"would preempt allocations of {', '.join(victims)}"
        return ""

    def consent(self, namespace: str, job_id: str) -> None:
        """Allow writes to a job that the user has named, and to its children."""
        self._named.add((namespace, job_id))

    def services(self, provider: str, namespace: str) -> set[str] | None:
        """Return the services that ``consul`` or ``nomad`` has registered; None if not all of them can be seen."""
        try:
            return self._registered(provider, namespace)
        except LookupError, AgentApiError:
            return None

    def _registered(self, provider: str, namespace: str) -> set[str]:
        if provider == "nomad":
            listed = self._source.nomad.get("/v1/services", namespace=namespace)
            return {service["ServiceName"] for row in listed for service in row["Services"]}
        if (consul := self._source.consul) is None:
            raise LookupError("the connection has no Consul (set CONSUL_HTTP_ADDR, and connect again)")
        names = set(self._source.consul_at(consul.address, complete=True).services())
        # Consul does not tell an anonymous caller that it has hidden services; its own is always there.
        if "consul" not in names:
            raise LookupError('Consul hides services (set a CONSUL_HTTP_TOKEN that may read service_prefix "")')
        return names


def _is_foreign(job: Mapping[str, Any] | None) -> bool:
    return job is not None and not job["ID"].startswith(JOB_PREFIX) and SUBMITTED not in (job.get("Meta") or {})


def _mark_of(namespace: Mapping[str, Any]) -> str | None:
    return submission_of(namespace) if isinstance(namespace.get("Meta"), dict) else None


def _decoded(body: Any) -> Any:
    try:
        return json.loads(body)
    except TypeError, ValueError:
        return None
