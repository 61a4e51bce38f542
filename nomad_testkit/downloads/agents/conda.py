"""Get the package of an agent or tool from conda-forge, for machines that do not reach the release site."""

import os
import shutil
import sys
import tempfile
from pathlib import Path

from nomad_testkit.downloads.agents.binary import Product, machine_architecture
from nomad_testkit.downloads.agents.versions import known, licence, project
from nomad_testkit.downloads.retries import run_download
from nomad_testkit.errors import AgentSourceError
from nomad_testkit.events import Progress
from nomad_testkit.programs import run

CHANNEL = "conda-forge"
_TOOLS = ("micromamba", "mamba", "conda")
_RATTLER = "py-rattler>=0.20,<1"
_SCRIPT = Path(__file__).with_name("rattler_install.py")
_SECONDS = 600.0


class PackageUnavailable(AgentSourceError):
    """conda-forge is unreachable or lacks this version, so another source may have it."""


def has_package(name: Product, version: str) -> bool:
    """Return whether conda-forge has a package of a known version for this machine."""
    facts = known(name, version)
    return facts is not None and machine_architecture() in facts.packages


def install(name: Product, version: str, folder: Path, progress: Progress) -> Path:
    """Install the package's binary into `folder` and return its path.

    It is done by micromamba, mamba or conda where there is one, else by py-rattler in an environment of its own. Each
    of them checks the package against the digest of the known version, else against the channel's.

    Raises PackageUnavailable with what the tool said.
    """
    progress(f"installing {name} {version} ({licence(name, version)}) from {CHANNEL}")
    with tempfile.TemporaryDirectory(prefix=".package-", dir=folder) as scratch:
        prefix = Path(scratch, "prefix")
        install_package(project(name), version, prefix, Path(scratch), sha256=_sha256(name, version))
        try:
            return (prefix / "bin" / name).rename(folder / name)
        except FileNotFoundError as error:
            raise PackageUnavailable(f"the package {name} {version} of {CHANNEL} has no bin/{name}") from error


def find(name: Product, version: str) -> None:
    """Raise PackageUnavailable unless conda-forge has the package; this takes some seconds."""
    with tempfile.TemporaryDirectory(prefix="nomad-testkit-package-") as scratch:
        install_package(project(name), version, None, Path(scratch), sha256=_sha256(name, version))


def install_package(name: str, version: str, prefix: Path | None, scratch: Path, *, sha256: str = "") -> None:
    """Install any package into `prefix`; None only looks for it. Raises PackageUnavailable."""
    spec = f"{name}=={version}" + (f"[sha256={sha256}]" if sha256 else "")
    packages = scratch / "packages"
    tool = next((path for tool in _TOOLS if (path := shutil.which(tool))), None)
    if tool is not None:
        # Without its dependencies: the binary needs no more than the C library. With --quiet, micromamba would
        # not report why it fails.
        command = [tool, "create", "--yes", "--no-deps", "--override-channels", "--channel", CHANNEL]
        place = ["--prefix", str(prefix or scratch / "none"), *([] if prefix else ["--dry-run"])]
        _run(*command, *place, spec, packages=packages)
    else:
        python = _environment(scratch / "rattler")
        _run(python, _SCRIPT, CHANNEL, name, spec, *([prefix] if prefix else []), packages=packages)


def _sha256(name: Product, version: str) -> str:
    facts = known(name, version)
    return facts.packages.get(machine_architecture(), "") if facts else ""


def _environment(folder: Path) -> Path:
    """Make a virtual environment with py-rattler and return its Python."""
    run(sys.executable, "-m", "venv", folder, error=PackageUnavailable)
    pip = (folder / "bin" / "python", "-m", "pip")
    run_download(*pip, "install", "--quiet", _RATTLER, error=PackageUnavailable, seconds=_SECONDS)
    return folder / "bin" / "python"


def _run(*command: str | Path, packages: Path) -> None:
    # Not in the user's own cache of packages, where it would stay.
    environment = {**os.environ, "CONDA_PKGS_DIRS": str(packages)}
    run_download(*command, error=PackageUnavailable, seconds=_SECONDS, env=environment)
