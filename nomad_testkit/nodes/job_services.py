"""The services of a job in its JSON form."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping
from typing import Any


def services_of(spec: Mapping[str, Any]) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield each service block of a job, after its name with ``${JOB}`` and similar references filled in."""
    for group in spec.get("TaskGroups") or ():
        for owner, task in [(group, ""), *((task, str(task["Name"])) for task in group.get("Tasks") or ())]:
            parts = {"JOB": str(spec.get("Name") or spec["ID"]), "TASKGROUP": str(group["Name"]), "TASK": task}
            parts["BASE"] = "-".join(filter(None, parts.values()))
            for service in owner.get("Services") or ():
                name = str(service.get("Name") or "${BASE}")
                for key, value in parts.items():
                    name = name.replace(f"${{{key}}}", value)
                yield name, service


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
