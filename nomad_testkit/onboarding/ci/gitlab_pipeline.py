"""Read a repository's pipeline as GitLab merges it, as far as its files are in the repository."""

import os
import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from nomad_testkit.onboarding.ci.documents import Reference, read_document

MAIN = ".gitlab-ci.yml"
LAST_STAGE = ".post"
"""Every pipeline has it, but GitLab starts no pipeline whose jobs are all in it."""
_EDGES = (".pre", LAST_STAGE)
_DEFAULT_STAGES = ["build", "test", "deploy"]
_KEYWORDS = {"default", "include", "stages", "variables", "workflow", "spec"}
_KEYWORDS |= {"image", "services", "cache", "before_script", "after_script"}
_DEEPEST = 11
"""GitLab's limit for `extends`; those for lists and references are lower."""


@dataclass
class Pipeline:
    """A .gitlab-ci.yml with its local includes."""

    top: Path
    files: list[str] = field(default_factory=list)
    """The files that were read."""
    unread: list[str] = field(default_factory=list)
    """What it includes from elsewhere, or what cannot be read."""
    keys: dict[Any, Any] = field(default_factory=dict)
    """The merged files, also those that are included only under a condition."""
    _certain: dict[Any, Any] = field(default_factory=dict)
    """The same without those."""
    _stages: list[Any] = field(default_factory=lambda: [_DEFAULT_STAGES])
    """Each value that `stages` may end up with; None stands for that of an unread file."""
    _patterns: list[re.Pattern[str]] = field(default_factory=list)

    @classmethod
    def read(cls, top: Path, *more: str) -> Pipeline:
        """Return a repository's pipeline, as if it included `more` files; an empty one if it has none."""
        pipeline = cls(top)
        for name in more:
            pipeline._add(name, is_certain=True)
        if os.path.lexists(top / MAIN):
            pipeline._add(MAIN, is_certain=True)
        return pipeline

    def includes(self, name: str) -> bool:
        """Return whether it includes a file, which need not exist yet."""
        return name == MAIN or any(pattern.fullmatch(name) for pattern in self._patterns)

    @property
    def jobs(self) -> list[str]:
        """The names of its jobs, without the hidden ones."""
        return _jobs_in(self.keys)

    @property
    def knows_stages(self) -> bool:
        """Whether no unread file can decide the stages."""
        return all(value is not None and None not in self.items(value) for value in self._stages)

    @property
    def stages(self) -> list[str]:
        """The stages that it is sure to have, without the two that every pipeline has."""
        # A stage that one of its jobs names must exist, whichever file lists it.
        used = [self._value(self._certain, job, "stage") for job in _jobs_in(self._certain)]
        lists = [used if value is None else self.items(value) for value in self._stages]
        lists = [[*used, *one] if None in one else one for one in lists]
        common = [stage for stage in lists[-1] if all(stage in one for one in lists)]
        names = [stage for stage in common if isinstance(stage, str) and "$[[" not in stage]
        return [stage for stage in names if stage not in _EDGES]

    def value(self, job: str, key: str) -> Any:
        """Return a key of a job or a section, also from what it extends; None if it has none or that is unknown."""
        return self._value(self.keys, job, key)

    def items(self, value: Any, depth: int = 0) -> list[Any]:
        """Flatten a list; None stands for a reference to an unread file."""
        value = self._resolved(value)
        if not isinstance(value, list):
            return [value]
        if depth > _DEEPEST:
            return [None]
        return [item for one in value for item in self.items(one, depth + 1)]

    def _resolved(self, value: Any) -> Any:
        for _ in range(_DEEPEST):
            if not isinstance(value, Reference):
                return value
            keys, value = value.keys, self.keys
            for key in keys:
                value = value.get(key) if isinstance(value, dict) else None
        return None

    def _value(self, keys: dict[Any, Any], job: Any, key: str, depth: int = 0) -> Any:
        definition = self._resolved(keys.get(job)) if isinstance(job, str) else None
        if not isinstance(definition, dict) or depth > _DEEPEST:
            return None
        if key in definition:
            return self._resolved(definition[key])
        for parent in reversed(self.items(definition.get("extends", []))):
            if not isinstance(parent, str) or parent not in keys:  # an unread file may set the key
                return None
            if (value := self._value(keys, parent, key, depth + 1)) is not None:
                return value
        return None

    def _add(self, name: str, *, is_certain: bool) -> None:
        """Merge a file after its includes, since its own keys override theirs."""
        if name in self.files:
            return
        document = read_document(self.top / name)
        if document is None:
            self._add_unread(name)
            return
        self.files.append(name)
        for entry in self.items(document.get("include") or []):
            self._include(entry, is_certain=is_certain and not (isinstance(entry, dict) and "rules" in entry))
        self.keys = _merged(self.keys, document)
        if is_certain:
            self._certain = _merged(self._certain, document)
        if (stages := document.get("stages")) is not None:
            self._stages = [stages] if is_certain else [*self._stages, stages]

    def _include(self, entry: Any, *, is_certain: bool) -> None:
        local = entry.get("local") if isinstance(entry, dict) else entry
        if not isinstance(local, str) or "://" in local:
            kinds = [kind for kind in ("template", "project", "component") if isinstance(entry, dict) and kind in entry]
            self._add_unread(f"the {kinds[0]} {entry[kinds[0]]}" if kinds else "a remote file")  # URLs may have tokens
            return
        local = os.path.normpath(local.lstrip("/"))
        if "$" in local or local.startswith("../"):
            self._add_unread(local)
            return
        pattern = re.compile(re.escape(local).replace(r"\*\*", ".*").replace(r"\*", "[^/]*"))
        self._patterns.append(pattern)
        names = filter(pattern.fullmatch, self._files_below(local.partition("*")[0])) if "*" in local else [local]
        for name in sorted(names):
            self._add(name, is_certain=is_certain)

    def _files_below(self, prefix: str) -> Iterator[str]:
        for folder, _, files in os.walk(self.top / prefix.rpartition("/")[0]):
            yield from (os.path.relpath(f"{folder}/{file}", self.top) for file in files)

    def _add_unread(self, what: str) -> None:
        if what not in self.unread:
            self.unread.append(what)
        self._stages = [None, *self._stages] if self._stages != [_DEFAULT_STAGES] else [None]


def _jobs_in(keys: dict[Any, Any]) -> list[str]:
    return [name for name in keys if isinstance(name, str) and name not in _KEYWORDS and not name.startswith(".")]


def _merged(earlier: Any, later: Any, depth: int = 0) -> Any:
    """Merge mappings deeply; any other value replaces the earlier one."""
    if not (isinstance(earlier, dict) and isinstance(later, dict)) or depth > _DEEPEST:
        return later
    return earlier | {key: _merged(earlier.get(key), value, depth + 1) for key, value in later.items()}
