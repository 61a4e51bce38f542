"""The CI jobs that `init` adds to a repository: the night, and the review of pull or merge requests."""

from __future__ import annotations

import os
import re
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from nomad_testkit.errors import TestkitError
from nomad_testkit.settings.ini_files import IniFiles, refuse_foreign

if TYPE_CHECKING:
    from nomad_testkit.onboarding.repository.settings import RepositorySettings

CI = {
    "github": ("github-actions.yml", ".github/workflows/nomad.yml"),
    "gitlab": ("gitlab-ci.yml", ".gitlab-ci.yml"),
}
"""Each workflow's file in the bundled folders own-tests and nightly, and its place in a repository."""
NIGHTLY = "nomad-testkit nightly"
_INCLUDED = ".gitlab/nomad.yml"
"""The place of GitLab's job, if the usual one is taken."""
_REVIEWS = {
    "github": ("review-github-actions.yml", ".github/workflows/nomad-review.yml"),
    "gitlab": ("review-gitlab-ci.yml", ".gitlab/nomad-review.yml"),
}
"""A review has a separate file, so that it can be added beside a night's workflow that the user has edited."""
_WORKFLOWS = {"github": (".github/workflows/*.y*ml",), "gitlab": (".gitlab-ci.yml", ".gitlab/**/*.y*ml")}
_TOOLS = re.compile(r"""(?m)^ +TOOLS: ["']?([\w./+ -]*)""")


def is_set_up(folder: Path) -> bool:
    """Return whether a workflow or requirements.txt shows that the command has run here before."""
    for name in (*(place for _, place in CI.values()), _INCLUDED, "requirements.txt"):
        with suppress(OSError):
            if re.search("nomad[-_]testkit", (folder / name).read_text(errors="replace")):
                return True
    return False


def missing_workflows(
    folder: Path, found: RepositorySettings, ci: str | None, options: str, *, is_configured: bool
) -> dict[Path, str]:
    """Return the workflows to write, whose commands end with `options`, and add notes on what is left to the user.

    Without a `ci`, each system that runs nights already gets the review.
    """
    if ci is None:
        files: dict[Path, str] = {}
        for system in CI:
            if _running(folder, system, "nightly"):
                files |= _added_review(folder, found, system, options)
        return files

    name, place = CI[ci]
    if ci == "gitlab" and _is_taken(folder / place):
        _note_include(folder, found, _INCLUDED)
        place = _INCLUDED
    if is_configured and os.path.lexists(folder / place):
        return _added_review(folder, found, ci, options)

    tools = ""
    if version := _terraform_version(found):
        tools = f"terraform/{version}"
        found.notes.append(f"the workflows install Terraform {version}, as on this machine; see TOOLS in them")
    night, review = _bundled(name, tools, options), _review(folder, ci, tools, options)
    if review and ci == "gitlab":
        night += f"\ninclude:\n  - local: {_REVIEWS[ci][1]}\n"
        if place == _INCLUDED:
            _note_merge_check(found)
    return {folder / place: night, **review}


def _review(folder: Path, ci: str, tools: str, options: str) -> dict[Path, str]:
    """Return the review's workflow, unless the repository has one."""
    name, place = _REVIEWS[ci]
    if os.path.lexists(folder / place) or _running(folder, ci, "review"):
        return {}
    return {folder / place: _bundled(name, tools, options)}


def _added_review(folder: Path, found: RepositorySettings, ci: str, options: str) -> dict[Path, str]:
    """Return the review's workflow for a repository whose nights are set up, with their version of Terraform."""
    tools = _TOOLS.search("\n".join(_running(folder, ci, "nightly")))
    review = _review(folder, ci, tools[1].strip() if tools else "", options)
    place = _REVIEWS[ci][1]
    if review:
        found.notes += [
            f"{place} has only TOOLS from your nights' job; check its runner, steps and options, and add no secrets",
            "if your nights' job runs on pushes, limit those to the default branch, or a change is tested twice",
        ]
    if ci == "gitlab" and (review or os.path.lexists(folder / place)):
        _note_include(folder, found, place)
    if ci == "gitlab" and review:
        _note_merge_check(found)
    return review


def _note_include(folder: Path, found: RepositorySettings, place: str) -> None:
    others = [text for file, text in _texts(folder, "gitlab").items() if file != folder / place]
    if not any(place in text for text in others):
        found.notes.append(f"add this to {CI['gitlab'][1]}: include: [{{local: {place}}}]")


def _note_merge_check(found: RepositorySettings) -> None:
    found.notes.append(
        'with the review, "Pipelines must succeed" checks only the jobs that run for merge requests; '
        f"see the top of {_REVIEWS['gitlab'][1]}"
    )


def _bundled(name: str, tools: str, options: str) -> str:
    from nomad_testkit.modules.bundle import examples_dir

    workflow = (examples_dir() / "nightly" / name).read_text().replace('TOOLS: ""', f'TOOLS: "{tools}"')
    return re.sub(r"(?m)nomad-testkit (nightly|review --.*)$", lambda command: command[0] + options, workflow)


def _running(folder: Path, ci: str, command: str) -> list[str]:
    """Return the text of each workflow that runs one of our commands."""
    return [text for text in _texts(folder, ci).values() if f"nomad-testkit {command}" in text]


def _texts(folder: Path, ci: str) -> dict[Path, str]:
    """Return the readable workflows of a CI system, without their lines of comments."""
    texts = {}
    for file in sorted(file for glob in _WORKFLOWS[ci] for file in folder.glob(glob)):
        with suppress(OSError):
            if file.is_file():
                texts[file] = re.sub(r"(?m)^ *#.*", "", file.read_text(errors="replace"))
    return texts


def _terraform_version(found: RepositorySettings) -> str:
    """Return the version of the Terraform that a night uses here; empty for OpenTofu, which it downloads itself."""
    from nomad_testkit.provision.terraform.config.module_tree import source_files
    from nomad_testkit.provision.terraform.tool import tool_at_hand

    with suppress(TestkitError, OSError):  # it is listed as an obstacle
        if found.example and source_files(folder := found.root / found.example):
            ini = IniFiles.find(found.root)
            refuse_foreign(ini.files, found.root)
            tool = tool_at_hand(ini.settings({}, os.environ).terraform, folder)
            if tool and tool.product == "Terraform":
                return tool.version
    return ""


def _is_taken(workflow: Path) -> bool:
    """Return whether a workflow exists and runs something else."""
    try:
        return workflow.is_file() and NIGHTLY not in workflow.read_text(errors="replace")
    except OSError as error:
        raise TestkitError(f"{error.filename} cannot be read: {error.strerror}; nothing was written") from error
