"""Bring what a project's jobs need to the run's own cluster: their specifications, and the project's own script."""

import hashlib
import logging
import re
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from functools import cached_property, partial
from pathlib import Path
from typing import Any
from urllib.parse import quote

from nomad_testkit import substitutions
from nomad_testkit.agents.clients.session import in_path
from nomad_testkit.checks.retries import once_started
from nomad_testkit.cluster.matching import host_of
from nomad_testkit.cluster.scripts import environment_of, script_command, why_it_fails
from nomad_testkit.errors import AgentApiError, Cause, CheckFailed
from nomad_testkit.files.scratch import scratch_folder
from nomad_testkit.jobs.parsing import find_program
from nomad_testkit.jobs.search import files_among
from nomad_testkit.jobs.specifications import Specification, specifications
from nomad_testkit.redaction import is_secret_name, remember
from nomad_testkit.settings import Settings
lazy from nomad_testkit.cluster.cluster import Cluster
lazy from nomad_testkit.downloads.agents import sources
lazy from nomad_testkit.scenarios.jobs.sources import JobFile

logger = logging.getLogger(__name__)

SCRIPT_SECONDS = 600.0
_COMMAND_SECONDS = 120.0
_DONE = "nomad-testkit/done"
"""Begins the paths of the Nomad variables that record what must happen only once in a cluster."""
_ON_NODES = """
constraint {
  attribute = "${node.unique.id}"
  operator  = "set_contains_any"
  value     = "%s"
}
"""
_API_PATHS = {"namespace": "/v1/namespace/", "node pool": "/v1/node/pool/", "ACL policy": "/v1/acl/policy/"}


def has_happened(cluster: Cluster, what: str) -> bool:
    """Return whether `record` was called for this cluster, by any process. Raises AgentApiError."""
    return once_started(lambda: cluster.nomad.variable(_record_of(what))) is not None


def record(cluster: Cluster, what: str) -> None:
    """Record in the run's own cluster that something has happened. Raises AgentApiError."""
    once_started(lambda: cluster.nomad.put_variable(_record_of(what), {"what": what}))


def _record_of(what: str) -> str:
    return f"{_DONE}/{hashlib.sha256(what.encode()).hexdigest()[:16]}"


def run_pre_script(cluster: Cluster, script: Path) -> None:
    """Run a script once in a cluster's life, and again if it has changed. Raises CheckFailed and AgentApiError."""
    __tracebackhide__ = True
    if not cluster.has("dedicated"):
        substitutions.state(f"{script.name} did not run: nothing is written on a connected cluster", logger.warning)
        return
    # Several suites share a cluster, and commands such as `nomad var put` fail the second time.
    what = f"{script.name} with the checksum {hashlib.sha256(script.read_bytes()).hexdigest()[:16]} has run"
    if has_happened(cluster, what):
        logger.info("jobs: %s has run on this cluster already", script.name)
        return
    logger.info("jobs: running %s", script.name)
    with environment_of(cluster) as environment:
        if why := why_it_fails(script_command(script), environment, seconds=SCRIPT_SECONDS):
            raise CheckFailed(f"the jobs' pre-script {script} {why}").with_causes([Cause("pre-script", script.name)])
    record(cluster, what)


