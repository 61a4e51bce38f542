"""Keep what a plan drops from the state, as for a `removed` block, so that the teardown can still destroy it."""

import json
import secrets
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Any

from nomad_testkit.files.formats import numbered, read_facts
from nomad_testkit.files.private import replace_private
from nomad_testkit.provision.terraform.planned import without_indices
from nomad_testkit.provision.terraform.state import Resource, instances_in

Json = dict[str, Any]

FORGOTTEN = "_forgotten_"
"""In the name of each resource that was put back."""
_FILES = "forgotten-*.json"
"""In the folder of the workspace that has planned it. They contain secrets, as the state does."""


def note_forgotten(folder: Path, state: Mapping[str, Any], addresses: Collection[str]) -> None:
    """Store some instances of a state, each with the resources that depend on it."""
    entries = []
    for block, instance in instances_in(state):
        if (address := _address(block, instance)) in addresses:
            users = [_address(*one) for one in instances_in(state) if _depends_on(one[1], address)]
            entries.append({"resource": {**block, "instances": [instance]}, "users": users})
    file = folder / _FILES.replace("*", secrets.token_hex(4))
    replace_private(file, json.dumps(numbered({"forgotten": entries})))


def forgotten_files(top: Path) -> list[Path]:
    """List those of a run's first workspace, whose folder is `top`, and of the later ones inside it."""
    return sorted([*top.glob(_FILES), *top.glob(f"*/{top.name}/{_FILES}")])


def forgotten_in(files: Collection[Path]) -> list[Json]:
    """Read the entries of some files, each resource once. Raise TestkitError if a later release wrote one."""
    entries = {}
    for file in files:
        for entry in read_facts(file)["forgotten"]:
            entries[_identity(entry["resource"], entry["resource"]["instances"][0])] = entry
    return list(entries.values())


def with_forgotten(state: Json, entries: Collection[Json]) -> Json:
    """Return a state that has these resources again, under addresses that no configuration or `removed` block has."""
    blocks = [entry["resource"] for entry in entries]
    # One is still in the state if its plan was not applied to the end.
    identities = {_identity(block, block["instances"][0]) for block in blocks}
    for block in state["resources"]:
        block["instances"] = [one for one in block["instances"] if _identity(block, one) not in identities]
    state["resources"] = [block for block in state["resources"] if block["instances"]]
    by_address = {_address(*one): one[1] for one in instances_in({"resources": [*state["resources"], *blocks]})}
    for entry in entries:
        block = entry["resource"]
        block["name"] = f"{block['name']}{FORGOTTEN}{secrets.token_hex(2)}"
        block["provider"] = block["provider"][block["provider"].rindex("provider[") :]
        for key in ("module", "each"):
            block.pop(key, None)
        block["instances"][0].pop("index_key", None)
        # The order of the teardown: a subnet cannot be deleted before its instances.
        for user in filter(None, map(by_address.get, entry["users"])):
            user["dependencies"] = [*user.get("dependencies", ()), f"{block['type']}.{block['name']}"]
    return {**state, "resources": [*state["resources"], *blocks], "serial": state["serial"] + 1}


def _address(block: Json, instance: Json) -> str:
    return Resource(block.get("module", ""), block["type"], block["name"], instance.get("index_key"), {}).address


def _identity(block: Json, instance: Json) -> tuple[str, str]:
    """Tell a resource from a successor at the same address."""
    return _address(block, instance), str(instance["attributes"].get("id") or instance["attributes"].get("arn"))


def _depends_on(instance: Json, address: str) -> bool:
    return without_indices(address) in instance.get("dependencies", ())
