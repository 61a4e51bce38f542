"""Make the run's override files win over the user's, and check that the state is the run's own."""

import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from nomad_testkit.errors import ExampleError
from nomad_testkit.files.private import write_private
from nomad_testkit.provision.terraform.config.module_tree import GENERATED, is_override, source_files

_BEFORE = f"{GENERATED.removesuffix('_')}-"
"""Sorts just before the names of the run's files."""


def yield_to_overrides(folder: Path) -> None:
    """Rename the user's override files in a copy if Terraform would merge them last; their order stays."""
    for file in filter(is_override, source_files(folder)):
        if file.name > GENERATED:
            file.rename(file.with_name(_BEFORE + file.name))


def original_names(text: str) -> str:
    """Give the files that `yield_to_overrides` has renamed their own names in a message."""
    return text.replace(_BEFORE, "")


def require_own_backend(directory: Path, origin: Path, workspace_dir: str | None = None) -> None:
    """Raise ExampleError unless `init` has chosen the state file in the run's copy, and the run's `workspace_dir`."""
    try:
        backend = json.loads((directory / ".terraform/terraform.tfstate").read_text())["backend"]
        arguments = {name: value for name, value in backend["config"].items() if value}
        kind, is_default = backend["type"], arguments == ({"workspace_dir": workspace_dir} if workspace_dir else {})
    except OSError, ValueError, KeyError, TypeError, AttributeError:
        kind, is_default = "that cannot be read", False
    if kind != "local" or not is_default:
        raise ExampleError(
            f"{origin}: found a backend ({kind}) that the run could not replace by its own state; nothing has been "
            "planned. Move the backend block into a file such as backend.tf"
        )


def write_override(folder: Path, name: str, document: Mapping[str, Any]) -> None:
    """Write one of the run's override files into a module of a copy."""
    write_private(folder / f"{GENERATED}{name}_override.tf.json", json.dumps(document, indent=1))
