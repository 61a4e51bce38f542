"""A declared cluster: an example.toml that lists only a team's clients. The rest comes from a bundled example."""

import json
import re
from collections.abc import Mapping
from dataclasses import dataclass, field, fields
from pathlib import Path
from typing import Any

from nomad_testkit.errors import did_you_mean
from nomad_testkit.examples.client_options import CAPABILITIES, DENIED_FUNCTIONS, NAMESPACE_KINDS, capability_name
from nomad_testkit.examples.tables import example_error, read_table, toml_type

DRIVERS = ("docker", "exec", "raw_exec")
"""Those that the default AMI can have."""
_NAME = re.compile(r"(?!servers$)[a-z][a-z0-9-]{0,19}")
_FORMATS = {
    "node_pool": (r"(?!all$)[\w-]{1,128}", "letters, digits, - and _, and not the pool all"),
    "datacenter": (r"[^*]+", "a name without *"),
    "hostname": (r"|[A-Za-z0-9][A-Za-z0-9.-]{0,62}", "letters, digits, - and ."),
}
_ITEM_FORMATS = {
    "host_paths": (r"/[^$]*", "absolute paths without $"),
    "docker_modes": (
        rf"({'|'.join(NAMESPACE_KINDS)})=[\w:*./-]+",
        f"modes such as pid=host, for {', '.join(NAMESPACE_KINDS)}",
    ),
    "docker_networks": (r"(?!(bridge|default|host|none)$)[A-Za-z0-9][\w.-]*", "the names of your own networks"),
    "template_functions": ("|".join(DENIED_FUNCTIONS), f"some of {', '.join(DENIED_FUNCTIONS)}"),
}
NAMESPACE = re.compile(r"[A-Za-z0-9-]{1,128}")
PRIORITIES = range(100, 32767)
"""The values that Nomad takes as its `job_max_priority`; the first is the default."""


@dataclass(frozen=True)
class DeclaredClient:
    """A table such as [clients.storage]: what some identical clients offer, and allow beyond Nomad's defaults."""

    datacenter: str = "dc1"
    node_pool: str = "default"
    node_class: str = ""
    name: str = ""
    hostname: str = ""
    count: int = 1
    drivers: tuple[str, ...] = ()
    host_volumes: tuple[str, ...] = ()
    host_networks: tuple[str, ...] = ()
    host_paths: tuple[str, ...] = ()
    docker_volumes: bool = False
    docker_privileged: bool = False
    docker_caps: tuple[str, ...] = ()
    docker_modes: tuple[str, ...] = ()
    docker_networks: tuple[str, ...] = ()
    exec_caps: tuple[str, ...] = ()
    exec_root: bool = False
    template_functions: tuple[str, ...] = ()
    template_host_files: bool = False
    meta: Mapping[str, str] = field(default_factory=dict)
    cpu: int = 4000
    """In MHz."""
    memory: int = 4096
    """In MiB."""

    def lines(self, earlier: DeclaredClient | None = None) -> list[str]:
        """Return the keys in TOML that differ from an earlier version, or else from the defaults."""
        earlier = earlier or DeclaredClient()
        keys = [key.name for key in fields(self) if getattr(self, key.name) != getattr(earlier, key.name)]
        return [toml_line(key, getattr(self, key)) for key in keys]

    def fault(self) -> tuple[str, str] | None:
        """Return the first key whose value no client can have, and what is expected instead."""
        for key, (pattern, expected) in _FORMATS.items():
            if not re.fullmatch(pattern, getattr(self, key), re.ASCII):
                return key, expected
        for key, (pattern, expected) in _ITEM_FORMATS.items():
            if not all(re.fullmatch(pattern, item, re.ASCII) for item in getattr(self, key)):
                return key, expected
        for key in ("docker_caps", "exec_caps"):
            if unknown := set(map(capability_name, getattr(self, key))) - {"all", *CAPABILITIES}:
                return key, f"capabilities of Linux, not {min(unknown)!r}{did_you_mean(min(unknown), CAPABILITIES)}"
        for key in ("datacenter", "node_class", "name", "host_volumes", "host_networks", "host_paths", "meta"):
            if not all(map(str.isprintable, _texts(getattr(self, key)))):
                return key, "text without control characters"
        for key in ("count", "cpu", "memory"):
            if getattr(self, key) < 1:
                return key, "1 or more"
        if self.count > 1 and (self.name or self.hostname):
            return "count", "1, since the client has a name"
        if not self.drivers or not set(self.drivers) <= set(DRIVERS):
            return "drivers", f"one or more of {', '.join(DRIVERS)}"
        return None


