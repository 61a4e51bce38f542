"""Whether a project's workflows can install nomad-testkit from its requirements.txt."""

import os
import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from urllib.parse import unquote

from nomad_testkit.files.git.command import answer, repository_of
from nomad_testkit.onboarding.ci.existing import Existing
from nomad_testkit.onboarding.ci.layout import Layout
from nomad_testkit.onboarding.obstacles.review import Remedy, Review
from nomad_testkit.onboarding.own_requirement import FILE, NAME, own_requirement
from nomad_testkit.onboarding.repository.files import text_of

_OURS = re.compile(r"nomad[-_.]testkit", re.IGNORECASE)
_INSTALLS = r"(?s)\A(?=.*nomad[-_]testkit).*(--requirement|-r)[ =]+requirements\.txt"
_INCLUDE = re.compile(r"(?:--requirement|-r)[ =]*(\S+)")
_INDEX = re.compile(r"(--(extra-)?index-url|--find-links|-i|-f)\b")
_BEFORE_SOURCE = re.compile(r"\A((--editable|-e)[ =]*)?([\w.-]+(\[.*?\])?\s*@\s*)?")


def installing_workflows(layout: Layout) -> list[str]:
    """List the texts of the project's workflows that install its requirements.txt."""
    return [text for ci in ("github", "gitlab") for text in Existing(layout, ci).running(_INSTALLS).values()]


def why_not_installable(layout: Layout) -> str:
    """Return why CI cannot install nomad-testkit from the project's requirements.txt; nothing if it may."""
    lines = list(_lines(layout.folder / FILE, set()))
    sources = {line: _BEFORE_SOURCE.sub("", line) for line in lines if not _INDEX.match(line)}
    own = [source for line, source in sources.items() if _OURS.search(line) or _is_checkout(layout, source)]
    if not own:
        return f"does not list {NAME}"
    source = own[-1]
    workflows = "\n".join(installing_workflows(layout))
    if re.match(r"(\w+\+)?ssh:|git\+git@", source):
        has_key = re.search("ssh-key|ssh-agent|ssh-add|insteadOf", workflows)
        return "" if has_key else f"installs {NAME} by SSH, and a job has no SSH key"
    if re.match(r"(\w+\+)?(https?|git):", source):
        unset = [name for name in re.findall(r"\$\{(\w+)\}", source) if not re.search(rf"\b{name}\b", workflows)]
        return f"needs the variable {unset[0]}, which no workflow sets" if unset else ""
    if "/" not in source and not source.endswith((".whl", ".tar.gz")):
        has_index = any(map(_INDEX.match, lines)) or re.search(r"PIP_\w*(INDEX_URL|FIND_LINKS)", workflows)
        return "" if has_index else f"has the bare name {NAME}, so pip would install whatever is published under it"
    path = _path(source)
    if path.is_absolute() or not Path(os.path.normpath(layout.folder / path)).is_relative_to(layout.top):
        return f"installs {NAME} from a path on this machine, which CI does not have"
    if not (layout.folder / path).exists():
        return f"installs {NAME} from {path}, which does not exist"
    if repository_of(layout.folder) and answer(layout.folder, "check-ignore", "--", str(path)):
        return f"installs {NAME} from {path}, which git ignores; commit it with `git add --force`"
    return ""


def check_requirements(review: Review, layout: Layout) -> None:
    """Add an obstacle if the workflows would stop at their first step."""
    if not (installing_workflows(layout) and (why := why_not_installable(layout))):
        return
    remedies, own = [], own_requirement()
    if own.line not in _lines(layout.folder / FILE, set()):
        remedies.append(Remedy(f"make this the only line for {NAME} in {FILE}", [own.line]))
    elif not own.wheel:
        remedies.append(Remedy("replace that line with the URL of a repository or wheel that CI can reach"))
    review.add("ci-requirement", f"the workflows cannot start, since {FILE} {why}", *remedies)


def _lines(file: Path, seen: set[Path]) -> Iterator[str]:
    """Yield the lines of a requirements file and of those that it includes, without comments."""
    seen.add(Path(os.path.realpath(file)))
    with suppress(OSError):
        for written in text_of(file).replace("\\\n", " ").splitlines():
            line = re.sub(r"(^|\s)#.*|\s--hash\b.*|\s*;\s.*", "", written).strip()
            if not (include := _INCLUDE.match(line)):
                yield from filter(None, [line])
            elif Path(os.path.realpath(file.parent / include[1])) not in seen:
                yield from _lines(file.parent / include[1], seen)


def _path(source: str) -> Path:
    return Path(unquote(re.sub(r"\A(\w+\+)?file:(//(localhost)?)?|#.*|\[.*\]\Z", "", source)))


def _is_checkout(layout: Layout, source: str) -> bool:
    """A checkout's directory may have any name."""
    with suppress(OSError, ValueError):
        return f'name = "{NAME}"' in text_of(layout.folder / _path(source) / "pyproject.toml")
    return False
