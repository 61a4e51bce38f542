"""How the project's AMI is built."""

import os
import re
import shlex
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, chdir, contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from nomad_testkit.amis import build
from nomad_testkit.amis.packer.program import Template
from nomad_testkit.errors import SettingsError, errors_as
from nomad_testkit.events import Progress
from nomad_testkit.runs.run import Run
from nomad_testkit.runs.substituted import store_substitutions
from nomad_testkit.settings import Settings
from nomad_testkit.settings.ini_files import IniFiles
from nomad_testkit.substitutions import collected
from nomad_testkit.targets import Target

BUILDS = "nomad_builds"
_FORMAT = "NAME TEMPLATE [GLOB] [cwd=DIRECTORY] [var_file=FILE]..."


@dataclass(frozen=True, slots=True)
class Recipe:
    """A Packer template, by default the bundled one, and how it is built."""

    template: Path | None = None
    only: str | None = None
    var_files: tuple[Path, ...] = ()
    cwd: Path | None = None
    variables: Mapping[str, str] = field(default_factory=dict, repr=False)

    @classmethod
    def of(cls, ini: IniFiles) -> Recipe:
        """Return the recipe of a repository. Raise SettingsError if one of its paths does not exist."""
        template, cwd = ini.paths("nomad_template"), ini.paths("nomad_template_cwd", folders=True)
        only, var_files = ini.get("nomad_template_only")[0], tuple(ini.paths("nomad_template_var_file"))
        return cls(next(iter(template), None), next(iter(only), None), var_files, next(iter(cwd), None))

    @classmethod
    def every(cls, ini: IniFiles) -> dict[str, Recipe]:
        """Return the recipes of nomad_builds by name; without that key, the one recipe under the empty name.

        nomad_template_var_file and nomad_template_cwd apply to every build. Raise SettingsError.
        """
        common, (lines, file) = cls.of(ini), ini.get(BUILDS)
        if not lines:
            return {"": common}
        where = f"{BUILDS} in {file.name}"
        for key in ("nomad_template", "nomad_template_only"):
            if ini.get(key)[0]:
                raise SettingsError(f"{where} names every template and build; remove {key}")
        recipes: dict[str, Recipe] = {}
        for line in lines:
            with errors_as(SettingsError, f"{where}: cannot use {line!r}", ValueError):
                name, recipe = common._with_line(line, file.parent)
            if name in recipes:
                raise SettingsError(f"{where}: found the name {name} twice; give each build its own")
            recipes[name] = recipe
        return recipes

    def _with_line(self, line: str, folder: Path) -> tuple[str, Recipe]:
        """Return the name and the recipe of a line of nomad_builds. Raise ValueError."""
        plain: list[str] = []
        cwd, var_files = self.cwd, list(self.var_files)
        for word in shlex.split(line):
            if word.startswith("cwd="):
                cwd = _existing(folder, word.removeprefix("cwd="), directory=True)
            elif word.startswith("var_file="):
                var_files.append(_existing(folder, word.removeprefix("var_file=")))
            else:
                plain.append(word)
        only = plain[2] if len(plain) == 3 else None
        if len(plain) not in (2, 3) or only == "" or "=" in (only or ""):
            raise ValueError(f"expected {_FORMAT}")
        if not re.fullmatch(r"\w[\w-]*", plain[0]):
            raise ValueError(f"found the name {plain[0]!r}, expected letters, digits, _ and -, such as server")
        return plain[0], Recipe(_existing(folder, plain[1]), only, tuple(var_files), cwd)

    def validate(self, settings: Settings, *, target: Target, progress: Progress) -> None:
        """Raise what a build would before it creates anything."""
        given = Template(self.template or build.default_template(), self.variables, self.only or "", self.var_files)
        settings = _with_absolute_paths(settings)
        with chdir(self.cwd or Path.cwd()):
            build.validated(given, settings, target, progress, choose_build=self.only is None)

    @contextmanager
    def built(self, settings: Settings, *, target: Target, progress: Progress) -> Iterator[build.BuiltAmi]:
        """Build the AMI and yield it; see `build.built`."""
        inputs = {name: getattr(self, name) for name in ("template", "only", "variables", "var_files")}
        building = build.built(_with_absolute_paths(settings), target=target, progress=progress, **inputs)
        with ExitStack() as stack:
            with chdir(self.cwd or Path.cwd()), collected() as substituted:
                made = stack.enter_context(building)
            if substituted:
                store_substitutions(Run.find(made.run_id).folder, substituted)
            yield made


def _with_absolute_paths(settings: Settings) -> Settings:
    """Return settings that stay valid in Packer's working directory."""
    paths: dict[str, Any] = {key: one.absolute() for key, one in vars(settings).items() if isinstance(one, Path)}
    return replace(settings, **paths)


def _existing(folder: Path, text: str, *, directory: bool = False) -> Path:
    if not text or not (os.path.isdir if directory else os.path.exists)(folder / text):
        kind = "directory" if directory else "path"
        raise ValueError(f"found {text!r}, expected an existing {kind} relative to {folder}")
    return folder / text
