"""Python runs this file as each process of a night starts, after it has set up the editable packages.

That may be any Python, such as Ansible's, so it uses nothing of nomad_testkit.
"""

from __future__ import annotations

import importlib.util
import json
import os
import sys
from importlib.machinery import ModuleSpec, PathFinder
from pathlib import Path
from types import ModuleType
from typing import Sequence


def _in_copy(path: str) -> str:
    """Return the copy of a path in the checkout; any other stays, and so does what is not copied."""
    top, copy = json.loads(os.environ["_NOMAD_TESTKIT_COPY"])
    real = os.path.realpath(path)
    if not f"{real}/".startswith(f"{top}/"):
        return path
    place = copy + real[len(top) :]
    return place if os.path.exists(place) and os.path.realpath(place) == place else path  # noqa: PTH110 - never raises


class _Finder:
    """Corrects the finders that come after it, which is where setuptools and others add those of editable packages."""

    def find_spec(self, name: str, path: Sequence[str] | None, target: ModuleType | None = None) -> ModuleSpec | None:
        later = [one for one in sys.meta_path[sys.meta_path.index(self) + 1 :] if hasattr(one, "find_spec")]
        spec = next(filter(None, (one.find_spec(name, path, target) for one in later)), None)
        if spec is None or name == "nomad_testkit":
            return spec
        if spec.origin and spec.has_location and _in_copy(spec.origin) != spec.origin:
            return importlib.util.spec_from_file_location(name, _in_copy(spec.origin))
        if spec.origin is None and spec.submodule_search_locations:  # a namespace package
            spec.submodule_search_locations = list(map(_in_copy, spec.submodule_search_locations))
        return spec


def _run_hidden_file() -> None:
    """Run the file of this name that Python would have found without this one."""
    here = Path(__file__).parent
    sys.path[:] = [entry for entry in sys.path if Path(entry) != here]
    spec = PathFinder.find_spec("sitecustomize")
    if spec and spec.loader:
        sys.modules["sitecustomize"] = module = importlib.util.module_from_spec(spec)
        spec.loader.exec_module(module)


def _use_copy() -> None:
    # A night and its processes have to run the same nomad_testkit, whichever version a base has.
    sys.path[:] = [one if os.path.isdir(f"{one}/nomad_testkit") else _in_copy(one) for one in sys.path]  # noqa: PTH112
    sys.meta_path.insert(sys.meta_path.index(PathFinder) + 1, _Finder())


if __name__ == "sitecustomize":
    try:
        _run_hidden_file()
    finally:
        if "_NOMAD_TESTKIT_COPY" in os.environ:
            _use_copy()
