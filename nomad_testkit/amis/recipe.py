"""How the project's AMI is built."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import ExitStack, chdir, contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from nomad_testkit.amis import build
from nomad_testkit.events import Progress
from nomad_testkit.runs.run import Run
from nomad_testkit.runs.substituted import store_substitutions
from nomad_testkit.settings import Settings
from nomad_testkit.settings.ini_files import IniFiles
from nomad_testkit.substitutions import collected
from nomad_testkit.targets import Target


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

    @contextmanager
    def built(self, settings: Settings, *, target: Target, progress: Progress) -> Iterator[build.BuiltAmi]:
        """Build the AMI and yield it; see `build.built`."""
        paths: dict[str, Any] = {key: one.absolute() for key, one in vars(settings).items() if isinstance(one, Path)}
        inputs = {name: getattr(self, name) for name in ("template", "only", "variables", "var_files")}
        building = build.built(replace(settings, **paths), target=target, progress=progress, **inputs)
        with ExitStack() as stack:
            with chdir(self.cwd or Path.cwd()), collected() as substituted:
                made = stack.enter_context(building)
            if substituted:
                store_substitutions(Run.find(made.run_id).folder, substituted)
            yield made
