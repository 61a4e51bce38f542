"""Read the `config` of a group's tasks. Only a client validates it, so a value may have any type."""

from collections.abc import Iterator, Mapping
from typing import Any

Json = Mapping[str, Any]

CONNECT_IMAGES = ("${meta.connect.sidecar_image}", "${meta.connect.gateway_image}")
"""Nomad's default images for sidecars and gateways, which each client resolves."""


def tasks_of(group: Json) -> Iterator[Json]:
    """Yield a group's tasks, and those that the servers add for Connect."""
    yield from group.get("Tasks") or ()
    for connect in connects_of(group):
        if connect.get("SidecarService") is not None or connect.get("Gateway") is not None:
            task = connect.get("SidecarTask") or {}
            config = {"image": CONNECT_IMAGES[0], **(task.get("Config") or {})}
            yield {**task, "Driver": task.get("Driver") or "docker", "Config": config}


def connects_of(group: Json) -> list[Json]:
    """List the connect blocks of a group's services."""
    return [service["Connect"] for service in group.get("Services") or () if service.get("Connect")]


def text_at(config: Json, key: str) -> str:
    """Return a single value as Nomad converts it to a string; empty if there is none.

    >>> text_at({"privileged": True}, "privileged")
    'true'
    """
    value = config.get(key)
    if isinstance(value, bool):
        return str(value).lower()
    return str(value) if isinstance(value, str | int) else ""


def texts_at(config: Json, key: str) -> list[str]:
    """Return a list of strings."""
    value = config.get(key)
    return [item for item in value if isinstance(item, str)] if isinstance(value, list) else []


def blocks_at(config: Json, *keys: str) -> list[Json]:
    """Return the blocks of some names, whether they are written as blocks, as objects or as lists of objects."""
    blocks: list[Json] = []
    for value in map(config.get, keys):
        blocks += [item for item in (value if isinstance(value, list) else [value]) if isinstance(item, dict)]
    return blocks
