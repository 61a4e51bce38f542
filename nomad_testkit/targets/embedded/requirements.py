"""What the embedded EC2 needs of this machine: programs, memory, disk, kernel, and images in the cache."""

import os
import platform
import tempfile
from pathlib import Path

from nomad_testkit import programs
from nomad_testkit.downloads import agents, base_image, prepare
from nomad_testkit.downloads.agents.sources import cached_agent, wanted
from nomad_testkit.downloads.cache import Cache
from nomad_testkit.ec2 import handle
from nomad_testkit.ec2.machines.isolation import TRUST_REMEDY, missing_isolation
from nomad_testkit.ec2.registry import skopeo
from nomad_testkit.errors import LATER, MISSING, Requirement
from nomad_testkit.files.disk_space import free_bytes, nearest_existing
from nomad_testkit.runs.run import state_path
from nomad_testkit.targets.embedded import capacity, diagnosis, image_builder
lazy from nomad_testkit.events import Progress
lazy from nomad_testkit.settings import Settings
lazy from nomad_testkit.targets.base import Capacity

_FEW_HOSTS = 9
"""The bundled example has three servers and six clients."""


def requirements(settings: Settings, progress: Progress) -> list[Requirement]:
    """Check every requirement of the embedded EC2."""
    names = [*programs.NEEDED, *(programs.NEEDED_WITH_GO if programs.find("go") else ())]
    needs = [*map(programs.requirement, names), *handle.preflight()]
    if not programs.missing_machine():
        where = f"{platform.system()} {platform.machine()}, Python {platform.python_version()}, root"
        needs.insert(0, Requirement.met("machine", where))
    if not handle.preflight():
        needs.append(Requirement.met(handle.KEPT_AWAY, "only root, the user behind sudo and nomad_users reach them"))
    optional = [_on_demand("haproxy", "load balancers")]
    optional += [_on_demand(name, "container images") for name in skopeo.PROGRAMS]
    return [*dict.fromkeys(needs), *optional, *_limits(), *_prepared(settings, progress)]


def _on_demand(name: str, purpose: str) -> Requirement:
    """Look for a program that only one feature needs, so a machine without it is ready."""
    what = f"{name} ({purpose})"
    if place := programs.find(name):
        return Requirement.met(what, place, optional=True)
    remedy = "installed at first use, or by --fix --optional"
    return Requirement(what, remedy, LATER, package=programs.PACKAGES[name], optional=True)


def _limits() -> list[Requirement]:
    """Check memory, disk and kernel: how many hosts fit, and how well they are isolated."""
    limits = {"memory": capacity.memory(), "fs.inotify.max_user_instances": capacity.inotify()}
    return [
        *(hosts_that_fit(what, limit) for what, limit in limits.items()),
        isolation(Cache().root),
        *(free_space(path, capacity.IMAGES_FREE) for path in (Cache().root, state_path(), Path(tempfile.gettempdir()))),
    ]


def hosts_that_fit(what: str, limit: Capacity | None) -> Requirement:
    """Say for how many more hosts a limit of this machine leaves room."""
    if limit is None:
        return Requirement(what, "mount /proc", where="cannot be read", optional=True)
    where = f"enough for about {limit.hosts} more hosts: {limit.limit}"
    if limit.hosts >= _FEW_HOSTS:
        return Requirement.met(what, where)
    return Requirement(what, limit.remedy, where=where)


def isolation(folder: Path) -> Requirement:
    """Say whether each host gets its own user ids, so that its root is nobody on this machine."""
    what = "user ids of their own for hosts"
    if os.geteuid() != 0:
        return Requirement(what, "run as root", LATER, "only root can check this", optional=True)
    lacking = missing_isolation(nearest_existing(folder))
    if not lacking:
        return Requirement.met(what, "root on a host is nobody on this machine")
    where = f"{lacking}, so root on a host is root on this machine, and can take it over"
    return Requirement(what, TRUST_REMEDY, where=where, optional=True)


def free_space(path: Path, least: int) -> Requirement:
    """Say how much space is free on the disk of a folder that may not exist yet."""
    what = f"free space in {path}"
    try:
        free = free_bytes(path)
    except OSError as error:
        return Requirement(what, "name another folder", where=str(error.strerror))
    where = f"{free / 2**30:.1f} GiB"
    if free >= least:
        return Requirement.met(what, where)
    return Requirement(what, f"free {least / 2**30:.0f} GiB there, or name a folder on another disk", where=where)


def _prepared(settings: Settings, progress: Progress) -> list[Requirement]:
    """Check the cache for what is slow to download or build."""
    cache = Cache()
    needs = [diagnosis.cache_folder(cache.root), *_agents(settings, cache)]
    base = cache.find("base-image", base_image.image_key())
    if base is not None:
        needs.append(Requirement.met("base image", str(base)))
    elif lacking := base_image.preflight():
        needs.append(Requirement("base image", "; ".join(map(str, lacking))))
    if any(need.state == MISSING for need in needs):
        return needs
    remedy, image_name = "made at first use, or by --fix", "image with Consul and Nomad"

    def make() -> Requirement:
        prepare.make_missing(settings, cache=cache, progress=progress)
        programs = agents.get_agents(settings, cache=cache, progress=progress)
        below = image_builder.base(cache, progress)
        with diagnosis.cgroups_blamed():
            built = image_builder.agents_image(cache, below, programs, region=settings.region, progress=progress)
        return Requirement.met(image_name, str(built.layers[0].parent))

    if left := prepare.work_left(settings, cache=cache):
        later = [Requirement(work.what, remedy, LATER, prepare.duration(work.seconds), make=make) for work in left]
        return [*needs, *later]
    below = image_builder.base(cache, progress)
    key = image_builder.image_key(below, agents.get_agents(settings, cache=cache, progress=progress))
    image = cache.find(image_builder.KIND, key)
    needs.append(
        Requirement.met(image_name, str(image))
        if image
        else Requirement(image_name, remedy, LATER, prepare.duration(image_builder.SECONDS), make=make, prove=make)
    )
    return needs


def _agents(settings: Settings, cache: Cache) -> list[Requirement]:
    """List the agents that are there, and those that cannot be had."""
    needs = []
    for name, version, binary in wanted(settings):
        what = f"{name} {version}" if version else name
        if missing := agents.preflight(name, version, binary=binary, cache=cache):
            needs.append(Requirement(what, "; ".join(need.remedy for need in missing)))
        elif binary:
            needs.append(Requirement.met(what, str(binary)))
        elif version and (cached := cached_agent(name, version, cache=cache)):
            needs.append(Requirement.met(what, str(cached.path)))
    return needs