@dataclass(frozen=True, slots=True)
class _File:
    clients: Mapping[str, Any]
    description: str = ""
    docker: bool = False
    namespaces: tuple[str, ...] = ()
    memory_oversubscription: bool = False
    job_max_priority: int = PRIORITIES[0]


@dataclass(frozen=True)
class DeclaredCluster:
    """A team's statement of what its cluster offers to jobs."""

    clients: Mapping[str, DeclaredClient] = field(default_factory=dict)
    docker: bool = False
    """Whether the hosts have Docker and the CNI plugins, which bridge networks need."""
    namespaces: tuple[str, ...] = ()
    description: str = ""
    memory_oversubscription: bool = False
    job_max_priority: int = PRIORITIES[0]

    @staticmethod
    def is_in(document: Mapping[str, Any]) -> bool:
        """Return whether an example.toml has this form, and no groups of hosts."""
        return "clients" in document and "groups" not in document

    @classmethod
    def read(cls, file: Path, document: Mapping[str, Any]) -> DeclaredCluster:
        """Read an example.toml. Raise ExampleError."""
        tables = read_table(file, "", _File, document)
        if not tables.clients:
            raise example_error(file, "clients", "none", "at least one table such as [clients.workers]")
        for namespace in tables.namespaces:
            if not NAMESPACE.fullmatch(namespace):
                raise example_error(file, "namespaces", toml_type(namespace), "letters, digits and -")
        clients = {name: _client(file, name, table) for name, table in tables.clients.items()}
        if tables.job_max_priority not in PRIORITIES:
            expected = f"{PRIORITIES[0]} to {PRIORITIES[-1]}"
            raise example_error(file, "job_max_priority", toml_type(tables.job_max_priority), expected)
        # The driver implies it, so that a table can be appended without an edit at the top.
        docker = tables.docker or any("docker" in client.drivers for client in clients.values())
        return cls(
            clients,
            docker,
            tables.namespaces,
            tables.description,
            tables.memory_oversubscription,
            tables.job_max_priority,
        )

    def top_lines(self, earlier: DeclaredCluster | None = None) -> list[str]:
        """Return the keys above the tables that differ from an earlier version, or else from the defaults."""
        earlier = earlier or DeclaredCluster()
        keys = [key.name for key in fields(self) if getattr(self, key.name) != getattr(earlier, key.name)]
        return [toml_line(key, getattr(self, key)) for key in keys if key != "clients"]

    def lines(self) -> list[str]:
        """Return the lines of its file."""
        lines = self.top_lines()
        for name, client in self.clients.items():
            lines += ["", f"[clients.{name}]", *client.lines()]
        return lines


def _client(file: Path, name: str, table: object) -> DeclaredClient:
    if not _NAME.fullmatch(name):
        expected = "at most 20 small letters, digits and -, beginning with a letter, and not servers"
        raise example_error(file, "clients", f"the name {name!r}", expected)
    client = read_table(file, f"clients.{name}", DeclaredClient, table)
    if fault := client.fault():
        key, expected = fault
        raise example_error(file, f"clients.{name}.{key}", toml_type(getattr(client, key)), expected)
    return client


def _texts(value: str | tuple[str, ...] | Mapping[str, str]) -> list[str]:
    if isinstance(value, Mapping):
        return [*value, *value.values()]
    return [value] if isinstance(value, str) else list(value)


def toml_line(key: str, value: object) -> str:
    """Return a key with a printable value.

    >>> print(toml_line("meta", {"role": "db", "rack.id": "7"}))
    meta = { role = "db", "rack.id" = "7" }
    """
    if not re.fullmatch(r"[\w-]+", key, re.ASCII):
        key = json.dumps(key, ensure_ascii=False)
    if isinstance(value, Mapping):
        return f"{key} = {{ {', '.join(toml_line(*pair) for pair in value.items())} }}"
    return f"{key} = {json.dumps(value, ensure_ascii=False)}"
