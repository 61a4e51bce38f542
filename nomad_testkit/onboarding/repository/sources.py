"""Find the images that a night starts from, and what the repository reveals about each."""

import os
import re
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from itertools import takewhile
from pathlib import Path

from nomad_testkit.amis.recipe import Recipe
from nomad_testkit.amis.sources import is_known
from nomad_testkit.downloads.source_images.lookup import Lookup
from nomad_testkit.downloads.source_images.proposal import Clues, Proposal, propose
from nomad_testkit.errors import TestkitError
from nomad_testkit.examples.settings import chosen_example
from nomad_testkit.onboarding.repository.commands import commands_of, files_in, script_text, without_comments
from nomad_testkit.onboarding.repository.reading import ReadTemplate
from nomad_testkit.provision.terraform.asked_images import asked_images
from nomad_testkit.provision.terraform.config.module_tree import Module, source_files
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.provision.terraform.settings import settings_of_line
from nomad_testkit.provision.terraform.variables.values import Values
from nomad_testkit.settings import Settings
from nomad_testkit.settings.ini_files import IniFiles

_INSTALLS_AGENT = re.compile(
    r"(releases|apt|rpm)\.hashicorp\.com|install[-_](nomad|consul)"
    r"|\b(apt|apt-get|yum|dnf|unzip|curl|wget)\b[^\n;|&]*[ /\"](nomad|consul)(?![./a-z])"
    r"|\bpackages:\s*(\[.*|(-.*\n *)*- *)(nomad|consul)\b"
)
_BASE_IMAGE = re.compile(r"(?i)(?!.*(nomad|consul|hashi)).*(?<![a-z])(base|hardened|cis|minimal)(?![a-z])")
_LOGIN = re.compile(r'(?:\b(?:ssh_)?user(?:name)?\s*=\s*"|/home/)([a-z][\w-]*)|\b(ubuntu|ec2-user)@')
_COMMENT = re.compile(r"\s*(#|//|/?\*|\"_?comment)")
_ID = re.compile(r"ami-[0-9a-f]{8}")


@dataclass(frozen=True)
class FoundSource:
    """An id or a lookup, with all its places."""

    lookup: Lookup
    places: tuple[str, ...]
    clues: Clues
    is_booted: bool = True
    """False if tonight's AMI takes its place, or if no host of the cluster uses it."""
    has_agents: bool = False
    """Whether it seems to have the agents already, so that no plain system can replace it."""
    template: ReadTemplate | None = field(default=None, repr=False)

    @property
    def proposal(self) -> Proposal | None:
        """The line of nomad_sources for it, if it needs one and there is a clue."""
        if not self.is_booted or self.has_agents or is_known(self.lookup):
            return None
        return propose(self.lookup, self.clues)


def find_sources(root: Path, ini: IniFiles, settings: Settings) -> list[FoundSource]:
    """List the images of the chosen builds and of the configuration; other checks report what cannot be read."""
    found: list[FoundSource] = []
    is_given = bool(settings.ami or settings.amis)
    recipes = [recipe for recipe in Recipe.every(ini).values() if recipe.template]
    for recipe in recipes:
        with suppress(TestkitError, OSError):
            found += _of_template(recipe, root, is_booted=not is_given)
    with suppress(TestkitError, OSError):
        found += _of_configuration(root, settings, is_replaced=is_given or bool(recipes))
        for line in settings.more_examples:
            found += _of_configuration(root, settings_of_line(settings, line), is_replaced=is_given or bool(recipes))
    merged: dict[tuple[Lookup, bool], FoundSource] = {}
    for one in found:
        first = merged.setdefault((one.lookup, one.is_booted), one)
        merged[one.lookup, one.is_booted] = replace(first, places=tuple(dict.fromkeys(first.places + one.places)))
    return list(merged.values())


