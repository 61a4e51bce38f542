"""Write values for required variables into var files, and name those in the settings of a first `init`."""

import logging
import os
import shlex
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from nomad_testkit.amis.recipe import Recipe
from nomad_testkit.errors import TestkitError
from nomad_testkit.examples.settings import chosen_example
from nomad_testkit.onboarding.repository.files import ini_path
from nomad_testkit.onboarding.repository.reading import ReadTemplate
from nomad_testkit.onboarding.repository.settings import RepositorySettings
from nomad_testkit.onboarding.values.lines import file_for, lines_of
from nomad_testkit.onboarding.values.missing import Missing, of_configuration, of_template
from nomad_testkit.provision.terraform.account.lower_roots import lower_roots
from nomad_testkit.provision.terraform.config.module_tree import Module
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.variables.values import Values
from nomad_testkit.words import counted

logger = logging.getLogger(__name__)

_HEADER = "# Values for a night on the embedded EC2, which is thrown away. Each comment names where the value goes."


def choose_values(found: RepositorySettings) -> None:
    """Add a var file for each configuration and template that has variables to decide. Never raise."""
    try:
        every = list(_missing(found))
    except Exception:  # any file may be in a repository; the review reports the same error
        logger.debug("no values were chosen", exc_info=True)
        return
    for missing, line in every:
        if not (decided := [one for one in missing.variables if one.is_decided]):
            continue
        file = file_for(missing, lambda path: os.path.lexists(path) or path in found.files)
        header = [] if file.suffix == ".json" else [_HEADER]
        found.files[file] = "\n".join([*header, *lines_of(decided, file), ""])
        path = ini_path(file, found.root)
        if line:
            found.extend_line(*line, shlex.quote(f"var_file={path}"))
        else:
            found.add_value(missing.how.key, path)
        names = ", ".join(one.name for one in decided)
        found.notes.append(f"{path} has values for {counted(len(decided), 'required variable')}: {names}")


def _missing(found: RepositorySettings) -> Iterator[tuple[Missing, tuple[str, str] | None]]:
    """Yield what is missing, each with the setting and the name of its line, if it has one."""
    ini, settings = found.read()
    for name, recipe in Recipe.every(ini).items():
        if not recipe.template:
            continue
        with suppress(TestkitError):  # it is listed as an obstacle, and the configuration still gets its values
            path = Path(os.path.normpath(recipe.template))
            read = ReadTemplate.of(path, recipe.var_files, recipe.cwd or found.root)
            line = ("nomad_builds", name) if name else None
            yield of_template(read, path, recipe.only or "", settings, found.root), line
    example = chosen_example(settings, "") if settings.example else None
    if isinstance(example, TerraformExample):
        root = Module.read(example.folder, workspace=settings.workspace)
        yield (
            of_configuration(
                Values(example, root, settings, settings.target == "embedded"), found.root, found.architecture
            ),
            None,
        )
        for lower in lower_roots(example, settings):
            yield (
                of_configuration(lower.values, found.root, found.architecture),
                ("nomad_remote_states", lower.names[0]),
            )
