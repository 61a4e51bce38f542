"""Earlier releases, installed from their commits."""

import os
import subprocess
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from packaging.version import Version

from support.labs.own_packer import get_packer

CHECKOUT = Path(__file__).parents[3]
ARCHIVE = CHECKOUT / "tests/releases"
DEBIANS_PYTHON = "/usr/bin/python3"


def releases_with(name: str) -> list[str]:
    """List the releases whose archive has this file or folder, oldest first."""
    return sorted((path.parent.name for path in ARCHIVE.glob(f"[0-9]*/{name}")), key=Version)


RELEASES = {release: (ARCHIVE / release / "commit").read_text().strip() for release in releases_with("commit")}
LAST_RELEASE = list(RELEASES)[-1]


@dataclass(frozen=True)
class Release:
    """An installed release, and the folder from which its programs are started."""

    programs: Path
    folder: Path
    environment: Mapping[str, str]

    def run(self, program: str, *words: str, exits: int = 0) -> str:
        """Run one of its programs, and return its standard output."""
        done = subprocess.run(
            [str(self.programs / program), *words],
            cwd=self.folder,
            env=self.environment,
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.returncode == exits, f"{program} {' '.join(words)}\n{done.stdout[-3000:]}\n{done.stderr[-3000:]}"
        return done.stdout

    def kit(self, *words: str, exits: int = 0) -> str:
        """Run nomad-testkit, and return its standard output."""
        return self.run("nomad-testkit", *words, exits=exits)


def uv(*words: str | Path) -> None:
    subprocess.run(["uv", *words], check=True)


def extract(commit: str, folder: Path, *paths: str) -> Path:
    """Write the files of a commit, or only some paths of it, to a new folder."""
    folder.mkdir()
    packed = subprocess.run(["git", "-C", CHECKOUT, "archive", commit, *paths], capture_output=True, check=False)
    assert packed.returncode == 0, f"expected a clone with the whole history: {packed.stderr.decode()}"
    subprocess.run(["tar", "--extract", "--directory", folder], input=packed.stdout, check=True)
    return folder


def installed(release: str, folder: Path) -> Release:
    """Install an earlier release from its commit, with a state folder of its own."""
    # Releases before 0.9 need a function that conda's builds of Python do not have.
    runs_here = Version(release) >= Version("0.9") or hasattr(os, "pidfd_open")
    return installed_commit(RELEASES[release], folder, sys.executable if runs_here else DEBIANS_PYTHON)


def installed_commit(commit: str, folder: Path, python: str = sys.executable) -> Release:
    """Install a commit, whose files are then in `folder`/source."""
    source, venv, empty = extract(commit, folder / "source"), folder / "venv", folder / "empty"
    empty.mkdir()
    # With this file these releases ask GitHub for a plugin that the tests' Packer has built in.
    (source / "examples/nomad-consul-ami/plugins.pkr.hcl").unlink()
    uv("venv", "--quiet", "--python", python, venv)
    uv("pip", "install", "--quiet", "--python", venv, source)
    path = f"{os.environ['PATH']}:{get_packer().parent}"  # these releases do not download a Packer
    return Release(venv / "bin", empty, {**os.environ, "NOMAD_TESTKIT_STATE": str(folder / "state"), "PATH": path})
