"""Earlier releases, installed from their commits."""

import os
import subprocess
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from own_packer import get_packer

CHECKOUT = Path(__file__).parents[2]
RELEASES = {
    "0.1": "d6973f5",
    "0.2": "640c02b",
    "0.3": "9c87e51c",
    "0.4": "a9a73895",
    "0.5": "ae23439a",
    "0.6": "94a244e8",
    "0.7": "3083159e",
}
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


def installed(release: str, folder: Path) -> Release:
    """Install an earlier release from its commit, with a state folder of its own."""
    source, venv, empty = folder / "source", folder / "venv", folder / "empty"
    for made in (source, empty):
        made.mkdir()
    commit = RELEASES[release]
    packed = subprocess.run(["git", "-C", CHECKOUT, "archive", commit], capture_output=True, check=False)
    assert packed.returncode == 0, f"expected a clone with the whole history: {packed.stderr.decode()}"
    subprocess.run(["tar", "--extract", "--directory", source], input=packed.stdout, check=True)
    # With this file these releases ask GitHub for a plugin that the tests' Packer has built in.
    (source / "examples/nomad-consul-ami/plugins.pkr.hcl").unlink()
    uv("venv", "--quiet", "--python", sys.executable, venv)
    uv("pip", "install", "--quiet", "--python", venv, source)
    path = f"{os.environ['PATH']}:{get_packer().parent}"  # these releases do not download a Packer
    return Release(venv / "bin", empty, {**os.environ, "NOMAD_TESTKIT_STATE": str(folder / "state"), "PATH": path})
