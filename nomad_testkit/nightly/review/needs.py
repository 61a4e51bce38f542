"""Decide which files of a checkout a snapshot copies."""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import cache
from pathlib import Path

from nomad_testkit.errors import TestkitError
from nomad_testkit.files.snapshot import Need
from nomad_testkit.nightly.preflight import Plan
from nomad_testkit.nightly.project import Project
from nomad_testkit.nightly.review.rule import Rule
from nomad_testkit.nightly.review.tree import LITTER, Repository, own_outputs
from nomad_testkit.nightly.revisions.configurations import parts_of
from nomad_testkit.nightly.revisions.untracked import files_in
from nomad_testkit.provision.terraform.config.configuration import root
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.stored import Inputs
from nomad_testkit.provision.terraform.workspace import _left_out
from nomad_testkit.results.accepted_file import FOLDER, accepted_file


class ProjectNeeds:
    """All that a project names is copied, and the rest of its repository as far as that is small."""

    def __init__(self, top: Path, examples: Sequence[tuple[Project, Plan]], repository: Repository | None) -> None:
        self._top, self._repository = top, repository
        self._rule = repository.rule if repository else None
        if self._rule is None:
            with suppress(TestkitError):  # only a review refuses what the rule cannot read
                self._rule = Rule(top, examples, {})
        self._own = set(own_outputs(examples[0][0])) - {Path.cwd(), *Path.cwd().parents}
        read = {path for one in examples for path in self._paths_of(*one)}
        self._among_own = {path for path in read if not self._own.isdisjoint(path.parents)}
        """Such as a baseline among the artifacts, whose directory has to stay the user's."""
        self._whole = read - self._among_own
        self._leading = {above for path in (Path.cwd(), *self._whole) for above in (path, *path.parents)}
        files = map(Path, filter(LITTER.search, repository.index if repository else ()))
        self._tracked = {path for file in files for path in (file, *file.parents)}
        """What git has although it is named like a log or a cache."""
        self._left_out = cache(lambda folder: _left_out(str(folder), os.listdir(folder)))  # noqa: PTH208

    def of(self, path: Path) -> Need:
        """Classify a file or directory."""
        if path in self._leading:
            return Need.CERTAIN
        is_in_whole = not self._whole.isdisjoint(path.parents)
        if path in self._own or not (is_in_whole or path.is_relative_to(self._top)):
            return Need.NONE
        if path.name in self._left_out(path.parent) and not path.is_symlink():
            return Need.NONE
        rule, name = self._rule, os.path.relpath(path, self._top)
        if rule and any(reach.leads_to(name) for reach in rule.reaches.values()):
            return Need.CERTAIN
        if is_in_whole or (rule and rule.readers_of(name)):
            return Need.LIKELY
        is_beside_template = rule is not None and not rule.build_folders.isdisjoint(path.parents)
        is_litter = LITTER.search(name) and Path(name) not in self._tracked
        return Need.POSSIBLE if (self._repository or is_beside_template) and not is_litter else Need.NONE

    def inputs_in(self, linked: Sequence[Path]) -> Iterator[Path]:
        """Yield the files below some paths that may affect a run."""
        for path in self._among_own:
            yield from files_in(path)
        for path in linked:
            if self.of(path) is Need.LIKELY:
                yield from files_in(path)
        if (repository := self._repository) and linked:
            starts = tuple(f"{os.path.relpath(path, self._top)}/" for path in linked)
            names = [name for name in repository.working_tree().files if f"{name}/".startswith(starts)]
            names = [name for name in names if repository.parts_with(name)]
            names += [name for name, parts in repository.ignored.items() if parts and f"{name}/".startswith(starts)]
            yield from (self._top / name for name in names)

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
