"""An example with one group and a variable of each type."""

from pathlib import Path

TOML = """
[variables.cluster_name]
type = "cluster-name"
default = "mine"

[variables.size]
type = "server-count"
default = 3

[variables.zones]
type = "strings"
default = ["a", "b"]

[variables.tags]
type = "tables"
default = [{ key = "team", value = "a" }]

[variables.price]
type = "number"
default = 0

[variables.marks]
type = "table"
default = { purpose = "test" }

[roles]
consul_servers = ["servers"]
nomad_servers = ["servers"]
nomad_clients = ["servers"]

[groups.servers]
module = "consul-cluster"
extra_modules = ["nomad-security-group-rules"]
user_data = "boot.sh"

[groups.servers.inputs]
cluster_name = "${cluster_name}-x"
cluster_size = "${size}"
instance_type = "t2.micro"
allowed_inbound_cidr_blocks = "${inbound_cidr_blocks}"
tags = "${tags}"
spot_price = "${price}"
security_group_tags = "${marks}"
"""


def write_example(folder: Path, *, inputs: str = "", user_data: bytes = b"#!/bin/sh\n") -> Path:
    """Write the example with additional inputs, and return its folder."""
    folder.mkdir(exist_ok=True)
    (folder / "example.toml").write_text(TOML + inputs)
    (folder / "boot.sh").write_bytes(user_data)
    return folder
