"""Guess which files of its repository a project reads, before it has settings. In doubt, a file counts."""

import re
from contextlib import suppress
from functools import cached_property
from pathlib import Path

from nomad_testkit.onboarding.repository.files import LARGEST, folders, text_of
lazy from nomad_testkit.nightly.review.reach import Reach

_DESCRIPTION = re.compile(r"\.(tf|tofu|tfvars|hcl|nomad|pkr|pkrvars)(\.json)?$")
"""Files in which any string may be a path."""
_SCRIPT = re.compile(r"\.(sh|bash|py|ya?ml|json|toml|ini|tpl|tmpl|tftpl|j2)$")
_RELATIVE = re.compile(r"\.\./[^\s\"']+")
_LOCAL_MODULE = re.compile(r'\bsource"?\s*[=:]\s*"(\.\./[^"]*)"')


class ProjectFiles:
    """What the texts in a project's directory, and in the modules that it calls, refer to."""

    def __init__(self, top: Path, folder: Path) -> None:
        self._top, self._folder = top, folder

    def may_enter(self, name: str) -> bool:
        """Return whether it may read anything of a directory, given by its path in the repository."""
        return (self._top / name).is_relative_to(self._folder) or self.mentions(name)

    def mentions(self, name: str) -> bool:
        """Return whether a directory has one of its descriptions, or anything that they refer to."""
        return self._reach.enters(name)

    def may_read(self, name: str) -> bool:
        """Return whether it may read a file, given by its path in the repository."""
        file = self._top / name
        if self._reach.names(name):
            return True
        if not file.is_relative_to(self._folder):
            return False
        # Scripts and playbooks find files by rules of their own, so a file's name is enough.
        return bool(_DESCRIPTION.search(name)) or any(file.name in text for text in self._texts.values())

    @cached_property
    def _reach(self) -> Reach:

        reach = Reach(self._top)
        for file, text in self._texts.items():
            if _DESCRIPTION.search(file.name) or '"builders"' in text:
                reach.add([file, None if file.parent == self._folder else file.parent], file.parent, self._folder)
            else:
                reach.add([], file.parent, self._folder, _RELATIVE.findall(text))
        return reach

    @cached_property
    def _texts(self) -> dict[Path, str]:
        texts: dict[Path, str] = {}
        roots = [self._folder]
        for root in roots:  # which grows by the modules beside the project
            for file in (file for folder in folders(root) for file in folder.glob("*.*")):
                with suppress(OSError):
                    if (_DESCRIPTION.search(file.name) or _SCRIPT.search(file.name)) and file.stat().st_size <= LARGEST:
                        texts[file] = text_of(file)
                for source in _LOCAL_MODULE.findall(texts.get(file, "")):
                    module = (file.parent / source).resolve()
                    if module.is_relative_to(self._top) and not any(map(module.is_relative_to, roots)):
                        roots.append(module)
        return texts
