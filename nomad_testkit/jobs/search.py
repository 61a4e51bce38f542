"""Find the job files that a file, a directory or a glob stands for."""

import os
import re
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from pathlib import Path

from nomad_testkit.hcl.scanning import block_end

SUFFIXES = (".nomad", ".nomad.hcl", ".nomad.json")
_FOREIGN = ("node_modules", "site-packages", "vendor", "nomad-artifacts")
_HCL_JOB = re.compile(rb'(?m)^\s*job\s+("[^"\n]*"|[\w-]+)\s*\{')
_JSON_JOB = re.compile(rb'(?s)\s*\{(\s*"job"\s*:\s*\{.*"group"|.*"TaskGroups"\s*:)')
_MENTION = re.compile(rb'(?m)^\s*(job\b(?!\s*=)|task\b|group\b(?!\s*=))|"(Job|job|TaskGroups)"\s*:')
_READ = 1 << 20
_MARKS = b"\xef\xbb\xbf\xfe\xff"
"""The bytes of byte order marks: a job in another encoding is found, and then refused with the remedy."""
_HEAD, _LARGEST = 4096, 4 << 20
"""The bytes that rule out most other files, and the size of the largest job."""
_NOT_FOR_USE = re.compile(
    r"^[.#]|^readme\b|~$|\.(bak|backup|old|orig|rej|save|disabled)[\d._-]*$|\.(md|mdx|markdown|rst|adoc)$",
    re.IGNORECASE,
)
"""The names of backups and documents, whose content may be exactly a job's."""
_FILLER = re.compile(
    r"""(?:\s++ | (?:\#|//)[^\n]*+ | /\*.*?(?:\*/|\Z)
    | \{%[-+]?\s*macro\b.*?(?:endmacro\s*[-+]?%\}|\Z) | \{%[-+]?\s*set\s+\w+\s*[-+]?%\}.*?(?:endset\s*[-+]?%\}|\Z)
    | \{%.*?(?:%\}|\Z) | \{\#.*?(?:\#\}|\Z) | \{\{.*?(?:\}\}|\Z) | \[\[.*?(?:\]\]|\Z) | <%.*?(?:%>|\Z)
    | [$%]\{[^\n]*\}
    )*+""",
    re.DOTALL | re.VERBOSE,
)
"""What may stand between the blocks of a job file: comments, and the tags of template languages."""
_BEGINNING = re.compile(r"(job|variables?|locals)\b|\{|\Z")
_DECLARATION = re.compile(r'(variable[ \t]*("[^"\n]*"|[\w-]+)|variables|locals)[ \t]*\{')
_JOB = re.compile(r'job(?:[ \t]*"[^\n]*?"|[ \t]+[\w-]+|[ \t]+(?:\[\[|\{\{|\$\{?|<%)[^\n]*?)[ \t]*\{')
_OF_NOMAD = re.compile(r"\A\s*\}|\b(group|task|datacenters)\b|\{[{%]|\[\[|<%|[$%]\{")
"""In a job's body; other programs have blocks of that name too."""
_MORE_HCL = re.compile(r'\Z|\}|[\w-]+[ \t]*(=|("[^"\n]*"[ \t]*)*\{)')
_JSON_KEY = re.compile(r'("(?:[^"\\\n]|\\.)*+")(\s*:\s*\{?)?|[{}]')
_JSON_JOB_KEYS = (['"TaskGroups"'], ['"Job"', '"TaskGroups"'])

_TERRAFORM = (".tf", ".tf.json", ".tofu", ".tofu.json")
_NOMAD_JOB = re.compile(r'(?m)^\s*resource\s+"?nomad_job"?[\s"]|"nomad_job"\s*:')
_NOMAD_PROVIDER = re.compile(r'(?m)^\s*provider\s+"?nomad"?\s*\{')
_MODULE_SOURCE = re.compile(r'(?ms)^\s*module\s[^\n]*\{.*?\bsource\s*=\s*"([^"]+)"')


def job_files(patterns: Iterable[str | Path]) -> list[Path]:
    """List the job files of some files, directories and globs, each once. Raises OSError.

    Of two files with one id the first is judged. So those that only their content gave away come last.
    """
    usual: list[Path] = []
    others: list[Path] = []
    for pattern in (Path(one).expanduser().absolute() for one in patterns):
        for file in matching(pattern):
            (usual if file == pattern or has_usual_suffix(file) else others).append(file)
    found: dict[Path, Path] = {}
    for file in (*usual, *others):
        found.setdefault(file.resolve(), file)
    return list(found.values())


def matching(pattern: Path) -> Iterator[Path]:
    """Yield the job files of an absolute path or glob. A file that is named counts whatever it contains."""
    if pattern.is_file():
        yield pattern
        return
    for path in _expanded(pattern):
        if path.is_dir():
            yield from filter(is_job_file, (folder / name for folder, names in _below(path) for name in names))
        elif is_job_file(path):
            yield path


def files_among(patterns: Iterable[Path]) -> list[Path]:
    """List all files below some directories, and those beside the jobs of other paths and globs. Raises OSError."""
    found: set[Path] = set()
    for pattern in patterns:
        if pattern.is_dir():
            found.update(folder / name for folder, names in _below(pattern) for name in names)
        else:
            found.update(file for folder in {job.parent for job in matching(pattern)} for file in folder.iterdir())
    return sorted(found)


def has_jobs(pattern: Path) -> bool:
    """Return whether an absolute path or glob has a job file or a `nomad_job` resource. Raises OSError."""
    return any(matching(pattern)) or any(job_configurations(pattern))


