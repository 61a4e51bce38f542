"""A stored copy of a project's configuration, which is deployed with its own versions, var files and jobs.

The copy has the layout of the repository. A note in its root module says what else belongs to it.
"""

import glob
import json
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path

from nomad_testkit.errors import SettingsError
from nomad_testkit.files.formats import numbered, read_stored
from nomad_testkit.files.git import repository_of
from nomad_testkit.files.private import replace_private
from nomad_testkit.provision.terraform.config.configuration import root
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.versions import PROVIDER
from nomad_testkit.settings import Settings
from nomad_testkit.settings.root_lines import RootLine

NOTE = ".nomad-testkit-stored.json"


@dataclass(frozen=True)
class Inputs:
    """What a night has deployed. Paths are relative to the project's top; those outside of it are absolute."""

    directory: str
    var_files: Sequence[str] = ()
    jobs: Sequence[str] = ()
    job_var_files: Sequence[str] = ()
    overridden: Sequence[str] = ()
    """The providers whose constraints the setting `provider_version` has replaced."""
    versions: Mapping[str, str] = field(default_factory=dict)
    remote_states: Mapping[str, Sequence[str]] = field(default_factory=dict)
    """By the name of each state, the directory of its lower root and then that one's var files."""

    @classmethod
    def of(cls, directory: Path, settings: Settings) -> Inputs:
        """Return those of a project, without versions."""
        top = project_top(directory)

        def named(*paths: Path) -> list[str]:
            places = [path.resolve() for path in paths]
            return [str(path.relative_to(top) if path.is_relative_to(top) else path) for path in places]

        return cls(
            named(directory)[0],
            named(*settings.var_file),
            named(*settings.jobs),
            named(*settings.job_var_file),
            sorted(settings.provider_version),
            remote_states={line.name: named(line.directory, *line.var_files) for line in settings.remote_states},
        )

    @classmethod
    def read(cls, directory: Path) -> Inputs | None:
        """Return those of a stored copy; None for any other directory. Raise SettingsError."""
        if directory.is_file():
            return None
        return read_stored(
            directory / NOTE, lambda note: cls(**note["inputs"]), error=SettingsError, remedy="delete it"
        )

    def write(self, directory: Path) -> None:
        """Write the note of a copy. Raise OSError."""
        replace_private(directory / NOTE, json.dumps(numbered({"inputs": asdict(self)})))

    def top(self, directory: Path) -> Path:
        """Return the top of the copy with this root module."""
        return directory.joinpath(*(".." for _ in Path(self.directory).parts)).resolve()


def project_top(directory: Path) -> Path:
    """Return the top of a configuration's repository, or else the working directory if that has it."""
    if inputs := Inputs.read(directory):
        return inputs.top(directory)
    needed, here = root(directory), Path.cwd()
    return repository_of(needed) or (here if here.name and needed.is_relative_to(here) else needed)


def as_stored(settings: Settings, directory: Path) -> Settings:
    """Return the settings for a configuration, which differ from today's if it is a stored copy. Raise UsageError."""
    inputs = Inputs.read(directory)
    if inputs is None:
        return settings
    top, declared = inputs.top(directory), TerraformExample.of(directory).declarations

    def found(names: Sequence[str], today: Sequence[Path]) -> tuple[Path, ...]:
        # A file outside of the project, such as one that CI writes, may have another name today.
        paths = tuple(top / name for name in names)
        return paths if all(path.exists() or glob.has_magic(str(path)) for path in paths) else tuple(today)

    used = {name.rpartition("/")[2]: one for name, one in inputs.versions.items() if name.startswith(PROVIDER)}
    chosen = {name: used[name] for name in {*settings.provider_version, *inputs.overridden} if name in used}
    lines = {line.name: line for line in settings.remote_states}
    for name, (place, *var_files) in inputs.remote_states.items():
        line = lines.get(name) or RootLine(name, top / place)
        files = list(map(str, found(var_files, line.var_files)))
        lines[name] = replace(line, directory=top / place, settings={**line.settings, "var_file": files})
    return replace(
        settings,
        remote_states=tuple(lines.values()),
        var={name: text for name, text in settings.var.items() if name in declared},
        var_file=found(inputs.var_files, settings.var_file),
        jobs=found(inputs.jobs, settings.jobs),
        job_var_file=found(inputs.job_var_files, settings.job_var_file),
        provider_version=chosen if used else settings.provider_version,
    )
