"""The variables and outputs that callers of a repository's modules rely on."""

import json
from collections.abc import Iterator
from pathlib import Path

from nomad_testkit.baseline.difference import Difference
from nomad_testkit.baseline.record import CONFIGURATION
from nomad_testkit.baseline.views.delta import Delta
from nomad_testkit.provision.terraform.config.configuration import Configuration, Declared
from nomad_testkit.provision.terraform.config.module_tree import Module, source_files
from nomad_testkit.redaction import HIDDEN, is_secret_name
from nomad_testkit.redaction.safe_code import masked_code

INTERFACE = "interface"
_FOR_SHOW = {"example", "examples", "test", "tests"}


def published_modules(directory: Path, top: Path) -> set[Path]:
    """Return a root module, and the modules of its repository that others may call.

    As in the standard module structure, these are the one at the top, those with a README, and those of an example.
    """
    if not directory.is_dir():
        return set()
    tree = Module.read(directory.resolve())
    local = {*(module.folder for module in tree.walk()), *top.glob("modules/*/")}
    found = {tree.folder, top, *(folder for folder in local if any(folder.glob("[Rr][Ee][Aa][Dd][Mm][Ee]*")))}
    if _FOR_SHOW.intersection(tree.folder.relative_to(top).parts):
        found |= {child.folder for child in tree.children.values() if not child.folder.is_relative_to(tree.folder)}
    return {folder for folder in found if folder.is_dir() and folder.is_relative_to(top) and source_files(folder)}


def compare_interfaces(old: Path, old_top: Path, new: Path, new_top: Path) -> Iterator[Difference]:
    """Compare two root modules, and the modules that the old one's repository has published. Raise ExampleError."""
    for folder in sorted(published_modules(old, old_top)):
        is_root, path = folder == old.resolve(), folder.relative_to(old_top)
        now = new if is_root else new_top / path
        section = f"{INTERFACE} of the root module" if is_root else f"{INTERFACE} of the module {path}"
        if now.is_dir() and source_files(now):
            found = list(_of_module(Configuration.read(folder), Configuration.read(now)))
        else:
            found = [Delta("the module", True, None, True)]
        yield from (Difference(CONFIGURATION, section, **delta._asdict()) for delta in found)


def _of_module(old: Configuration, new: Configuration) -> Iterator[Delta]:
    for name in sorted({*old.outputs} ^ {*new.outputs}):
        if name in old.outputs:
            yield Delta(f"the output {name}", True, None, True, "callers that read it break")
        else:
            yield Delta(f"the output {name}", None, True)
    for name in sorted({*old.variables, *new.variables}):
        yield from _of_variable(f"the variable {name}", old.variables.get(name), new.variables.get(name))


def _of_variable(key: str, old: Declared | None, new: Declared | None) -> Iterator[Delta]:
    if new is None:
        yield Delta(key, True, None, True, "callers that set it break")
    elif new.parsed and new.required and not (old and old.required):
        yield Delta(key, "optional" if old else None, "required", True, "callers that do not set it break")
    elif old is None:
        yield Delta(key, None, True)
    elif old.parsed and new.parsed:
        if (old.required, old.default) != (new.required, new.default):
            is_secret = old.sensitive or new.sensitive or is_secret_name(old.name)
            yield Delta(f"the default of {key}", _default(old, is_secret), _default(new, is_secret))
        if "".join(old.type.split()) != "".join(new.type.split()):
            yield Delta(f"the type of {key}", masked_code(old.type) or "any", masked_code(new.type) or "any")


def _default(variable: Declared, is_secret: bool) -> str | None:
    if variable.required:
        return None
    return HIDDEN if is_secret else masked_code(json.dumps(variable.default, default=str))
