"""Divide jobs into batches that fit this machine, whose memory and disk all embedded hosts share."""

import logging
import math
import os
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from nomad_testkit.scenarios.jobs.machine_room import MachineRoom, machine_room, remove_images
from nomad_testkit.scenarios.jobs.selection import with_needed
from nomad_testkit.scenarios.jobs.sources import JobFile
from nomad_testkit.targets.embedded.registry import job_images, unpacked_size
lazy from nomad_testkit.cluster.cluster import Cluster

logger = logging.getLogger("nomad_testkit.jobs")  # which is shown as progress

Json = Mapping[str, Any]

_DEFAULT_MIB = 300
"""Nomad's memory for a task."""
_HELPERS_MIB = 40
"""The processes that Nomad and Docker run beside each task."""
_ON_DISK = 1.25
"""The factor from an image's files to its space: files fill whole blocks, and Docker first stores the download."""
_PULLED_PER_PROCESSOR = 2 * 2**30
"""Bytes of images that clients unpack well within a job's time to start. They unpack all at once, so none is early."""


@dataclass(frozen=True, slots=True)
class _Footprint:
    """What one job takes of this machine, in bytes."""

    memory: int
    allocations: int
    images: frozenset[str]
    size: int
    """Of its images, on one client."""


def batches(cluster: Cluster, jobs: Sequence[JobFile]) -> Iterator[list[JobFile]]:
    """Yield each job in one batch, which fits this machine together with the jobs that it needs.

    Stop a batch's jobs before taking the next: the room is measured anew, and their images are removed if the disk
    needs that. A job that is too large even alone still gets a batch, since few use all that they reserve.
    Raises HostError and Ec2Error.
    """
    if len(jobs) < 2 or not cluster.has("embedded"):
        yield list(jobs)
        return
    packer, pending = _Packer(cluster, jobs), list(jobs)
    while pending:
        room = machine_room(cluster, for_images=packer.has_images)
        if packer.is_short_of_space(pending, room):
            remove_images(cluster)
            room = machine_room(cluster, for_images=True)
        batch = packer.first_batch(pending, room)
        pending = [job for job in pending if job not in batch]
        if len(batch) < len(jobs):
            logger.info("jobs: a batch of %d, and %d more after it; %s", len(batch), len(pending), _described(room))
        yield batch


class _Packer:
    """Fills a room with jobs, in their order."""

    def __init__(self, cluster: Cluster, jobs: Sequence[JobFile]) -> None:
        self._jobs, self._clients = jobs, len(cluster.nomad_clients)
        self._footprints = {job.path: _footprint(cluster, job) for job in jobs}
        self._needed: dict[str, list[JobFile]] = {}
        self._most_pulled = _PULLED_PER_PROCESSOR * (os.process_cpu_count() or 1)
        self.has_images = any(footprint.size for footprint in self._footprints.values())

    def first_batch(self, pending: Sequence[JobFile], room: MachineRoom) -> list[JobFile]:
        """List the jobs that run next: at least one."""
        if self._fit(self._jobs, pending, room):
            return list(pending)
        running: dict[str, JobFile] = {}
        for job in pending:
            more = running | {other.path: other for other in self._with_needed(job)}
            if not running or self._fit(list(more.values()), pending, room):
                running = more
        return [job for job in pending if job.path in running]

    def is_short_of_space(self, pending: Sequence[JobFile], room: MachineRoom) -> bool:
        """Return whether the next batch would gain from the removal of earlier images."""
        if not self.has_images or self._fit(self._jobs, pending, room):
            return False
        batch = self.first_batch(pending, replace(room, images=math.inf))
        return room.are_images_in_memory or self._image_bytes(with_needed(batch, self._jobs)) > room.images

    def _with_needed(self, job: JobFile) -> list[JobFile]:
        if job.path not in self._needed:
            self._needed[job.path] = with_needed([job], self._jobs)
        return self._needed[job.path]

    def _fit(self, jobs: Sequence[JobFile], pending: Sequence[JobFile], room: MachineRoom) -> bool:
        images, memory = self._image_bytes(jobs), sum(self._footprints[job.path].memory for job in jobs)
        if room.are_images_in_memory:
            memory += images
        paths = {job.path for job in pending}
        pulled = self._image_bytes([job for job in jobs if job.path in paths])
        return memory <= room.memory and images <= room.images and pulled <= self._most_pulled

    def _image_bytes(self, jobs: Sequence[JobFile]) -> int:
        """Each client that gets an allocation has a copy, which jobs with the same images share."""
        allocations: Counter[tuple[frozenset[str], int]] = Counter()
        for footprint in (self._footprints[job.path] for job in jobs):
            allocations[footprint.images, footprint.size] += footprint.allocations
        return sum(size * min(count, self._clients) for (_, size), count in allocations.items())


def _footprint(cluster: Cluster, job: JobFile) -> _Footprint:
    """In a review, one version of a job takes the place of the other, but the images of both stay."""
    versions = [_of_version(cluster, version.spec) for version in job.versions if version.spec and not version.obstacle]
    sizes = {version.images: version.size for version in versions}
    return _Footprint(
        memory=max((version.memory for version in versions), default=0),
        allocations=max((version.allocations for version in versions), default=0),
        images=frozenset().union(*sizes),
        size=sum(sizes.values()),
    )


def _of_version(cluster: Cluster, spec: Json) -> _Footprint:
    memory = allocations = 0
    for group in spec.get("TaskGroups") or ():
        count = len(cluster.nomad_clients) if spec.get("Type") in ("system", "sysbatch") else group.get("Count", 1)
        allocations += count
        memory += count * sum(map(_memory_of, group.get("Tasks") or ()))
    size = round(_ON_DISK * unpacked_size(cluster.target, spec))
    return _Footprint(memory, allocations, frozenset(map(str, job_images(spec))), size)


def _memory_of(task: Json) -> int:
    reserved: int = (task.get("Resources") or {}).get("MemoryMB") or _DEFAULT_MIB
    return (reserved + _HELPERS_MIB) * 2**20


def _described(room: MachineRoom) -> str:
    text = f"this machine has {max(0, room.memory) / 2**30:.1f} GiB of memory left"
    if room.are_images_in_memory:
        return f"{text}, which also holds the images"
    if room.images < math.inf:
        return f"{text}, and {room.images / 2**30:.1f} GiB for images"
    return text
