"""Divide the difference between two versions of a project into hunks, and write any mix of them."""

import glob
import re
import shutil
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from difflib import SequenceMatcher
from functools import cached_property
from pathlib import Path

from nomad_testkit.files.git import is_likely_secret
from nomad_testkit.files.git.secret_files import decrypted_near
from nomad_testkit.hcl.scanning import outline, statements
from nomad_testkit.nightly.revisions.configurations import parts_of
from nomad_testkit.nightly.revisions.untracked import files_in
from nomad_testkit.provision.terraform.config.configuration import root
from nomad_testkit.provision.terraform.stored import NOTE, Inputs, project_top
from nomad_testkit.provision.terraform.tool import LOCK_FILE
from nomad_testkit.provision.terraform.versions import PROVIDER, versions_in
from nomad_testkit.redaction import HIDDEN, hide_known, is_secret_name
from nomad_testkit.redaction.arguments import hide_secret_arguments
from nomad_testkit.redaction.safe_code import masked_code

_HCL = (".tf", ".tofu", ".hcl", ".nomad", ".tfvars")


@dataclass(frozen=True, order=True)
class Edit:
    """Lines of a file that replace others; positions count from 0."""

    path: str
    start: int
    new_start: int
    removed: tuple[str, ...] = field(repr=False)
    added: tuple[str, ...] = field(repr=False)
    within: tuple[str, ...] = ()
    """The names and labels of the blocks around it."""


@dataclass(frozen=True)
class Hunk:
    """One edit, or a new version of a provider or module with the edits of its constraints."""

    edits: tuple[Edit, ...]
    version: str = ""
    """Its name among the versions."""


@dataclass(frozen=True)
class Side:
    """One version of a project. Methods raise OSError and UsageError."""

    top: Path
    inputs: Inputs

    @cached_property
    def files(self) -> dict[str, list[str]]:
        """The lines of each file that a night deploys."""
        paths = [file for part in parts_of(self.top, self.inputs) for file in files_in(part)]
        return {
            str(file.relative_to(self.top)): re.findall(r".*\n|.+", file.read_bytes().decode(errors="surrogateescape"))
            for file in paths
            if file.name not in (NOTE, LOCK_FILE)
        }

    @cached_property
    def versions(self) -> Mapping[str, str]:
        """Those that were deployed, or else those of its lock file."""
        return self.inputs.versions or versions_in(self.top / self.inputs.directory)


