"""Prove that this machine can run hosts and their tasks, which no list of packages can: boot one host, and run a task.

The task is confined as Nomad's exec driver does it: https://developer.hashicorp.com/nomad/docs/drivers/exec
"""

from __future__ import annotations

import hashlib
import platform
import time
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from nomad_testkit.downloads.prepare import duration
from nomad_testkit.ec2.machines import devices, syscalls
from nomad_testkit.ec2.machines.isolation import missing_isolation
from nomad_testkit.errors import BrokenError, PreflightError, Requirement, TestkitError
from nomad_testkit.files.formats import this_release
from nomad_testkit.files.scripts import script
from nomad_testkit.programs import run
from nomad_testkit.targets.embedded.single_host import single_host

if TYPE_CHECKING:
    from nomad_testkit.downloads.cache import Cache
    from nomad_testkit.ec2.machines.layers import LocalImage
    from nomad_testkit.events import Progress
    from nomad_testkit.ssh import SshConnection

_SECONDS = 10.0  # on an idle machine
_KIND = "machine"
_PRIVILEGED = "in a container, run it with --privileged and --cgroupns=private"


@dataclass(frozen=True, slots=True)
class _Step:
    what: str
    file: str
    remedy: str


_FOLDER = "/run/trial"
_MODULES = f"{_FOLDER}/nomad_testkit/ec2/machines"
_STEPS = (
    _Step(
        "cgroups with limits for tasks",
        "trial_cgroups.sh",
        f"mount the controllers cpu, cpuset, memory and pids at /sys/fs/cgroup, writable; {_PRIVILEGED}",
    ),
    _Step(
        "a filter for the devices of tasks",
        "trial_devices.sh",
        "let hosts have their own user ids, which need no such filter: Linux 6.3 or newer, and a cache folder "
        "(NOMAD_TESTKIT_CACHE) on ext4, XFS or Btrfs",
    ),
    _Step(
        "mounts of proc and sysfs in the namespaces of a task",
        "trial_mounts.sh",
        f"unmount what covers parts of /proc and /sys on this machine (findmnt /proc; findmnt /sys); {_PRIVILEGED}",
    ),
    _Step(
        "a task in a root folder of its own",
        "trial_root.sh",
        _PRIVILEGED,
    ),
)


def prove_once(cache: Cache, image: LocalImage, *, region: str, progress: Progress) -> None:
    """Do as `prove`, unless that has succeeded on this machine with the same kernel, systemd and mounts."""
    if cache.find(_KIND, _facts(image)) is None:
        prove(cache, image, region=region, progress=progress)


def prove(cache: Cache, image: LocalImage, *, region: str, progress: Progress) -> float:
    """Boot one host from an image, run one task on it, and return the seconds that this took.

    Raise PreflightError with what this machine cannot do, and the remedy.
    """
    progress(f"trying out this machine with one host and one task, {duration(_SECONDS)}")
    started = time.monotonic()
    try:
        with single_host(image, region=region) as host:
            missing = _first_failure(host.ssh)
    except TestkitError as error:
        missing = _why_no_host(error)
    if missing:
        raise PreflightError([missing])
    cache.get(_KIND, _facts(image), lambda _: None)
    return time.monotonic() - started


def _facts(image: LocalImage) -> dict[str, str]:
    """Return all that decides whether hosts and tasks can run here."""
    mounts = sorted(" ".join(mount) for mount in _mounts() if mount[0].startswith(("/proc", "/sys")))
    status = Path("/proc/self/status").read_text().splitlines()
    rights = [line for line in status if line.startswith(("Cap", "NoNewPrivs", "Seccomp"))]
    return {
        "kernel": f"{platform.release()} {platform.version()}",
        "systemd": run("systemd-nspawn", "--version").partition("\n")[0],
        "surroundings": hashlib.sha256("\n".join([*mounts, *rights]).encode()).hexdigest(),
        "isolation": missing_isolation(*image.layers),
        "image": image.image_id,
        "release": this_release(),
    }


def _mounts() -> list[list[str]]:
    """List the place, type and options of each mount."""
    return [line.split()[1:4] for line in Path("/proc/self/mounts").read_text().splitlines()]


def _why_no_host(error: TestkitError) -> Requirement:
    cgroups = [(place, options.split(",")) for place, kind, options in _mounts() if kind.startswith("cgroup")]
    if not cgroups:
        return Requirement("cgroups", f"mount them: `mount -t cgroup2 none /sys/fs/cgroup`; {_PRIVILEGED}")
    if read_only := [place for place, options in cgroups if "ro" in options]:
        found = f"found {', '.join(read_only)} mounted read-only"
        return Requirement(f"cgroups that can be written ({found})", f"mount them writable; {_PRIVILEGED}")
    # The last line of a host's console, or of the cloud's log, says what went wrong.
    said = (error.cause if isinstance(error, BrokenError) else str(error)).strip().splitlines()[-1]
    return Requirement(
        f"what a host needs to boot ({said})", f"compare it with the documented requirements; {_PRIVILEGED}"
    )


def _first_failure(ssh: SshConnection) -> Requirement | None:
    ssh.run(f"mkdir -p {_MODULES}", sudo=True)
    for module in (devices, syscalls):
        source = Path(str(module.__file__))
        ssh.put(source, f"{_MODULES}/{source.name}", sudo=True)
    for step in _STEPS:
        command = f"set -e\ntrial_folder={_FOLDER}\n" + script(__file__, step.file)
        done = ssh.run(command, sudo=True, check=False)
        if done.status:
            # mount(8) adds a hint that is of no use here.
            said = [line for line in done.stderr.strip().splitlines() if "dmesg(1)" not in line]
            return Requirement(f"{step.what} ({said[-1] if said else f'status {done.status}'})", step.remedy)
    return None
