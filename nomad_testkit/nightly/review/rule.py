"""Decide what a changed file calls for: everything, unless it is known to affect less."""

import fnmatch
import os
import re
from collections.abc import Iterable, Mapping, Sequence
from functools import cache
from pathlib import Path

from nomad_testkit.amis.recipe import Recipe
from nomad_testkit.errors import SettingsError
from nomad_testkit.jobs import search
from nomad_testkit.nightly.preflight import Plan
from nomad_testkit.nightly.project import Project
from nomad_testkit.nightly.review.reach import BASELINE, DOCUMENT, TEMPLATE, TESTS, Reach, configuration_of
from nomad_testkit.provision.terraform.config.configuration import root
from nomad_testkit.provision.terraform.config.module_tree import SUFFIXES, Module
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.settings import Settings
from nomad_testkit.settings.ini_files import REVIEW_IGNORE, IniFiles, read_keys

_TERRAFORM = (*SUFFIXES, ".tfvars", ".tfvars.json", ".terraform.lock.hcl")
_SCRIPT = re.compile(
    r"\.(sh|bash|mk|py)$|([Mm]ake|[Jj]ust|Task|Docker)file[^/]*$|^\.github/.*\.ya?ml$|^\.gitlab.*\.yml$"
)
_MOST_SCRIPTS = 500


