"""Import a library although a module of the user's has its name, as a test helper `nomad.py` or `consul.py` does."""

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from importlib.machinery import ModuleSpec, PathFinder
from importlib.util import find_spec, module_from_spec
from pathlib import Path
from types import ModuleType


@contextmanager
def unshadowed(name: str, own_file: str) -> Iterator[None]:
    """Let the block import the package that has `own_file`. Afterwards the name is the user's again."""

    def is_library(spec: ModuleSpec | None) -> bool:
        folders = spec.submodule_search_locations if spec else None
        return any(Path(folder, own_file).exists() for folder in folders or ())

    usual = getattr(sys.modules[name], "__spec__", None) if name in sys.modules else find_spec(name)
    candidates = (PathFinder.find_spec(name, [entry]) for entry in sys.path)
    library = None if is_library(usual) else next(filter(is_library, candidates), None)
    if library is None or library.loader is None:
        yield
        return

    users = _unload(name)
    try:
        sys.modules[name] = module_from_spec(library)
        library.loader.exec_module(sys.modules[name])
        yield
    finally:
        _unload(name)
        sys.modules.update(users)


def _unload(package: str) -> dict[str, ModuleType]:
    names = [name for name in list(sys.modules) if name.partition(".")[0] == package]
    return {name: sys.modules.pop(name) for name in names}
