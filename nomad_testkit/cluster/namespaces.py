"""A test's own Nomad namespace, which is deleted with all that is left in it."""

import re
import secrets
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any, Protocol
from urllib.parse import quote

from nomad_testkit.errors import AgentApiError, UsageError, WaitTimeout
from nomad_testkit.jobs.inputs import JobInputs, Source, as_source, variables_given
from nomad_testkit.jobs.job import STOP_WITHIN, Job
from nomad_testkit.jobs.owner import OWNER, Owner
from nomad_testkit.jobs.stopping import SUBMISSION
from nomad_testkit.wait import Deadline, Ok, Pending, pending_if_transient, wait_until
lazy from nomad_testkit.agents.clients.nomad import NomadClient
lazy from nomad_testkit.cluster.host import Host
lazy from nomad_testkit.cluster.lost_quorum import LostQuorum
lazy from nomad_testkit.jobs.postponed import PostponedStops

_NAME = re.compile(r"[A-Za-z0-9-]{1,100}")
"""Nomad allows 128 of these characters, and the prefix and the suffix need some."""
_DELETE_WITHIN = 60.0
"""Seconds for a lock on a variable to expire, and for the tasks of a job that the test has purged to exit."""
_FORBIDDEN, _NOT_FOUND, _CONFLICT = 403, 404, 409


class NamespaceCluster(Protocol):
    """What a namespace uses of a `Cluster`."""

    @property
    def nomad(self) -> NomadClient: ...
    @property
    def nomad_servers(self) -> Sequence[Host]: ...
    @property
    def is_connected(self) -> bool: ...
    def job(self, job_id: str, *, namespace: str | None = None) -> Job: ...


@contextmanager
def temporary_namespace(
    cluster: NamespaceCluster, name: str | None, postponed: PostponedStops, quorum: LostQuorum
) -> Iterator[str]:
    """Create a namespace for the duration of a block; see `Cluster.namespace`."""
    __tracebackhide__ = True
    if name is not None and not (isinstance(name, str) and _NAME.fullmatch(name)):
        raise UsageError(f"namespace({name!r}): expected a name of 1 to 100 letters, digits and hyphens")
    namespace = _Namespace(cluster, f"{cluster.nomad.job_prefix}{name or 'test'}-{secrets.token_hex(4)}", quorum)
    try:
        namespace.create()  # inside the try: a request that timed out may still have created it
        yield namespace.name
    except BaseException as error:
        # At a debugger's prompt, the block's jobs still run.
        is_failure = not isinstance(error, KeyboardInterrupt | SystemExit | GeneratorExit)
        if is_failure and postponed.postpone(namespace.delete, error):
            raise
        try:
            quorum.look()
            namespace.delete()
        except Exception as second:
            error.add_note(f"then the namespace {namespace.name} could not be deleted: {second}")
        raise
    namespace.delete()


def client_for(
    nomad: NomadClient,
    own: Collection[str],
    job: Source,
    var_files: Sequence[str | Path],
    variables: Mapping[str, Any] | None,
    keywords: Mapping[str, Any],
) -> NomadClient:
    """Return the client that submits a job. A connected cluster moves jobs to the namespace of their client.

    That is the connection's, unless the job specifies one of the test's `own`.
    """
    if nomad.sharing is None or not own:
        return nomad
    given = variables_given(as_source(job), variables, keywords, {})
    specified = JobInputs(as_source(job), var_files=var_files, variables=given).parsed(nomad).get("Namespace")
    return nomad.in_namespace(str(specified)) if specified in own else nomad


class _Namespace:
    def __init__(self, cluster: NamespaceCluster, name: str, quorum: LostQuorum) -> None:
        self._cluster, self.name, self._quorum = cluster, name, quorum
        self._path = f"/v1/namespace/{name}"
        self._may_exist = False
        self._create_index: int | None = None
        """Tells it from a later one with its name, even if the test has replaced its meta block."""

    def create(self) -> None:
        nomad = self._cluster.nomad
        meta = {OWNER: str(Owner.this()), SUBMISSION: secrets.token_hex(8)}
        self._may_exist = True
        try:
            nomad.put(self._path, {"Name": self.name, "Description": "Created by a test", "Meta": meta})
        except AgentApiError as error:
            self._may_exist = error.is_transient
            if error.status != _FORBIDDEN:
                raise
            message = f"{error.message.strip()}; only a management token may create a namespace"
            raise AgentApiError(error.agent, error.url, error.status, message) from error
        # Other regions than the authoritative one get it a moment later.
        self._create_index = wait_until(f"the namespace {self.name}", self._stored_index)

    def delete(self) -> None:
        if not self._may_exist:
            return
        if self._quorum.persists():
            raise WaitTimeout(f"the namespace {self.name} is left in the cluster, which has no leader")
        deadline = Deadline.after(STOP_WITHIN)
        if not wait_until(f"the owner of the namespace {self.name}", self._is_own, deadline=deadline):
            return
        wait_until(f"the end of the jobs in {self.name}", partial(self._purge_jobs, deadline), deadline=deadline)
        wait_until(f"the deletion of the namespace {self.name}", self._delete_rest, within=_DELETE_WITHIN, longest=2)
        # Here each namespace's client has its own connections, and an agent accepts only 100 from one address.
        if not self._cluster.is_connected:
            for server in self._cluster.nomad_servers:
                server.nomad.in_namespace(self.name).close()

    def _read(self) -> dict[str, Any] | None:
        try:
            return dict(self._cluster.nomad.get(self._path))
        except AgentApiError as error:
            if error.status != _NOT_FOUND:
                raise
            return None

    @pending_if_transient
    def _stored_index(self) -> Ok[int] | Pending:
        stored = self._read()
        return Ok(stored["CreateIndex"]) if stored else Pending("this region does not have it")

    @pending_if_transient
    def _is_own(self) -> Ok[bool]:
        """Return whether it exists, and is still the one that was created."""
        stored = self._read()
        return Ok(stored is not None and self._create_index in (None, stored["CreateIndex"]))

    @pending_if_transient
    def _purge_jobs(self, deadline: Deadline) -> Ok[None] | Pending:
        listed = self._cluster.nomad.get("/v1/jobs", namespace=self.name)
        for entry in listed:  # sorted by id, so a parent comes before its children, and takes them along
            try:
                job = self._cluster.job(entry["ID"], namespace=self.name)
            except UsageError:  # it is gone
                continue
            job.stop(within=deadline)
        return Pending(f"{len(listed)} were just purged") if listed else Ok(None)

    @pending_if_transient
    def _delete_rest(self) -> Ok[None] | Pending:
        """Delete the variables and the namespace. Nomad refuses with status 500 and its reason, such as a volume."""
        nomad = self._cluster.nomad
        for variable in nomad.get("/v1/vars", namespace=self.name):
            try:
                nomad.delete(f"/v1/var/{quote(variable['Path'])}", namespace=self.name)
            except AgentApiError as error:
                if error.status != _CONFLICT:
                    raise
                return Pending(f"the variable {variable['Path']} is locked")
        if self._read() is not None:  # an earlier try may have lost only its response
            nomad.delete(self._path)
        return Ok(None)
