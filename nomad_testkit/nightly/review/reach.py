"""Follow the paths that files mention. A mention makes a file count; a missing one is no reason to skip it."""

import glob
import os
import re
from collections.abc import Iterable, Iterator
from functools import cache, cached_property
from pathlib import Path

from nomad_testkit.nightly.review.mentions import absolute_paths_in, paths_in, variables_in, written_in
from nomad_testkit.nightly.revisions.untracked import is_by_product

TEMPLATE, TESTS = "template", "tests"
"""With `configuration_of`, the parts of a project. The jobs and all settings are among the tests."""
BASELINE, ACCEPTANCES = "baseline", "acceptances"
"""Two further parts: the file of nomad_baseline, which a green night rewrites, and what the project accepts."""
DOCUMENT = re.compile(
    r"\.(md|markdown|rst|adoc|png|jpe?g|gif|svg|pdf)$|(^|/)(README|LICEN[CS]E|NOTICE|CHANGELOG|CODEOWNERS)(\.txt)?$"
)
_RUNS_HERE = re.compile(r'"(shell-local|local-exec|ansible|external[\w-]*)"')
_LEADS_OUT = re.compile(r"\.\./|file\(|\.(md|tf|nomad)")
_HAS_A_NAME = re.compile(r"\w").search
_BEGINS_WITH_A_NAME = re.compile(r"(\.\./)*\.?\w")
_PACKERS_OUTPUT = re.compile(r'\boutput"?\s*[=:]\s*"[^\n]*"')
"""What a post-processor writes, such as the manifest."""
_OF_THE_KERNEL = ("/dev/", "/proc/", "/sys/")
_LARGEST = 2**20
_SPACE = "__space__"


def configuration_of(example: str) -> str:
    """Return the name of the part for a further example, or for the first one."""
    return f"configuration {example}".strip()


