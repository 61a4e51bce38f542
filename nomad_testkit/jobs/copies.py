"""Keep a test's copy of a job apart from the original, and from everything else on a cluster that others use."""

import logging
import re
from collections.abc import Collection, Iterator, Mapping
from functools import cache
from typing import Any

from nomad_testkit.errors import AgentApiError
from nomad_testkit.jobs.services import provider_of, redirect_lookups, services_of
lazy from nomad_testkit.agents.clients.nomad import NomadClient, Sharing

logger = logging.getLogger(__name__)

Json = dict[str, Any]

HARMLESS_PRIORITY = 10
"""Nomad preempts only jobs whose priority is at least 10 lower, and the lowest is 1."""
_DNS_LABEL = 63
_ROUTING_TAG = re.compile(r"[=/]|\$\{|^urlprefix-")
"""Tags that configure Traefik, Fabio and their like, whose prefixes are the user's choice."""
_ROUTING_LABEL = re.compile(r"traefik\.|caddy")
_OWN_NAME = re.compile(r"\$\{NOMAD_(ALLOC_ID|SHORT_ALLOC_ID)\}")
_JOB_NAME = re.compile(r"\$\{NOMAD_(JOB_ID|JOB_NAME|ALLOC_NAME)\}")


def isolate(spec: Json, original: str, nomad: NomadClient, suffix: str, *, own: Collection[str] = ()) -> None:
    """Change a test's job so that it disturbs nobody; `original` is its id in the file, `suffix` a random text.

    It runs in the connection's region and namespace, joins no existing service, and has no routing tags. Unless faults
    are allowed it preempts nothing, and what cannot be kept apart raises WriteRefused. `own` are the services of
    its earlier version, which keep their names.
    """
    if (sharing := nomad.sharing) is None:
        return
    if shared := list(_shared_resources(spec)):
        sharing.require_faults_allowed(f"the job {original} has {'; '.join(shared)}")
    if not sharing.allows_faults:
        spec["Priority"] = min(spec.get("Priority") or HARMLESS_PRIORITY, HARMLESS_PRIORITY)
    changes = [*_isolate_services(spec, original, nomad, sharing, suffix, own), *_isolate_containers(spec)]
    if (namespace := own_namespace(spec)) not in (None, nomad.namespace):
        changes.append(f"it runs in the namespace {nomad.namespace}, not in {namespace}")
    spec |= {"Namespace": nomad.namespace, "Region": sharing.region, "Multiregion": None}
    if changes:
        logger.warning("%s is kept apart from other jobs: %s", spec["ID"], "; ".join(changes))


def own_namespace(spec: Mapping[str, Any]) -> str | None:
    """Return the namespace that a job's file names; Nomad's parser gives ``default`` to one that names none."""
    return None if spec.get("Namespace") in (None, "", "default") else str(spec["Namespace"])


def _isolate_services(
    spec: Json, original: str, nomad: NomadClient, sharing: Sharing, suffix: str, own: Collection[str]
) -> Iterator[str]:
    """Rename the services that others may use, drop routing tags, and describe each change."""
    registered = cache(lambda provider: sharing.services(provider, nomad.namespace))
    namespaces = {nomad.namespace, own_namespace(spec) or nomad.namespace}

    @cache
    def has_original() -> bool:
        """A job that is stopped or scaled to 0 has no registrations, but its consumers still look for them."""
        try:
            return any(sharing.is_foreign(namespace, original) for namespace in namespaces)
        except AgentApiError:
            return True

    def renamed(name: str) -> str:
        whole = f"test-{suffix}-{name}"
        return whole if "${" in name else whole[:_DNS_LABEL].rstrip("-")

    def may_be_used(name: str, provider: str) -> bool:
        if renamed(name) in own:
            return True
        if name in own or suffix in name or _OWN_NAME.search(name) or (suffix in spec["ID"] and _JOB_NAME.search(name)):
            return False
        # Consul ignores the case of names. What a reference stands for is known only on the client.
        known = registered(provider)
        return known is None or "${" in name or name.lower() in map(str.lower, known) or has_original()

    for name, service in list(services_of(spec)):
        sidecar = (service.get("Connect") or {}).get("SidecarService") or {}
        if used := may_be_used(name, provider_of(service)):
            service["Name"] = renamed(name)
            service["Meta"] = service["CanaryMeta"] = None
            redirect_lookups(spec, name, service["Name"])
            yield f"its service {name} is named {service['Name']}"
        dropped = []
        for block, key in ((service, "Tags"), (service, "CanaryTags"), (sidecar, "Tags")):
            if tags := block.get(key):
                block[key] = [tag for tag in tags if not (used or _ROUTING_TAG.search(tag))]
                dropped += [tag for tag in tags if tag not in block[key]]
        if dropped:  # their values may be secrets, such as those of Traefik's basicauth
            yield f"{name} is without the tags {', '.join(dict.fromkeys(tag.partition('=')[0] for tag in dropped))}"


