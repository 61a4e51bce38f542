"""The differences that need no cluster: those of the AMIs' files, and of the modules' variables and outputs."""

import os
import re
from dataclasses import replace
from pathlib import Path

from nomad_testkit.amis.diff import diff_amis
from nomad_testkit.amis.inspection.difference import Change, FileChange, printable
from nomad_testkit.amis.mix import changes
from nomad_testkit.amis.mix.listing import lasting_changes
from nomad_testkit.amis.mix.shown import described_change
from nomad_testkit.baseline.difference import Difference
from nomad_testkit.baseline.record import CONFIGURATION, THE_AMI, Value
from nomad_testkit.errors import TestkitError, headline
from nomad_testkit.events import Progress
from nomad_testkit.files.git.edited_lines import published_lines
from nomad_testkit.files.git.secret_files import decrypted_digests, decrypted_near
from nomad_testkit.nightly.culprit.hunks import Hunks
from nomad_testkit.nightly.night import ExampleRun
from nomad_testkit.nightly.revisions.untracked import files_in
from nomad_testkit.provision.terraform.config.interface import compare_interfaces
from nomad_testkit.provision.terraform.config.module_tree import Module
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.stored import NOTE, Inputs, project_top
from nomad_testkit.redaction import HIDDEN, redact
from nomad_testkit.results.result import Result
from nomad_testkit.results.values import digest
from nomad_testkit.targets import open_target
from nomad_testkit.targets.embedded.imported import ROOT, imported_image
from nomad_testkit.targets.embedded.target import EmbeddedTarget

PACKAGES, IMAGE_FILES = "packages", "image files"
"""The sections of the differences between two AMIs."""
SOURCE = "source"


def find_differences(example: ExampleRun, progress: Progress) -> tuple[list[Result], list[str]]:
    """Return these differences, and what could not be compared. Raise TestkitError."""
    (project, plan), start, candidate = example.planned, example.start, example.candidate
    found, not_compared = [], []
    if (old := start.configuration) and isinstance(plan.example, TerraformExample) and not project.overrides_example:
        decrypted = decrypted_near(old) | decrypted_near(plan.example.folder.resolve())
        found += _without_defaults(interface_differences(old, plan.example.folder), decrypted)
        found += _of_lower_roots(old, candidate.configuration) if candidate.configuration else []
    if start.baseline.file and not project.places.baseline.exists():
        not_compared.append("the cluster and its resources: tonight has no record of them")
        found += _of_sources(example)
    for role, new in () if project.row else candidate.amis.items():  # the first example has those of the AMIs
        group = f"{THE_AMI} {role}".strip()
        earlier = start.amis.get(role) or start.amis.get("")
        try:
            if earlier and earlier != new:
                found += _of_amis(example, group, earlier, new, progress)
        except (TestkitError, OSError) as error:
            not_compared.append(redact(f"the files of {earlier} and {new}: {headline(error)}"))
    return [one.result() for one in found], not_compared


def interface_differences(old: Path, new: Path) -> list[Difference]:
    """Compare what two versions of a project offer their callers. Raise UsageError."""
    if Inputs.read(old):
        return list(compare_interfaces(old, project_top(old), new, project_top(new)))
    # Of any other copy, only the root module is known to have the same place in its repository.
    return list(compare_interfaces(old, old.resolve(), new, new.resolve()))


def _without_defaults(found: list[Difference], decrypted: set[Path]) -> list[Difference]:
    """Hide the defaults of the variables that an encrypted file declares."""
    code = "\n".join(file.read_text(errors="replace") for file in sorted(decrypted) if file.is_file())
    keys = {f"the default of the variable {name}" for name in re.findall(r"\bvariable\W+([\w-]+)", code)}
    return [replace(one, old=HIDDEN, new=HIDDEN) if one.key in keys else one for one in found]


def _of_sources(example: ExampleRun) -> list[Difference]:
    """List the edited lines of the configuration and its templates, which no deployment has rendered."""
    old, new, plan = example.start.configuration, example.candidate.configuration, example.planned[1]
    hunks = Hunks.between(old, plan.example.folder, new) if old and new and plan.example else None
    if hunks is None:
        return []
    lines: dict[str, list[str]] = {}
    for edit in sorted(edit for hunk in hunks.every for edit in hunk.edits):
        lines.setdefault(printable(edit.path), []).extend(map(printable, hunks.shown_lines(edit)))
    return [Difference(CONFIGURATION, SOURCE, path, True, True, False, parts=some) for path, some in lines.items()]


def _of_lower_roots(old: Path, new: Path) -> list[Difference]:
    """List the changed files of two copies' lower roots, whose resources no record has."""
    before, now = _lower_files(old), _lower_files(new)
    return [
        Difference(
            CONFIGURATION, "files of lower roots", printable(name), before.get(name), now.get(name), is_loss=False
        )
        for name in sorted({*before, *now})
        if before.get(name) != now.get(name)
    ]


def _lower_files(directory: Path) -> dict[str, str]:
    """Return a checksum of each; a copy has no untracked and decrypted ones of its own."""
    inputs = Inputs.read(directory)
    if inputs is None:
        return {}
    top, parts = inputs.top(directory), []
    for lower, *var_files in inputs.remote_states.values():
        parts += [*(module.folder for module in Module.read(top / lower).walk()), *(top / name for name in var_files)]
    files = {file for part in parts for file in files_in(part) if not (file.is_symlink() or file.name == NOTE)}
    files -= decrypted_near(top) if files and (top / ".git").exists() else set()
    return {os.path.relpath(file, top): digest(file.read_bytes().decode("latin-1")) for file in files}


def _of_amis(example: ExampleRun, group: str, old: str, new: str, progress: Progress) -> list[Difference]:
    project, plan = example.planned
    settings = project.settings
    if settings.target == EmbeddedTarget.name and (before := imported_image(old)) and (now := imported_image(new)):
        trees = changes.Difference.between(before.folder.resolve() / ROOT, now.folder.resolve() / ROOT)
        published = published_lines(Path.cwd(), example.start.commit)
        trees = replace(trees, secret_digests=decrypted_digests(Path.cwd()), published=published)
        return [one for change in lasting_changes(trees) for one in _of_stored(group, change, trees)]
    user = plan.example.ssh_user if plan.example else settings.var.get("ssh_user", "admin")
    with open_target(settings, progress=progress) as target:
        found = diff_amis(settings, old, new, target=target, progress=progress, ssh_user=user)
    # There, only its name tells that a file may be one that git has encrypted.
    names = {file.name for file in decrypted_near(Path.cwd())}
    files = [replace(one, lines=()) if Path(one.path).name in names else one for one in found.files]
    every: list[Change | FileChange] = [*found.packages, *files]
    return [_as_difference(group, one) for one in every]


def _of_stored(group: str, change: changes.Change, trees: changes.Difference) -> list[Difference]:
    first, *files = (_as_difference(group, one) for one in described_change(change, trees))
    # The changed files of an upgraded package may be the team's edits.
    package = first.key if None in (first.old, first.new) else ""
    return [first, *(replace(one, package=package) for one in files)]


def _as_difference(group: str, change: Change | FileChange) -> Difference:
    if isinstance(change, Change):
        return Difference(group, PACKAGES, printable(change.name), change.old, change.new, is_loss=False)
    states: dict[str, tuple[Value, Value]] = {"added": (None, True), "removed": (True, None), "changed": (True, True)}
    parts = [printable(part) for part in (*change.details, *change.lines)]
    old, new = states[change.change]
    return Difference(group, IMAGE_FILES, printable(change.path), old, new, False, "; ".join(parts), parts=parts)
