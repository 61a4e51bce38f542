"""Decide which files of a repository a template, a configuration or the tests may read. In doubt, a file counts."""

from __future__ import annotations

import glob
import os
import re
from collections.abc import Iterable, Mapping, Sequence
from fnmatch import fnmatchcase
from pathlib import Path, PurePosixPath

from nomad_testkit.amis.recipe import Recipe
from nomad_testkit.hcl.syntax import unquoted
from nomad_testkit.nightly.preflight import Plan
from nomad_testkit.nightly.project import Project
from nomad_testkit.nightly.revisions.untracked import files_in
from nomad_testkit.provision.terraform.config.configuration import root
from nomad_testkit.provision.terraform.config.module_tree import SUFFIXES, Module, source_files
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.settings import Settings

TEMPLATE, TESTS = "template", "tests"
"""With `configuration_of`, the parts of a project. The jobs and all settings are among the tests."""
_DOCUMENT = re.compile(
    r"\.(md|markdown|rst|adoc|png|jpe?g|gif|svg|pdf)$|/\.github/"
    r"|/(README|LICEN[CS]E|NOTICE|CHANGELOG|CODEOWNERS)(\.txt)?$|/\.(gitignore|gitlab-ci\.yml|editorconfig)$"
)
_NOT_FOR_PACKER = re.compile(
    rf"{_DOCUMENT.pattern}|\.(tf|tofu|tfvars|nomad)(\.json|\.hcl)?$|\.tftpl$|/\.terraform\.lock\.hcl$"
)
_READS_ANYTHING = re.compile(r'"(shell-local|ansible|external[\w-]*)"|\bdirname\(')
"""What runs on this machine, or computes a path that no text shows."""
_OWN_FOLDER = re.compile(r"\$\{(?:abspath\()?path\.(root|module|cwd)\)?\}|\{\{ *(template_dir|pwd) *\}\}")
_BARE_FOLDER = re.compile(r"\bpath\.(root|module|cwd)\b(?!\)?\})")
_COMPUTED = re.compile(r"\$\{[^}]*\}?|\{\{.*?\}\}|%[sdv]|\*\*/")
_SEPARATOR = re.compile(r'(replace\([^"\n]*,|split\(|join\()\s*"\."')
_TOP = "/repository"
"""Stands for the repository's top, whose real name may look like a glob."""


def configuration_of(example: str) -> str:
    """Return the name of the part for a further example, or for the first one."""
    return f"configuration {example}".strip()


class Reach:
    """The files that one part of a project may read, whether or not they exist."""

    def __init__(self, top: Path, only_if_named: re.Pattern[str] = _DOCUMENT) -> None:
        self._top, self._only_if_named = top, only_if_named
        self._folders: set[str] = set()
        self._named: set[str] = set()
        self._globs: set[str] = set()
        self.outside: set[Path] = set()
        """Its files beyond the repository."""

    def has(self, name: str) -> bool:
        """Return whether it has a file, given by its path in the repository."""
        path = f"{_TOP}/{name}"
        is_in_a_folder = not self._folders.isdisjoint(_with_parents(path))
        return (is_in_a_folder and not self._only_if_named.search(path)) or self.names(name)

    def names(self, name: str) -> bool:
        """Return whether a setting or a text names a file, or a directory above it."""
        paths = _with_parents(f"{_TOP}/{name}")
        if not self._named.isdisjoint(paths):
            return True
        return any(fnmatchcase(path, glob) for glob in self._globs for path in paths)

    def enters(self, name: str) -> bool:
        """Return whether it may have anything of a directory."""
        places = (*self._folders, *self._named, *self._globs)
        return self.has(name) or any(place.startswith(f"{_TOP}/{name}/") for place in places)

    def add(self, *paths: Path | None) -> None:
        """Add files, globs and directories."""
        for path in filter(None, paths):
            if not path.resolve().is_relative_to(self._top):
                self.outside.add(path.resolve())
            for place in (self._place(path), self._place(path.resolve())):
                if path.is_dir():
                    self._folders.add(place)
                else:
                    self._name(place.replace("**/", "*"))

    def add_named_in(self, text: str, folders: Mapping[str, Path]) -> None:
        """Add each string that may be a path; `folders` has ``root``, ``cwd`` and perhaps ``module``."""
        places = {kind: self._place(folder.resolve()) for kind, folder in folders.items()}
        places |= {"template_dir": places["root"], "pwd": places["cwd"]}
        text = _BARE_FOLDER.sub(r'"${\g<0>}"', _SEPARATOR.sub("", text)).replace(f'"{self._top}/', f'"{_TOP}/')
        text = _OWN_FOLDER.sub(lambda found: places.get(found[1] or found[2], "."), text)
        for string in set(re.findall(r'"([^"\n]+)(?=")', text)):
            pattern = _COMPUTED.sub("*", string)
            if _may_be_a_path(pattern):
                for place in set(places.values()):
                    self._name(os.path.normpath(PurePosixPath(place, pattern)))

    def _name(self, path: str) -> None:
        self._named.add(path)
        if glob.has_magic(path):
            self._globs.add(path)

    def _place(self, path: Path) -> str:
        return os.path.normpath(f"{_TOP}/{os.path.relpath(path, self._top)}")


