"""Put a marker into each volume and sticky disk of a job before a change, and look for it afterwards."""

import re
import secrets
import shlex
from collections.abc import Iterator, Mapping, Sequence, Set
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cache
from pathlib import PurePosixPath
from typing import Any

from nomad_testkit.checks.allocations import ParsedAllocation
from nomad_testkit.cluster.matching import host_of
from nomad_testkit.errors import AgentApiError, HostError
from nomad_testkit.jobs.copies import writable_mounts
from nomad_testkit.runs.tags import RUN_TAG
from nomad_testkit.targets.aws.errors import AWS_ERRORS
from nomad_testkit.targets.base import as_target, find_instances
lazy from nomad_testkit.cluster.cluster import Cluster
lazy from nomad_testkit.cluster.host import Host
lazy from nomad_testkit.jobs.job import Job

Json = Mapping[str, Any]

_LOCAL = ("ext2/ext3", "xfs", "btrfs", "zfs", "f2fs", "overlayfs", "tmpfs")
"""The file systems that no other machine has, as stat(1) names them. Production may use any other."""
_OF_THE_SYSTEM = re.compile(r"/(var)?$|/(bin|boot|dev|etc|lib\w*|proc|run|sbin|sys|tmp|usr|var/(log|run|tmp))(/|$)")
"""Host paths that a container mounts to look at its host, and not to keep data."""
_DISK = "its ephemeral disk"


@dataclass(frozen=True, slots=True)
class Store:
    """A directory in which an allocation keeps data."""

    alloc: ParsedAllocation
    name: str
    """Such as ``the host volume db``."""
    host: Host
    path: str
    asks_for_migration: bool = False


@dataclass
class Findings:
    """What has become of a job's data."""

    failures: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class Lost:
    """A store that no longer has its marker."""

    store: Store
    could_migrate: bool
    """Whether Nomad has had a chance to move it."""
    error: str = ""
    """What the new client has logged about that."""


def judge_data(marked: Sequence[Store], found: Set[str], lost: Sequence[Lost], error: str = "") -> Findings:
    """Judge a job's data by the stores that were marked, and the names of those that it still has.

    `error` is why none could be looked at.
    """
    findings = Findings()
    for one in lost:
        store = one.store
        text = f"{store.alloc.name} on {store.alloc.node} has lost the data in {store.name}"
        if store.asks_for_migration and one.could_migrate:
            logged = f"; its client logs: {one.error}" if one.error else ""
            findings.failures.append(f"{text}, although it asks for migrate{logged}")
        else:
            findings.warnings.append(f"{text}{_remedy(store)}")
    for name in sorted({store.name for store in marked} - found):
        text = f"whether it has kept the data in {name} is unknown: {error}".removesuffix(": ")
        if any(store.name == name and store.asks_for_migration for store in marked):  # its loss would fail the job
            findings.failures.append(text)
        else:
            findings.warnings.append(text)
    kept = sorted(found - {one.store.name for one in lost})
    if kept:
        findings.notes.append(f"it kept the data in {' and '.join(kept)}")
    return findings


