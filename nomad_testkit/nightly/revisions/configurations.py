"""The stored Terraform configurations of nights, with their var files and jobs.

Without AMIs, a file points to the last good one. With AMIs, each copy has the name of its night's AMIs.
"""

import glob
import json
import re
import shutil
from collections.abc import Callable, Iterable, Mapping
from contextlib import AbstractContextManager
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import Any

from nomad_testkit.errors import TestkitError, errors_as
from nomad_testkit.files.formats import numbered, read_stored
from nomad_testkit.files.git import check_out, repository_of
from nomad_testkit.files.git.secret_files import list_decrypted
from nomad_testkit.files.private import private_folder, replace_private
from nomad_testkit.nightly.revisions.encrypted import plain_texts
from nomad_testkit.nightly.revisions.untracked import Withheld, borrow, complete, copy_tracked
from nomad_testkit.provision.terraform.config.configuration import root
from nomad_testkit.provision.terraform.config.interface import published_modules
from nomad_testkit.provision.terraform.config.module_tree import source_files
from nomad_testkit.provision.terraform.stored import NOTE, Inputs, project_top
from nomad_testkit.settings import Settings

_FACTS = "last-good.json"
_UNTRACKED = ".untracked.json"


def copy_name(amis: Iterable[str]) -> str:
    """Return the name of the copy that belongs to the AMIs of one night."""
    return min(amis)


def parts_of(top: Path, inputs: Inputs) -> list[Path]:
    """List the directories and files of a project that a copy has. Raise ExampleError."""
    directory = top / inputs.directory
    parts = [root(directory), *(top / name for name in (*inputs.var_files, *inputs.job_var_files))]
    for lower, *var_files in inputs.remote_states.values():
        parts += [root(top / lower), *(top / name for name in var_files)]
    for name in inputs.jobs:
        for path in (top / found for found in glob.glob(name, root_dir=top, recursive=True)):  # noqa: PTH207
            parts += [path, *_named_in(path)]
    for module in published_modules(directory, top):
        parts += [*source_files(module), *module.glob("README*")]
    return [part for part in dict.fromkeys(parts) if part.is_relative_to(top)]


def _named_in(job: Path) -> list[Path]:
    """List the files that a job's file reads."""
    names = re.findall(r'\bfile\w*\(\s*"([^"$]+)"', job.read_text(errors="replace")) if job.is_file() else ()
    return [(job.parent / name).resolve() for name in names]


def _origin_of(copy: Path, today: Path) -> Path | None:
    """Return the directory around a configuration that a copy was made of, without reading the configuration."""
    places = [place for place in (today, *today.parents) if place.name == copy.name]
    if any(copy.rglob(NOTE)):  # it begins at the project's top, which may have another name today
        return next((place for place in places if (place / ".git").exists()), repository_of(today))
    return next(iter(places), None)


