"""Find the `terraform_remote_state` of a configuration, and answer each in a run's copy from a lower root's outputs."""

import json
import os
from collections.abc import Mapping
from typing import Any
from urllib.parse import quote, unquote

from nomad_testkit.errors import ExampleError
from nomad_testkit.files.private import private_folder, write_private
from nomad_testkit.hcl.syntax import source_of
from nomad_testkit.provision.terraform.config.module_tree import DEFAULT_WORKSPACE, Module
from nomad_testkit.provision.terraform.overrides import write_override, yield_to_overrides
from nomad_testkit.provision.terraform.workspace import Workspace
from nomad_testkit.settings import Settings

KEY = "nomad_remote_states"
TYPE = "terraform_remote_state"
REMEDY = (
    f"name the root module of each state in {KEY}, as NAME DIRECTORY; it is applied first, and answers in its place"
)

Answers = Mapping[str, Mapping[str, Any]]
"""By the name in the setting, the outputs of a lower root as a state has them. They may be secret."""

_FOLDER = "remote-states"
"""In a workspace's folder."""


def label_of(name: str) -> str:
    """Return the label of the data source that a name of the setting is for.

    >>> label_of("layer[network]")
    'layer'
    """
    return name.partition("[")[0]


def remote_states(root: Module) -> dict[str, str]:
    """Return the label of each such data source, by its address."""
    return {one.prefix + block.address: block.labels[1] for one in root.walk() for block in one.of_kind("data", TYPE)}


def answered(root: Module, settings: Settings) -> list[str]:
    """List the addresses of those that have a lower root."""
    labels = {label_of(line.name) for line in settings.remote_states}
    return [address for address, label in remote_states(root).items() if label in labels]


def answer_remote_states(workspace: Workspace, root: Module, settings: Settings, answers: Answers) -> None:
    """Make the data sources of a copy read local files, whatever their backends. Raise ExampleError."""
    paths = {}
    for name in (line.name for line in settings.remote_states):
        file = private_folder(workspace.folder / _FOLDER) / quote(name, safe="")
        paths[name] = os.path.relpath(file, workspace.directory)
        if name in answers:  # otherwise the read fails, and still does not reach the real state
            write_private(file, json.dumps({"version": 4, "outputs": answers[name], "resources": []}))
    for module in root.walk():
        overrides = {}
        for label in {block.labels[1] for block in module.of_kind("data", TYPE)} & set(map(label_of, paths)):
            key = "each.key" if "for_each" in module.merged("data", TYPE, label) else "count.index"
            path = paths.get(label) or f'${{{source_of(paths)}["{label}[${{{key}}}]"]}}'
            overrides[label] = {"backend": "local", "workspace": DEFAULT_WORKSPACE, "config": {"path": path}}
        if not overrides:
            continue
        if not workspace.contains(module.folder):
            raise ExampleError(f"{module.folder} reads a remote state, and cannot be copied; give it a relative source")
        yield_to_overrides(module.folder)
        write_override(module.folder, "states", {"data": {TYPE: overrides}})


def answers_of(workspace: Workspace) -> Answers:
    """Return the answers that a copy has."""
    return {
        unquote(file.name): json.loads(file.read_text())["outputs"] for file in workspace.folder.glob(f"{_FOLDER}/*")
    }
