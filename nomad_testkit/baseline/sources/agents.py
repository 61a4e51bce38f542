"""An agent's effective configuration and metrics, and a Nomad client's node, from their APIs."""

import re
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from typing import Any

from nomad_testkit.agents.agent import AgentName
from nomad_testkit.baseline.record import Facts, Value
from nomad_testkit.baseline.wording import hidden, safe_key, shown
from nomad_testkit.redaction import HIDDEN, is_secret_name

General = Callable[[str], str]
"""`wording.general` for one host."""

VERSION = "Version"
"""The key of an agent's version among its settings."""

_NOT_COMPARED = re.compile(
    # Of one host, of the cluster's size, or of one build of the agent.
    r"NodeID|NodeName|(Server\.)?Bootstrap(Expect)?|Version(\..*|Metadata|Prerelease)?|Revision|BuildDate"
    # Which file has a setting does not matter.
    r"|Files|ConfigPaths"
)
_FIRST_ITEM = re.compile(r"\.0(?=\.|$)")
_FREE_FORM = re.compile(
    r"(?i)(^|\.)(\w*meta|options|config|\w*CAConfig|env|\w*headers?|watches|checks|\w*tags|\w*labels)(\.|$)"
)
"""Blocks in which a team chooses the names, so that nothing is known about the values."""
_HARMLESS_NAME = re.compile(
    r"(Dir|Path|File|Addrs?|Address(es)?|Addr[LW]AN|Class|Pool|Datacenter|Region|Domain|Level|Policy|Mode|Interface"
    r"|Schedulers|Algorithm|Subnet|ServiceName|HTTP|RPC|Serf|Recursors|Ports|Version|Backend|Provider)$"
)
"""The endings of the agents' own settings whose text is shown."""
_PLAIN_VALUE = re.compile(r"true|false|null|None|(\d{1,5}(\.\d+)?(ns|µs|ms|s|m|h)){1,3}|\d{1,4} ?[KMGT]i?B")
"""A switch, a duration, a size, or what a tool prints for a missing value; these are shown under any name."""
_OF_ACTIVITY = re.compile(
    r"\.(grpc|memberlist|serf|rpc|xds|cache|fsm|snapshot|replication)\.|NumLogs|oldestLogAge|snapshotIndex"
    r"|blocked_evals\.(job|cpu|memory)|\.broker\.\w+\."
    r"|\.client\.consul\.|\.allocs\.reschedule\.|\.event_broker\.|\.rejection_tracker\.|\.leaf-certs\."
)
"""Gauges that the agents set after an event, or less often than in every interval."""
_OF_HARDWARE = re.compile(r"(unique|cpu|memory|numa|kernel\.(version|landlock)|platform\.aws\.(ami-id|placement))\b")
"""The attributes of a node that depend on the machine below it."""


def configuration(agent: AgentName, answer: Mapping[str, Any], general: General) -> Facts | None:
    """Return the settings of GET /v1/agent/self; None if the token may not read them."""
    config = answer.get("config" if agent == "nomad" else "DebugConfig")
    if not config:
        return None
    facts = {path: value for path, value in _flattened(config, "", general) if not _NOT_COMPARED.fullmatch(path)}
    if agent == "consul":
        facts |= _flattened(answer.get("Meta") or {}, "NodeMeta", general)
    version = config["Version"]
    return {**facts, VERSION: version["Version"] if isinstance(version, Mapping) else version}


def _flattened(value: Any, path: str, general: General) -> Iterator[tuple[str, Value]]:
    if isinstance(value, list) and any(isinstance(item, Mapping) for item in value):
        value = {_label(item, number): item for number, item in enumerate(value)}
    if isinstance(value, Mapping) and value:
        for key, item in value.items():
            name = safe_key(general(str(key)))
            yield from _flattened(item, f"{path}.{name}" if path else name, general)
    elif isinstance(value, list):
        yield path, sorted({_text(path, general(str(item))) for item in value})
    else:
        yield path, _scalar(path, value, general)


def _label(item: Any, number: int) -> str:
    """Name an item of a list so that another item before it changes nothing."""
    name = (item.get("Name") or item.get("ID")) if isinstance(item, Mapping) else None
    return name if isinstance(name, str) else str(number)


