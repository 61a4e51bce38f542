"""The Terraform configuration of the last good night, for a project that builds no AMI.

There, user data installs the agents, so the configuration is all that a rollout can start from.
"""

from __future__ import annotations

import hashlib
import json
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from nomad_testkit import programs
from nomad_testkit.errors import TestkitError
from nomad_testkit.files.formats import numbered, require_format
from nomad_testkit.files.private import private_folder, replace_private
from nomad_testkit.provision.terraform.config.configuration import root
from nomad_testkit.provision.terraform.workspace import _left_out
from nomad_testkit.runs.run import state_path

_FACTS = "last-good.json"


def stored_name(name: str, target: str) -> str:
    """Return the file name under which the state directory has something of a night's name on a target."""
    return f"{target}-{hashlib.sha256(name.encode()).hexdigest()[:16]}"


@dataclass(frozen=True)
class Configurations:
    """The stored copies of one nightly run. Methods raise TestkitError."""

    folder: Path

    @classmethod
    def of(cls, name: str, target: str) -> Configurations:
        """Return those of a night's name on a target."""
        return cls(state_path() / "nights" / stored_name(name, target))

    def last_good(self) -> Path | None:
        """Return the directory of the configuration that passed last, or None."""
        file = self.folder / _FACTS
        try:
            facts = json.loads(file.read_text())
            require_format(file, facts)
            directory: Path = self.folder / facts["directory"]
        except FileNotFoundError:
            return None
        except (OSError, ValueError, KeyError, TypeError, AttributeError) as error:
            raise TestkitError(f"{file} cannot be read: {error}; remove {self.folder} to start anew") from error
        return directory if directory.is_dir() else None

    def store(self, directory: Path, night: str) -> Path:
        """Copy a configuration with its local modules, and return its directory in the copy."""
        top = root(directory)
        copy = self.folder / night / top.name
        with self._writing():
            private_folder(copy.parent)
            shutil.copytree(top, copy, ignore=_left_out)
            _link_ignored(top, copy)
        return copy / directory.resolve().relative_to(top)

    def mark_good(self, stored: Path) -> None:
        """Make a stored configuration the last good one."""
        facts = numbered({"directory": str(stored.relative_to(self.folder))})
        with self._writing():
            replace_private(self.folder / _FACTS, json.dumps(facts))

    def prune(self) -> None:
        """Delete all copies but the last good one."""
        good = self.last_good()
        with self._writing():
            for copy in self.folder.glob("*/"):
                if copy.is_dir() and not (good and good.is_relative_to(copy)):
                    shutil.rmtree(copy)

    def forget(self) -> None:
        """Delete all copies."""
        shutil.rmtree(self.folder, ignore_errors=True)

    @contextmanager
    def _writing(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            raise TestkitError(f"the night's configuration cannot be stored in {self.folder}: {error}") from error


def _link_ignored(top: Path, copy: Path) -> None:
    """Replace what git ignores by links to the originals: it may be secret, and CI caches the state directory."""
    # As root in CI, git would refuse a checkout that another user owns.
    git = ["git", "-c", "safe.directory=*", "-c", "core.fsmonitor=false", "-C", str(top)]
    try:
        listed = programs.run(*git, "ls-files", "-z", "--others", "--ignored", "--exclude-standard", "--directory")
    except TestkitError:  # not a repository
        return
    for name in listed.split("\0"):
        copied = copy / name
        if copied == copy or not copied.exists() or not copied.parent.resolve().is_relative_to(copy.resolve()):
            continue
        if copied.is_dir():
            shutil.rmtree(copied)
        else:
            copied.unlink()
        copied.symlink_to(top / name)