@dataclass(frozen=True)
class Configurations:
    """The stored copies of one nightly run. Methods raise TestkitError."""

    folder: Path

    def last_good(self) -> Path | None:
        """Return the directory of the configuration that passed last, or None."""
        directory = self._read(self.folder / _FACTS, lambda facts: Path(self.folder, facts["directory"]))
        return directory if directory and directory.is_dir() else None

    def of_amis(self, amis: Iterable[str]) -> Path | None:
        """Return the directory of the configuration that was tested with some AMIs, or None."""
        return next((note.parent for note in (self.folder / copy_name(amis)).rglob(NOTE)), None)

    def store(self, directory: Path, night: str, settings: Settings) -> Path:
        """Copy a configuration with all that belongs to it, and return its directory in the copy."""
        top, inputs = project_top(directory), Inputs.of(directory, settings)
        copy = self.folder / night / top.name
        with self._writing():
            private_folder(copy.parent)
            withheld = copy_tracked(top, parts_of(top, inputs), copy)
            replace_private(copy.parent / _UNTRACKED, json.dumps(numbered(asdict(withheld))))
            inputs.write(copy / inputs.directory)
        return copy / inputs.directory

    def add_versions(self, stored: Path, versions: Mapping[str, str]) -> None:
        """Note the versions of providers and modules with which a copy was deployed."""
        if inputs := Inputs.read(stored):
            with self._writing():
                replace(inputs, versions=versions).write(stored)

    def from_git(
        self, commit: str, inputs: Inputs, today: Path, tonight: Path, scratch: Path
    ) -> tuple[Path, list[str]]:
        """Return a commit's configuration, with the files that the copy `tonight` has left out, and notes on it."""
        top, tonights_top = project_top(today), project_top(tonight)
        withheld, notes = self._withheld(tonights_top.parent / _UNTRACKED).files, []
        with self._writing():
            copy = scratch / top.name
            written = check_out(top, commit, copy, may_fetch=True)
            for path, why in written.unavailable.items():
                name = str(path.relative_to(copy))
                if not (name in withheld or (tonights_top / name).exists()):
                    continue
                if path.is_dir():
                    raise TestkitError(f"{name} is missing: {why}")
                shutil.copyfile(top / name, path)
                written.decrypted.append(path)
                notes.append(f"the upgrade has today's {name} on both sides: {why}")
            if not ((copy / inputs.directory).is_dir() and source_files(copy / inputs.directory)):
                raise TestkitError(f"it has no configuration in {inputs.directory}")
            if written.decrypted:
                list_decrypted(copy, written.decrypted)
            borrow(withheld, top, copy)
            inputs.write(copy / inputs.directory)
        return copy / inputs.directory, notes

    def deployable(self, stored: Path, today: Path, scratch: Path) -> tuple[Path, list[str]]:
        """Return a stored configuration with the files that it has left out, and a note for each changed one."""
        earlier, top, *below = stored.relative_to(self.folder).parts
        withheld = self._withheld(self.folder / earlier / _UNTRACKED)
        if not withheld.files:
            return stored, []
        todays_top = today.resolve().joinpath(*(".." for _ in below)).resolve()
        if Inputs.read(stored):  # a copy of release 0.6 begins above the modules, and not at the project's top
            todays_top = project_top(today)
        with self._writing():
            copy = scratch / top
            shutil.copytree(self.folder / earlier / top, copy, ignore_dangling_symlinks=True)
            return copy.joinpath(*below), complete(withheld, todays_top, copy)

    def remove_plain_text(self, today: Path) -> list[str]:
        """Withhold the decrypted files in the copies of the configuration `today`, and list them."""
        removed = []
        with self._writing():
            for copy in filter(Path.is_dir, self.folder.glob("*/*")):
                top, facts = _origin_of(copy, today), copy.parent / _UNTRACKED
                if not (top and (files := plain_texts(copy, top))):
                    continue
                withheld = self._withheld(facts)
                for file in files:
                    removed.append(str(file.relative_to(copy)))
                    withheld.add_encrypted(removed[-1], top, file)
                replace_private(facts, json.dumps(numbered(asdict(withheld))))
                for file in files:
                    file.unlink()
        return removed

    def _withheld(self, file: Path) -> Withheld:
        found = self._read(file, lambda facts: Withheld(dict(facts["files"]), dict(facts.get("encrypted", {}))))
        return found or Withheld()  # a copy of release 0.6 has links instead

    def _read[T](self, file: Path, parse: Callable[[dict[str, Any]], T]) -> T | None:
        return read_stored(file, parse, remedy=f"remove {self.folder} to start anew")

    def mark_good(self, stored: Path) -> None:
        """Make a stored configuration the last good one."""
        facts = numbered({"directory": str(stored.relative_to(self.folder))})
        with self._writing():
            replace_private(self.folder / _FACTS, json.dumps(facts))

    def prune(self, *spared: Path | None) -> None:
        """Delete all copies but the one that the file points to, and those with some directories."""
        needed = [path.resolve() for path in (self.last_good(), *spared) if path]
        with self._writing():
            for copy in self.folder.glob("*/"):
                if copy.is_dir() and not any(path.is_relative_to(copy.resolve()) for path in needed):
                    shutil.rmtree(copy)

    def forget(self) -> None:
        """Delete the file that points to the last good one."""
        (self.folder / _FACTS).unlink(missing_ok=True)

    def discard(self, stored: Path) -> None:
        """Delete the copy that one night has made."""
        shutil.rmtree(self.folder / stored.relative_to(self.folder).parts[0], ignore_errors=True)

    def _writing(self) -> AbstractContextManager[None]:
        return errors_as(TestkitError, f"the night's configuration cannot be stored in {self.folder}", OSError)
