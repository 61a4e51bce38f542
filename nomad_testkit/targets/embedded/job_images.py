"""The container images that a job names, as far as its file tells."""

import base64
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from typing import Any

from nomad_testkit.ec2.registry.reference import Reference
from nomad_testkit.ec2.registry.registries import can_stand_in
from nomad_testkit.errors import UsageError
from nomad_testkit.jobs.task_configs import CONNECT_IMAGES, tasks_of

Json = Mapping[str, Any]
_DRIVERS = ("docker", "podman", "containerd-driver")
_VARIABLE = re.compile(r"\$\{([^}]*)\}")
_UNKNOWN = "0unknown0"
"""In place of a value that only the client has; it is valid in each part of a name."""
ENVOY = "docker.io/envoyproxy/envoy"
"""The repository of Nomad's default image for sidecars and gateways. Consul chooses its tag."""


@dataclass(frozen=True, slots=True)
class NamedImage:
    """The image of a task."""

    pattern: str
    """Its repository with the registry; ``*`` stands for what only the client knows."""
    image: Reference | None
    """None unless the job alone decides it."""
    login: str = field(default="", repr=False)
    """``user:password`` of the task's `auth` in base 64, if the job alone decides it."""

    def matches(self, image: Reference) -> bool:
        """Return whether the task may pull an image."""
        return image == self.image if self.image else fnmatchcase(image.place, self.pattern)


def named_images(job: Json) -> list[NamedImage]:
    """List the images that a job's tasks and sidecars pull from a registry that the cloud can stand in for."""
    found = []
    for group in job.get("TaskGroups") or ():
        for task in tasks_of(group):
            config = task.get("Config") or {}
            if task.get("Driver") in _DRIVERS and not config.get("load"):
                found.append(_named(config, _values(job, group, task)))
    return [named for named in dict.fromkeys(found) if named]


def _values(job: Json, group: Json, task: Json) -> dict[str, str]:
    """Return those variables of a task that its job decides."""
    meta = {key: value for part in (job, group, task) for key, value in (part.get("Meta") or {}).items()}
    dispatch = job.get("ParameterizedJob") or {}
    for key in dispatch.get("MetaRequired") or ():
        meta.pop(key, None)
    values = {f"NOMAD_META_{name}": str(meta[key]) for key in meta for name in (key, key.upper())}
    values |= {name: _filled(str(value), values) for name, value in (task.get("Env") or {}).items()}
    # A template wins over `env`.
    templates = [one.get("EmbeddedTmpl") for one in task.get("Templates") or () if one.get("Envvars")]
    return {name: value for name, value in values.items() if all(text and name not in text for text in templates)}


def _filled(text: str, values: Mapping[str, str]) -> str:
    return _VARIABLE.sub(lambda variable: values.get(variable[1].strip(), _UNKNOWN), text)


def _named(config: Json, values: Mapping[str, str]) -> NamedImage | None:
    written = str(config.get("image") or "")
    if written in CONNECT_IMAGES:
        return NamedImage(ENVOY, None)
    name = re.sub(r"^(docker|https)://", "", _filled(written, values))
    if _UNKNOWN in re.split("[/:@]", name)[0] and ("/" in name or name.startswith(_UNKNOWN)):
        return None  # it may be in any registry
    try:
        image = Reference.parse(name.partition("@")[0] if _UNKNOWN in name else name)
    except UsageError:
        return None
    if not can_stand_in(image):
        return None
    return NamedImage(image.place.replace(_UNKNOWN, "*"), None if _UNKNOWN in name else image, _login(config, values))


def _login(config: Json, values: Mapping[str, str]) -> str:
    auth = config.get("auth")
    if isinstance(auth, list) and auth:  # a block of HCL
        auth = auth[0]
    if not (isinstance(auth, Mapping) and auth.get("username") and auth.get("password")):
        return ""
    login = _filled(f"{auth['username']}:{auth['password']}", values)
    return "" if _UNKNOWN in login else base64.b64encode(login.encode()).decode()
