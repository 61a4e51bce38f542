"""Find a repository's Packer templates, and rank them and their builds for a nightly test."""

import json
import os
import re
from collections.abc import Collection, Iterator
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path

from nomad_testkit.errors import TestkitError
from nomad_testkit.hcl.scanning import statements
from nomad_testkit.onboarding.repository.environments import Environment, environment_of
from nomad_testkit.onboarding.repository.files import LARGEST, folders, text_of
from nomad_testkit.onboarding.repository.reading import Effort, ReadTemplate

_HCL = (".pkr.hcl", ".pkr.json")
_SOURCE = re.compile(r"""(?m)^source\s+"(amazon-[\w-]+)"\s+"([\w-]+)\"""")
_UPLOAD = re.compile(r"""\b(?:scripts?|source|playbook_file|user_data_file)"?\s*[=:]\s*\[?\s*"([^"${}\n]+)\"""")
"""A literal path in a template, which Packer resolves against its working directory."""


@dataclass(frozen=True)
class FoundTemplate:
    """A Packer template that builds AMIs."""

    path: Path
    text: str

    @property
    def folder(self) -> Path:
        """The folder of its files."""
        return self.path if self.path.is_dir() else self.path.parent

    @cached_property
    def _read(self) -> ReadTemplate | None:
        with suppress(TestkitError, OSError):  # it is listed as an obstacle
            return ReadTemplate.of(self.path)
        return None

    @cached_property
    def builds(self) -> dict[str, Effort]:
        """The globs that select its builds of AMIs, first those whose source image is the easiest to get."""
        found = self._read.choices() if self._read else {}
        found = found or {f"*{kind}.{name}": Effort.UNKNOWN for kind, name in _SOURCE.findall(self.text)}
        ranked = sorted(filter(str.isprintable, found), key=lambda glob: (found[glob], "debian" not in glob))
        return {glob: found[glob] for glob in ranked}

    @property
    def variables(self) -> Collection[str]:
        """The names that it declares."""
        return self._read.outline.defaults if self._read else ()

    def runs_in_folder(self, root: Path) -> bool:
        """Return whether it has paths that are relative to its own folder, rather than to the repository."""
        paths = [path for path in _UPLOAD.findall(self.text) if not path.startswith(("/", "~"))]

        def found_from(cwd: Path) -> int:
            places = [Path(os.path.normpath(cwd / path)) for path in paths]
            return sum(os.path.exists(place) and place.is_relative_to(root) for place in places)  # noqa: PTH110

        # A path such as "./" exists everywhere, and people run Packer beside the template.
        return self.folder != root and found_from(self.folder) >= max(found_from(root), 1)


def find_templates(root: Path, near: Path) -> list[FoundTemplate]:
    """List the templates that build AMIs: first those that mention Nomad and can be built, nearest to a folder."""
    found: list[FoundTemplate] = []
    for folder in folders(root):
        with suppress(OSError):
            found += _templates(folder)

    def rank(one: FoundTemplate) -> tuple[bool, bool, bool, int, int, Path]:
        steps, parts = Path(os.path.relpath(one.folder, near)).parts, one.path.relative_to(root).parts
        return (
            "nomad" not in f"{one.text} {' '.join(parts)}".lower(),
            min(one.builds.values(), default=Effort.UNKNOWN) >= Effort.DISK,
            environment_of(parts) == Environment.PRODUCTION,
            len(steps),
            len(one.path.name),
            one.path,
        )

    return sorted(found, key=rank)


def _templates(folder: Path) -> Iterator[FoundTemplate]:
    files = sorted(path for path in folder.iterdir() if path.is_file())
    texts = {path: text_of(path) for path in files if path.name.endswith(_HCL)}
    # Packer refuses a directory with a file of values that is named like a template.
    texts = {path: text for path, text in texts.items() if path.suffix == ".json" or not _has_only_values(text)}
    building = [path for path, text in texts.items() if re.search(r'(?m)^[ \t]*build\s*\{|"build"\s*:', text)]
    # Packer reads variables from other files only if it gets the folder.
    whole = len(building) == 1 and (len(texts) > 1 or any(".auto.pkrvars." in path.name for path in files))
    for path in building:
        own = not whole and re.search(r"(?m)^source\s", texts[path])
        text = texts[path] if own else "\n".join(texts.values())
        if "amazon-" in text:
            yield FoundTemplate(path if own or (len(texts) == 1 and not whole) else folder, text)
    for path in files:
        may_be = path.suffix == ".json" and path not in texts and path.stat().st_size <= LARGEST
        if may_be and _builds_amis(text := text_of(path)):
            yield FoundTemplate(path, text)


def _has_only_values(text: str) -> bool:
    return {statement.is_block for statement in statements(text)} == {False}


def _builds_amis(text: str) -> bool:
    try:
        return any(one["type"].startswith("amazon-") for one in json.loads(text)["builders"])
    except ValueError:  # a damaged template must not give way to the bundled one unnoticed
        return bool(re.search(r'"builders"\s*:', text) and re.search(r'"type"\s*:\s*"amazon-', text))
    except KeyError, TypeError, AttributeError, RecursionError:  # any other JSON
        return False
