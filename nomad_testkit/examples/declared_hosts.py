"""Expand a declared cluster into the tables and the user data of an ordinary example."""

import json
import re
from typing import Any

from nomad_testkit.examples.declared import DeclaredClient, DeclaredCluster
from nomad_testkit.examples.folders import FILE
from nomad_testkit.examples.variables import expand_user_data
from nomad_testkit.files.toml import parse_toml
from nomad_testkit.modules.bundle import examples_dir

AGENT_PORTS = (22, 4646, 8301, 8500, 8502, 8600)
"""Those on which sshd, Nomad and Consul listen on a client."""
_WITH_DOCKER, _WITHOUT_DOCKER = "nomad-consul-docker-cluster", "nomad-consul-colocated-cluster"
_DECLARED_INSTEAD = {"datacenter": "", "node_pool": "default", "drivers": "", "host_volumes": "", "num_clients": 0}
"""The bundled example's variables that the clients' tables replace, with values that set nothing."""
_DEFAULTS = {"num_servers": 1, "instance_type": "t3.2xlarge"}
"""The instance type only limits what tasks really use. An embedded host reserves none of it."""
_VOLUMES = "/srv/host-volumes"
_DOCKER_PLUGIN = """plugin "docker" {
  config {
    infra_image = "pause:local"
    allow_caps = ["all"]
    gc { image = false }
    volumes { enabled = true }
  }
}"""
"""It replaces the bundled block. Which capabilities a team's clients allow is not declared, so none fails a job."""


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
    scripts = {"servers": server}
    for name, one in declared.clients.items():
        scripts[name] = "\n".join(["#!/bin/bash", "set -e", *_preparation(one), client])
    return {name: script.encode() for name, script in scripts.items()}


def _preparation(client: DeclaredClient) -> list[str]:
    # Nomad reads its files in the order of their names, and the last one wins.
    lines = ["cat > /opt/nomad/config/zz-declared.hcl << 'END'", *_configuration(client), "END"]
    if client.host_volumes:
        lines.append(f"install -d -m 0777 {' '.join(map(_path_of, client.host_volumes))}")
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
        f'options = {{ "driver.allowlist" = "{",".join(client.drivers)}" }}',
        "meta {",
        *(f"{_quoted(key)} = {_quoted(value)}" for key, value in client.meta.items()),
        "}",
    ]
    lines += [f'host_volume {_quoted(name)} {{ path = "{_path_of(name)}" }}' for name in client.host_volumes]
    interface = _quoted('{{ GetDefaultInterfaces | limit 1 | attr "name" }}')
    lines += [f"host_network {_quoted(name)} {{ interface = {interface} }}" for name in client.host_networks]
    return [*lines, "}", *([_DOCKER_PLUGIN] if "docker" in client.drivers else [])]


def _path_of(volume: str) -> str:
    plain = re.sub(r"[^A-Za-z0-9_-]", lambda character: f".{ord(character[0]):x}", volume)
    return f"{_VOLUMES}/{plain}"


def _quoted(text: str) -> str:
    """Return a string of HCL in which neither Nomad nor the example finds a variable."""
    return json.dumps(text, ensure_ascii=False).replace("$", r"\u0024")
