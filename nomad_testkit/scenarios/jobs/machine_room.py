"""The memory and the disk that this machine has left for jobs on its embedded hosts."""

import logging
import math
import re
import shlex
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

from nomad_testkit.downloads.cache import ENVIRONMENT_VARIABLE, Cache
from nomad_testkit.ec2.machines.container_storage import STORAGE
from nomad_testkit.scenarios.jobs.outcome import NOT_JUDGED, WORKS, Outcome
from nomad_testkit.targets.embedded import capacity
from nomad_testkit.targets.embedded.registry import Registry
lazy from nomad_testkit.cluster.cluster import Cluster

logger = logging.getLogger("nomad_testkit.jobs")  # which is shown as progress

_SPARE_MEMORY = 512 * 2**20
"""Bytes for the agents' growth, for Docker's pulls, and for the pages of the programs that run."""
_LOOK = f"stat --file-system --format='%T %a %S' $(ls -d /{STORAGE} || echo /)"
_SECONDS = 600.0
"""Large images take long to remove."""
_NO_SPACE = re.compile(r"(Driver Failure|Failed to pull).*no space left on device", re.DOTALL)
NO_ROOM = "this machine has no room for its images"
"""Why such a job is not judged."""


@dataclass(frozen=True, slots=True)
class MachineRoom:
    """What is left, in bytes."""

    memory: float
    images: float = math.inf
    """For container images, on all clients together."""
    are_images_in_memory: bool = False
    """Whether they take from `memory` too."""


def machine_room(cluster: Cluster, *, for_images: bool) -> MachineRoom:
    """Measure the room; only with `for_images` are the clients asked. Raises HostError."""
    available = capacity.available_memory()
    memory = math.inf if available is None else available - _SPARE_MEMORY
    if not for_images:
        return MachineRoom(memory)
    # A host's storage offers no more than the machine's disk has left.
    disks = [answer.split() for answer in _on_clients(cluster, _LOOK)]
    images = min((int(blocks) * int(size) for _, blocks, size in disks), default=math.inf)
    return MachineRoom(memory, images, any(not kind.startswith("ext") for kind, _, _ in disks))


def remove_images(cluster: Cluster) -> None:
    """Remove the container images that the clients can pull again. Raises HostError and Ec2Error."""
    if names := Registry(cluster.target).images():
        logger.info("jobs: removing the images of earlier jobs from the clients, to make room")
        # A client may have no Docker, or only some of the images.
        _on_clients(cluster, f"docker image rm --force {shlex.join(names)} || true")


def _on_clients(cluster: Cluster, command: str) -> list[str]:
    with ThreadPoolExecutor(thread_name_prefix="nomad-testkit-jobs") as pool:
        return list(pool.map(lambda host: host.run(command, sudo=True, timeout=_SECONDS).stdout, cluster.nomad_clients))


def judge_disk(outcome: Outcome) -> Outcome | None:
    """Return the outcome of a job that has not started because the disk was full."""
    if outcome.state == WORKS or not _NO_SPACE.search(outcome.seen):
        return None
    remedy = f"free some space, or set {ENVIRONMENT_VARIABLE} to a directory on a larger disk"
    return Outcome(NOT_JUDGED, f"{NO_ROOM}: the disk with {Cache().root} is full; {remedy}", failures=(NO_ROOM,))