def job_configurations(pattern: Path) -> Iterator[Path]:
    """Yield the directories of an absolute path or glob whose Terraform has `nomad_job` resources. Raises OSError."""
    for path in filter(Path.is_dir, _expanded(pattern)):
        for folder, names in _below(path):
            if any(name.endswith(_TERRAFORM) for name in names) and has_job_resources(folder):
                yield folder


def has_job_resources(folder: Path) -> bool:
    """Return whether a Terraform configuration or one of its modules has a `nomad_job`.

    A module that has to be downloaded counts if its caller configures Nomad's provider.
    """
    todo, seen = [folder.resolve()], set[Path]()
    while todo:
        seen.add(here := todo.pop())
        with suppress(OSError):
            files = [file for file in here.iterdir() if file.name.endswith(_TERRAFORM) and file.is_file()]
            text = "\n".join(file.read_text(encoding="utf-8-sig", errors="replace") for file in files)
            sources = _MODULE_SOURCE.findall(text)
            local = [source for source in sources if source.startswith(("./", "../"))]
            if _NOMAD_JOB.search(text) or (sources != local and _NOMAD_PROVIDER.search(text)):
                return True
            todo += {(here / source).resolve() for source in local} - seen
    return False


def _expanded(pattern: Path) -> list[Path]:
    if pattern.exists():
        return [pattern]
    # The directories that exist are no part of the glob, although their names may have brackets.
    base = next(parent for parent in pattern.parents if parent.is_dir())
    return sorted(base.glob(str(pattern.relative_to(base))))


def walk(folder: Path, onerror: Callable[[OSError], None] | None = None) -> Iterator[tuple[Path, list[str], list[str]]]:
    """Walk in order like `os.walk`, without hidden directories and installed packages."""
    for name, below, files in os.walk(folder, onerror=onerror):
        below[:] = sorted(one for one in below if not (one.startswith(".") or one in _FOREIGN))
        yield Path(name), below, sorted(files)


def _below(folder: Path) -> Iterator[tuple[Path, list[str]]]:
    """Yield a directory and those in it, each with the names of its files that are not hidden."""

    def refuse(error: OSError) -> None:
        raise error

    return ((one, [name for name in files if not name.startswith(".")]) for one, _, files in walk(folder, refuse))


def has_usual_suffix(path: Path) -> bool:
    """Return whether a file has one of the suffixes that Nomad's documentation gives to jobs."""
    return path.name.endswith((".nomad", ".hcl", ".json"))


def is_job_file(path: Path) -> bool:
    """Return whether a file is meant as a job or as the template of one, whatever its suffix.

    One that is named like a job also counts if it is broken or unreadable, so that it is reported and not dropped.
    """
    if has_usual_suffix(path) and _mentions_job(path):
        return True
    if _NOT_FOR_USE.search(path.name):
        return False
    try:
        return _is_job(_read_candidate(path))
    except OSError:
        return False


def _mentions_job(path: Path) -> bool:
    """Tell a job from variables, a volume, a policy or an agent's configuration, which have the same suffixes."""
    named = path.name.endswith(SUFFIXES)
    if not path.is_file():
        return named and not path.exists()
    try:
        with path.open("rb") as file:
            text = file.read(_READ).replace(b"\0", b"").lstrip(_MARKS)
    except OSError:
        return named
    if named:
        return bool(_MENTION.search(text))
    return bool(_HCL_JOB.search(text) if path.suffix == ".hcl" else _JSON_JOB.match(text))


def _read_candidate(path: Path) -> str:
    """Return the text of a regular file that begins as a job may, and else nothing. Raises OSError."""
    if not path.is_file() or path.stat().st_size > _LARGEST:
        return ""
    with path.open("rb") as file:
        data = file.read(_HEAD)
        head = data.decode("utf-8-sig", errors="replace")
        if len(data) == _HEAD:
            head = head[: head.rfind("\n") + 1] or head  # the last line may end within a word
        if "\0" in head or not _BEGINNING.match(head, _after_filler(head, 0)):
            return ""
        return (data + file.read()).decode("utf-8-sig", errors="replace")


def _is_job(text: str) -> bool:
    """Return whether a text's top level is a job, after its variables. Scripts and documents have more around it."""
    position = _after_filler(text, 0)
    if text.startswith("{", position):
        return _is_json_job(text[position:])
    if "job" not in text:
        return False
    while declaration := _DECLARATION.match(text, position):
        position = _after_filler(text, block_end(text, declaration.end()) or len(text))
    if not (job := _JOB.match(text, position)):
        return False
    end = block_end(text, job.end()) or len(text)
    return bool(_OF_NOMAD.search(text[job.end() : end]) and _MORE_HCL.match(text, _after_filler(text, end)))


def _is_json_job(text: str) -> bool:
    """Return whether the outermost object is a job or has one. It may be a template, which no JSON parser takes."""
    if not ('"TaskGroups"' in text or ('"job"' in text and '"group"' in text)):  # spares most files the loop
        return False
    path: list[str] = []
    for token in _JSON_KEY.finditer(text, 1):
        keys = [*path, token[1]]
        if token[2] and (keys in _JSON_JOB_KEYS or keys[::2] == ['"job"', '"group"']):
            return True
        if token[0].endswith("{"):
            path.append(token[1] or "")
        elif token[0] == "}":
            if not path:
                break
            path.pop()
    return False


def _after_filler(text: str, position: int) -> int:
    filler = _FILLER.match(text, position)
    return filler.end() if filler else position