class Markers:
    """The markers of one change. Only a cluster that the run has deployed gets any."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._name = f".nomad-testkit-{secrets.token_hex(4)}"
        self._marked: dict[tuple[str, str], list[Store]] = {}
        """By the namespace and id of a job."""
        self._files: set[tuple[Host, str]] = set()
        self._owns_disks = cache(self._look_at_disks)
        self._allocations_directory = cache(_allocations_directory)

    def put(self, key: tuple[str, str], job: Job) -> list[str]:
        """Mark the data of a job, or of its run. Return a note on each store that is not marked."""
        unmarked = dict.fromkeys(_foreign_volumes(job.spec), "it may be shared with other clusters")
        if not self._cluster.has("dedicated", "shell"):
            unmarked |= dict.fromkeys(_store_names(job.spec), "nothing is written on a connected cluster")
        else:
            try:
                for store in self._stores(job):
                    if why := self._put(store):
                        unmarked[store.name] = why
                    else:
                        self._marked.setdefault(key, []).append(store)
            except (AgentApiError, HostError, *AWS_ERRORS) as error:
                unmarked["its data"] = str(error)
        return [f"{name} is not checked for a loss: {why}" for name, why in unmarked.items()]

    def _put(self, store: Store) -> str:
        """Write one marker; return why that must not or cannot be done."""
        directory, file = shlex.quote(store.path), shlex.quote(self._file(store))
        looked = store.host.run(f"test -d {directory} && stat -f -c %T {directory}", sudo=True, check=False)
        if (kind := looked.stdout.strip()) not in _LOCAL:
            return f"it is on {kind}, which other clusters may share" if kind else "it is no directory"
        if not self._owns_disks(store.host):
            return f"{store.host.name} has a disk that is not this run's"
        self._files.add((store.host, self._file(store)))
        # With the directory's owner, or a task that changes the mode of all its files would fail.
        write = f"umask 022 && : > {file} && chown $(stat -L -c %u:%g {directory}) {file}"
        written = store.host.run(write, sudo=True, check=False)
        return written.stderr.strip() if written.status else ""

    def _file(self, store: Store) -> str:
        return f"{store.path}/{self._name}"

    def _look_at_disks(self, host: Host) -> bool:
        """Return whether all volumes of a host go with it or with the run; user data may attach any other."""
        if self._cluster.has("embedded"):
            return True
        ec2 = as_target(self._cluster.target).client("ec2")
        mappings = find_instances(ec2, ids=[host.instance_id])[host.instance_id].get("BlockDeviceMappings", ())
        lasting = [one["Ebs"]["VolumeId"] for one in mappings if not one["Ebs"].get("DeleteOnTermination")]
        volumes = ec2.describe_volumes(VolumeIds=lasting)["Volumes"] if lasting else ()
        return all({"Key": RUN_TAG, "Value": self._cluster.run_id} in volume.get("Tags", ()) for volume in volumes)

    def look(self, key: tuple[str, str], job: Job, *, were_drained: bool) -> Findings:
        """Look for a job's markers. Unless its hosts `were_drained`, Nomad had no chance to move a disk."""
        marked = self._marked.get(key, [])
        names, earlier = {store.name for store in marked}, {store.alloc.id for store in marked}
        if not marked:
            return Findings()
        try:
            stores = [store for store in self._stores(job) if store.name in names]
            unmarked = {store.name: store for store in stores if not self._has_marker(store)}
        except (AgentApiError, HostError) as error:
            return judge_data(marked, set(), [], str(error))
        lost = [
            Lost(store, were_drained or store.alloc.id in earlier, _migration_error(store))
            for store in unmarked.values()
        ]
        return judge_data(marked, {store.name for store in stores}, lost)

    def _has_marker(self, store: Store) -> bool:
        self._files.add((store.host, self._file(store)))
        return not store.host.run(shlex.join(["test", "-e", self._file(store)]), sudo=True, check=False).status

    def remove(self) -> None:
        """Remove the markers from the hosts that are left."""
        for host in self._cluster.hosts if self._files else ():
            if files := [file for its, file in self._files if its.instance_id == host.instance_id]:
                with suppress(HostError):
                    host.run(shlex.join(["rm", "-f", "--", *files]), sudo=True, check=False)

    def _stores(self, job: Job) -> Iterator[Store]:
        """Yield the stores of the allocations that run or have completed. Raises AgentApiError and HostError."""
        if not _store_names(job.spec):
            return
        groups = {group["Name"]: group for group in job.spec["TaskGroups"]}
        for alloc in map(ParsedAllocation.parse, job.allocations()):
            if not (alloc.running or alloc.complete) or alloc.group not in groups:
                continue
            node, group = job.nomad.node(alloc.node_id), groups[alloc.group]
            if (host := host_of(self._cluster, node)) is None:
                continue
            disk = group.get("EphemeralDisk") or {}
            if alloc.running and _is_sticky(group):
                path = f"{self._allocations_directory(host)}/{alloc.id}/alloc/data"
                # Each allocation of a system job belongs to its host, and has no successor to move to.
                yield Store(alloc, _DISK, host, path, bool(disk.get("Migrate")) and not job.everywhere)
            for source in _volumes(group, "host"):
                # With per_alloc, the allocation's index follows the name.
                volumes, index = node.get("HostVolumes") or {}, alloc.name[alloc.name.rfind("[") :]
                volume = volumes.get(source + index) or volumes.get(source)
                if volume and not volume.get("ReadOnly"):
                    yield Store(alloc, f"the host volume {source}", host, volume["Path"])
            for source in _mounts(group):
                if path := _path_of_mount(host, source):
                    yield Store(alloc, f"the mount of {source}", host, path)


def _allocations_directory(host: Host) -> str:
    config = host.nomad.agent()["config"]
    return str(config["Client"].get("AllocDir") or PurePosixPath(config["DataDir"], "alloc"))


def _is_sticky(group: Json) -> bool:
    disk = group.get("EphemeralDisk") or {}
    return bool(disk.get("Sticky") or disk.get("Migrate"))


def _volumes(group: Json, kind: str) -> list[str]:
    volumes = (group.get("Volumes") or {}).values()
    return [one["Source"] for one in volumes if (one.get("Type") or "host") == kind and not one.get("ReadOnly")]


def _foreign_volumes(spec: Json) -> list[str]:
    return [f"the CSI volume {source}" for group in spec["TaskGroups"] for source in _volumes(group, "csi")]


def _mounts(group: Json) -> list[str]:
    """List the host paths and named volumes in which a group's containers keep data."""
    sources = [source for task in group["Tasks"] for source in writable_mounts(task.get("Config") or {})]
    return [source for source in dict.fromkeys(sources) if not _OF_THE_SYSTEM.match(source)]


def _path_of_mount(host: Host, source: str) -> str:
    """Return the directory of a host path or a named volume; empty for a file, or if only Nomad knows it."""
    if source.startswith("/"):
        return "" if host.run(shlex.join(["test", "-d", source]), sudo=True, check=False).status else source
    inspect = ["docker", "volume", "inspect", "--format", "{{.Mountpoint}}", "--", source]
    return host.run(shlex.join(inspect), sudo=True, check=False).stdout.strip()


def _store_names(spec: Json) -> list[str]:
    names = []
    for group in spec["TaskGroups"]:
        if _is_sticky(group):
            names.append(_DISK)
        names += [f"the host volume {source}" for source in _volumes(group, "host")]
        names += [f"the mount of {source}" for source in _mounts(group)]
    return names


def _remedy(store: Store) -> str:
    if store.name != _DISK:
        return ", which stays on its host; keep it on a volume that the next host attaches"
    if store.asks_for_migration:
        return ", since no drain has moved it"
    return "; only a service with migrate = true takes it to another host"


def _migration_error(store: Store) -> str:
    """Return what the new client has logged about a migration: no event of the allocation has it."""
    if not store.asks_for_migration:
        return ""
    with suppress(HostError):
        log = store.host.journal(store.host.unit_of("nomad"), lines=2000)
        errors = re.findall(rf"(?:\[WARN\]|\[ERROR\]).*migrat.*alloc_id={store.alloc.id}.*?error=(.*)", log)
        return str(errors[-1]) if errors else ""
    return ""
