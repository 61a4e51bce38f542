"""Find the settings of a job that new servers accept without a word, and no longer store."""

import json
from collections.abc import Iterator, Mapping
from typing import Any

from nomad_testkit.agents.clients.nomad import JOB_PREFIX
from nomad_testkit.jobs.job import Job, prepare
lazy from nomad_testkit.cluster.cluster import Cluster


def settings_of(spec: Mapping[str, Any]) -> set[str]:
    """Name what is set in a job's groups.

    >>> sorted(settings_of({"TaskGroups": [{"Name": "g", "Count": 0, "Tasks": [{"Name": "t", "Vault": {"Env": 1}}]}]}))
    ['g', 'g/t', 'g/t/Vault', 'g/t/Vault/Env']
    """

    def below(value: Any, path: str) -> Iterator[str]:
        yield path
        for key, inner in value.items() if isinstance(value, dict) else ():
            if key == "Tasks":
                yield from (one for task in inner or () for one in below(task, f"{path}/{task['Name']}"))
            elif inner and key != "Name":
                yield from below(inner, f"{path}/{key}")

    return {path for group in spec["TaskGroups"] for path in below(group, group["Name"])}


def ignored_settings(cluster: Cluster, spec: Mapping[str, Any], stored_before: Mapping[str, Any]) -> list[str]:
    """Name the settings of `spec` that the former servers had stored and the present ones drop. Raises as `submitted`.

    A plan does not show them, so the servers get a copy that is stopped from the start.
    """
    # `submitted` would drop Stop, as a field that servers set.
    copy = Job(cluster.nomad, prepare(cluster.nomad, json.dumps(spec), name=f"{JOB_PREFIX}stopped") | {"Stop": True})
    try:
        copy.nomad.register(copy.spec)
        lost = (settings_of(spec) & settings_of(stored_before)) - settings_of(copy.nomad.job(copy.id))
    finally:
        copy.stop()
    return sorted(path for path in lost if path.rpartition("/")[0] not in lost)
