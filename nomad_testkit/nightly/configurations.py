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

from nomad_testkit.errors import TestkitError
from nomad_testkit.files.formats import numbered, require_format
from nomad_testkit.files.private import private_folder, replace_private
from nomad_testkit.nightly.untracked import borrow, copy_tracked
from nomad_testkit.provision.terraform.config.configuration import root
from nomad_testkit.runs.run import state_path

_FACTS = "last-good.json"
_UNTRACKED = ".untracked.json"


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
            withheld = copy_tracked(top, copy)
            replace_private(copy.parent / _UNTRACKED, json.dumps(numbered({"files": withheld})))
        return copy / directory.resolve().relative_to(top)

    def deployable(self, stored: Path, today: Path, night: str) -> tuple[Path, list[str]]:
        """Return a stored configuration with today's untracked files, until the next `prune`, and the changed ones."""
        earlier, top, *below = stored.relative_to(self.folder).parts
        if not (withheld := self._withheld(self.folder / earlier / _UNTRACKED)):
            return stored, []
        copy = self.folder / f"{night}-start" / top
        todays_top = today.resolve().joinpath(*(".." for _ in below)).resolve()
        with self._writing():
            private_folder(copy.parent)
            shutil.copytree(self.folder / earlier / top, copy)
            return copy.joinpath(*below), borrow(withheld, todays_top, copy)

    def _withheld(self, file: Path) -> dict[str, str]:
        try:
            facts = json.loads(file.read_text())
            require_format(file, facts)
            return dict(facts["files"])
        except FileNotFoundError:  # a copy of release 0.6 has links instead
            return {}
        except (OSError, ValueError, KeyError, TypeError, AttributeError) as error:
            raise TestkitError(f"{file} cannot be read: {error}; remove {self.folder} to start anew") from error

    def mark_good(self, stored: Path) -> None:
        """Make a stored configuration the last good one."""
        facts = numbered({"directory": str(stored.relative_to(self.folder))})
        with self._writing():
            replace_private(self.folder / _FACTS, json.dumps(facts))

    def prune(self, spared: Path | None = None) -> None:
        """Delete all copies but the last good one, and the one with a directory that the user has named."""
        needed = [path.resolve() for path in (self.last_good(), spared) if path]
        with self._writing():
            for copy in self.folder.glob("*/"):
                if copy.is_dir() and not any(path.is_relative_to(copy.resolve()) for path in needed):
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
