"""Expand a declared cluster into the tables and the user data of an ordinary example."""

import gzip
import json
import re
import shlex
from pathlib import Path
from typing import Any

from nomad_testkit.examples.client_options import (
    DEFAULT_CAPABILITIES,
    DENIED_FUNCTIONS,
    NAMESPACE_KINDS,
    capability_name,
)
from nomad_testkit.examples.declared import PRIORITIES, DeclaredClient, DeclaredCluster
from nomad_testkit.examples.folders import FILE
from nomad_testkit.examples.tables import example_error
from nomad_testkit.examples.variables import expand_user_data
from nomad_testkit.files.toml import parse_toml
from nomad_testkit.modules.bundle import examples_dir
from nomad_testkit.modules.cluster_variables import USER_DATA_BYTES

AGENT_PORTS = (22, 4646, 8301, 8500, 8502, 8600)
"""Those on which sshd, Nomad and Consul listen on a client."""
_WITH_DOCKER, _WITHOUT_DOCKER = "nomad-consul-docker-cluster", "nomad-consul-colocated-cluster"
_DECLARED_INSTEAD = {"datacenter": "", "node_pool": "default", "drivers": "", "host_volumes": "", "num_clients": 0}
"""The bundled example's variables that the clients' tables replace, with values that set nothing."""
_DEFAULTS = {"num_servers": 1, "instance_type": "t3.2xlarge"}
"""The instance type only limits what tasks really use. An embedded host reserves none of it."""
_VOLUMES = "/srv/host-volumes"
_CONFIGURATION = "/opt/nomad/config/zz-declared.hcl"
"""Nomad reads its files in the order of their names, and the last one wins."""


def tables_of(declared: DeclaredCluster) -> dict[str, Any]:
    """Return an example.toml with a group for each table of clients. Its groups name no scripts."""
    document = parse_toml((examples_dir() / _WITH_DOCKER / FILE).read_text())
    variables = {name: table for name, table in document["variables"].items() if name not in _DECLARED_INSTEAD}
    for name, default in _DEFAULTS.items():
        variables[name]["default"] = default
    servers, clients = ({**document["groups"][name], "user_data": ""} for name in ("servers", "clients"))
    groups = {"servers": servers}
    for name, client in declared.clients.items():
        size = f"num_{name.replace('-', '_')}"
        variables[size] = {"type": "count", "default": client.count}
        sizes = dict.fromkeys(("min_size", "max_size", "desired_capacity"), f"${{{size}}}")
        groups[name] = {**clients, "inputs": {**clients["inputs"], **sizes, "cluster_name": f"client-{name}"}}
    return {
        "description": declared.description,
        "docker": declared.docker,
        "variables": variables,
        "roles": {**document["roles"], "nomad_clients": list(declared.clients)},
        "groups": groups,
    }


def scripts_of(declared: DeclaredCluster) -> dict[str, bytes]:
    """Return the user data of each group: the bundled script, with the team's configuration."""
    folder = examples_dir() / (_WITH_DOCKER if declared.docker else _WITHOUT_DOCKER)
    server, client = (
        expand_user_data((folder / f"user-data-{role}.sh").read_bytes(), _DECLARED_INSTEAD).decode()
        for role in ("server", "client")
    )
    for name in declared.namespaces:
        body = json.dumps({"Name": name})
        server += f"curl -fsS --retry 10 --data '{body}' http://127.0.0.1:4646/v1/namespace\n"
    scripts = {"servers": "\n".join(["#!/bin/bash", "set -e", *_written(_of_servers(declared)), server])}
    for name, one in declared.clients.items():
        scripts[name] = "\n".join(["#!/bin/bash", "set -e", *_preparation(one), client])
    return {name: script.encode() for name, script in scripts.items()}


def within_limit(file: Path, group: str, script: bytes) -> bytes:
    """Return a group's user data, compressed if EC2 would refuse it otherwise. Raise ExampleError."""
    if len(script) <= USER_DATA_BYTES:
        return script
    packed = gzip.compress(script, mtime=0)
    if len(packed) > USER_DATA_BYTES:
        found = f"values that take {len(packed)} bytes of user data, of which EC2 allows {USER_DATA_BYTES}"
        if group == "servers":
            raise example_error(file, "namespaces", found, "fewer of them")
        raise example_error(
            file, f"clients.{group}", found, "fewer host_volumes and host_paths; move some to a new table"
        )
    return packed


def _written(configuration: list[str]) -> list[str]:
    return [f"cat > {_CONFIGURATION} << 'END'", *configuration, "END"]


