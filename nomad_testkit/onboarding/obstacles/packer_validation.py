"""Run `packer validate` with a Packer of this machine, without credentials and without reaching any service."""

import re
import shutil
from contextlib import chdir, suppress
from dataclasses import dataclass, replace
from pathlib import Path

from nomad_testkit.amis.packer import program
from nomad_testkit.amis.packer.adapted import Adapted
from nomad_testkit.amis.packer.choice import Choice
from nomad_testkit.amis.packer.inputs import TemplateInputs
from nomad_testkit.amis.packer.needs import Needs
from nomad_testkit.amis.packer.outline import Outline
from nomad_testkit.amis.packer.program import Binary, Template
from nomad_testkit.amis.packer.substitutes import open_variables
from nomad_testkit.amis.recipe import Recipe
from nomad_testkit.downloads.agents.tools import cached_tool
from nomad_testkit.downloads.agents.versions import is_newer
from nomad_testkit.downloads.tool_versions import PACKER_VERSION, PACKER_WITH_PLUGINS
from nomad_testkit.errors import PackerError
from nomad_testkit.modules.bundle import host_scripts
from nomad_testkit.onboarding.obstacles.empty_account import empty_account
from nomad_testkit.onboarding.obstacles.review import DOWNLOAD_FIRST, Remedy, Review
from nomad_testkit.settings import Settings

_FIRST_THAT_SKIPS_DATA = (1, 9)
"""From this version on, `validate` is known to read data sources only with -evaluate-datasources."""
_ASKS_A_SERVICE = re.compile(r"aws_secretsmanager|consul_key|vault_aws_engine|\bvault\s*\(|\{\{[^}]*\bvault\s")
"""The functions and settings that Packer evaluates over the network."""


@dataclass(frozen=True)
class _SyntaxOnly(Template):
    def options(self) -> list[str]:
        return ["-syntax-only", *super().options()]


def validate_template(review: Review, path: Path, recipe: Recipe, settings: Settings, *, is_ready: bool) -> None:
    """List Packer's errors as an obstacle. A template that `is_ready` has its values, its files and one build."""
    name = review.name(path)
    if (binary := _packer_at_hand(path)) is None:
        review.unvalidated.append(f"{name}: this machine has no Packer that fits; {DOWNLOAD_FIRST}")
        return
    review.progress(f"validating {path} with {binary}")
    given = Template(path, only=recipe.only or "", var_files=recipe.var_files)
    outline = Outline.read(given.argument(binary.version))
    choice, missing = _with_plugins(binary, path)
    if missing:
        limit = f"{binary} is missing the plugin {', '.join(missing)}"
    else:
        limit = (
            _unsafe(outline, binary, given.only)
            if is_ready
            else "the obstacles of its values, files or builds come first"
        )
    environment = program.environment(endpoint_url=None, region=settings.region, credentials={})
    environment["HCP_PACKER_REGISTRY"] = "off"
    try:
        with chdir(recipe.cwd or review.root):
            if limit:
                program.validate(binary, _SyntaxOnly(path), environment)
            else:
                _validate_as_built(given, outline, choice, settings, environment)
    except PackerError as error:
        words = str(error).replace(f"{review.root}/", "")
        if program.NOT_KNOWN.search(words):
            if choice.is_outdated:  # a night downloads a newer one
                review.unvalidated.append(f"{name}: {binary} does not know all of it; {DOWNLOAD_FIRST}")
                return
            words += f"\n{choice.limit}"
        review.add("packer-syntax", words, Remedy("correct the template"))
        return
    if limit:
        review.unvalidated.append(f"{name}, except for its syntax: {limit}")
    else:
        review.validated.append(f"`packer validate` accepts {name}")


def _validate_as_built(
    given: Template, outline: Outline, choice: Choice, settings: Settings, environment: dict[str, str]
) -> None:
    """Validate the template with the values and the substitutes that a build gives it. Raise PackerError."""
    account = empty_account(settings.region)
    embedded = account if settings.target == "embedded" else None
    inputs = TemplateInputs.of(given, outline.declarations(), choose_build=not given.only)
    if embedded:
        inputs = replace(inputs, offered=open_variables(outline, inputs.template.only, embedded))
    filled = inputs.filled("", host_scripts()[0].parent, settings, account, ())
    with Adapted.of(filled, choice, embedded).copy(filled) as template:
        program.validate(choice.binary, template, environment)


def _packer_at_hand(path: Path) -> Binary | None:
    """Return the Packer of PATH or the cache that can validate most of a template; nothing is downloaded."""
    cached = (cached_tool("packer", version) for version in (PACKER_VERSION, PACKER_WITH_PLUGINS))
    found = []
    for file in filter(None, (shutil.which("packer"), *cached)):
        with suppress(PackerError):
            binary = program.identify(Path(file).absolute())
            if Needs.of(path, binary.version).allows(binary.number):
                found.append(binary)
    return min(found, key=lambda one: (Choice(one).is_outdated, bool(_with_plugins(one, path)[1])), default=None)


def _with_plugins(binary: Binary, path: Path) -> tuple[Choice, list[str]]:
    """Return the Packer with the plugins that its built-in ones stand in for, and the plugins that it is missing."""
    needs, is_bare = Needs.of(path, binary.version), is_newer(binary.number, PACKER_WITH_PLUGINS)
    installed = program.installed_plugins(binary) if needs.plugins or is_bare else {}
    absent = [one for one in needs.plugins if not one.is_among(installed)]
    replaced = tuple(one for one in absent if one.has_stand_in and binary.number == PACKER_WITH_PLUGINS)
    missing = [one.name for one in absent if one not in replaced]
    if is_bare:
        missing += [name for name in needs.undeclared if name not in installed]
    return Choice(binary, replaced), missing


def _unsafe(outline: Outline, binary: Binary, only: str) -> str:
    """Return why a full validation might reach a service or run the repository's code; empty if it cannot."""
    if outline.unread:
        return f"what Packer would run for it is not known ({outline.unread[0]})"
    for file in outline.files:
        if found := _ASKS_A_SERVICE.search(file.read_text(errors="replace")):
            return f"{file.name} reads from a service ({found[0].strip('{( ')})"
    if binary.version < _FIRST_THAT_SKIPS_DATA and any(step.kind == "data source" for step in outline.loaded):
        return f"{binary} may read its data sources"
    for step in (step for build in outline.builds if build.may_match(only) for step in build.steps):
        # These provisioners run their program to learn its version.
        if step.type in ("ansible", "inspec") and step.block and step.block.value("command"):
            return f"Packer would run the command of its provisioner {step.type} ({step.place})"
    return ""
