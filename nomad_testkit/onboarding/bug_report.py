"""What a bug report has to say about the installation and the machine."""

import os
import platform
from collections.abc import Callable
from importlib import metadata
from pathlib import Path

from nomad_testkit import programs
from nomad_testkit.ec2.machines.cgroups import parse_hierarchies
from nomad_testkit.ec2.machines.qemu.accelerator import has_kvm
from nomad_testkit.errors import TestkitError
from nomad_testkit.settings import Settings
from nomad_testkit.settings.ini_files import KEYS, IniFiles

_LIBRARIES = ("pytest", "pytest-xdist", "boto3", "moto", "paramiko")
_VARIABLES = ("CI", "GITHUB_ACTIONS", "GITLAB_CI", "SUDO_USER", "HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY")


def bug_report_facts(settings: Settings, ini: IniFiles) -> dict[str, str]:
    """Return facts that are safe to publish: of settings and variables only the names, since a value may be secret."""
    keys = [key for key in KEYS if any(value_of(key) for value_of in ini.files.values())]
    variables = [name for name in os.environ if name.upper() in _VARIABLES or name.startswith("NOMAD_TESTKIT_")]
    return {
        "nomad_testkit": _version("nomad-testkit"),
        "python": platform.python_version(),
        "libraries": ", ".join(f"{name} {_version(name)}" for name in _LIBRARIES),
        "system": _or_unknown(lambda: platform.freedesktop_os_release()["PRETTY_NAME"]),
        "kernel": f"{platform.system()} {platform.release()}",
        "processors": f"{os.cpu_count()} {platform.machine()}",
        "kvm": _or_unknown(lambda: "yes" if has_kvm() else "no"),
        "init": _or_unknown(lambda: Path("/proc/1/comm").read_text().strip()),
        "cgroups": _or_unknown(_cgroups),
        "systemd-nspawn": _or_unknown(lambda: programs.run("systemd-nspawn", "--version").partition("\n")[0]),
        "target": settings.target,
        "settings": ", ".join(sorted(keys)) or "none",
        "environment": ", ".join(sorted(variables)) or "none",
    }


def _version(package: str) -> str:
    return _or_unknown(lambda: metadata.version(package))


def _cgroups() -> str:
    hierarchies = parse_hierarchies(Path("/proc/self/mountinfo").read_text(), Path("/proc/self/cgroup").read_text())
    return " and ".join(sorted({"v2" if is_unified else "v1" for is_unified in hierarchies.values()})) or "none"


def _or_unknown(read: Callable[[], str]) -> str:
    """A broken machine needs the report most."""
    try:
        return read()
    except OSError, TestkitError, metadata.PackageNotFoundError:
        return "unknown"