def _of_servers(declared: DeclaredCluster) -> list[str]:
    lines = ["server {"]
    if declared.job_max_priority != PRIORITIES[0]:
        lines.append(f"job_max_priority = {declared.job_max_priority}")
    if declared.memory_oversubscription:
        # The block replaces all of the scheduler's defaults.
        preemption = "preemption_config { system_scheduler_enabled = true }"
        lines += ["default_scheduler_config {", "memory_oversubscription_enabled = true", preemption, "}"]
    return [*lines, "}"]


def _preparation(client: DeclaredClient) -> list[str]:
    lines = _written([*_configuration(client), *_plugins(client)])
    if client.docker_modes:  # Nomad before 2.0.4 allows every mode, and does not start with this block
        lines.append(f"grep -qaF allowed_modes /opt/nomad/bin/nomad || sed -i /^allowed_modes/d {_CONFIGURATION}")
    if client.host_volumes:
        lines.append(f"install -d -m 0777 {' '.join(map(_path_of, client.host_volumes))}")
    if client.host_paths:  # one that cannot be created fails only the jobs that mount it
        paths = shlex.join(sorted(client.host_paths))
        lines.append(f'for path in {paths}; do [ -e "$path" ] || install -d -m 0777 "$path" || true; done')
    if client.docker_networks and "docker" in client.drivers:
        lines.append("systemctl start docker.service")
        lines += [f"docker network create {name}" for name in dict.fromkeys(client.docker_networks)]
    if client.hostname:
        lines += [f"hostname {client.hostname}", f"echo 127.0.1.1 {client.hostname} >> /etc/hosts"]
    return lines


def _configuration(client: DeclaredClient) -> list[str]:
    lines = [f"datacenter = {_quoted(client.datacenter)}"]
    if client.name:
        lines.append(f"name = {_quoted(client.name)}")
    lines += [
        "client {",
        f"node_pool = {_quoted(client.node_pool)}",
        f"node_class = {_quoted(client.node_class)}",
        f"cpu_total_compute = {client.cpu}",
        f"memory_total_mb = {client.memory}",
        f'reserved {{ reserved_ports = "{",".join(map(str, AGENT_PORTS))}" }}',
        "options = {",
        f'"driver.allowlist" = "{",".join(client.drivers)}"',
        *(['"user.denylist" = ""'] if client.exec_root else []),
        "}",
        "meta {",
        *(f"{_quoted(key)} = {_quoted(value)}" for key, value in client.meta.items()),
        "}",
    ]
    lines += [f'host_volume {_quoted(name)} {{ path = "{_path_of(name)}" }}' for name in client.host_volumes]
    interface = _quoted('{{ GetDefaultInterfaces | limit 1 | attr "name" }}')
    lines += [f"host_network {_quoted(name)} {{ interface = {interface} }}" for name in client.host_networks]
    templates = []
    if client.template_functions:
        denied = [name for name in DENIED_FUNCTIONS if name not in client.template_functions]
        templates.append(f"function_denylist = {json.dumps(denied)}")
    if client.template_host_files:
        templates.append("disable_file_sandbox = true")
    if templates:
        lines += ["template {", *templates, "}"]
    return [*lines, "}"]


def _plugins(client: DeclaredClient) -> list[str]:
    """Return Nomad's defaults and what is declared. The block of docker replaces the bundled one."""
    lines = []
    if client.exec_caps:
        lines += ['plugin "exec" {', "config {", _allow_caps(client.exec_caps), "}", "}"]
    if "docker" not in client.drivers:
        return lines
    # Nomad would delete the local image with the last allocation that uses it.
    lines += ['plugin "docker" {', "config {", 'infra_image = "pause:local"', "gc { image = false }"]
    if client.docker_volumes:
        lines.append("volumes { enabled = true }")
    if client.docker_privileged:
        lines.append("allow_privileged = true")
    if client.docker_caps:
        lines.append(_allow_caps(client.docker_caps))
    if client.docker_modes:
        pairs = [mode.split("=") for mode in client.docker_modes]
        lists = (f"{kind} = {json.dumps([mode for of, mode in pairs if of == kind])}" for kind in NAMESPACE_KINDS)
        lines.append(f"allowed_modes {{ {', '.join(lists)} }}")
    return [*lines, "}", "}"]


def _allow_caps(added: tuple[str, ...]) -> str:
    return f"allow_caps = {json.dumps([*DEFAULT_CAPABILITIES, *map(capability_name, added)])}"


def _path_of(volume: str) -> str:
    plain = re.sub(r"[^A-Za-z0-9_-]", lambda character: f".{ord(character[0]):x}", volume)
    return f"{_VOLUMES}/{plain}"


def _quoted(text: str) -> str:
    """Return a string of HCL in which neither Nomad nor the example finds a variable."""
    return json.dumps(text, ensure_ascii=False).replace("$", r"\u0024")