class Specifications:
    """The specifications among some jobs. What exists already is left alone, and `stack` removes the rest again."""

    def __init__(self, cluster: Cluster, jobs: Sequence[JobFile], stack: ExitStack) -> None:
        self._cluster, self._stack = cluster, stack
        self._jobs = [job for job in jobs if job.spec]
        self._volumes: dict[Specification, Mapping[str, Any]] = {}
        """The host volumes that were created, as Nomad lists them."""
        self.skipped_policies: list[str] = []
        """The names of the files whose ACL policies were not applied."""

    def apply(self, paths: Sequence[Path]) -> None:
        """Apply those among some job files, directories and globs; the verdict states each that is not applied."""
        found = specifications(files_among(paths))
        # A var file with a name and a description looks like a namespace.
        used = {one.namespace for one in found} | {(job.spec or {}).get("Namespace") for job in self._jobs}
        self._apply_all([one for one in found if one.kind != "namespace" or one.name in used])

    def _apply_all(self, found: Sequence[Specification]) -> None:
        if not found:
            return
        if not self._cluster.has("dedicated"):
            line = f"{len(found)} specifications among the jobs are not applied: this is a connected cluster"
            substitutions.state(line, logger.info)
            return
        with environment_of(self._cluster) as environment:
            for one in found:
                try:
                    why = self._apply(one, environment)
                except AgentApiError as error:
                    why = error.message.strip()
                if why:
                    substitutions.state(f"the {one.kind} in {one.file.name} is not applied: {why}", logger.warning)
                if why and one.kind == "ACL policy":
                    self.skipped_policies.append(one.file.name)

    def _apply(self, one: Specification, environment: Mapping[str, str]) -> str:
        """Apply one specification; return why that must not or cannot be done. Raises AgentApiError."""
        if one.kind == "CSI volume":
            return "it would create or attach storage outside of the run; the pre-script can do that"
        name = self._name(one)
        if one.kind == "ACL policy":
            if not self._cluster.nomad.agent()["config"]["ACL"]["Enabled"]:
                return ""  # every job may do everything
            if name == "anonymous":
                return "it would change what the cluster allows without a token"
        if one not in self._volumes and self._exists(one, name):
            return ""
        if one.kind != "namespace":
            provide_namespace(self._cluster, self._namespace(one), self._stack)
        remember(*(str(value) for key, value in one.items.items() if is_secret_name(key)))
        known = {volume["ID"] for volume in self._host_volumes(one)}
        command = [str(self._nomad), *self._arguments(one, name)]
        why = why_it_fails(command, environment, seconds=_COMMAND_SECONDS)
        delete = partial(_delete, self._cluster, f"the {one.kind} of {one.file.name}", namespace=one.namespace)
        for volume in self._host_volumes(one):  # one that is not ready in time exists too
            if volume["ID"] not in known:
                self._volumes[one] = volume
                # Nomad asks a volume's client to delete it, and waits in vain for one that is terminated.
                self._stack.callback(delete, f"/v1/volume/host/{volume['ID']}", force="true")
        if not why and one.kind != "host volume":
            self._stack.callback(delete, _api_path(one, name))
        return f"`nomad` {why}" if why else ""

    @cached_property
    def _nomad(self) -> Path:

        own = find_program(self._cluster.nomad)
        return own or sources.get_agent("nomad", Settings().nomad_version, progress=logger.info).path

    def _arguments(self, one: Specification, name: str) -> list[str]:
        file = str(one.file)
        is_json = one.file.read_text(encoding="utf-8-sig").lstrip().startswith("{")
        if one.kind == "variable":
            return ["var", "put", f"-in={'json' if is_json else 'hcl'}", "-out=none", f"@{file}"]
        if one.kind == "host volume":
            return ["volume", "create", file if is_json else str(self._on_running_hosts(one))]
        if one.kind == "ACL policy":
            owner = self._owner(one)
            attach = [f"-namespace={self._namespace(one)}", f"-job={owner['ID']}"] if owner else []
            return ["acl", "policy", "apply", *attach, name, file]
        return [*one.kind.split(), "apply", *(["-json"] if is_json else []), file]

    def _on_running_hosts(self, volume: Specification) -> Path:
        """Return a copy of a volume's file with one more constraint: Nomad would also choose a terminated client."""
        constraint = _ON_NODES % ",".join(sorted(self._running_nodes()))
        copy = self._stack.enter_context(scratch_folder()) / volume.file.name
        copy.write_text(volume.file.read_text(encoding="utf-8-sig") + constraint)
        return copy

    def _running_nodes(self) -> set[str]:
        nodes = [node for node in self._cluster.nomad.nodes() if node["Status"] == "ready"]
        return {node["ID"] for node in nodes if host_of(self._cluster, node)}

    def _owner(self, policy: Specification) -> Mapping[str, Any] | None:
        """Return the job that a policy is attached to: its namesake, or else the only job in its directory."""
        named = [job for job in self._jobs if policy.name == (job.spec or {})["ID"]]
        beside = [job for job in self._jobs if job.file.parent == policy.file.parent]
        candidates = [job for job in named if job in beside] or named or ([] if policy.name else beside)
        return candidates[0].spec if len(candidates) == 1 else None

    def _name(self, one: Specification) -> str:
        if one.kind != "ACL policy":
            return one.name
        owner = self._owner(one)
        name = f"{self._namespace(one)}-{owner['ID']}" if owner else one.name or one.file.parent.name
        return re.sub(r"[^A-Za-z0-9-]", "-", name)

    def _namespace(self, one: Specification) -> str:
        owner = self._owner(one) if one.kind == "ACL policy" else None
        return str(owner.get("Namespace") or "default") if owner else one.namespace

    def _exists(self, one: Specification, name: str) -> bool:
        if one.kind == "host volume":
            nodes = [self._cluster.nomad.node(node["ID"]) for node in self._cluster.nomad.nodes()]
            return any(name in (node.get("HostVolumes") or {}) for node in nodes if node["Status"] == "ready")
        try:
            self._cluster.nomad.get(_api_path(one, name), namespace=one.namespace)
        except AgentApiError as error:
            if error.status != 404:
                raise
            return False
        return True

    def _host_volumes(self, one: Specification) -> list[Mapping[str, Any]]:
        if one.kind != "host volume":
            return []
        listed = self._cluster.nomad.get("/v1/volumes", type="host", namespace=one.namespace) or ()
        return [volume for volume in listed if volume["Name"] == one.name]

    def binds_to_a_host(self, spec: Mapping[str, Any]) -> bool:
        """Return whether a job claims one of these host volumes, which no successor of its host will have."""
        created = {one.name.partition("[")[0] for one in self._volumes}
        volumes = [volume for group in spec["TaskGroups"] for volume in (group.get("Volumes") or {}).values()]
        return any(volume["Source"] in created for volume in volumes)

    def restore_volumes(self) -> None:
        """Create the host volumes again whose hosts are gone. Raises AgentApiError."""
        if self._volumes:
            nodes = self._running_nodes()
            self._apply_all([one for one, volume in self._volumes.items() if volume["NodeID"] not in nodes])


def _api_path(one: Specification, name: str) -> str:
    return f"/v1/var/{quote(name)}" if one.kind == "variable" else _API_PATHS[one.kind] + in_path(name)


def _delete(cluster: Cluster, what: str, path: str, **params: str) -> None:
    try:
        cluster.nomad.delete(path, **params)
    except AgentApiError as error:  # such as a namespace in which somebody has put a job or a variable meanwhile
        logger.warning("%s is left in the cluster: %s", what, error)


def provide_namespace(cluster: Cluster, name: str, stack: ExitStack) -> None:
    """Create a namespace unless it exists; `stack` then deletes it. Raises AgentApiError."""
    path = f"/v1/namespace/{in_path(name)}"
    if name != "default" and name not in {one["Name"] for one in cluster.nomad.get("/v1/namespaces")}:
        cluster.nomad.put(path, {"Name": name})
        stack.callback(_delete, cluster, f"the namespace {name}", path)
