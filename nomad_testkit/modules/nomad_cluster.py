"""The module nomad-cluster: an auto scaling group of Nomad servers or clients, each with a Consul client."""

from dataclasses import dataclass
from typing import ClassVar

from nomad_testkit.modules.cluster_variables import ClusterModule
from nomad_testkit.modules.ports import Port
from nomad_testkit.modules.security_group_rules import ConsulClientPorts, NomadPorts


@dataclass(frozen=True, kw_only=True)
class NomadCluster(NomadPorts, ClusterModule):
    """The variables of nomad-cluster, with upstream's names and defaults."""

    size_input: ClassVar[str] = "desired_capacity"
    security_groups_input: ClassVar[str] = "security_groups"

    min_size: int
    max_size: int
    desired_capacity: int
    cluster_tag_key: str = "nomad-servers"

    security_groups: tuple[str, ...] = ()

    @property
    def sizes(self) -> tuple[int, int, int]:
        return self.min_size, self.max_size, self.desired_capacity

    @property
    def ports(self) -> tuple[Port, ...]:
        # Every host also runs a Consul client, which gossips with the others.
        return (*super().ports, *ConsulClientPorts().ports)