def _isolate_containers(spec: Json) -> Iterator[str]:
    """Drop what routes requests to a container without any service, and describe each change."""
    for task in (task for group in spec["TaskGroups"] for task in group["Tasks"]):
        config = task.get("Config") or {}
        if config.pop("network_aliases", None):
            yield f"{task['Name']} is without its network aliases"
        blocks = [labels for labels in _listed(config.get("labels")) if isinstance(labels, dict)]
        if routing := [(labels, key) for labels in blocks for key in labels if _ROUTING_LABEL.match(key)]:
            for labels, key in routing:
                del labels[key]
            yield f"{task['Name']} is without the labels {', '.join(key for _, key in routing)}"


def _shared_resources(spec: Mapping[str, Any]) -> Iterator[str]:
    """Describe what a copy would share with the original, or take from others, under any name."""
    if spec.get("Type") in ("system", "sysbatch"):
        yield f"the type {spec['Type']}, which runs on every client"
    for group in spec["TaskGroups"]:
        networks = [*(group.get("Networks") or ())]
        for task in group["Tasks"]:
            networks += (task.get("Resources") or {}).get("Networks") or ()
            yield from (f"a writable mount of {source}" for source in writable_mounts(task.get("Config") or {}))
            if task.get("CSIPluginConfig"):
                yield f"the CSI plugin {task['CSIPluginConfig'].get('ID')}"
        for port in (port for network in networks for port in network.get("ReservedPorts") or ()):
            yield f"the static port {port.get('Value')}, to which others may send requests"
        for volume in (group.get("Volumes") or {}).values():
            # Even a reader claims a CSI volume.
            if volume.get("Type") == "csi" or not volume.get("ReadOnly"):
                yield f"the volume {volume.get('Source')}, which others may use"
    for name, service in services_of(spec):
        if (service.get("Connect") or {}).get("Gateway"):
            yield f"the gateway {name}, whose configuration entry would stay in Consul"


def writable_mounts(config: Mapping[str, Any]) -> Iterator[str]:
    """Yield the host paths and named volumes that a container can write to; relative paths are the task's own."""
    for volume in map(str, _listed(config.get("volumes"))):
        source, _, rest = volume[2:].partition(":")  # the colon of a Windows drive does not count
        source = volume[:2] + source
        if (_leaves_the_task(source) or config.get("volume_driver")) and "ro" not in re.split("[:,]", rest):
            yield source
    for mount in (*_listed(config.get("mount")), *_listed(config.get("mounts"))):
        if isinstance(mount, Mapping) and not mount.get("readonly") and (source := str(mount.get("source") or "")):
            kind = mount.get("type") or "volume"
            if kind == "volume" or (kind == "bind" and _leaves_the_task(source)):
                yield source


def _leaves_the_task(path: str) -> bool:
    return bool(re.match(r"/|\.\./\.\.|[A-Za-z]:[\\/]|\$\{(?!NOMAD_\w+_DIR\})", path))


def _listed(value: Any) -> list[Any]:
    return value if isinstance(value, list) else [value] if value else []