def respelled(old: Facts, new: Facts) -> Facts:
    """Return old settings under their new keys. A version may report a block as an object, or as a list with one.

    >>> respelled({"Config.auth.0.helper": "ecr", "Config.gc.0.image": True}, {"Config.auth.helper": "ecr"})
    {'Config.auth.helper': 'ecr', 'Config.gc.0.image': True}
    """
    new_keys = {_FIRST_ITEM.sub("", key): key for key in new if key not in old}
    renamed = {key: new_keys.get(_FIRST_ITEM.sub("", key), key) for key in old if key not in new}
    return {renamed.get(key, key): value for key, value in old.items()}


def _scalar(path: str, value: Any, general: General) -> Value:
    if isinstance(value, str):
        return _text(path, general(value))
    if isinstance(value, bool):
        return value
    if not isinstance(value, int | float):
        return None
    if value and is_secret_name(path.rpartition(".")[2]):
        return HIDDEN
    return hidden(path, str(value)) if value and _FREE_FORM.search(path) else value


def _text(path: str, text: str) -> str:
    name = path.rpartition(".")[2]
    if _PLAIN_VALUE.fullmatch(text):
        return text
    if _HARMLESS_NAME.search(name) and not _FREE_FORM.search(path):
        return shown(name, text)
    return hidden(name, text)


def node(answer: Mapping[str, Any], general: General) -> Facts:
    """Return what jobs can ask of a client, from GET /v1/node/:id."""
    facts: dict[str, Value] = {}
    for key, field in (("node_class", "NodeClass"), ("node_pool", "NodePool"), ("datacenter", "Datacenter")):
        facts[key] = shown(key, general(answer.get(field) or ""))
    for name, text in (answer.get("Meta") or {}).items():
        facts[f"meta.{safe_key(name)}"] = _text(f"meta.{name}", general(text))
    for name, text in (answer.get("Attributes") or {}).items():
        if not _OF_HARDWARE.match(name):
            # Nomad joins some lists in the random order of a map.
            facts[f"attr.{safe_key(name)}"] = shown(name, general(",".join(sorted(text.split(",")))))
    for name, driver in (answer.get("Drivers") or {}).items():
        if driver.get("Detected"):
            facts[f"driver {name} is healthy"] = bool(driver.get("Healthy"))
    for name, volume in static_volumes(answer).items():
        facts[f"host_volume.{safe_key(name)}"] = shown("path", general(volume.get("Path") or ""))
        facts[f"host_volume.{safe_key(name)} is writable"] = not volume.get("ReadOnly")
    resources = answer.get("NodeResources") or {}
    for network in resources.get("NodeNetworks") or ():
        facts[f"network mode {safe_key(network['Mode'])}"] = True
        for address in network.get("Addresses") or ():
            if address.get("Family") == "ipv4":
                facts[f"host_network.{safe_key(address['Alias'])}"] = general(address["Address"])
    return facts


def static_volumes(answer: Mapping[str, Any]) -> dict[str, Any]:
    """Return a node's configured host volumes; a dynamic one is an object of the cluster, like a job."""
    return {name: volume for name, volume in (answer.get("HostVolumes") or {}).items() if not volume.get("ID")}


def gauges(answer: Mapping[str, Any], general: General, probes: Collection[str] = ()) -> Facts:
    """Return the names of the gauges of GET /v1/metrics. Counters and timers exist only after an event.

    Those of a task count only for the allocations of `probes`: the scheduler chooses the host of any other.
    """
    own = [gauge for gauge in answer.get("Gauges") or () if _allocation_of(gauge) in ("", *probes)]
    names = [safe_key(general(gauge["Name"])) for gauge in own]
    return {name: True for name in names if not _OF_ACTIVITY.search(name)}


def _allocation_of(gauge: Mapping[str, Any]) -> str:
    return str((gauge.get("Labels") or {}).get("alloc_id", ""))


def ports_of_tasks(allocations: Sequence[Mapping[str, Any]]) -> set[int]:
    """Return the ports that a node has given to its live allocations, from GET /v1/node/:id/allocations."""
    live = [one for one in allocations if one["ClientStatus"] in ("pending", "running")]
    shared = [(one.get("AllocatedResources") or {}).get("Shared") or {} for one in live]
    return {port["Value"] for resources in shared for port in resources.get("Ports") or ()}


def volumes_of_tasks(allocations: Sequence[Mapping[str, Any]]) -> set[str]:
    """Name the host volumes that a node's allocations may have written to."""
    groups = [group for one in allocations for group in one["Job"]["TaskGroups"] if group["Name"] == one["TaskGroup"]]
    volumes = [volume for group in groups for volume in (group.get("Volumes") or {}).values()]
    return {volume["Source"] for volume in volumes if not volume.get("ReadOnly")}
