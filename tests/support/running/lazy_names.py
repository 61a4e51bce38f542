"""Refuse a patch that `lazy import` would make depend on the order of the tests."""

import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from types import ModuleType
from typing import Any

import pytest

import nomad_testkit


@cache
def lazily_imported() -> frozenset[str]:
    """Return the dotted names that any module of the package imports lazily."""
    text = "\n".join(file.read_text() for file in Path(nomad_testkit.__file__).parent.rglob("*.py"))
    imports = re.findall(r"(?m)^lazy from (nomad_testkit\S*) import (\([^)]*\)|.*)", text)
    return frozenset(f"{module}.{name}" for module, names in imports for name in re.findall(r"\w+", names))


@pytest.fixture(scope="session", autouse=True)
def no_patch_of_lazy_names() -> Iterator[None]:
    """A lazy name is bound once. So it misses a later patch of its source, and keeps an earlier one for good."""
    patch = pytest.MonkeyPatch.setattr

    def checked(self: pytest.MonkeyPatch, target: Any, name: Any, *value: Any, **options: Any) -> None:
        path = f"{target.__name__}.{name}" if isinstance(target, ModuleType) else target
        if isinstance(path, str) and path in lazily_imported():
            pytest.fail(f"{path} is imported lazily: patch it where it is used, or let that module use module.name")
        patch(self, target, name, *value, **options)

    with pytest.MonkeyPatch.context() as outer:
        outer.setattr(pytest.MonkeyPatch, "setattr", checked)
        yield
