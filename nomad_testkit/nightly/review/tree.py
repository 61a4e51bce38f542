"""The files, settings and acceptances of a project: in its working tree, and in a commit."""

import os
import re
import secrets
import shutil
import tempfile
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cache, cached_property
from itertools import islice
from pathlib import Path

from nomad_testkit.amis.packer.outputs import written_by
from nomad_testkit.downloads.cache import Cache
from nomad_testkit.errors import UsageError
from nomad_testkit.files.git import check_out, git
from nomad_testkit.files.git.command import SUBMODULE, Clone, answer
from nomad_testkit.files.git.listing import tracked_files
from nomad_testkit.files.git.secret_files import list_decrypted
from nomad_testkit.files.scratch import scratch_folder
from nomad_testkit.nightly.preflight import Plan
from nomad_testkit.nightly.project import Project
from nomad_testkit.nightly.review.outside_git import MOST_INPUTS, inputs_outside_git
from nomad_testkit.nightly.review.reach import TEMPLATE
from nomad_testkit.nightly.review.rule import Rule
from nomad_testkit.nightly.review.surroundings import with_same_surroundings
from nomad_testkit.nightly.revisions.untracked import is_by_product
from nomad_testkit.provision.terraform.workspace import _left_out
from nomad_testkit.results.acceptances import Accepted
from nomad_testkit.results.accepted_file import FOLDER, MOST_BYTES, accepted_file, parse_accepted, read_accepted
from nomad_testkit.runs.run import state_path
from nomad_testkit.settings.ini_files import KEYS, OWN_INI, REVIEW_IGNORE, read_keys

LITTER = re.compile(
    r"(^|/)(node_modules|nomad-artifacts|[^/]*[._-]cache|\.(tox|nox|idea|vscode)|[^/]*\.egg-info)(/|$)"
    r"|(^|[/.])(log|DS_Store|coverage|nohup\.out|pyc|sw[op]|retry|tfplan|tfstate(\.backup)?)$|~$"
)
"""The untracked caches, logs and files of editors, which count only if the project names them."""
_GENERATED_MODULES = (".py", ".so")
"""What `pip install -e` may have written into a package, such as its version."""
_SHARED_INI = ("pyproject.toml", "tox.ini", "setup.cfg")


@dataclass(frozen=True)
class Tree:
    """One version of a repository."""

    files: Mapping[str, str]
    """Git's mode and id of each file, by its path."""
    keys: Mapping[str, object] = field(repr=False)
    """The content of the ini files."""
    acceptances: Sequence[Accepted]
    has_own_settings: bool = True
    """False for a commit from before `init`, which gets today's."""