def _of_template(recipe: Recipe, root: Path, *, is_booted: bool) -> Iterator[FoundSource]:
    assert recipe.template is not None
    read = ReadTemplate.of(Path(os.path.normpath(recipe.template)), recipe.var_files, recipe.cwd or root)
    files = [*read.outline.files, *recipe.var_files, *read.folder.glob("*.auto.pkrvars.*")]
    builds, chosen = list(read.builds.values()), read.chosen(recipe.only)
    # Packer reads all data sources, also those of other builds.
    data = {lookup: block for block in read.outline.readable("data", 2) if (lookup := read.looked_up(block))}
    for build in builds:
        if lookup := read.source(build):
            clues = Clues(
                _beside(lookup, files),
                " ".join([*build.names, str(build.value("ami_name")), recipe.template.name]),
                read.login(build),
                without_comments(commands_of(read, build)),
            )
            is_needed = not read.other_architecture(build) if build in chosen else lookup in data
            yield FoundSource(lookup, (build.blocks[0].place,), clues, is_booted and is_needed, template=read)
    for lookup, block in data.items():
        if lookup not in map(read.source, builds) and not lookup.is_own_parameter:
            yield FoundSource(lookup, (block.place,), Clues(_beside(lookup, files), block.labels[1]), is_booted)


def _of_configuration(root: Path, settings: Settings, *, is_replaced: bool) -> Iterator[FoundSource]:
    # A size that cannot be given has its own obstacle.
    example = chosen_example(replace(settings, servers=None, clients=None), "") if settings.example else None
    if not isinstance(example, TerraformExample):
        return
    module = Module.read(example.folder, workspace=settings.workspace)
    files = [file for folder in dict.fromkeys(one.folder for one in module.walk()) for file in source_files(folder)]
    commands = _with_scripts(files, root)
    logins = {"".join(groups) for groups in _LOGIN.findall(commands)} - {"root", "nomad", "consul", "vault"}
    login = settings.var.get("ssh_user") or (logins.pop() if len(logins) == 1 else "")
    files += [*settings.var_file, *example.folder.glob("*.tfvars")]
    for asked in asked_images(Values(example, module, settings, embedded=True)):
        lookup = asked.lookup
        clues = Clues(_beside(lookup, files), " ".join(asked.places), login, commands)
        is_booted = bool(asked.users) and asked.is_for_agents and not is_replaced
        is_plain = lookup.is_of_vendor or _BASE_IMAGE.match(str(lookup)) or _INSTALLS_AGENT.search(commands)
        yield FoundSource(lookup, tuple(asked.places), clues, is_booted, has_agents=not is_plain)


def _with_scripts(files: Sequence[Path], root: Path) -> str:
    """Return the text of a configuration and of the repository's files that it names, such as user data."""
    text = without_comments(map(script_text, files))
    names = set(re.findall(r"[\w-]+\.[\w.-]+", text))
    return text + "\n" + without_comments(script_text(file) for file in files_in(root) if file.name in names)


def _beside(lookup: Lookup, files: Iterable[Path]) -> str:
    """Return the lines that have an id or a name, the comments above them, and the description of their variable."""
    if not (literal := next(filter(None, (lookup.image_id, lookup.parameter, *lookup.names)), "")):
        return ""
    found = []
    for text in filter(None, map(script_text, files)):
        lines = text.splitlines()
        for number, line in enumerate(lines):
            if f'"{literal}"' in line and not _COMMENT.match(line):
                found += [line, *takewhile(_is_remark, reversed(lines[:number]))]
        for block in re.findall(r"(?m)^(?:(?:#|//).*\n)*variable\b.*\n(?:[ \t].*\n|\n)*", text):
            if f'"{literal}"' in block:
                found += [line for line in block.splitlines() if re.match(r"\S|\s*description\b", line)]
    return "\n".join(found)


def _is_remark(line: str) -> bool:
    """Return whether a line is a comment, and not another id that is commented out."""
    return bool(_COMMENT.match(line)) and not _ID.search(line)
