"""A configuration has to deploy the hosts that the settings ask for."""

from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from nomad_testkit.examples.roles import AgentCounts
from nomad_testkit.provision.terraform.example import TerraformExample
from nomad_testkit.scenarios.sizes import missing_hosts


@pytest.mark.parametrize(
    ("wanted", "causes"),
    [
        ({}, []),
        ({"nomad_servers": 1, "nomad_clients": 1}, []),
        ({"nomad_servers": 3}, ["the configuration deploys 1 Nomad server, although nomad_servers asks for 3"]),
        ({"nomad_clients": 3}, ["the configuration deploys 2 Nomad clients, although nomad_clients asks for 3"]),
    ],
)
def test_only_fewer_hosts_fail(tmp_path: Path, wanted: dict[str, int], causes: list[str]) -> None:
    (tmp_path / "main.tf").write_text('resource "aws_instance" "a" {}')
    example = replace(TerraformExample.of(tmp_path), wanted_sizes=wanted, counted=AgentCounts(0, 1, 2))
    cluster: Any = SimpleNamespace(example=example, has=lambda _: True)
    assert [one.cause for one in missing_hosts(cluster)] == causes
