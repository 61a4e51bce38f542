"""Compute the values in a Packer template, as far as its variables, its locals and the environment decide them."""

import json
import os
import re
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from nomad_testkit.hcl.blocks import UNKNOWN
from nomad_testkit.hcl.evaluation import Evaluator, UnknownError
from nomad_testkit.hcl.functions import as_text
from nomad_testkit.hcl.variables import converted

_ACTION = re.compile(r'\{\{ *(?:(user|env) +[`"]([\w-]+)[`"]|(template_dir|pwd)) *\}\}')
"""The actions of Go's templates that a legacy template has instead of HCL's references."""
_REFERENCE = re.compile(r"\$\{ *(var|local)\.([\w-]+) *\}")
_MOST_REFERENCES = 20


@dataclass(frozen=True)
class Values(Evaluator):
    """The names that a template can use; `variables` and `locals` are templates, as `Block.value` returns them."""

    variables: Mapping[str, Any] = field(repr=False)
    locals: Mapping[str, Any] = field(repr=False)
    is_hcl: bool
    types: Mapping[str, str]
    folder: Path
    cwd: Path

    def of(self, value: Any) -> Any:
        """Return the value, or UNKNOWN. The items of a map stay as they are."""
        if isinstance(value, dict):
            return value
        try:
            return self._computed(value)
        except UnknownError, RecursionError:
            return UNKNOWN

    def text(self, value: Any) -> str | None:
        """Return a value as one text; None if it is unknown, or no string, number or boolean."""
        found = self.of(value)
        return as_text(found) if isinstance(found, str | int) and found != UNKNOWN else None

    def texts(self, value: Any) -> list[str]:
        """Return a value as a list without empty items; UNKNOWN is one item."""
        found = self.of(value)
        if isinstance(found, str):
            found = found.split(",")
        return [str(item) for item in (found if isinstance(found, list) else [found]) if item and item != "false"]

    def referred(self, value: Any) -> Any:
        """Follow a plain reference to a variable or local, whose parts may be known although the whole is not."""
        for _ in range(_MOST_REFERENCES):
            if not (isinstance(value, str) and (name := _REFERENCE.fullmatch(value))):
                return value
            value = (self.locals if name[1] == "local" else self.variables).get(name[2], UNKNOWN)
        return UNKNOWN

    def named(self, name: str, steps: list[Any]) -> tuple[Any, list[Any]]:
        """Return a variable, a local or a path."""
        if name == "path":
            return {"root": str(self.folder), "cwd": str(self.cwd)}, steps
        defined = {"var": self.variables, "local": self.locals}.get(name, {})
        if not steps or steps[0] not in defined:
            raise UnknownError
        value = replace(self, bound={})._computed(defined[steps[0]])
        if name == "var" and (type_ := self.types.get(steps[0])):
            value = converted(value, type_)
        elif name == "var" and isinstance(value, str) and value.startswith("["):  # a list from the command line
            value = json.loads(value)
        return value, steps[1:]

    def apply(self, function: str, arguments: list[Any]) -> Any:
        """Apply Packer's own functions too."""
        if function == "env":
            return os.environ.get(arguments[0], "")
        if function == "abspath":
            return os.path.normpath(self.cwd / arguments[0])
        return super().apply(function, arguments)

    def _computed(self, value: Any) -> Any:
        if isinstance(value, list):
            return [self._computed(item) for item in value]
        if isinstance(value, dict):
            return {self._computed(key): self._computed(item) for key, item in value.items()}
        if not isinstance(value, str):
            return value
        found = self.template(value) if self.is_hcl else _ACTION.sub(self._action, value)
        # Packer renders the other actions, such as {{timestamp}}, in either kind of template.
        if isinstance(found, str) and ("{{" in found or UNKNOWN in found):
            raise UnknownError
        return found

    def _action(self, match: re.Match[str]) -> str:
        scope, name, place = match.groups()
        if place:
            return str(self.cwd if place == "pwd" else self.folder)
        if scope == "env":
            return os.environ.get(name, "")
        value = self._computed(self.variables.get(name, UNKNOWN))
        return "" if value is None else as_text(value)
