"""Where a project is in its git repository, and what a CI job has to check out for it."""

import os
import re
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path

from nomad_testkit.errors import TestkitError
from nomad_testkit.files.git.command import Clone, answer, repository_of
from nomad_testkit.onboarding.ci.project_files import ProjectFiles

_ADDRESS = re.compile(r"(?P<scheme>[\w+]+://)?([^/]*@)?(?P<host>[\w.-]+)(?(scheme)[:/]|:)")


@dataclass(frozen=True, slots=True)
class Submodule:
    """A submodule, at any depth."""

    path: str
    """From the top of the repository."""
    url: str

    @property
    def host(self) -> str:
        """The server in its URL; empty for a relative URL and for a local path."""
        return host_of(self.url)

    @property
    def is_local(self) -> bool:
        """Whether its URL is a path on this machine. A relative URL is one on the server."""
        return not self.host and not self.url.startswith(("./", "../"))

    @property
    def uses_ssh(self) -> bool:
        """Whether git fetches it by SSH."""
        return bool(self.host) and not self.url.startswith(("http://", "https://", "git://"))


@dataclass(frozen=True)
class Layout:
    """A project's place. What git cannot tell, for example before `git init`, counts as absent."""

    top: Path
    folder: Path

    @classmethod
    def of(cls, folder: Path) -> Layout:
        """Return the layout of a directory, which need not exist yet."""
        folder = folder.resolve()
        top = repository_of(folder) or folder
        # A directory that the repository around it ignores will get its own.
        if top != folder and answer(top, "check-ignore", "--", f"{folder}/"):
            top = folder
        return cls(top, folder)

    @property
    def directory(self) -> str:
        """The project's path in the repository; empty at the top."""
        return "" if self.folder == self.top else str(self.folder.relative_to(self.top))

    def shown(self, name: str) -> str:
        """Return a path of the repository as seen from the project."""
        return os.path.relpath(self.top / name, self.folder)

    @cached_property
    def server(self) -> str:
        """The host of the remote `origin`, if there is one."""
        return host_of(answer(self.top, "config", "--local", "remote.origin.url"))

    @cached_property
    def default_branch(self) -> str:
        """The branch that `origin` names as its default, or else the only branch; otherwise empty."""
        if head := answer(self.top, "symbolic-ref", "refs/remotes/origin/HEAD"):
            return head.removeprefix("refs/remotes/origin/")
        references = answer(self.top, "for-each-ref", "--format=%(refname)", "refs/heads", "refs/remotes/origin")
        branches = {re.sub("^refs/(heads|remotes/origin)/", "", one) for one in references.split()}
        return branches.pop() if len(branches) == 1 else ""

    @cached_property
    def submodules(self) -> list[Submodule]:
        """All submodules, with the nested ones of those that are checked out."""
        return list(self._submodules_in(self.top))

    @cached_property
    def needed_submodules(self) -> list[Submodule]:
        """The submodules that are in the project's directory, or that the project names."""
        return [one for one in self.submodules if self._files.may_enter(one.path)]

    @cached_property
    def lfs_files(self) -> list[str]:
        """The files in Git LFS, also those of submodules."""
        return [
            os.path.normpath(f"{path}/{name}")
            for path in (".", *(one.path for one in self.needed_submodules))
            if (self.top / path / ".git").exists()
            for name in _in_lfs(Clone(self.top / path))
        ]

    @cached_property
    def needs_lfs(self) -> bool:
        """Whether the project may read a file that is in Git LFS."""
        return any(map(self._files.may_read, self.lfs_files))

    @cached_property
    def _files(self) -> ProjectFiles:
        return ProjectFiles(self.top, self.folder)

    def _submodules_in(self, checkout: Path) -> Iterator[Submodule]:
        if not os.path.isfile(checkout / ".gitmodules"):  # noqa: PTH113 - never raises
            return
        values = dict(Clone(checkout).config("--file", ".gitmodules", "--list"))
        for key, path in values.items():
            place = (checkout / path).resolve()
            if key.endswith(".path") and checkout in place.parents:
                yield Submodule(str(place.relative_to(self.top)), values.get(key.removesuffix("path") + "url", ""))
                yield from self._submodules_in(place)


def host_of(url: str) -> str:
    """Return the server in one of git's URLs.

    >>> [host_of(url) for url in ("git@Example.com:a/b", "https://me:pw@example.com:8443/a", "../a", "file:///a")]
    ['example.com', 'example.com', '', '']
    """
    found = None if url.startswith("file:") else _ADDRESS.match(url)
    return found["host"].lower() if found else ""


def _in_lfs(clone: Clone) -> list[str]:
    try:
        # Not by the pathspec `attr:`, with which git skips untracked directories.
        names = clone.git("ls-files", "-z", "--cached", "--others", "--exclude-standard").split("\0")[:-1]
        return [name for name, driver in clone.filters(names).items() if driver == "lfs"]
    except TestkitError:
        return []
