"""The lines of a var file for missing variables."""

import json
import textwrap
from collections.abc import Callable, Sequence
from itertools import chain, count
from pathlib import Path

from nomad_testkit.hcl.syntax import source_of
from nomad_testkit.onboarding.repository.var_files import is_ignored
from nomad_testkit.onboarding.values.choice import Variable
from nomad_testkit.onboarding.values.missing import Missing
from nomad_testkit.redaction import redact


def lines_of(variables: Sequence[Variable], file: Path) -> list[str]:
    """Return the text of a file with their values; one without a value is left out."""
    valued = [one for one in variables if one.value is not None]
    if file.suffix == ".json":
        return json.dumps({one.name: one.value for one in valued}, indent=2).splitlines() if valued else []
    return [f"{one.name} = {source_of(one.value)}{_comment(one)}" for one in valued]


def described(variable: Variable) -> str:
    """Return a variable's type, unless that is a string, and its description."""
    type_, purpose = " ".join(variable.declared.type.split()), redact(variable.declared.description)
    text = ": ".join(filter(None, ("" if type_ == "string" else type_, purpose)))
    return textwrap.shorten(text, 100, placeholder="...")


def file_for(missing: Missing, is_taken: Callable[[Path], bool]) -> Path:
    """Return a var file that CI will have too: many repositories tell git to ignore every ``*.tfvars``."""
    name = missing.how.new_file
    if is_ignored(missing.folder / name):
        other = "nightly-values.hcl" if name.endswith(".tfvars") else f"nightly-image{Path(name).suffix}"
        name = name if is_ignored(missing.folder / other) else other
    names = chain([name], (name.replace(".", f"-{number}.", 1) for number in count(2)))
    return next(missing.folder / one for one in names if not is_taken(missing.folder / one))


def _comment(variable: Variable) -> str:
    text = variable.place if variable.is_decided else described(variable)
    return f" # {text}" if text and text.isprintable() else ""
