"""The programs that this machine needs: where they are, their Debian packages, and how they are run.

Like `setup`, which comes before anything is installed, it imports only the standard library, and runs with Python 3.9.
"""

import os
import platform
import shutil
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import IO, Any

from nomad_testkit.errors import MISSING, Requirement, TestkitError

KEYRING = "/usr/share/keyrings/debian-archive-keyring.gpg"
BUSYBOX_STATIC = "/usr/share/doc/busybox-static/copyright"
"""A file of that package alone: the package busybox has a binary of the same name, which needs libraries."""
UEFI_FIRMWARE = "/usr/share/ovmf/OVMF.fd"

NEEDED = {
    "systemd-nspawn": "systemd-container",
    "nft": "nftables",
    "ip": "iproute2",
    "unshare": "util-linux",
    "setpriv": "util-linux",
    "mount": "mount",
    "mkfs.ext4": "e2fsprogs",  # for the container images of hosts
    "mmdebstrap": "mmdebstrap",
    "gpg": "gpg",  # mmdebstrap finds the archive's keys with it
    "gpgv": "gpgv",  # the signatures of releases are checked with it
    KEYRING: "debian-archive-keyring",
    "/etc/ssl/certs/ca-certificates.crt": "ca-certificates",
}
"""The programs and files of every embedded EC2, each with the Debian package that has it."""
NEEDED_WITH_GO = {"gcc": "gcc", "/usr/include/stdlib.h": "libc6-dev"}
"""Only a build of Nomad needs these, so only a machine that has Go does."""
OPTIONAL = {
    "bsdtar": "libarchive-tools",
    BUSYBOX_STATIC: "busybox-static",
    "chromium": "chromium",
    "curl": "curl",
    "docker-registry": "docker-registry",  # in place of real registries, in tests
    "fuse2fs": "fuse2fs",
    "gpg-agent": "gpg-agent",  # makes keys and signatures
    "haproxy": "haproxy",  # for load balancers
    "mcopy": "mtools",  # for EFI partitions
    "mkfs.vfat": "dosfstools",
    "mkfs.xfs": "xfsprogs",
    UEFI_FIRMWARE: "ovmf",
    "podman": "podman",
    "qemu-img": "qemu-utils",
    "qemu-system-x86_64": "qemu-system-x86",
    "runc": "runc",
    "sfdisk": "fdisk",
    "skopeo": "skopeo",
    "slirp4netns": "slirp4netns",
    "ssh": "openssh-client",
    "zstd": "zstd",
}
"""Only some commands and tests need these."""
PACKAGES = {**NEEDED, **NEEDED_WITH_GO, **OPTIONAL}

_ELSEWHERE = ("/usr/local/sbin", "/usr/sbin", "/sbin", "/usr/local/go/bin")
"""Folders of programs that root's PATH may lack."""


def find(name: str) -> str | None:
    """Return the path of a program, or of a file that is given by its path; None if this machine lacks it."""
    path = os.pathsep.join([os.environ.get("PATH", os.defpath), *_ELSEWHERE])
    return shutil.which(name, os.F_OK if name.startswith("/") else os.X_OK, path)


def requirement(name: str, *, optional: bool = False, purpose: str = "") -> Requirement:
    """Look for a program or file of a Debian package."""
    place, package = find(name), PACKAGES[name]
    what = f"{name} ({purpose})" if purpose else name
    if place is None:
        return Requirement(what, f"apt-get install {package}", package=package, optional=optional)
    if not name.startswith("/") and shutil.which(name) is None:  # programs are started by their names
        where, remedy = f"{place}, which is not in PATH", f"add {Path(place).parent} to PATH"
        return Requirement(what, remedy, where=where, optional=optional)
    return Requirement.met(what, place, optional=optional)


def missing(*names: str) -> list[Requirement]:
    """List the programs and files that this machine lacks."""
    return [program for program in map(requirement, names) if program.state == MISSING]


def missing_machine() -> list[Requirement]:
    """List what no package gives to this machine: Linux, and root."""
    if platform.system() != "Linux":
        return [Requirement(f"Linux, found {platform.system()}", "use a Debian or Ubuntu machine")]
    if os.geteuid() != 0:
        return [Requirement("root", "network namespaces and mounts need it: run the same command with sudo")]
    return []


def run(*command: str | Path, error: type[TestkitError] = TestkitError, stdin: str = "", **how: Any) -> str:
    """Run a program as `complete` does; return its output. Raise `error` with the last lines if it fails."""
    ended = complete(*command, error=error, stdin=stdin, **how)
    if ended.returncode:
        said = "\n".join((ended.stderr.strip() or ended.stdout.strip()).splitlines()[-25:]) or "(no output)"
        given = f"\nIt was given:\n{stdin}" if stdin else ""
        raise error(f"`{' '.join(ended.args)}` ended with status {ended.returncode}: {said}{given}")
    return ended.stdout


def complete(
    *command: str | Path,
    error: type[TestkitError] = TestkitError,
    stdin: str | IO[bytes] = "",
    stdout: IO[bytes] | None = None,
    seconds: float | None = None,
    cwd: Path | None = None,
    env: Mapping[str, str] | None = None,
) -> subprocess.CompletedProcess[str]:
    """Run a program to its end, whatever its status. Raise `error` if it cannot be run, or does not end in time."""
    words = list(map(str, command))
    try:
        return subprocess.run(  # noqa: TID251
            words,
            input=stdin if isinstance(stdin, str) else None,
            stdin=None if isinstance(stdin, str) else stdin,
            stdout=stdout or subprocess.PIPE,
            stderr=subprocess.PIPE,
            encoding="utf-8",
            errors="replace",
            timeout=seconds,
            cwd=cwd,
            env={**(os.environ if env is None else env), "LC_ALL": "C.UTF-8"},
            check=False,
        )
    except OSError as failure:
        raise error(f"{words[0]} cannot be run: {failure.strerror}") from failure
    except subprocess.TimeoutExpired as late:
        raise error(f"`{' '.join(words)}` did not end within {seconds:.0f} s") from late
