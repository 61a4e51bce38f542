"""What a group's tasks do that a client with Nomad's defaults refuses, although the scheduler places them there."""

import posixpath
import re
from collections.abc import Iterator
from dataclasses import dataclass, replace
from fnmatch import fnmatchcase
from pathlib import PurePosixPath
from typing import Any

from nomad_testkit.examples.client_options import (
    CAPABILITIES,
    DEFAULT_CAPABILITIES,
    DENIED_FUNCTIONS,
    NAMESPACE_KINDS,
    capability_name,
)
from nomad_testkit.examples.declared import DeclaredClient
from nomad_testkit.jobs.lookups import actions_of
from nomad_testkit.jobs.node_constraints import Constraint
from nomad_testkit.jobs.task_configs import Json, blocks_at, tasks_of, text_at, texts_at

_VARIABLE = re.compile(r"\$\{([^}]*)\}")
_STRING = re.compile(r'"(?:\\.|[^"\\])*"|`[^`]*`')
_READS_FILE = re.compile(r"""(?<![\w.$])file\s+["`](/[^"`]*)""")
_OF_DOCKER = ("", "default", "bridge", "host", "none")
"""The networks that need not be created."""
_OF_EVERY_HOST = re.compile(
    r"/(bin|boot|dev|lib|lib64|proc|run|sbin|sys|usr|var/(run|lib/docker|log/journal)|opt/(nomad|consul|cni))(/.*)?"
    r"|/etc/(group|hostname|hosts|localtime|machine-id|os-release|passwd|resolv\.conf|timezone|ssl(/certs(/.*)?)?)"
    r"|/(etc|home|media|mnt|opt|root|srv|tmp|var(/lib|/log|/tmp)?)?"
)
"""The paths that belong to the system, where a new directory could break a host."""


@dataclass(frozen=True, slots=True)
class Permission:
    """A key of a client's table that has to be true, or else has to list an `item`."""

    key: str
    what: str
    item: str = ""
    since: str = ""
    """The first version of Nomad that requires it."""
    is_required: bool = True
    """Otherwise the task starts without it, and `init` declares it only because production is likely to have it."""

    def is_given_by(self, client: DeclaredClient) -> bool:
        """Return whether a client's table has it."""
        value = getattr(client, self.key)
        if not self.item:
            return bool(value)
        match self.key:
            case "docker_caps" | "exec_caps":
                return not {self.item, "all"}.isdisjoint(map(capability_name, value))
            case "docker_modes":
                return client.docker_privileged or any(fnmatchcase(self.item, glob) for glob in value)
            case "host_paths":
                return any(PurePosixPath(path).is_relative_to(self.item) for path in value)
        return self.item in value

    def is_refused_by(self, client: DeclaredClient, nomad_version: str) -> bool:
        """Return whether the task cannot start on a client. An empty version stands for the newest."""
        is_older = bool(self.since and nomad_version) and Constraint("", "version", f"< {self.since}").holds_for(
            re.split("[-+]", nomad_version)[0]
        )
        return self.is_required and not is_older and not self.is_given_by(client)

    def added_to(self, client: DeclaredClient) -> DeclaredClient:
        """Return a client that has it."""
        if self.is_given_by(client):
            return client
        changes: dict[str, Any] = {self.key: (*getattr(client, self.key), self.item) if self.item else True}
        return replace(client, **changes)


def permissions_of(group: Json) -> tuple[Permission, ...]:
    """List what a group needs in its client's configuration. What no table can have is left for Nomad to refuse."""
    found: list[Permission] = []
    for task in tasks_of(group):
        if task.get("Driver") == "docker":
            found += _of_container(task)
        if task.get("Driver") in ("docker", "exec"):
            found += _capabilities(task)
        if task.get("Driver") == "exec" and task.get("User") == "root":
            found.append(Permission("exec_root", "the user root for exec"))
        for template in task.get("Templates") or ():
            found += _of_template(template)
    plain = DeclaredClient(drivers=("exec",))
    return tuple(permission for permission in dict.fromkeys(found) if not permission.added_to(plain).fault())


def _capabilities(task: Json) -> Iterator[Permission]:
    driver = task["Driver"]
    for name in map(capability_name, texts_at(task.get("Config") or {}, "cap_add")):
        if name in ("all", *CAPABILITIES) and name not in DEFAULT_CAPABILITIES:
            yield Permission(f"{driver}_caps", f"the capability {name} for {driver}", name)


def _of_container(task: Json) -> Iterator[Permission]:
    config = task.get("Config") or {}
    if text_at(config, "privileged") == "true":
        yield Permission("docker_privileged", "privileged containers")
    for kind in NAMESPACE_KINDS:
        if mode := _VARIABLE.sub("*", text_at(config, f"{kind}_mode")):
            yield Permission("docker_modes", f"the {kind}_mode {mode}", f"{kind}={mode}", since="2.0.4")
    if (network := text_at(config, "network_mode")) not in _OF_DOCKER:
        yield Permission("docker_networks", f"the Docker network {network}", network)
    yield from _of_mounts(task, config)


def _of_mounts(task: Json, config: Json) -> Iterator[Permission]:
    volumes = Permission("docker_volumes", "Docker's volumes and host paths")
    mounts = blocks_at(config, "mount", "mounts")
    if text_at(config, "volume_driver") or any(text_at(mount, "type") not in ("bind", "tmpfs") for mount in mounts):
        yield volumes
    for written in texts_at(config, "volumes"):
        if _is_of_host(path := _with_env(written, task).partition(":")[0]):
            yield volumes
            # Docker would create it, but for root alone.
            if not path.startswith("/etc/"):
                yield from _directory(path, is_required=False)
    for mount in mounts:
        if text_at(mount, "type") == "bind" and _is_of_host(path := _with_env(text_at(mount, "source"), task)):
            yield volumes
            yield from _directory(path, is_required=True)


def _directory(path: str, *, is_required: bool) -> Iterator[Permission]:
    path = posixpath.normpath(path)
    if not _OF_EVERY_HOST.fullmatch(path):
        yield Permission("host_paths", f"the host path {path}", path, is_required=is_required)


def _with_env(text: str, task: Json) -> str:
    return _VARIABLE.sub(lambda name: str((task.get("Env") or {}).get(name[1], name[0])), text)


def _is_of_host(path: str) -> bool:
    """Return whether a path leads out of the allocation. Even NOMAD_TASK_DIR does: it is /local for a container."""
    if variable := _VARIABLE.match(path):
        return re.fullmatch(r"NOMAD_(?!META_)\w+(?<!_DIR)", variable[1]) is None  # those are names and numbers
    return path.startswith("/") or posixpath.normpath(f"task/{path}").split("/")[0] == ".."


def _of_template(template: Json) -> Iterator[Permission]:
    actions = actions_of(template)
    for name in DENIED_FUNCTIONS:
        if re.search(rf"(?<![\w.$]){name}\b", _STRING.sub('""', actions)):
            since = "1.9.4" if name == "executeTemplate" else ""
            yield Permission("template_functions", f"the template function {name}", name, since)
    if (template.get("SourcePath") or "").startswith("/") or _READS_FILE.search(actions):
        yield Permission("template_host_files", "templates that read files of the host")
