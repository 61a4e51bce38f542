"""A run's record, ``run.json``: how another process reaches its target and its cluster.

Only this module reads and writes the file, but for the sizes in a user's copy (`grant`). A release may read the
records of any other: a field that it does not know is ignored, and one that is missing has a default.
"""

import copy
import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from nomad_testkit.errors import TestkitError, errors_as
from nomad_testkit.files.formats import FORMAT, RELEASE, numbered, read_stored
from nomad_testkit.files.private import replace_private

RECORD = "run.json"
HOST: Mapping[str, Any] = {
    **dict.fromkeys(("instance_id", "group", "state", "private_ip", "public_ip", "availability_zone", "image_id"), ""),
    "launched": "",
    "address": "",
    "ssh_port": 22,
}
"""The fields of a host, with the default of each."""
ROLES: Mapping[str, Any] = dict.fromkeys(("consul_servers", "nomad_servers", "nomad_clients"), ())
TIMELINE: Mapping[str, Any] = {**dict.fromkeys(("instance_id", "group", "zone", "private_ip"), ""), "entered": {}}
_CLUSTER: Mapping[str, Any] = {
    "ssh_user": "admin",
    "secrets_path": None,
    "expires": None,
    "outputs": {},
    "timings": {},
    "sizes": {},
    "roles": {},
    "timeline": [],
}
"""The other fields of a run with a cluster that have a default."""


def write_record(folder: Path, facts: Mapping[str, Any]) -> None:
    """Replace the record of the run with this folder, atomically."""
    replace_private(folder / RECORD, json.dumps(numbered(facts), indent=1))


def amend_record(folder: Path, facts: Mapping[str, Any]) -> None:
    """Change some facts of a record. Raises as `read_record`."""
    write_record(folder, {**_stored(folder), **facts})


def read_record(folder: Path) -> dict[str, Any]:
    """Return a run's record with all fields that this release knows; empty if there is none yet.

    Raises TestkitError for a damaged file, and for one that only a later release reads.
    """
    facts = _stored(folder)
    with errors_as(TestkitError, f"{folder / RECORD} is damaged", TypeError, AttributeError):
        if not isinstance(facts.get("target", {}), Mapping):
            raise TypeError(f"expected a table of the target's facts, found {facts['target']!r}")
        if facts.get("hosts"):
            facts = {"run_id": folder.name, "key_path": str(folder / "id_ed25519"), **_defaults(_CLUSTER), **facts}
            facts["hosts"] = [_known(HOST, host) for host in facts["hosts"]]
            facts["roles"] = _known(ROLES, facts["roles"])
            facts["timeline"] = [_known(TIMELINE, host) for host in facts["timeline"]]
    return {name: value for name, value in facts.items() if name not in (FORMAT, RELEASE)}


def _stored(folder: Path) -> dict[str, Any]:
    return read_stored(folder / RECORD, dict) or {}


def _known(fields: Mapping[str, Any], facts: Mapping[str, Any]) -> dict[str, Any]:
    return {name: facts.get(name, default) for name, default in _defaults(fields).items()}


def _defaults(fields: Mapping[str, Any]) -> dict[str, Any]:
    return copy.deepcopy(dict(fields))
