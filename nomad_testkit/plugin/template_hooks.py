"""The ini keys that say how the project's AMI is built."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, chdir, contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING

from nomad_testkit.errors import SettingsError

if TYPE_CHECKING:
    import pytest

    from nomad_testkit.amis.build import BuiltAmi
    from nomad_testkit.events import Progress
    from nomad_testkit.settings import Settings
    from nomad_testkit.targets import Target


@dataclass(frozen=True, slots=True)
class Recipe:
    """A Packer template, by default the bundled one, and how it is built."""

    template: Path | None = None
    only: str | None = None
    var_files: tuple[Path, ...] = ()
    cwd: Path | None = None

    @contextmanager
    def built(self, settings: Settings, *, target: Target, progress: Progress) -> Iterator[BuiltAmi]:
        """Build the AMI and yield it; see `deployment.amis.built`."""
        from nomad_testkit.amis.build import built

        settings = replace(settings, artifacts=settings.artifacts.absolute())
        build = built(
            settings, target=target, progress=progress, template=self.template, only=self.only, var_files=self.var_files
        )
        with ExitStack() as stack:
            with chdir(self.cwd or Path.cwd()):
                made = stack.enter_context(build)
            yield made


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the ini keys. They have no options: `nomad-testkit ami build` builds any other template."""
    parser.addini("nomad_template", "Packer template of the project's AMI: a file or directory")
    parser.addini("nomad_template_only", "glob that selects the build, if nomad_template has several")
    parser.addini("nomad_template_var_file", "variable files for nomad_template, one per line", type="linelist")
    parser.addini("nomad_template_cwd", "directory in which Packer runs, if nomad_template has paths relative to it")


def recipe_of(config: pytest.Config) -> Recipe:
    """Read the ini keys, whose paths are relative to the ini file. Raise SettingsError if one does not exist."""
    file = config.inipath or Path.cwd() / "the ini file"

    def path(key: str, text: str) -> Path:
        found = file.parent / text
        is_folder = key.endswith("cwd")
        if not (found.is_dir() if is_folder else found.exists()):
            raise SettingsError(
                f"{key} in {file.name}: found {text!r}, expected an existing {'directory' if is_folder else 'path'} "
                f"relative to {file.parent}"
            )
        return found

    template, cwd = (
        path(key, text) if (text := config.getini(key)) else None for key in ("nomad_template", "nomad_template_cwd")
    )
    var_files = tuple(path("nomad_template_var_file", text) for text in config.getini("nomad_template_var_file"))
    return Recipe(template, config.getini("nomad_template_only") or None, var_files, cwd)
