"""Find the blocks that configure the AWS provider in a configuration whose modules are installed."""

from __future__ import annotations

import json
import re
import shutil
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from nomad_testkit.examples.module_tree import GENERATED, source_files
from nomad_testkit.files.private import write_private

PREFIX = GENERATED
_SOURCE = re.compile(r"""([\w-]+)"?\s*[=:]\s*\{[^{}]*\bsource"?\s*[=:]\s*"(?:[\w.-]+/)?hashicorp/aws\"""")
"""A provider's name in a configuration; by default it is ``aws``."""
_BLOCK = re.compile(r"""^\s*provider\s+"?([\w-]+)"?\s*\{""", re.MULTILINE)
_COMMENT = re.compile(r"/\*.*?\*/", re.DOTALL)
_EMPTY = re.compile(r'(\s|(#|//).*\n|(alias|version)\s*=\s*"[^"]*")*')
_ALIAS = re.compile(r'\balias\s*=\s*"([\w-]+)"')


@dataclass(frozen=True, slots=True)
class Provider:
    """A provider block."""

    name: str
    alias: str
    body: str
    """Its arguments in the native syntax."""


def aws_providers(directory: Path) -> Iterator[tuple[Path, set[str], list[Provider]]]:
    """Yield the folder of each module, with its names for the AWS provider and the blocks of these names."""
    if not any(directory.glob(".terraform/providers/*/hashicorp/aws")):
        return
    index = directory / ".terraform/modules/modules.json"
    modules = _copied_modules(index) if index.exists() else []
    for folder in dict.fromkeys([directory, *(directory / module["Dir"] for module in modules)]):
        own = source_files(folder)
        texts = [_COMMENT.sub("", file.read_text(encoding="utf-8-sig", errors="replace")) for file in own]
        names = {name for text in texts for name in _SOURCE.findall(text)} or {"aws"}
        blocks = [provider for text in texts for provider in _providers(text) if provider.name in names]
        # In a child module an empty block only stands for the caller's provider; an override would end that.
        yield folder, names, [one for one in blocks if folder == directory or not _EMPTY.fullmatch(one.body)]


def _copied_modules(index: Path) -> list[dict[str, str]]:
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


def _providers(text: str) -> Iterator[Provider]:
    """Yield each provider block, in either syntax."""
    if text.lstrip().startswith("{"):
        for blocks in _listed(json.loads(text).get("provider", {})):
            for name, bodies in blocks.items():
                for body in _listed(bodies):
                    lines = [f"{argument} = {json.dumps(value)}" for argument, value in body.items() if value]
                    yield Provider(name, body.get("alias", ""), "\n".join(lines))
        return
    for block in _BLOCK.finditer(text):
        native = block_body(text[block.end() :])
        alias = _ALIAS.search(native)
        yield Provider(block[1], alias[1] if alias else "", native)


def _listed(blocks: Any) -> list[Any]:
    return blocks if isinstance(blocks, list) else [blocks]


def block_body(text: str) -> str:
    """Return the text until the brace that closes a block."""
    depth = 1
    for brace in re.finditer(r"[{}]", text):
        depth += 1 if brace[0] == "{" else -1
        if depth == 0:
            return text[: brace.start()]
    return text
