"""An example that moves a port which agents and checks have fixed is refused; the error names the variable."""

import shutil
from dataclasses import fields, replace
from pathlib import Path

import pytest

from nomad_testkit import Example
from nomad_testkit.errors import ExampleError
from nomad_testkit.modules.bundle import examples_dir
from nomad_testkit.modules.consul_cluster import ConsulCluster
from nomad_testkit.modules.fixed_ports import FIXED_PORTS, fixed_port_fault
from nomad_testkit.modules.nomad_cluster import NomadCluster

PORTS = {
    "consul_servers": {"http_api_port": 8500, "server_rpc_port": 8300, "serf_lan_port": 8301, "dns_port": 8600},
    "nomad_servers": {"http_port": 4646, "rpc_port": 4647, "serf_port": 4648},
    "nomad_clients": {"http_port": 4646},
}
REFUSED = [(group, key, port) for group, ports in PORTS.items() for key, port in ports.items()]
TAKEN = [
    *(("consul_servers", key) for key in ("https_api_port", "cli_rpc_port", "serf_wan_port", "ssh_port")),
    *(("nomad_clients", key) for key in ("rpc_port", "serf_port", "ssh_port")),
    ("nomad_servers", "ssh_port"),
]


def load(folder: Path, group: str, line: str, variable: str = "") -> Example:
    """Load a bundled example with another input of a group, and with another variable."""
    shutil.copytree(examples_dir() / "nomad-consul-separate-cluster", folder, dirs_exist_ok=True)
    text = (folder / "example.toml").read_text().replace("[roles]\n", f"{variable}\n[roles]\n")
    inputs = f"[groups.{group}.inputs]\n"
    (folder / "example.toml").write_text(text.replace(inputs, f"{inputs}{line}\n"))
    return Example.load(folder)


@pytest.mark.parametrize(("group", "key", "port"), REFUSED)
def test_a_port_that_nobody_would_have_is_refused(tmp_path: Path, group: str, key: str, port: int) -> None:
    load(tmp_path, group, f"{key} = {port}")
    with pytest.raises(ExampleError, match=rf"groups\.{group}\.inputs\.{key}: found 9500; expected {port}, "):
        load(tmp_path, group, f"{key} = 9500")


@pytest.mark.parametrize(("group", "key"), TAKEN)
def test_a_port_that_only_a_rule_has_is_taken(tmp_path: Path, group: str, key: str) -> None:
    (module,) = (one.module for one in load(tmp_path, group, f"{key} = 9500").render() if one.name == group)
    assert getattr(module, key) == 9500


@pytest.mark.parametrize(("tls", "key"), [(False, "http_api_port"), (True, "https_api_port")])
def test_with_tls_it_is_the_other_port_of_the_api(tmp_path: Path, tls: bool, key: str) -> None:
    (module,) = (one.module for one in load(tmp_path, "consul_servers", "").render() if one.name == "consul_servers")
    assert isinstance(module, ConsulCluster)
    both = replace(module, http_api_port=9500, https_api_port=9501)
    fault = fixed_port_fault(both, ["consul_servers"], tls=tls)
    assert fault is not None
    assert fault[0] == key


def test_each_variable_has_been_thought_of() -> None:
    known = {key for _, key, *_ in REFUSED} | {key for _, key in TAKEN}
    ports = {one.name for module in (ConsulCluster, NomadCluster) for one in fields(module)}
    assert {name for name in ports if name.endswith("_port")} - {"enable_https_port"} == known
    assert {one.variable for one in FIXED_PORTS} <= known


@pytest.mark.parametrize("key", ["http_port", "rpc_port", "serf_port"])
def test_a_variable_given_later_is_looked_at(tmp_path: Path, key: str) -> None:
    variable = f'[variables.port]\ntype = "count"\ndefault = {getattr(NomadCluster, key)}\n'
    example = load(tmp_path, "nomad_servers", f'{key} = "${{port}}"', variable)
    with pytest.raises(ExampleError, match=rf"inputs\.{key}: found 9500"):
        example.replace(port=9500)


def test_user_data_that_starts_the_agents_itself_may_move_a_port(tmp_path: Path) -> None:
    with pytest.raises(ExampleError, match="found 9500"):
        load(tmp_path, "nomad_servers", "http_port = 9500")
    for script in tmp_path.glob("*.sh"):
        script.write_text("#!/bin/sh\nsystemctl enable --now nomad\n")
    (module,) = (one.module for one in Example.load(tmp_path).render() if one.name == "nomad_servers")
    assert isinstance(module, NomadCluster)
    assert module.http_port == 9500