class Repository:
    """A project's checkout. Methods raise TestkitError and OSError."""

    def __init__(self, top: Path, examples: Sequence[tuple[Project, Plan]]) -> None:
        self.top, self.project, self._here = top, examples[0][0], Path.cwd()
        self.index = _entries(git(top, "ls-files", "--stage", "-z"))
        self.tracked = tracked_files(top)
        links = [name for name in self.tracked if os.path.islink(f"{top}/{name}")]  # noqa: PTH114
        self.rule, self._own = Rule(top, examples, self.index, links), own_outputs(self.project, top)
        self.unavailable: dict[str, str] = {}
        """The inputs that `check_out` could not write as the working tree has them, and why."""
        self._ini_files = [*self.project.ini_files, self._here / OWN_INI]  # the branch may have deleted the last
        self._declarations = [plan.example.file for _, plan in examples if plan.example and plan.example.declared]
        self._only_settings = {os.path.relpath(file, top) for file in self._ini_files if file.name not in _SHARED_INI}

    def working_tree(self) -> Tree:
        """Return what a commit of all changed and untracked inputs would have."""
        files, names = dict(self.index), []
        for name in self._may_differ():
            if self.rule.ignores(name) and not (self.parts_with(name) or self._accepted.fullmatch(name)):
                continue
            path = self.top / name
            if path.is_symlink() or path.is_file():
                names.append(name)
            elif (path / ".git").exists():
                edits = secrets.token_hex() if git(path, "status", "--porcelain") else ""  # it equals no other version
                files[name] = f"{SUBMODULE} {answer(path, 'rev-parse', 'HEAD')}{edits}"
            elif not (path.is_dir() and files.get(name, "").startswith(SUBMODULE)):
                files.pop(name, None)
        with scratch_folder() as scratch:
            apart = Clone(self.top).having(GIT_INDEX_FILE=scratch / "index")
            # It computes the ids as `git add` would, but stores no object.
            options = ["-c", "core.splitIndex=false", "update-index", "--add", "--remove", "--info-only", "-z"]
            apart.git(*options, "--stdin", stdin="".join(f"{name}\0" for name in names))
            files |= _entries(apart.git("ls-files", "--stage", "-z"))
        return Tree(files, _keys_of(self.project.ini_files), read_accepted(accepted_file(self._here)))

    def at(self, commit: str, working: Tree | None = None) -> Tree:
        """Return the tree of a commit. The acceptances that it shares with the `working` tree are not read again."""
        files = _entries(git(self.top, "ls-tree", "-r", "-z", commit))
        with scratch_folder() as scratch:
            clone = Clone(self.top).fetching_into(scratch)

            def earlier(file: Path) -> Path:
                if not file.is_relative_to(self.top):
                    return file
                name = os.path.relpath(file.resolve(), self.top)
                if name in files:
                    (scratch / file.name).write_text(clone.git("cat-file", "blob", f"{commit}:{name}"))
                return scratch / file.name

            keys: dict[str, object] = {}
            with suppress(UsageError):  # the branch may repair what cannot be read
                keys = _keys_of(map(earlier, self._ini_files))
            shared = {f"{self.top}/{name}" for name, _ in files.items() & working.files.items()} if working else set()
            acceptances = [one for one in working.acceptances if str(one.file) in shared] if working else []
            read = {str(one.file) for one in acceptances}
            others = {name: files[name] for name in files if f"{self.top}/{name}" not in read}
            acceptances += self._acceptances_among(clone, others)
        today = _keys_of(self.project.ini_files)
        if KEYS.keys().isdisjoint(keys) and not KEYS.keys().isdisjoint(today):
            today.pop(REVIEW_IGNORE, None)  # a branch cannot exempt its own files
            return Tree(files, today, acceptances, has_own_settings=False)
        return Tree(files, keys, acceptances)

    def parts_with(self, name: str, entry: str = "") -> set[str]:
        """Return the parts of the project that a file may affect; `entry` begins with its mode."""
        if name in self._only_settings or self._accepted.fullmatch(name):  # their meaning is compared instead
            return self.rule.readers_of(name)
        return self.rule.parts_with(name, entry)

    @cached_property
    def ignored(self) -> dict[str, set[str]]:
        """The project's files that git ignores, each with the parts that it affects. Both sides get today's."""
        rule, found = self.rule, {}
        todo = list(self._others("--ignored", "--directory"))
        for name in todo:  # which grows by the directories that matter; others may be as large as node_modules
            path, parts = self.top / name, rule.readers_of(name)
            is_litter = LITTER.search(name) or rule.ignores(name)
            if not (is_litter or rule.build_folders.isdisjoint(path.parents)) and self.parts_with(name) >= {TEMPLATE}:
                parts = parts | {TEMPLATE}
            is_used = name.endswith(_GENERATED_MODULES) or not rule.run_folders.isdisjoint(path.parents)
            if not parts and (is_litter or not is_used):
                continue
            if path.is_file():
                found[name] = parts
            elif path.is_dir() and path.resolve() not in self._own:
                names = [one.name for one in path.iterdir()]
                todo += [f"{name}/{one}" for one in set(names) - _left_out(str(path), names)]
        return found

    def inputs_outside_git(self, *parts: str) -> list[Path]:
        """List those of some parts, or of all. The list ends at `MOST_INPUTS`."""
        reaches = {part: self.rule.reaches[part] for part in parts or self.rule.reaches}
        ignored = {self.top / name: readers for name, readers in self.ignored.items()}
        return list(islice(inputs_outside_git(reaches, ignored, self._own), MOST_INPUTS))

    def check_out(self, commit: str, folder: Path, *, has_own_settings: bool) -> Path:
        """Write a commit into a directory, and return its top. What git does not have is a copy of today's."""
        of_packer = [path for recipe in self.project.recipes.values() for path in written_by(recipe)]
        top = with_same_surroundings(self.top, folder / "base", [*self.inputs_outside_git(), *of_packer])
        written = check_out(self.top, commit, top)
        list_decrypted(top, written.decrypted)  # it also marks the top, with a directory .git
        for path, why in written.unavailable.items():
            name = str(path.relative_to(top))
            if self.parts_with(name):
                self.unavailable[name] = why
        borrowed = [self.top / name for name in self.ignored if not os.path.lexists(top / name)]
        if not has_own_settings:
            borrowed += [
                file for file in (*self.project.ini_files, *self._declarations) if file.is_relative_to(self.top)
            ]
        for file in borrowed:
            copy = top / file.relative_to(self.top)
            if copy.resolve().is_relative_to(top):  # a link of that commit may lead anywhere
                copy.parent.mkdir(parents=True, exist_ok=True)
                shutil.copy2(file, copy)
        return top

    @cached_property
    def _accepted(self) -> re.Pattern[str]:
        paths = (file := accepted_file(self._here), file.with_name(FOLDER))
        name, folder = (re.escape(os.path.relpath(path.resolve(), self.top)) for path in paths)
        return re.compile(rf"{name}|{folder}/[^./][^/]*\.toml")

    def _acceptances_among(self, clone: Clone, files: Mapping[str, str]) -> Iterator[Accepted]:
        """Read a commit's acceptances with two calls of git, however many files they have."""
        file, separator = accepted_file(self._here), secrets.token_hex()
        if not file.is_relative_to(self.top):
            yield from read_accepted(file)
        ids = [f"{entry.split()[1]}\n" for name, entry in files.items() if self._accepted.fullmatch(name)]
        sizes = clone.git("cat-file", "--batch-check=%(objectsize)", stdin="".join(ids)).splitlines()
        small = [id for id, size in zip(ids, sizes, strict=True) if size.isdigit() and int(size) <= MOST_BYTES]
        for text in clone.git("cat-file", f"--batch={separator}", stdin="".join(small)).split(f"{separator}\n"):
            with suppress(UsageError):  # the branch may repair it
                yield from parse_accepted(text.removesuffix("\n").encode(), file)

    def _may_differ(self) -> set[str]:
        """Return the files for which git's index cannot vouch."""
        names = set(git(self.top, "diff-files", "--name-only", "--ignore-submodules=none", "-z").split("\0")[:-1])
        for line in git(self.top, "ls-files", "-v", "-z").split("\0"):
            # Git was told to assume that it is unchanged, or to skip it.
            if line.startswith("h") or (line.startswith(("S", "s")) and os.path.lexists(self.top / line[2:])):
                names.add(line[2:])
        return names | {name for name in self._others() if not LITTER.search(name) or self.rule.readers_of(name)}

    def _others(self, *options: str) -> Iterator[str]:
        """Yield the untracked files, without what tools and nights leave."""
        own = tuple(f"{path}/" for path in self._own if not self._here.is_relative_to(path))
        is_left_over = cache(lambda folder: is_by_product(self.top, folder))
        for name in git(self.top, "ls-files", "--others", "--exclude-standard", "-z", *options).split("\0")[:-1]:
            if is_left_over(name.rpartition("/")[0] or name) or f"{self.top}/{name}/".startswith(own):
                continue
            if self._accepted.fullmatch(name) or not is_by_product(self.top, name):
                yield name.removesuffix("/")


def own_outputs(project: Project, top: Path) -> list[Path]:
    """List what a run writes, also through a redirection of its output."""
    places, streams = project.places, (Path("/dev/stdout"), Path("/dev/stderr"))
    paths = [project.settings.artifacts, places.artifacts, places.report, places.junit, *streams]
    temporary = Path(tempfile.gettempdir()).resolve()
    if top in temporary.parents:  # as in CI jobs that keep everything in their workspace
        paths.append(temporary)
    return [path.resolve() for path in (*paths, project.settings.record, state_path(), Cache().root) if path]


def _entries(listing: str) -> dict[str, str]:
    """Read the output of ``ls-tree`` or ``ls-files --stage``."""
    found = re.findall(r"(\d{6}) (?:[a-z]+ )?([0-9a-f]+)(?: \d)?\t([^\0]+)\0", listing)
    return {name: f"{mode} {id}" for mode, id, name in found}


def _keys_of(files: Iterable[Path]) -> dict[str, object]:
    keys: dict[str, object] = {}
    for file in filter(Path.is_file, files):
        keys = (read_keys(file) or {}) | keys
    return keys