class Rule:
    """The rule for one working tree, whose `files` have git's modes, and of which `links` are tracked.

    Raises TestkitError and OSError."""

    def __init__(
        self, top: Path, examples: Sequence[tuple[Project, Plan]], files: Mapping[str, str], links: Iterable[str] = ()
    ) -> None:
        self._top, self._here = top, Path.cwd()
        self.reaches = {TEMPLATE: Reach(top), TESTS: Reach(top, runs_here=True)}
        self._beyond_jobs = Reach(top, runs_here=True)
        """What the tests read, other than the jobs that they submit."""
        self._of_job_resources = Reach(top)
        """What the configurations among the jobs read."""
        self._declarations: set[str] = set()
        """The files of declared clusters. Their words are no paths."""
        self.build_folders: set[Path] = set()
        self.run_folders: set[Path] = set()
        """The directories that a run copies, or in which it runs scripts."""
        self._modules: set[Path] = set()
        self._plain: set[str] = set()
        """The jobs and var files, whatever their suffixes."""
        self._any_terraform: set[str] = set()
        """The parts that may deploy any configuration."""
        self._baselines = {self._name(one.settings.baseline) for one, _ in examples if one.settings.baseline}
        self.ignores = _ignored_paths(top, examples[0][0].ini_files).match
        self.readers_of = cache(self._readers_of)
        for recipe in examples[0][0].recipes.values():
            self._add_template(recipe, examples[0][0].settings)
        for project, plan in examples:
            self._add_tests(project, plan)
            self.reaches[configuration_of(project.row)] = reach = Reach(top)
            if isinstance(plan.example, TerraformExample):
                self._add_root(reach, plan.example.folder, project.settings.var_file, project.settings)
        # In a directory that also has the template or the whole project, a script is not plainly Terraform's.
        self._modules -= {above for one in (self._here, *self.build_folders) for above in (one, *one.parents)}
        if self.reaches[TEMPLATE].runs_here:
            self.build_folders.add(top)
        for name in links:
            if not (self.readers_of(name) or self.ignores(name)):  # so it may be anything
                for reach in self.reaches.values():
                    reach.add_link(top / name)

        self._scripts = Reach(top)  # CI may run any of them before a night
        scripts = [name for name, entry in files.items() if entry.startswith("100755") or _SCRIPT.search(name)]
        scripts = sorted((one for one in scripts if not self.ignores(one)), key=self._distance)
        self._has_unread_scripts = len(scripts) > _MOST_SCRIPTS
        for name in scripts[:_MOST_SCRIPTS]:
            self._scripts.add_mentions(top / name, self._here)

    def parts_with(self, name: str, entry: str = "") -> set[str]:
        """Return the parts of the project that a file may affect; `entry` begins with its mode."""
        everything = set(self.reaches)
        if name in self._baselines:
            return {BASELINE} | (self.readers_of(name) - {TESTS})
        readers = self.readers_of(name)
        if not readers and self.ignores(name):
            return set()
        if TEMPLATE in readers or entry.startswith(("120000", "160000")):  # a link or a submodule may be anything
            return everything
        if DOCUMENT.search(name):
            return everything if readers or self._scripts.names(name) or self._has_unread_scripts else set()
        is_plain = name.endswith(_TERRAFORM) or (readers and self._is_job_or_of_a_module(name, readers))
        if not is_plain or self._scripts.names_itself(name):
            return everything
        # A file without readers may be of a published module, whose interface each example compares.
        return (readers or everything - {TEMPLATE, TESTS}) | self._any_terraform

    def is_only_a_job(self, name: str) -> bool:
        """Return whether a file can affect only the suites that submit the project's jobs."""
        return self.parts_with(name) == {TESTS} and not self._beyond_jobs.enters(name)

    def prepares_jobs(self, name: str) -> bool:
        """Return whether a file may change what jobs find on a declared cluster, or how they are checked."""
        return name in self._declarations or self._beyond_jobs.enters(name)

    def may_render_jobs(self, name: str) -> bool:
        """Return whether a file may change a job that the Terraform among the jobs renders, or has rendered."""
        return (name.endswith(_TERRAFORM) and name not in self._plain) or self._of_job_resources.enters(name)

    def _readers_of(self, name: str) -> set[str]:
        """Return the parts that name a file, or anything of a directory."""
        return {part for part, reach in self.reaches.items() if reach.enters(name)}

    def _is_job_or_of_a_module(self, name: str, readers: set[str]) -> bool:
        if name in self._plain or name.endswith((*search.SUFFIXES, ".tftpl")):
            return True
        return TESTS not in readers and not self._modules.isdisjoint((self._top / name).parents)

    def _add_template(self, recipe: Recipe, settings: Settings) -> None:
        folder, files = self._here, [*recipe.var_files, settings.consul_binary, settings.nomad_binary]
        if recipe.template:
            is_folder = recipe.template.is_dir()
            folder = (recipe.template if is_folder else recipe.template.parent).resolve()
            files += [folder / "*.pkr*", None if is_folder else recipe.template]
            self.build_folders.add(folder)
        self.reaches[TEMPLATE].add(files, folder, (recipe.cwd or self._here).resolve(), _values("PKR_VAR_"))

    def _add_root(self, reach: Reach, folder: Path, var_files: Sequence[Path], settings: Settings) -> None:
        modules = sorted({module.folder.resolve() for module in Module.read(folder).walk()})
        sources = [module / f"*{suffix}" for module in modules for suffix in _TERRAFORM]
        values = [*settings.var.values(), *_values("TF_VAR_")]
        reach.add([*sources, *var_files], folder.resolve(), folder.resolve(), values)
        self._modules.update(modules)
        self._plain.update(map(self._name, var_files))
        self.run_folders.add(root(folder))

    def _add_tests(self, project: Project, plan: Plan) -> None:
        """Add all that no plan and no record shows, so that a change of it calls for every suite."""
        settings, reach = project.settings, self.reaches[TESTS]
        scripts = [*filter(None, [settings.job_pre_script]), *settings.job_check.values()]
        jobs = [*search.job_files(settings.jobs), *settings.job_var_file]
        self._plain.update(map(self._name, jobs))
        self.run_folders.update(script.parent.resolve() for script in scripts)
        files = [*project.conftests, *scripts]
        files += [file for path in settings.tests for file in (sorted(path.rglob("*.py")) or [path])]
        jobs += [path / "*.nomad*" if path.is_dir() else path for path in settings.jobs]  # also the deleted ones
        if project.overrides_example:
            self._any_terraform.add(TESTS)
            self.run_folders.add(self._top)
        elif isinstance(plan.example, TerraformExample):
            jobs.append(plan.example.folder / "*.nomad*")
        elif plan.example and plan.example.declared:
            self._declarations.add(self._name(plan.example.file))
            jobs.append(plan.example.file)
        elif plan.example:
            files.append(plan.example.file)
        reach.add(jobs, self._here, self._here)
        with_jobs = [folder for path in settings.jobs for folder in search.job_configurations(path.absolute())]
        for folder in with_jobs:
            for one in (reach, self._of_job_resources):
                self._add_root(one, folder, (), settings)
        for one in (reach, self._beyond_jobs):
            one.add(files, self._here, self._here)
            if settings.setup:
                self._add_root(one, settings.setup, (), settings)
            for line in settings.remote_states:
                self._add_root(one, line.directory, line.var_files, settings)

    def _name(self, path: Path) -> str:
        return os.path.relpath(path.resolve(), self._top)

    def _distance(self, name: str) -> tuple[int, str]:
        return f"{self._top}/{name}".removeprefix(f"{self._here}/").removeprefix(f"{self._top}/").count("/"), name


def _values(prefix: str) -> list[str]:
    return [value for name, value in os.environ.items() if name.startswith(prefix)]


def _ignored_paths(top: Path, ini_files: Sequence[Path]) -> re.Pattern[str]:
    """Return the pattern for all paths of nomad_review_ignore, and for what is below them."""
    texts, file = IniFiles({file: (read_keys(file) or {}).get for file in ini_files}).get(REVIEW_IGNORE)
    patterns = []
    for text in texts:
        path = os.path.relpath(file.parent / text, top)
        if text.startswith(("!", "/")) or set(path.split("/")) <= {".", ".."}:
            expected = f"a path or glob relative to {file.name}, without '!' and for less than the whole repository"
            raise SettingsError(f"{REVIEW_IGNORE} in {file.name}: found {text!r}, expected {expected}")
        patterns += [fnmatch.translate(path), fnmatch.translate(f"{path}/*")]
    return re.compile("|".join(patterns) or "$^")
