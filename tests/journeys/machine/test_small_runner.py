"""Nights of a repository with only jobs, whose images and tasks do not fit the machine's memory or disk at once."""

import os
import re
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from support.fakes.upstream_registry import Upstream, upstream_registry
from support.labs.container_images import busybox_archive

from nomad_testkit import Deadline, Example
from nomad_testkit.downloads.cache import ENVIRONMENT_VARIABLE, Cache
from nomad_testkit.ec2.machines.cgroups import CgroupTree, entering, used_memory
from nomad_testkit.ec2.machines.storage_disks import SPARE
from nomad_testkit.programs import run
from nomad_testkit.settings import Settings
from nomad_testkit.targets.embedded.target import EmbeddedTarget

MIB, GIB = 2**20, 2**30
JOB = """job "{name}" {{
  group "main" {{
    task "main" {{
      driver = "docker"
      config {{
        image = "registry.example.com/team/{name}:1"
        args  = ["sh", "-ec", "cat /data > /dev/null; dd if=/dev/zero bs={used}M count=1 | sleep 999999"]
      }}
      resources {{
        cpu    = 50
        memory = {reserved}
      }}
    }}
  }}
}}
"""
"""It reads all of its image, and then holds some memory."""
ROW = re.compile(r"(?m)^nomad_testkit:   (\S+) +(works|fails|not judged) +(.*)")
REMOVAL = "jobs: removing the images"
WITHOUT_SYSTEMD = "[ ! -d /run/systemd ] || mount -t tmpfs tmpfs /run/systemd"
"""With it, the hosts would get a scope outside the limited cgroup."""
SMALL_DISK = """
truncate --size 8G {folder}/disk && mkfs.ext4 -q -m 0 {folder}/disk && mkdir {folder}/cache
mount -o loop,discard {folder}/disk {folder}/cache
cd {cache} && cp -a agents base-image nomad-consul-image docker-image {folder}/cache && cd - > /dev/null
fallocate --length $(($(stat -f -c '%a * %S' {folder}/cache) - {free})) {folder}/cache/others
export {variable}={folder}/cache
"""


@dataclass(frozen=True)
class Night:
    """What a night has shown."""

    status: int
    log: str
    peak: int
    """Bytes of memory that could not be reclaimed."""

    @property
    def states(self) -> dict[str, str]:
        return {name: state for name, state, _ in ROW.findall(self.log)}


@pytest.fixture
def folder() -> Iterator[Path]:
    with EmbeddedTarget.open(Settings(), progress=print) as target:  # else the night would include the build
        target.own_image_for(Example.load("nomad-consul-docker-cluster"))
    # Not in /tmp, which is in memory on newer Debian machines.
    with TemporaryDirectory(prefix="small-runner-", dir="/var/tmp") as name:
        yield Path(name)


@pytest.fixture
def upstream(folder: Path) -> Iterator[Upstream]:
    with upstream_registry(folder) as registry:
        yield registry


def write_repository(folder: Path, upstream: Upstream, images: Mapping[str, int], *, used: int) -> None:
    """Write a job for each image, which has so many MiB of zeros. Each job uses `used` MiB of memory."""
    jobs = folder / "repository/jobs"
    jobs.mkdir(parents=True)
    for name, mib in images.items():
        (data := folder / "data").write_text(name)
        os.truncate(data, mib * MIB)
        archive = busybox_archive(folder, f"{name}:1", files={"data": data})
        upstream.push(archive, f"team/{name}:1")
        archive.unlink()
        (jobs / f"{name}.nomad.hcl").write_text(JOB.format(name=name, used=used, reserved=used + 32))
    commit = ("git", "-c", "user.name=you", "-c", "user.email=you@example.com", "commit", "--message", "Add jobs")
    for command in (("git", "init"), (sys.executable, "-m", "nomad_testkit", "init"), ("git", "add", "."), commit):
        run(*command, cwd=jobs.parent)


def night(folder: Path, upstream: Upstream, *, memory: int, preparation: Sequence[str] = ()) -> Night:
    """Run a night under a limit of `memory` bytes, after some shell commands in its mount namespace."""
    script = "\n".join([WITHOUT_SYSTEMD, *preparation, 'exec "$@"'])
    command = ["unshare", "--mount", "sh", "-ec", script, "sh", sys.executable, "-m", "nomad_testkit", "nightly"]
    environment = os.environ | upstream.variables | {"NOMAD_TESTKIT_STATE": str(folder / "state")}
    cgroups = CgroupTree(f"small-runner-{os.getpid()}")
    cgroups.create()
    try:
        entries = cgroups.add("night")
        cgroups.limit_memory("night", memory)
        (limited,) = (entry.parent for entry in entries if used_memory(entry.parent) is not None)
        peak, began = 0, time.monotonic()
        with subprocess.Popen(
            [*entering(entries), *command, "--culprit-time", "0"], cwd=folder / "repository", env=environment
        ) as process:
            while process.poll() is None:
                peak = max(peak, used_memory(limited) or 0)
                with suppress(subprocess.TimeoutExpired):
                    process.wait(0.2)
    finally:
        cgroups.destroy(Deadline.after(120))
    print(f"the night took {time.monotonic() - began:.0f} s, and {peak / GIB:.2f} GiB that could not be reclaimed")
    log = (folder / "repository/nomad-artifacts/pytest.log").read_text()
    print(log)
    return Night(process.returncode, log, peak)


def test_images_of_12_gib_and_tasks_of_9_gib_under_a_limit_of_8_gib(folder: Path, upstream: Upstream) -> None:
    images = {f"app{number:02}": 512 for number in range(24)}
    write_repository(folder, upstream, images, used=384)
    found = night(folder, upstream, memory=8 * GIB)
    assert found.states == dict.fromkeys(images, "works")
    assert found.status == 0
    assert GIB < found.peak < 8 * GIB
    assert "jobs: a batch of" in found.log
    assert REMOVAL not in found.log


def test_images_that_do_not_fit_the_disk_together_or_alone(folder: Path, upstream: Upstream) -> None:
    small = {f"app{number}": 100 for number in range(4)}
    write_repository(folder, upstream, {**small, "huge": 500}, used=1)
    disk = SMALL_DISK.format(folder=folder, cache=Cache().root, free=SPARE + 400 * MIB, variable=ENVIRONMENT_VARIABLE)
    found = night(folder, upstream, memory=8 * GIB, preparation=[disk])
    assert found.states == {**dict.fromkeys(small, "works"), "huge": "not judged"}
    assert f"the disk with {folder}/cache is full" in found.log
    assert REMOVAL in found.log
