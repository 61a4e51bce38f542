"""Decide which files of a checkout a snapshot copies."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from functools import cache
from itertools import islice
from pathlib import Path

from nomad_testkit.errors import TestkitError
from nomad_testkit.files.git.listing import Listing
from nomad_testkit.files.snapshot_plan import Need
from nomad_testkit.nightly.preflight import Plan
from nomad_testkit.nightly.project import Project
from nomad_testkit.nightly.review.outside_git import MOST_INPUTS, inputs_outside_git
from nomad_testkit.nightly.review.rule import Rule
from nomad_testkit.nightly.review.tree import LITTER, Repository, own_outputs, temporary_directory_in
from nomad_testkit.nightly.revisions.configurations import parts_of
from nomad_testkit.nightly.revisions.untracked import files_in
from nomad_testkit.provision.terraform.config.configuration import is_too_high, root
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.stored import Inputs
from nomad_testkit.provision.terraform.workspace import _left_out
from nomad_testkit.results.accepted_file import FOLDER, accepted_file


class ProjectNeeds:
    """Each directory with a file that git does not ignore is a real one. What a project names is copied first."""

    def __init__(self, top: Path, examples: Sequence[tuple[Project, Plan]], repository: Repository | None) -> None:
        self._top, self._repository, project = top, repository, examples[0][0]
        self._rule = repository.rule if repository else None
        if self._rule is None:
            with suppress(TestkitError):  # only a review refuses what the rule cannot read
                self._rule = Rule(top, examples, {})
        self._own = set(own_outputs(project)) - {Path.cwd(), *Path.cwd().parents}
        self._temporary = temporary_directory_in(top)
        read = {path for one in examples for path in self._paths_of(*one)}
        self._among_own = {path for path in read if not self._own.isdisjoint(path.parents)}
        """Such as a baseline among the artifacts, whose directory has to stay the user's."""
        self._whole = read - self._among_own
        beyond = inputs_outside_git(self._rule.reaches if self._rule else {}, {}, self._own)
        outside = [file for file in islice(beyond, MOST_INPUTS) if self._own.isdisjoint(file.parents)]
        real = [Path.cwd(), *self._whole, *outside]
        if self._temporary and self._own.isdisjoint((self._temporary, *self._temporary.parents)):
            real.append(self._temporary)  # a link to it would lead a search into the snapshot, and on to everything
        self._leading = {above for path in real for above in (path, *path.parents)}
        listing = repository.listing if repository else Listing(set(), set())
        self._tracked, self._untracked = map(_with_directories, (listing.tracked, listing.untracked))
        # Without git, nothing says where a project ends. The current directory may be a whole home.
        has_own_files = bool(project.ini_files or project.conftests or project.settings.tests)
        self._is_all_project = bool(repository) or (has_own_files and not is_too_high(top))
        self._left_out = cache(lambda folder: _left_out(str(folder), os.listdir(folder)))  # noqa: PTH208
        self._is_in_whole: Callable[[Path], bool] = cache(
            lambda path: not self._whole.isdisjoint((path, *path.parents))
        )

    def of(self, path: Path) -> Need:
        """Classify a file or directory."""
        if path in self._leading:
            return Need.CERTAIN
        is_in_whole, is_inside = self._is_in_whole(path.parent), f"{path}/".startswith(f"{self._top}/")
        if path in self._own or not (is_in_whole or is_inside):
            return Need.NONE
        name = str(path).removeprefix(f"{self._top}/") if is_inside else os.path.relpath(path, self._top)
        if name not in self._tracked and self._is_by_product(path):
            return Need.NONE
        is_kept = name in self._tracked or name in self._untracked
        if self._repository is None:
            is_kept = self._is_all_project and is_inside and not LITTER.search(name)
        rule = self._rule
        if (is_kept and path.is_dir()) or (rule and any(reach.leads_to(name) for reach in rule.reaches.values())):
            return Need.CERTAIN
        if is_in_whole or (rule and rule.readers_of(name)):
            return Need.LIKELY
        is_beside_template = rule is not None and not rule.build_folders.isdisjoint(path.parents)
        is_wanted = (self._is_all_project or is_beside_template) and not LITTER.search(name)
        return Need.POSSIBLE if is_wanted or name in self._tracked else Need.NONE

    def inputs_in(self, linked: Sequence[Path]) -> Iterator[Path]:
        """Yield the files below some paths that may affect a run."""
        for path in self._among_own:
            yield from files_in(path)
        for path in linked:
            name = os.path.relpath(path, self._top)
            is_kept = name in self._tracked or name in self._untracked
            if self.of(path) is not Need.POSSIBLE or (is_kept and self._rule and self._rule.parts_with(name)):
                yield from files_in(path)
        if self._repository:
            below = set(linked)
            for file in self._repository.inputs_outside_git():
                if not below.isdisjoint((file, *file.parents)):
                    yield file

    def _is_by_product(self, path: Path) -> bool:
        return not path.is_symlink() and (path.parent == self._temporary or path.name in self._left_out(path.parent))

    def _paths_of(self, project: Project, plan: Plan) -> list[Path]:
        """List the files and directories that a night reads, whatever their texts mention."""
        settings, accepted = project.settings, accepted_file(Path.cwd())
        paths = [*project.ini_files, *project.conftests, *settings.tests, accepted, accepted.with_name(FOLDER)]
        if settings.baseline:
            paths.append(settings.baseline)
        around = []
        if isinstance(plan.example, TerraformExample):
            folder = plan.example.folder.resolve()
            if folder.is_relative_to(self._top):
                paths += parts_of(self._top, Inputs.of(folder, settings))
                around.append(root(folder))  # its modules may be above the checkout
        return [*around, *(path.resolve() for path in paths if path.resolve().is_relative_to(self._top))]


def _with_directories(names: Iterable[str]) -> set[str]:
    found: set[str] = set()
    for name in names:
        while name and name not in found:
            found.add(name)
            name = name.rpartition("/")[0]
    return found
