"""Leave the caches of a session under sudo to the user, whose own pytest and git have to write and delete them."""

import os
import sys
from pathlib import Path
from types import ModuleType

import pytest


def pytest_unconfigure(config: pytest.Config) -> None:
    """Return pytest's cache, and the bytecode of the project's modules."""
    if "SUDO_UID" not in os.environ:
        return
    from nomad_testkit.files.ownership import return_to_caller

    for cache in (config.rootpath / ".pytest_cache", *_bytecode_folders(config.rootpath)):
        if cache.is_dir() and not cache.is_symlink():
            for path in (cache, *sorted(cache.rglob("*"))):
                return_to_caller(path)


def _bytecode_folders(project: Path) -> set[Path]:
    # Asking a module itself could make a lazy one import the rest.
    files = [vars(module).get("__file__") for module in list(sys.modules.values()) if isinstance(module, ModuleType)]
    folders = {Path(file).parent for file in files if isinstance(file, str)}
    own = [folder for folder in folders if folder.is_relative_to(project) and not folder.is_relative_to(sys.prefix)]
    return {folder / "__pycache__" for folder in own}