def _with_parents(path: str) -> list[str]:
    return [path, *map(str, PurePosixPath(path).parents)]


def _may_be_a_path(pattern: str) -> bool:
    if pattern.startswith("/"):  # others are on the hosts
        return pattern.startswith(_TOP)
    if "*" in pattern:  # unlike the name "nomad-*", or the "*/*" of two variables
        return bool(re.search(r"[./]", pattern) and re.search(r"\w|^\.", pattern))
    return True


def reaches(top: Path, examples: Sequence[tuple[Project, Plan]]) -> dict[str, Reach]:
    """Return the reach of each part of a project. Raise OSError and UsageError."""
    found = {TEMPLATE: Reach(top, _NOT_FOR_PACKER), TESTS: Reach(top)}
    for recipe in examples[0][0].recipes.values():
        _add_template(found[TEMPLATE], recipe, top)
    for project, plan in examples:
        _add_tests(found[TESTS], project, plan, top)
        found[configuration_of(project.row)] = reach = Reach(top)
        if isinstance(plan.example, TerraformExample):
            _add_root(reach, plan.example.folder, project.settings.var_file, project.settings)
            # The published modules, which the root need not call.
            reach.add(*source_files(top), *(top / f"modules/*{suffix}" for suffix in SUFFIXES))
    return found


def _add_template(reach: Reach, recipe: Recipe, top: Path) -> None:
    reach.add(*recipe.var_files)
    if recipe.template is None:
        return
    folder = recipe.template if recipe.template.is_dir() else recipe.template.parent
    text = _text_of([recipe.template, *folder.glob("*.pkr*"), *recipe.var_files])
    text += _quoted(value for name, value in os.environ.items() if name.startswith("PKR_VAR_"))
    reach.add(recipe.template, top if _READS_ANYTHING.search(text) else folder)
    reach.add_named_in(text, {"root": folder, "cwd": recipe.cwd or Path.cwd()})


def _add_root(reach: Reach, folder: Path, var_files: Sequence[Path], settings: Settings) -> None:
    """A run copies only `root`, so nothing else is in reach."""
    reach.add(folder, root(folder), *var_files)
    values = _text_of([*var_files, *folder.glob("*.tfvars*")]) + _quoted(settings.var.values())
    reach.add_named_in(values, {"root": folder, "cwd": folder})
    for module in Module.read(folder).walk():
        text = _text_of(source_files(module.folder))
        for child in module.children.values():  # a module's source does not name its README
            text = text.replace(f'"{unquoted(str(child.call.get("source")))}"', "")
        reach.add_named_in(text, {"root": folder, "cwd": folder, "module": module.folder})


def _add_tests(reach: Reach, project: Project, plan: Plan, top: Path) -> None:
    """Add all that no plan and no record shows, so that a change of it calls for every suite."""
    settings, here = project.settings, Path.cwd()
    code = [*project.conftests, *settings.tests]
    scripts = [*filter(None, [settings.job_pre_script]), *settings.job_check.values()]
    jobs = [Path(name) for path in settings.jobs for name in glob.glob(str(path), recursive=True)]  # noqa: PTH207
    reach.add(*code, *scripts, *settings.jobs, *settings.job_var_file, settings.baseline, here / "requirements*.txt")
    reach.add(settings.consul_binary, settings.nomad_binary, *(script.parent for script in scripts))
    reach.add(top / ("*.py" if code else "*conftest.py"))
    readers = [file for path in (*code, *settings.jobs, *jobs, *settings.job_var_file) for file in files_in(path)]
    if project.overrides_example:
        reach.add(top)
    elif isinstance(plan.example, TerraformExample):
        reach.add(plan.example.folder / "*.nomad*")
    elif plan.example:
        reach.add(plan.example.folder)
        readers.append(plan.example.file)
    for file in readers:
        reach.add_named_in(_text_of([file]).replace("'", '"'), {"root": file.parent, "cwd": here})
    if settings.setup:
        _add_root(reach, settings.setup, (), settings)
    for line in settings.remote_states:
        _add_root(reach, line.directory, line.var_files, settings)


def _text_of(files: Iterable[Path]) -> str:
    return "\n".join(file.read_text(errors="replace") for file in files if file.is_file())


def _quoted(values: Iterable[str]) -> str:
    return "".join(f'\n"{value}"' for value in values)
