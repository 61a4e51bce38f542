"""Find the blocks whose computed paths lead out of a run's copy."""

import os
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from nomad_testkit.hcl.blocks import Block
from nomad_testkit.hcl.evaluation import INVALID, UnknownError
from nomad_testkit.provision.terraform.config.configuration import reach
from nomad_testkit.provision.terraform.config.evaluation import Inputs, Scope
from nomad_testkit.provision.terraform.config.module_tree import Module

_FILES = {"local_file": "filename", "local_sensitive_file": "filename", "archive_file": "output_path"}
_SOME_NAME = "unknown"


def path_argument(block: Block) -> str:
    """Return the argument with the path of the file that a block writes; empty if it writes none."""
    writes = block.kind == "resource" or block.labels[:1] == ("archive_file",)
    return _FILES.get(block.labels[0], "") if writes else ""


def files_outside(root: Module, values: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    """Yield the type and the address of each block that writes to an absolute path, or above the copy."""
    if not any(path_argument(block) for module in root.walk() for block in module.blocks):
        return
    folder, top = root.folder.resolve(), reach(root.folder)
    for instance in _Paths(root, Inputs(values, {})).walk():
        if not (argument := path_argument(instance.block)):
            continue
        try:
            path = str(instance.get(argument))
        except UnknownError:
            continue
        if path.startswith("/") or not Path(os.path.normpath(folder / path)).is_relative_to(top):
            yield instance.block.labels[0], instance.scope.module.prefix + instance.block.address


@dataclass(frozen=True)
class _Paths(Scope):
    """Computes a path relative to the root module. A part that only Terraform knows counts as a plain name."""

    def named(self, name: str, steps: list[Any]) -> tuple[Any, list[Any]]:
        if name != "path":
            return super().named(name, steps)
        root = self.module
        while root.parent:
            root = root.parent
        own = os.path.relpath(self.module.folder.resolve(), root.folder.resolve())
        return {"root": ".", "cwd": ".", "module": own}, steps

    def apply(self, function: str, arguments: list[Any]) -> Any:
        if function == "abspath":
            return arguments[0]
        if function == "pathexpand":
            return arguments[0].replace("~", "/", 1) if arguments[0].startswith("~") else arguments[0]
        if function == "dirname":
            return os.path.normpath(f"{arguments[0]}/..")
        return super().apply(function, arguments)

    def compute(self, node: Any) -> Any:
        if node.data != "interpolation":
            return super().compute(node)
        try:
            return super().compute(node)
        except (UnknownError, *INVALID):
            return _SOME_NAME
