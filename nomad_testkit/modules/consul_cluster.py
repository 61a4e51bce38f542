"""The module consul-cluster: an auto scaling group of Consul servers."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import ClassVar

from nomad_testkit.modules.cluster_variables import ClusterModule
from nomad_testkit.modules.iam_policies import POLICIES
from nomad_testkit.modules.security_group_rules import ConsulPorts


@dataclass(frozen=True, kw_only=True)
class ConsulCluster(ConsulPorts, ClusterModule):
    """The variables of consul-cluster, with upstream's names and defaults."""

    policies: ClassVar[Mapping[str, str]] = POLICIES
    size_input: ClassVar[str] = "cluster_size"
    security_groups_input: ClassVar[str] = "additional_security_group_ids"

    cluster_size: int = 3
    cluster_tag_key: str = "consul-servers"

    additional_security_group_ids: tuple[str, ...] = ()

    @property
    def sizes(self) -> tuple[int, int, int]:
        return self.cluster_size, self.cluster_size, self.cluster_size
