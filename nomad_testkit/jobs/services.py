"""The services of a job in its JSON form."""

import re
from collections.abc import Callable, Iterator, Mapping
from fnmatch import fnmatchcase
from typing import Any

_REFERENCE = re.compile(r"\$\{([\w.-]+)\}")


def services_of(spec: Mapping[str, Any]) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield each service block of a job, after its name with the references filled in that the job alone decides."""
    for group in spec.get("TaskGroups") or ():
        yield from group_services(spec, group)


def group_services(spec: Mapping[str, Any], group: Mapping[str, Any]) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield the services of one group and of its tasks, as `services_of` does."""
    job = str(spec.get("Name") or spec["ID"])
    for task in (None, *(group.get("Tasks") or ())):
        # Nomad's servers replace these, and call the task of a group's service "group".
        parts = {"JOB": job, "TASKGROUP": str(group["Name"]), "TASK": str(task["Name"]) if task else "group"}
        parts["BASE"] = "-".join(parts.values())
        for service in (task or group).get("Services") or ():
            name = str(service.get("Name") or ("${BASE}" if task else "${JOB}-${TASKGROUP}"))
            yield interpolated(interpolated(name, parts), _environment(spec, group, task or {})), service


def may_be_named(written: str, name: str) -> bool:
    """Return whether a service can get a name, once a client has filled in the references that are left in it.

    >>> may_be_named("db-${NOMAD_ALLOC_INDEX}", "db-0")
    True
    """
    return fnmatchcase(name, _REFERENCE.sub("*", written))


def _environment(spec: Mapping[str, Any], group: Mapping[str, Any], task: Mapping[str, Any]) -> dict[str, str]:
    """Return the variables that all allocations of a group have in common (client/taskenv)."""
    known = {"NOMAD_GROUP_NAME": group["Name"], "NOMAD_NAMESPACE": spec.get("Namespace") or "default"}
    dispatched = {} if spec.get("Dispatched") else spec.get("ParameterizedJob") or {}
    if not (dispatched or spec.get("Periodic")):  # else its children run, with ids of their own
        known |= {"NOMAD_JOB_ID": spec["ID"], "NOMAD_JOB_NAME": spec.get("Name") or spec["ID"]}
    if task:
        known["NOMAD_TASK_NAME"] = task["Name"]
    open_keys = {*(dispatched.get("MetaOptional") or ()), *(dispatched.get("MetaRequired") or ())}
    meta = {key: value for owner in (spec, group, task) for key, value in (owner.get("Meta") or {}).items()}
    for key in meta.keys() - open_keys:
        for spelling in (key, key.upper(), re.sub(r"[^\w.]", "_", key)):
            known[f"NOMAD_META_{spelling}"] = meta[key]
    return {key: interpolated(str(value), known) for key, value in ((task.get("Env") or {}) | known).items()}


def allocation_variables(alloc: Mapping[str, Any], node: Mapping[str, Any], region: str) -> dict[str, str]:
    """Return the variables that depend on an allocation, or on its client as GET /v1/node/:id describes it."""
    of_node = {"unique.id": "ID", "unique.name": "Name", "datacenter": "Datacenter", "class": "NodeClass"}
    return {
        "NOMAD_ALLOC_ID": alloc["ID"],
        "NOMAD_SHORT_ALLOC_ID": alloc["ID"][:8],
        "NOMAD_ALLOC_NAME": alloc["Name"],
        "NOMAD_ALLOC_INDEX": alloc["Name"].rpartition("[")[2].rstrip("]"),
        "NOMAD_DC": node["Datacenter"],
        "NOMAD_REGION": region,
        "node.region": region,
        "node.pool": node["NodePool"],
        **{f"node.{name}": node[key] for name, key in of_node.items()},
        **{f"attr.{name}": value for name, value in node["Attributes"].items()},
        **{f"meta.{name}": value for name, value in node["Meta"].items()},
    }


def interpolated(text: str, variables: Mapping[str, Any]) -> str:
    """Replace the known references in a text, and keep the others, as Nomad does.

    >>> interpolated("${NOMAD_DC}-${meta.rack}", {"NOMAD_DC": "dc1"})
    'dc1-${meta.rack}'
    """
    return _REFERENCE.sub(lambda found: str(variables.get(found[1], found[0])), text)


def provider_of(service: Mapping[str, Any]) -> str:
    """Return who registers a service: ``consul`` or ``nomad``."""
    return str(service.get("Provider") or "consul")


def redirect_lookups(spec: Mapping[str, Any], old: str, new: str) -> None:
    """Make a job's own lookups of a renamed service find it: upstreams, template functions and DNS names."""
    name, new_variable = re.escape(old), re.sub(r"\W", "_", new)
    in_variable = f"(?:{name}|{re.escape(re.sub(r'[^A-Za-z0-9]', '_', old))})"

    def in_action(action: re.Match[str]) -> str:
        looks_up = re.search(r"\b(service|nomadService|connect)\s", action[0])
        return re.sub(rf'(?<=["`.]){name}(?=["`@|~])', lambda _: new, action[0]) if looks_up else action[0]

    def redirect(text: str) -> str:
        text = re.sub(r"\{\{.*?\}\}", in_action, text, flags=re.DOTALL)
        text = re.sub(rf"(?<![A-Za-z0-9-]){name}(?=\.(service|connect|virtual)\.)", lambda _: new, text)
        return re.sub(rf"(NOMAD_UPSTREAM_[A-Z]+_){in_variable}(?![\w-])", lambda found: found[1] + new_variable, text)

    for group in spec["TaskGroups"]:
        for task in group["Tasks"]:
            task.update({key: _mapped(task[key], redirect) for key in ("Config", "Env", "Templates") if key in task})
    for _, service in services_of(spec):
        proxy = ((service.get("Connect") or {}).get("SidecarService") or {}).get("Proxy") or {}
        for upstream in proxy.get("Upstreams") or ():
            if upstream.get("DestinationName") == old:
                upstream["DestinationName"] = new


def _mapped(value: Any, change: Callable[[str], str]) -> Any:
    """Return a JSON value with each string changed."""
    if isinstance(value, dict):
        return {key: _mapped(item, change) for key, item in value.items()}
    if isinstance(value, list):
        return [_mapped(item, change) for item in value]
    return change(value) if isinstance(value, str) else value
