"""The base image: Debian bookworm with systemd, sshd and cloud-init, made by mmdebstrap."""

import hashlib
import os
import platform
import shlex
import subprocess
from collections import deque
from pathlib import Path

from nomad_testkit import programs
from nomad_testkit.downloads import apt_sources
from nomad_testkit.downloads.apt_sources import SUITE, Archives
from nomad_testkit.downloads.architecture import SUPPORTED, machine_architecture
from nomad_testkit.downloads.cache import Cache
from nomad_testkit.errors import ImageError, Requirement, TestkitError
from nomad_testkit.events import Progress
from nomad_testkit.programs import KEYRING, missing
from nomad_testkit.redaction import redact

DESCRIPTION = "Debian bookworm for the embedded EC2"
OWNER_ID = "136693071363"
"""The AWS account of Debian's own images, so that a search for those finds this one."""
MIRROR_VARIABLE = "NOMAD_TESTKIT_MIRROR"
"""The Debian mirror for the base image (default: the one of this machine's apt, else Debian's own)."""
PACKAGES = (
    "ca-certificates",
    "cloud-init",
    "curl",
    "dbus",
    "dnsmasq",
    "iproute2",
    "iputils-ping",
    "locales",
    "nftables",
    "openssh-server",
    "procps",
    "python3",
    "sudo",
    "systemd",
    "systemd-resolved",
    "systemd-sysv",
    "systemd-timesyncd",
)
# As in Debian's slim images. Nomad links every file of the image for each exec task, so fewer are better.
_DPKG_OPTIONS = (
    *(f"path-exclude=/usr/share/{folder}/*" for folder in ("man", "info", "locale", "i18n/charmaps", "lintian", "doc")),
    "path-exclude=/usr/share/zoneinfo/right/*",
    *(f"path-exclude=/usr/share/{folder}/*" for folder in ("bash-completion", "zsh")),
    "path-exclude=/etc/update-motd.d/*",  # run for each login, also for that of a program
    "path-exclude=/usr/lib/*/perl-base/unicore/lib/*",  # only for Unicode::UCD; perl itself has these tables built in
    "path-include=/usr/share/doc/*/copyright",
    "path-include=/usr/share/i18n/charmaps/UTF-8.gz",
)
# Debian's installer begins with a merged /usr, too; without this, the package that merges it later brings all of Perl.
_MERGED_USR = Path("/usr/share/mmdebstrap/hooks/merged-usr")
_FILES = Path(__file__).with_name("image_files")
NAME = f"debian-12-{machine_architecture()}-nomad-testkit"
"""In the format of Debian's own names (https://wiki.debian.org/Cloud/AmazonEC2Image/Bookworm)."""


def preflight() -> list[Requirement]:
    """List what this machine lacks for making the base image."""
    lacking = missing("mmdebstrap", KEYRING)
    if platform.machine() not in SUPPORTED:
        lacking.append(
            Requirement(f"an architecture with a base image, not {platform.machine()}", "use x86_64 or aarch64")
        )
    return lacking


def _hooks() -> tuple[str, ...]:
    """Return the options for mmdebstrap's own hooks, which `doctor --fix` installs after this module is imported."""
    return (f"--hook-dir={_MERGED_USR}",) if _MERGED_USR.is_dir() else ()


def image_key() -> dict[str, str]:
    """Return everything that determines the base image; equal keys mean equal images."""
    recipe = (*PACKAGES, *_DPKG_OPTIONS, *_hooks(), *apt_sources.DEBIAN.lines(), "")
    digest = hashlib.sha256("\0".join(recipe).encode())
    for path in sorted(_FILES.rglob("*")):
        if path.is_file():
            digest.update(f"{path.relative_to(_FILES)}\0".encode() + path.read_bytes())
    return {
        "suite": SUITE,
        "architecture": machine_architecture(),
        "mirror": os.environ.get(MIRROR_VARIABLE, ""),
        "recipe": digest.hexdigest(),
    }


def base_image(cache: Cache, progress: Progress) -> Path:
    """Return the root folder of the base image, and make it if the cache has none.

    Raises ImageError with the end of mmdebstrap's output, and CacheError.
    """
    return cache.get("base-image", image_key(), lambda folder: _make(folder, progress), progress)


def machine_archives() -> Archives:
    """Return the archives from which this machine downloads packages for the base image."""
    return apt_sources.for_machine(os.environ.get(MIRROR_VARIABLE))


def _confinement() -> tuple[str, ...]:
    """Return the prefix of a command with which its mounts and processes end with this one, even after SIGKILL.

    It is empty where namespaces are refused, as in the build of a container image; mounts are refused there too.
    """
    prefix = ("setpriv", "--pdeathsig", "KILL", "unshare", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc")
    try:
        programs.run(*prefix, "true")
    except TestkitError:
        return ()
    return prefix


def _make(folder: Path, progress: Progress) -> None:
    archives = machine_archives()
    mirror = redact(archives.main)
    progress(f"making the base image: Debian {SUITE} from {mirror}")
    if not archives.security:
        progress(f"base image: no reachable mirror has {SUITE}-security, so the image gets no security updates")
    confinement = _confinement()
    command = [
        *confinement,
        "mmdebstrap",
        "--mode=root",
        "--variant=minbase",
        *_hooks(),
        f"--include={','.join(PACKAGES)}",
        *(f"--dpkgopt={option}" for option in _DPKG_OPTIONS),
        f'--customize-hook=/bin/sh {shlex.quote(str(_FILES / "customize.sh"))} "$1"',
        SUITE,
        str(folder),
        *archives.lines(),
    ]
    last: deque[str] = deque(maxlen=20)
    with subprocess.Popen(
        command,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.PIPE,
        text=True,
        errors="replace",
        env={**os.environ, "LC_ALL": "C.UTF-8"},
        umask=0o022,
    ) as process:
        assert process.stderr is not None
        try:
            for line in process.stderr:
                last.append(line.rstrip())
                if line.startswith("I: ") and "-hook " not in line:  # a hook's command line tells users nothing
                    progress(f"base image: {line[3:].strip()}")
        except BaseException:
            # Else it would write to a folder that the cache removes.
            if confinement:
                process.kill()  # unshare ignores SIGTERM
                process.stderr.read()  # until the last process of its namespace has ended
            else:
                process.terminate()
            raise
    if process.returncode:
        words = redact("\n".join(last)) or "(nothing)"
        raise ImageError(
            f"mmdebstrap could not make the base image (status {process.returncode}). "
            f"Is {mirror} reachable? "
            f"{MIRROR_VARIABLE} names another mirror. The end of its output:\n{words}"
        )
    apt_sources.for_hosts(archives).write(folder / "etc/apt/sources.list")
