"""A line that names one more root module with its own settings: a lower root, or a further example of a night."""

import os
import re
import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from nomad_testkit.settings.values import Wrong

FORMAT = "NAME DIRECTORY [SETTING=VALUE]..."
OF_LOWER_ROOTS = ("var_file", "var", "workspace", "provider_version")
OF_EXAMPLES = (
    *OF_LOWER_ROOTS,
    *("servers", "clients", "region", "setup", "apply_first", "remote_states", "ami_for", "other_hosts"),
    *("credential", "bootstrap_acls", "jobs", "job_var_file", "tests"),
)
"""The settings that a line can have."""


@dataclass(frozen=True)
class RootLine:
    """One line."""

    name: str
    directory: Path
    settings: Mapping[str, Sequence[str]] = field(default_factory=dict, repr=False)
    """The texts of its settings, by their names without ``nomad_``. They may be secret."""
    folder: Path = Path()
    """What the paths in these are relative to."""

    def __str__(self) -> str:
        return f"{self.name} {self.directory}"

    @property
    def var_files(self) -> list[Path]:
        """The paths of its setting `var_file`."""
        return [self.folder / Path(text).expanduser() for text in self.settings.get("var_file", ()) if text]


@dataclass(frozen=True)
class RootParser:
    """Reads the lines of one setting."""

    names: str
    """The pattern of their names."""
    settings: Sequence[str]

    def __call__(self, text: str, folder: Path | None = None) -> RootLine:
        """Read a line whose paths are relative to a folder, by default the working directory. Raise Wrong."""
        folder = (folder or Path()).absolute()
        try:
            name, place, *words = shlex.split(text)
        except ValueError:
            raise Wrong(FORMAT) from None
        if not re.fullmatch(self.names, name):
            raise Wrong(f"{FORMAT}, with a name of letters, digits, _ and -")
        directory = Path(os.path.normpath(folder / Path(place).expanduser()))
        if not (place and directory.is_dir()):
            raise Wrong(f"{FORMAT}; {directory} is not a directory")
        settings: dict[str, list[str]] = {}
        for word in words:
            key, sign, value = word.removeprefix("nomad_").partition("=")
            if not sign or key not in self.settings:
                raise Wrong(f"{FORMAT}, where SETTING is one of {', '.join(self.settings)}")
            settings.setdefault(key, []).append(value)
        return RootLine(name, directory, settings, folder)


REMOTE_STATE = RootParser(r"\w[\w-]*(\[[^\]]+\])?", OF_LOWER_ROOTS)
EXAMPLE = RootParser(r"\w[\w-]{0,63}", OF_EXAMPLES)


def line_of(*words: str) -> str:
    """Return a line with these words, each quoted only if it has to be."""
    return " ".join(word if re.fullmatch(r"[\w*./=\[\]-]+", word) else shlex.quote(word) for word in words)
