"""What an apply has created."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from nomad_testkit.examples.example import Example
from nomad_testkit.examples.roles import Roles
from nomad_testkit.provision.terraform.state import State


@dataclass(frozen=True)
class Applied:
    """The groups and the state of a configuration, before its hosts have shown their roles."""

    example: Example
    outputs: Mapping[str, Any]
    hosts: Mapping[str, int]
    """The number of hosts in each group."""
    ssh_ports: Mapping[str, int] = field(default_factory=dict)
    hints: Roles = field(default_factory=Roles)
    """The roles that the outputs suggest."""
    divisible: tuple[str, ...] = ()
    """The groups of single instances, whose hosts may differ in their roles."""
    others: tuple[str, ...] = ()
    """The groups that are not part of the cluster, such as a bastion; `hosts` lacks them."""
    state: State = field(default_factory=State, repr=False)