@dataclass(frozen=True)
class Hunks:
    """The difference of two sides with the same root module. Methods raise OSError and UsageError."""

    old: Side
    new: Side

    @classmethod
    def between(cls, old: Path, today: Path, copy: Path) -> Hunks | None:
        """Compare an earlier configuration with today's, which `copy` is of; None if its directory has moved."""
        top, before, now = project_top(today), Inputs.read(old), Inputs.read(copy)
        assert now is not None
        if before:
            sides = Side(before.top(old), before), Side(top, now)
        else:  # all that is known of it is its modules, so the other files are today's
            files = ([str(top / name) for name in names] for names in (now.var_files, now.jobs, now.job_var_files))
            shared = Inputs("", next(files), next(files), next(files))
            sides = _modules_alone(old, shared), _modules_alone(today, shared)
        return cls(*sides) if sides[0].inputs.directory == sides[1].inputs.directory else None

    @cached_property
    def every(self) -> list[Hunk]:
        """All of them."""
        old, new = self.old.files, self.new.files
        edits = [one for path in sorted({*old, *new}) for one in _edits(path, old.get(path), new.get(path))]
        hunks = []
        for name in sorted(self.old.versions.keys() & self.new.versions.keys()):
            if self.old.versions[name] != self.new.versions[name]:
                hunks.append(Hunk(tuple(one for one in edits if _constrains(one, name)), name))
                edits = [one for one in edits if one not in hunks[-1].edits]
        return [*(Hunk((one,)) for one in edits), *hunks]

    def shown_lines(self, edit: Edit) -> Iterator[str]:
        """Yield the lines that an edit removes and adds, without secrets."""
        files = [side.top / edit.path for side in (self.old, self.new)]
        is_encrypted = not self._decrypted.isdisjoint([*files, *(file.resolve() for file in files)])
        is_secret = is_encrypted or is_likely_secret(Path(edit.path)) or any(map(is_secret_name, edit.within))
        above = "".join(self.old.files.get(edit.path, [])[: edit.start])  # an option may be on an unchanged line
        for sign, lines in (("-", edit.removed), ("+", edit.added)):
            own = hide_secret_arguments(above + "".join(lines)).split("\n", above.count("\n"))[-1]
            for line in hide_known(own).splitlines():
                if is_secret or "\0" in line:
                    name = re.match(r"\s*[a-z_]+\s*= ", line)
                    yield f"{sign} {name[0] if name else ''}{HIDDEN}"
                else:
                    yield f"{sign} {masked_code(line)}"

    @cached_property
    def _decrypted(self) -> set[Path]:
        return decrypted_near(self.old.top) | decrypted_near(self.new.top)

    def write(self, chosen: Collection[Hunk], top: Path) -> Path:
        """Write the old side with some hunks, and return its root module."""
        files = {path: list(lines) for path, lines in self.old.files.items()}
        for edit in sorted((edit for hunk in chosen for edit in hunk.edits), reverse=True):
            files.setdefault(edit.path, [])[edit.start : edit.start + len(edit.removed)] = edit.added
            if edit.path not in self.new.files and not files[edit.path]:
                del files[edit.path]
        for path, lines in files.items():
            (top / path).parent.mkdir(parents=True, exist_ok=True)
            (top / path).write_bytes("".join(lines).encode(errors="surrogateescape"))
            shutil.copymode((self.new if path in self.new.files else self.old).top / path, top / path)
        directory = top / self.old.inputs.directory
        directory.mkdir(parents=True, exist_ok=True)
        self._inputs(chosen, top).write(directory)
        return directory

    def _inputs(self, chosen: Collection[Hunk], top: Path) -> Inputs:
        def present(*names: str) -> list[str]:
            return [name for name in dict.fromkeys(names) if glob.glob(name, root_dir=top, recursive=True)]  # noqa: PTH207

        old, new = self.old.inputs, self.new.inputs
        # Where tonight's version is unknown, the constraints have to decide.
        versions = {name: self.old.versions.get(name, version) for name, version in self.new.versions.items()}
        versions |= {hunk.version: self.new.versions[hunk.version] for hunk in chosen if hunk.version}
        return replace(
            old,
            var_files=present(*old.var_files, *new.var_files),
            jobs=present(*old.jobs, *new.jobs),
            job_var_files=present(*old.job_var_files, *new.job_var_files),
            versions=versions,
            remote_states={
                name: paths for name, paths in {**new.remote_states, **old.remote_states}.items() if present(paths[0])
            },
        )


def _modules_alone(directory: Path, inputs: Inputs) -> Side:
    return Side(root(directory), replace(inputs, directory=str(directory.resolve().relative_to(root(directory)))))


def _edits(path: str, old: list[str] | None, new: list[str] | None) -> Iterator[Edit]:
    if old == new:
        return
    before, now = old or [], new or []
    if old is None or new is None or "\0" in "".join([*before, *now]):
        yield Edit(path, 0, 0, tuple(before), tuple(now))
        return
    changed = [one[1:] for one in SequenceMatcher(None, before, now, autojunk=False).get_opcodes() if one[0] != "equal"]
    first = 0
    for last, (_, end, _, new_end) in enumerate(changed):
        start, _, new_start, _ = changed[first]
        removed, added = tuple(before[start:end]), tuple(now[new_start:new_end])
        # An opening brace goes with its closing one, and `if` with its `fi`.
        if _depth(path, removed) == _depth(path, added) or last == len(changed) - 1:
            within = _blocks_at("".join(before), len("".join(before[:start]))) if path.endswith(_HCL) else ()
            yield Edit(path, start, new_start, removed, added, within)
            first = last + 1


def _depth(path: str, lines: Sequence[str]) -> int:
    text = "".join(lines)
    if path.endswith(_HCL):
        return len(re.findall(r"[{\[(]", outline(text))) - len(re.findall(r"[}\])]", outline(text)))
    return len(re.findall(r"\{|\b(?:then|do)\b", text)) - len(re.findall(r"\}|\b(?:fi|elif|done)\b", text))


def _blocks_at(text: str, position: int) -> tuple[str, ...]:
    for one in statements(text):
        inside = position - one.start - len(one.head)
        if 0 <= inside <= len(one.inner):
            return (one.name, *one.labels, *(_blocks_at(one.inner, inside) if one.is_block else ()))
    return ()


def _constrains(edit: Edit, version: str) -> bool:
    """Return whether an edit chooses the version of a provider or module."""
    name, lines = re.split("[ /.]", version)[-1], [*edit.removed, *edit.added]
    if version.startswith(PROVIDER) and "required_providers" in edit.within:
        return name in edit.within or any(re.match(rf"\s*{name}\s*=", line) for line in lines)
    has_version = any(re.match(r"\s*(version|source)\s*=", line) for line in lines)
    return has_version and edit.within == (version.partition(" ")[0], name)
