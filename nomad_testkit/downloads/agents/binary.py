"""Identify a binary: its architecture from its ELF header, its name and version from its own output."""

import hashlib
import os
import re
from dataclasses import dataclass
from pathlib import Path
from typing import Literal, get_args

from nomad_testkit.downloads.architecture import elf_architecture
from nomad_testkit.downloads.architecture import machine_architecture as machine_architecture
from nomad_testkit.errors import AgentSourceError, TestkitError, os_errors_as
from nomad_testkit.programs import run

AgentName = Literal["consul", "nomad"]
Tool = Literal["vault", "packer", "tofu"]
Product = Literal[AgentName, Tool]
"""What the release site and conda-forge are asked for."""
Source = Literal["given", "release", "conda-forge", "build"]

_SECONDS = 60.0


@dataclass(frozen=True, slots=True)
class Agent:
    """A Consul or Nomad binary that runs on this machine."""

    name: AgentName
    version: str
    path: Path
    sha256: str
    source: Source


def identify(path: Path) -> Agent:
    """Return the name and version of the agent binary at `path`.

    Raises AgentSourceError if it is neither Consul nor Nomad, or not for this machine's architecture.
    """
    path = path.expanduser().absolute()
    if not path.is_file():
        raise AgentSourceError(
            f"{path} {'is a folder' if path.is_dir() else 'does not exist'}; expected an executable file"
        )
    with os_errors_as(AgentSourceError, f"{path} cannot be read"), path.open("rb") as file:
        header = file.read(20)
    if (found := elf_architecture(header)) != machine_architecture():
        what = f"is for architecture {found}" if found else f"is not a Linux executable, it begins with {header[:4]!r}"
        raise AgentSourceError(f"{path} {what}; expected one for {machine_architecture()}")
    name, version = reported_version(path)
    for known in get_args(AgentName):
        if name == known:
            return Agent(known, version, path, sha256_of(path), "given")
    raise AgentSourceError(f"{path} is {name}; expected {' or '.join(get_args(AgentName))}")


def require_agent(path: Path, name: AgentName, version: str | None) -> Agent:
    """Identify a binary that has to be `name`, in `version` unless that is None. Raises AgentSourceError if not."""
    agent = identify(path)
    if agent.name != name or version not in (None, agent.version):
        expected = name if version is None else f"{name} {version}"
        raise AgentSourceError(f"{agent.path} is {agent.name} {agent.version}; expected {expected}")
    return agent


def reported_version(path: Path) -> tuple[str, str]:
    """Return the name, in lower case, and the version that a binary prints.

    The first line of its ``version`` command is ``Consul v1.14.0`` or ``Nomad v1.6.1``. Raises AgentSourceError if the
    binary cannot be run or prints something else.
    """
    # The user's CONSUL_* and NOMAD_* variables are for another cluster.
    said = version_of(path, without=("CONSUL_", "NOMAD_"), error=AgentSourceError)
    match = re.match(r"(\w+) v([^\s,]+)", said)  # Vault's may be followed by a comma and its build date
    if match is None:
        raise AgentSourceError(f"`{path} version` printed {said[:300]!r}; expected for example 'Consul v1.14.0'")
    return match[1].lower(), match[2]


def version_of(path: Path, *, without: tuple[str, ...], error: type[TestkitError]) -> str:
    """Return what a program's ``version`` command prints, without variables whose names begin with one of `without`."""
    environment = {name: value for name, value in os.environ.items() if not name.startswith(without)}
    return run(path, "version", error=error, seconds=_SECONDS, env={**environment, "CHECKPOINT_DISABLE": "1"})


def sha256_of(path: Path) -> str:
    """Return the SHA-256 of a file in hexadecimal."""
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()