class Reach:
    """The files that one part of a project names, whether or not they exist. Fill it before the first query."""

    def __init__(self, top: Path, *, runs_here: bool = False) -> None:
        self.top = top
        self.runs_here = runs_here
        """Whether its scripts may run in the repository, and not only on hosts."""
        self.outside: set[Path] = set()
        """Its files, directories and globs beyond the repository."""
        self.variables: set[str] = set()
        self.written: set[str] = set()
        """The base names of the files that its local scripts write."""
        self._paths: set[str] = set()
        self._basenames: set[str] = set()
        """The files whose directory is computed."""
        self._read: set[tuple[Path, Path, bool]] = set()
        self._names_folder = cache(self.names)

    @property
    def files(self) -> set[Path]:
        """The existing paths that it names, with all that is below those in the repository."""
        return {file for file, _, _ in self._read}

    def names(self, name: str) -> bool:
        """Return whether it names a path of the repository, or a directory above it."""
        above = name[: max(name.rfind("/"), name.rfind(" "), 0)]  # a mention also ends at a space
        return self.names_itself(name) or bool(name and self._names_folder(above))

    def names_itself(self, name: str) -> bool:
        """Return whether it has a path, or a glob that matches it."""
        path = f"{self.top}/{name}".removesuffix("/")
        return path in self._paths or name.rpartition("/")[2] in self._basenames or bool(self._globs.fullmatch(path))

    def enters(self, name: str) -> bool:
        """Return whether it names anything of a directory."""
        return self.leads_to(name) or self.names(name)

    def leads_to(self, name: str) -> bool:
        """Return whether it names a path itself, or one below it."""
        return f"{self.top}/{name}" in self._parents or self.names_itself(name)

    def add(self, paths: Iterable[Path | None], root: Path, cwd: Path, values: Iterable[str] = ()) -> None:
        """Add files, directories, globs and the values of variables, with all that they mention in turn."""
        given = [os.path.abspath(path) for path in paths if path]  # noqa: PTH100 - it also removes ".."
        self.outside.update(Path(path) for path in given if not Path(path).is_relative_to(self.top))
        todo = [*given, *self._places(paths_in("\n".join(values)), root, root, cwd)]
        seen = set(todo)
        for path in todo:  # which grows
            for file, is_named in self._files(path):
                if (file, root, is_named) not in self._read:
                    self._read.add((file, root, is_named))
                    self.add_link(file)
                    found = {os.path.realpath(file), *self._places(self._words(file, is_named), file.parent, root, cwd)}
                    found.update(self._absolute_places(file, is_named))
                    todo += sorted(found - seen - {str(file)})
                    seen |= found - {str(file)}

    def add_link(self, path: Path) -> None:
        """Note where a path ends, if a link leads it out of the repository."""
        target = Path(os.path.realpath(path))
        if target != path and not path.is_relative_to(target) and not target.is_relative_to(self.top):
            self._add_outside(target)

    def add_mentions(self, file: Path, cwd: Path) -> None:
        """Add only what one file mentions, except for the directories that hold the whole project."""
        text = re.sub(r"(?m)^ *(paths|paths-ignore|changes):.*(\n *- \S+$)*", "", _text_of(file))  # CI's triggers
        for name in Path(os.path.relpath(cwd, self.top)).parts:
            text = re.sub(rf"""(?<={re.escape(name)})["']/""", "/", text)  # as in "our infra"/NOTES.md
            text = re.sub(rf"(?<![\w.-]){re.escape(name)}(?![\w.-])", _as_one_word, text)
        words = [word.replace(_SPACE, " ") for word in paths_in(text) if _HAS_A_NAME(word)]
        places = self._places(words, file.parent, self.top, cwd)
        self._paths.update(place for place in places if not f"{cwd}/".startswith(place.rstrip("*/") + "/"))

    def _files(self, path: str) -> Iterator[tuple[Path, bool]]:
        """Note a path, and yield its files and links, each with whether the path names it by itself."""
        self._paths.update((path, os.path.realpath(path)))
        for match in matches_of(path):
            self._paths.add(match)
            yield Path(match), True
            if not match.startswith(f"{self.top}/"):  # the top has every file already
                continue
            for folder, below, files in os.walk(match):
                below[:] = [name for name in below if name != ".git" and not is_by_product(Path(folder), name)]
                yield from ((Path(folder, name), False) for name in sorted([*files, *below]))

    def _words(self, file: Path, is_named: bool) -> set[str]:
        text = _text_of(file)
        if _is_of_packer(file):
            text = _PACKERS_OUTPUT.sub("", text)
        self.runs_here |= bool(_RUNS_HERE.search(text))
        if re.search(r'(?m)^job\s+"', text) and not re.search(r"\bfile\w*\(", text):  # its paths are on the hosts
            return set()
        if not (is_named or self.runs_here or _LEADS_OUT.search(text)):  # it is only uploaded
            return set()
        if not self.runs_here and (not is_named or text.startswith("#!") or file.suffix == ".sh"):
            return set(filter(_HAS_A_NAME, paths_in(text)))  # a host's "." is not the repository
        self.variables |= variables_in(text)
        if self.runs_here:
            self.written |= written_in(text)
        return paths_in(text)

    def _absolute_places(self, file: Path, is_named: bool) -> Iterator[str]:
        """Yield the absolute paths that a file reads on this machine. Most others that it has are those of hosts."""
        text = _text_of(file) if is_named else ""
        for place in map(os.path.normpath, absolute_paths_in(text, is_of_packer=_is_of_packer(file))):
            if not Path(place).is_relative_to(self.top):
                self._add_outside(Path(place))
            yield place

    def _add_outside(self, path: Path) -> None:
        if not (self.top.is_relative_to(path) or f"{os.path.realpath(path)}/".startswith(_OF_THE_KERNEL)):
            self.outside.add(path)

    def _places(self, words: Iterable[str], folder: Path, root: Path, cwd: Path) -> Iterator[str]:
        """Yield each word as seen from each directory that it may be relative to."""
        folders = {"@module": str(folder), "@root": str(root), "@cwd": str(cwd)}
        for word in words:
            first, slash, rest = word.partition("/")
            starts, path = set(folders.values()), word
            if first in folders:
                starts, path = {folders[first]}, rest
            elif first == "*" and slash:
                starts, path = {*starts, str(self.top)}, rest
            if first not in folders and not re.search(r"\w|^\.\.?(/|$)", path):  # such as the "*/*" of two variables
                continue
            if found := re.search(r"\*.*/([\w-]+\.[\w.-]+)$", word):
                self._basenames.add(found[1])
            path = re.sub(r"(^|/)\*\*.*", "", path)
            places = {os.path.normpath(os.path.join(start, path)) for start in starts}  # noqa: PTH118
            inside = {place for place in places if f"{place}/".startswith(f"{self.top}/")}
            yield from inside
            # The second is beside a template or module that is outside itself.
            if not (path.startswith("../") or (first in folders and re.match(r"\w", path))):
                continue
            for place in places - inside:
                # ../modules of a subdirectory does not mean the checkout's neighbour of that name as well.
                is_directory_meant = _BEGINS_WITH_A_NAME.match(path) and not any(map(matches_of, inside))
                if os.path.isfile(place) or (is_directory_meant and matches_of(place)):  # noqa: PTH113 - never raises
                    self._add_outside(Path(place))

    @cached_property
    def _globs(self) -> re.Pattern[str]:
        return re.compile("|".join(re.sub(r"(\\\*)+", "[^/]*", re.escape(path)) for path in self._paths if "*" in path))

    @cached_property
    def _parents(self) -> set[str]:
        return {path[: end.start()] for path in self._paths for end in re.finditer("/", path)}


def matches_of(path: str) -> list[str]:
    """List what exists of a path in which ``*`` is the only wildcard."""
    return sorted(glob.glob(glob.escape(path).replace("[*]", "*"), include_hidden=True))  # noqa: PTH207


def _is_of_packer(file: Path) -> bool:
    return ".pkr." in file.name


def _as_one_word(folder: re.Match[str]) -> str:
    """Hide the spaces in a directory's name: its first word alone would count as a mention of all its files."""
    return folder[0].replace(" ", _SPACE)


def _text_of(file: Path) -> str:
    """Return the text of a file that may read others; empty for any other."""
    if DOCUMENT.search(file.name) or not os.access(file, os.R_OK) or not file.is_file():
        return ""
    text = file.read_text(errors="replace") if file.stat().st_size <= _LARGEST else ""
    return "" if "\0" in text else text
