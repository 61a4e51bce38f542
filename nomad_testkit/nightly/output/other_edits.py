"""The files of a branch that no change and no failure accounts for, such as one that Terraform only uploads."""

import os
import re
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from nomad_testkit.baseline.difference import Difference
from nomad_testkit.baseline.record import CONFIGURATION, JOB_SPECS
from nomad_testkit.baseline.sentences import diff_lines
from nomad_testkit.baseline.views.jobs import FILE
from nomad_testkit.baseline.views.resources import OUTPUTS, RESOURCE
from nomad_testkit.errors import TestkitError
from nomad_testkit.files.git.command import repository_of
from nomad_testkit.files.git.edited_lines import EditedLine, edited_lines
from nomad_testkit.nightly.job_changes import JobChanges
from nomad_testkit.nightly.night import ExampleRun, Night
from nomad_testkit.nightly.output import news
from nomad_testkit.provision.terraform.config.module_tree import Module
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.planned import without_indices

_BLOCK = re.compile(r'(\w+)((?: +"[^"]*")*) *\{')
"""The first line of a block at the top of a Terraform file."""
_TERRAFORM = (".tf", ".tofu")
_NO_CONTENT = re.compile(r"\W*|\s*(#|//).*")
_INTERPOLATED = re.compile(r"[$%]\{")


def other_edits(night: Night) -> list[str]:
    """List them by their paths in the repository. In doubt a file is listed."""
    runs = [one for one in night.examples if one.verdict]
    if not (night.review and runs):
        return []
    top = (repository_of(Path.cwd()) or Path.cwd()).resolve()
    differences = [one for run in runs for one in news.differences_of(run.judged[1].results)]
    of_jobs = {os.path.relpath(file, top) for run in runs for file in _files_of_changed_jobs(run)}
    edits: dict[str, list[EditedLine]] = {}
    for line in edited_lines(top, night.review.base.commit):
        edits.setdefault(line.file, []).append(line)
    files = [name for name in night.review.change.files if name not in of_jobs]
    of_terraform = [name for name in files if name.endswith(_TERRAFORM)]
    for name in set(of_terraform) - edits.keys():  # git does not track it yet
        edits[name] = [EditedLine(name, number, f"+{line}") for number, line in enumerate(_lines(top / name), 1)]
    prefixes = _prefixes(runs) if of_terraform else {}
    return [
        name
        for name in files
        if not is_accounted_for(top / name, edits.get(name, ()), differences, prefixes.get((top / name).parent, ()))
    ]


def _prefixes(runs: Sequence[ExampleRun]) -> dict[Path, list[str]]:
    """Return, for the directory of each module, how the addresses of its calls begin."""
    found: dict[Path, list[str]] = {}
    for example in (run.planned[1].example for run in runs):
        if isinstance(example, TerraformExample):
            with suppress(TestkitError, OSError):  # its files are then listed
                for module in Module.read(example.folder).walk():
                    found.setdefault(module.folder.resolve(), []).append(module.prefix)
    return found


def _files_of_changed_jobs(run: ExampleRun) -> Iterator[str]:
    jobs = JobChanges.between(run.start.baseline.file, run.places.baseline)
    for one in news.differences_of(run.judged[1].results):
        versions = [version.get(one.section, {}) for version in (jobs.old, jobs.new) if version]
        if one.group == JOB_SPECS:
            yield from (str(facts[FILE]) for facts in versions if FILE in facts)


def is_accounted_for(
    file: Path, edits: Sequence[EditedLine], differences: Sequence[Difference], prefixes: Sequence[str]
) -> bool:
    """Return whether differences show all edited lines of a file, or are about all of its edited Terraform blocks."""
    edits = [one for one in edits if one.signed[0] in "+-" and not _NO_CONTENT.fullmatch(one.signed[1:])]
    shown = {line[1:].strip() for one in differences for line in diff_lines(one) if line.startswith(("+", "-"))}
    literal = [one.signed[1:].strip() for one in edits if not _INTERPOLATED.search(one.signed)]
    if literal and shown.issuperset(literal):
        return True
    if file.suffix not in _TERRAFORM or not edits:
        return False
    of_terraform = [one for one in differences if one.group == CONFIGURATION]
    return all(_is_changed(block, prefixes, of_terraform) for block in _edited_blocks(file, edits))


def _edited_blocks(file: Path, edits: Sequence[EditedLine]) -> Iterator[list[str]]:
    """Yield the type and the labels of the block of each edit."""
    lines = _lines(file)
    removed: dict[int, str] = {}
    for edit in edits:
        if edit.signed.startswith("-") and _BLOCK.match(edit.signed[1:]):
            removed[edit.number] = edit.signed[1:]
        above = (
            [removed[edit.number]] if edit.signed.startswith("-") and edit.number in removed else lines[: edit.number]
        )
        start = next(filter(None, map(_BLOCK.match, reversed(above))), None)
        yield [start[1], *re.findall(r'"([^"]*)"', start[2])] if start else [""]


def _lines(file: Path) -> list[str]:
    try:
        return file.read_text(errors="replace").split("\n")
    except OSError:  # the branch has deleted it
        return []


def _is_changed(block: Sequence[str], prefixes: Sequence[str], differences: Collection[Difference]) -> bool:
    kind, name = block[0], ".".join(block[1:])
    if kind in ("variable", "output"):
        keys = [f"the output {one.key}" if one.section == OUTPUTS else one.key for one in differences]
        return any(key.endswith(f"the {kind} {name}") for key in keys)
    if kind not in ("resource", "module"):
        return False
    own = tuple(f"{RESOURCE} {prefix}{'module.' if kind == 'module' else ''}{name}." for prefix in prefixes)
    return any(f"{without_indices(one.section)}.".startswith(own) for one in differences)
