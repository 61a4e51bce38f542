"""The one way to call git."""

import os
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from nomad_testkit import programs
from nomad_testkit.errors import TestkitError
from nomad_testkit.files.scratch import is_scratch

_SECONDS = 120.0
_OF_HOOKS = ("GIT_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE")
"""In a hook of git these name its repository, whichever directory is meant."""
_NO_QUESTIONS = {
    "GIT_TERMINAL_PROMPT": "0",
    "GCM_INTERACTIVE": "never",
    "SSH_ASKPASS": "false",
    "SSH_ASKPASS_REQUIRE": "force",
}
SUBMODULE = "160000"
"""The mode of its entry."""


def git(folder: Path, *arguments: str, stdin: str = "", env: Mapping[str, str] | None = None) -> str:
    """Run git without writing to the repository, and return its output. Raise TestkitError."""
    # As root in CI, git would refuse a checkout that another user owns.
    options = ["--no-optional-locks", "-c", "safe.directory=*", "-c", "core.fsmonitor=false", "-C", str(folder)]
    environment = {name: value for name, value in os.environ.items() if name not in _OF_HOOKS}
    environment |= {**_NO_QUESTIONS, **(env or {})}
    return programs.run("git", *options, *arguments, seconds=_SECONDS, env=environment, stdin=stdin)


def answer(folder: Path, *arguments: str) -> str:
    """Return the stripped output of git; empty if it fails, or is not installed."""
    return Clone(folder).answer(*arguments)


def repository_of(folder: Path) -> Path | None:
    """Return the top of the checkout that has a directory."""
    for place in (folder, *folder.parents):
        if (place / ".git").exists():
            return place
        if is_scratch(place.name):  # TMPDIR may be in another checkout
            break
    return None


@dataclass(frozen=True)
class Clone:
    """A repository, with the variables that git needs for it. Methods raise TestkitError."""

    top: Path
    env: Mapping[str, str] = field(default_factory=dict, repr=False)

    def git(self, *arguments: str, stdin: str = "") -> str:
        """Run git in it."""
        return git(self.top, *arguments, stdin=stdin, env=self.env)

    def answer(self, *arguments: str) -> str:
        """Return the stripped output of git; empty if it fails. Never raise."""
        try:
            return self.git(*arguments).strip()
        except TestkitError:
            return ""

    def having(self, **variables: str | Path) -> Clone:
        """Return it with further variables."""
        return Clone(self.top, {**self.env, **{name: str(value) for name, value in variables.items()}})

    def fetching_into(self, scratch: Path) -> Clone:
        """Return it so that what a partial clone fetches on demand goes into a directory, and not into the clone."""
        objects = self.top / self.git("rev-parse", "--git-path", "objects").removesuffix("\n")
        (scratch / "objects/info").mkdir(parents=True)
        (scratch / "objects/info/alternates").write_text(f"{objects.resolve()}\n")
        return self.having(GIT_OBJECT_DIRECTORY=scratch / "objects")

    def has(self, name: str) -> bool:
        """Return whether it has an object."""
        return bool(self.answer("cat-file", "-t", name))

    def config(self, *options: str) -> list[tuple[str, str]]:
        """List the keys and values that `git config` finds; a key without a value is true."""
        entries = (entry.partition("\n") for entry in self.answer("config", "-z", *options).split("\0") if entry)
        return [(key, value if has_value else "true") for key, has_value, value in entries]

    def remote_url(self) -> str:
        """Return the URL of origin, or else of the first remote; empty if there is none."""
        remotes = dict(self.config("--get-regexp", r"^remote\..*\.url$"))
        return remotes.get("remote.origin.url") or next(iter(remotes.values()), "")

    def without_filters(self) -> list[str]:
        """Return the options that switch off all of its filters."""
        drivers = {key.rpartition(".")[0] for key, _ in self.config("--get-regexp", r"^filter\.")}
        values = ("clean=", "smudge=", "process=", "required=false")
        return [word for driver in sorted(drivers) for value in values for word in ("-c", f"{driver}.{value}")]

    def entries(self) -> dict[str, tuple[str, str]]:
        """Return the mode and the id of each entry of the index, by its path."""
        rows = (row.partition("\t") for row in self.git("ls-files", "--stage", "-z").split("\0") if row)
        return {name: (facts.split()[0], facts.split()[1]) for facts, _, name in rows}

    def filters(self, names: list[str], *options: str) -> dict[str, str]:
        """Return the name of the filter for each of some paths that has one."""
        paths = "".join(f"{name}\0" for name in names)
        fields = self.git("check-attr", *options, "-z", "--stdin", "filter", stdin=paths).split("\0")
        found = zip(fields[::3], fields[2::3], strict=False)
        return {name: driver for name, driver in found if driver not in ("unspecified", "unset", "set")}
