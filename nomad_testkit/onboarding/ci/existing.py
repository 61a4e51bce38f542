"""Find the workflows that a repository has, and those among them that run a project's commands."""

import os
import re
import shlex
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property
from typing import Any

from nomad_testkit.onboarding.ci.documents import read_document
from nomad_testkit.onboarding.ci.gitlab_pipeline import MAIN, Pipeline
from nomad_testkit.onboarding.ci.layout import Layout
from nomad_testkit.onboarding.repository.files import text_of
from nomad_testkit.settings.ini_files import OWN_INI

_PLACES = {"github": (".github/workflows/*.y*ml",), "gitlab": (MAIN, ".gitlab/**/*.y*ml")}
_OF_A_PROJECT = ("pytest.ini", OWN_INI, "conftest.py")
_DEEPEST = 8


@dataclass(frozen=True)
class Existing:
    """The files of one CI system, by their paths in the repository."""

    layout: Layout
    ci: str

    @cached_property
    def pipeline(self) -> Pipeline:
        """GitLab's pipeline; an empty one for another system."""
        return Pipeline.read(self.layout.top) if self.ci == "gitlab" else Pipeline(self.layout.top)

    @cached_property
    def texts(self) -> dict[str, str]:
        """The readable workflows, without their lines of comments."""
        top, texts = self.layout.top, {}
        names = [str(file.relative_to(top)) for glob in _PLACES[self.ci] for file in top.glob(glob)]
        for name in sorted({*names, *self.pipeline.files}):
            with suppress(OSError):
                texts[name] = re.sub(r"(?m)^ *#.*", "", text_of(top / name))
        return texts

    def has(self, name: str) -> bool:
        """Return whether anything is at a path."""
        return os.path.lexists(self.layout.top / name)

    def running(self, command: str) -> dict[str, str]:
        """Return the workflows that run a command, given as a regular expression, for this project."""
        return {name: text for name, text in self.texts.items() if re.search(command, text) and self._is_own(name)}

    def _is_own(self, name: str) -> bool:
        directories = set(map(os.path.normpath, _directories(read_document(self.layout.top / name)))) - {"."}
        if self.layout.directory:
            return self.layout.directory in directories
        return not any(self.has(f"{directory}/{file}") for directory in directories for file in _OF_A_PROJECT)


def _directories(definition: Any, depth: int = 0) -> Iterator[str]:
    """Yield the directories that a workflow enters."""
    if depth > _DEEPEST:
        return
    if isinstance(definition, dict):
        if "working-directory" in definition:
            yield str(definition["working-directory"])
        definition = list(definition.values())
    if isinstance(definition, list):
        for one in definition:
            yield from _directories(one, depth + 1)
    elif isinstance(definition, str):
        for rest in re.findall(r"(?m)^ *cd +(.*)", definition):
            with suppress(ValueError, IndexError):
                yield re.sub(r"^\$\{?(CI_PROJECT_DIR|GITHUB_WORKSPACE)\}?/", "", shlex.split(rest)[0])
