"""Find the blocks that configure the AWS provider in a configuration whose modules are installed."""

import json
import re
import shutil
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from nomad_testkit.files.private import write_private
from nomad_testkit.hcl.blocks import Block
from nomad_testkit.hcl.scanning import block_end
from nomad_testkit.hcl.syntax import unquoted
from nomad_testkit.provision.terraform.config.module_tree import Module, blocks_in
from nomad_testkit.provision.terraform.overrides import yield_to_overrides

_BEGINNING = re.compile(r"""^[ \t]*(provider\s+"?[\w-]+"?|terraform)\s*\{""", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class Provider:
    """A provider's configuration, merged from its block and the user's override files."""

    name: str
    alias: str
    arguments: Mapping[str, Any] = field(default_factory=dict, repr=False)
    """As python-hcl2 reads them."""

    def nested(self, kind: str) -> Mapping[str, Any]:
        """Return the arguments of a block in this one; empty if there is none."""
        return next((block.body for block in Block("provider", (), self.arguments).nested(kind)), {})

    def header(self) -> str:
        """Return the first lines of a block that overrides this one."""
        return f'provider "{self.name}" {{\n' + (f'  alias = "{self.alias}"\n' if self.alias else "")


def installed_versions(directory: Path) -> list[Path]:
    """List the folders of the AWS provider's installed versions, of any registry and publisher."""
    return list(directory.glob(".terraform/providers/*/*/aws/*"))


def aws_providers(directory: Path) -> Iterator[tuple[Path, set[str], list[Provider]]]:
    """Yield the folder of each module, with its names for the AWS provider and the blocks of these names."""
    if not any(directory.glob(".terraform/providers/*/*/aws")):
        return
    index = directory / ".terraform/modules/modules.json"
    modules = copied_modules(index) if index.exists() else []
    for folder in dict.fromkeys([directory, *(directory / module["Dir"] for module in modules)]):
        yield_to_overrides(folder)
        module = Module.alone(folder)
        module.blocks += [block for text in module.unread.values() for block in _rescued(text)]
        named = {*module.provider_names(), *(block.labels[0] for block in module.of_kind("provider"))}
        names = {name for name in named if module.provider_source(name).endswith("/aws")} or {"aws"}
        merged: dict[tuple[str, str], dict[str, Any]] = {}
        for block in (block for block in module.of_kind("provider") if block.labels[0] in names):
            arguments = merged.setdefault((block.labels[0], unquoted(block.body.get("alias", ""))), {})
            arguments |= {name: value for name, value in block.body.items() if not name.startswith(("__", "//"))}
        # In a child module an empty block only stands for the caller's provider; an override would end that.
        own = {key: one for key, one in merged.items() if folder == directory or one.keys() - {"alias", "version"}}
        yield folder, names, [Provider(name, alias, arguments) for (name, alias), arguments in own.items()]


def configured_providers(directory: Path) -> Iterator[tuple[Path, list[Provider]]]:
    """Yield each folder that configures the AWS provider, with its configurations; the root always has one."""
    for folder, names, providers in aws_providers(directory):
        # An absent block is an empty one, but only the root may configure what it passes on to its modules.
        absent = names - {one.name for one in providers if not one.alias} if folder == directory else set()
        if every := [*providers, *(Provider(name, "") for name in absent)]:
            yield folder, sorted(every, key=lambda one: (one.name, one.alias))


def copied_modules(index: Path) -> list[dict[str, str]]:
    """List the installed modules, after replacing links to the user's folders by copies: callers write into them."""
    document = json.loads(index.read_text())
    modules: list[dict[str, str]] = document["Modules"]
    for link in [path for path in index.parent.iterdir() if path.is_symlink()]:
        source = link.resolve()
        link.unlink()
        left_out = shutil.ignore_patterns(".terraform", ".git", "terraform.tfstate*")
        shutil.copytree(source, link, ignore=left_out, ignore_dangling_symlinks=True)
        # The local modules of such a module are listed with their real paths.
        for module in (module for module in modules if Path(module["Dir"]).is_relative_to(source)):
            module["Dir"] = str(link / Path(module["Dir"]).relative_to(source))
        write_private(index, json.dumps(document))
    return modules


def _rescued(text: str) -> Iterator[Block]:
    """Yield the provider and terraform blocks of a file that cannot be parsed as a whole.

    This may miss one. On AWS, the plan's guard then refuses the provider that has no limit.
    """
    for beginning in _BEGINNING.finditer(text):
        if end := block_end(text, beginning.end()):
            with suppress(ValueError):
                yield from blocks_in(text[beginning.start() : end] + "\n")
