"""What an example can add to a group by the names of upstream's modules: security group rules and IAM policies."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from nomad_testkit.modules.cluster_tables import Fault
from nomad_testkit.modules.iam_policies import POLICIES
from nomad_testkit.modules.ports import CONSUL_HTTP, CONSUL_HTTPS, Port
from nomad_testkit.modules.security_group_rules import (
    ConsulClientPorts,
    ConsulPorts,
    NomadPorts,
    count_faults,
    port_faults,
)


@dataclass(frozen=True, kw_only=True)
class ExtraRules:
    """More rules of a group's security group; by default they admit the same sources as the group's own."""

    allowed_inbound_cidr_blocks: tuple[str, ...] = ()
    allowed_inbound_security_group_ids: tuple[str, ...] = ()
    allowed_inbound_security_group_count: int = 0

    @property
    def ports(self) -> tuple[Port, ...]:
        raise NotImplementedError

    def faults(self) -> Iterator[Fault]:
        """Yield the variables that AWS would refuse."""
        yield from port_faults(self)
        yield from count_faults(self, "allowed_inbound_security_group")


@dataclass(frozen=True, kw_only=True)
class ConsulRules(ConsulPorts, ExtraRules):
    """The variables of consul-security-group-rules."""


@dataclass(frozen=True, kw_only=True)
class ConsulClientRules(ConsulClientPorts, ExtraRules):
    """The variables of consul-client-security-group-rules."""


@dataclass(frozen=True, kw_only=True)
class ConsulApiRules(ExtraRules):
    """The variables of consul-api-security-group-rules; upstream opens an agent's API on servers only."""

    http_api_port: int = CONSUL_HTTP
    https_api_port: int = CONSUL_HTTPS

    @property
    def ports(self) -> tuple[Port, ...]:
        return Port("tcp", self.http_api_port, "Consul HTTP API"), Port("tcp", self.https_api_port, "Consul HTTPS API")


@dataclass(frozen=True, kw_only=True)
class NomadRules(NomadPorts, ExtraRules):
    """The variables of nomad-security-group-rules."""


@dataclass(frozen=True, kw_only=True)
class NomadJobRules(ExtraRules):
    """The variables of nomad-job-security-group-rules, which upstream lacks.

    The rules admit the hosts of all groups of the cluster, and others only if their own variables name them.
    The ports are those that a Nomad client assigns to allocations, named as in its configuration.
    """

    min_dynamic_port: int = 20000
    max_dynamic_port: int = 32000

    @property
    def ports(self) -> tuple[Port, ...]:
        first, last, purpose = self.min_dynamic_port, self.max_dynamic_port, "Nomad dynamic ports"
        return Port("tcp", first, purpose, last), Port("udp", first, purpose, last)

    def faults(self) -> Iterator[Fault]:
        yield from super().faults()
        if self.max_dynamic_port < self.min_dynamic_port:
            yield "max_dynamic_port", str(self.max_dynamic_port), f"min_dynamic_port, {self.min_dynamic_port}, or more"


@dataclass(frozen=True, kw_only=True)
class ExtraPolicies:
    """The variables of a module that gives policies to the group's role."""

    enabled: bool = True


RULES: Mapping[str, type[ExtraRules]] = {
    "consul-security-group-rules": ConsulRules,
    "consul-client-security-group-rules": ConsulClientRules,
    "consul-api-security-group-rules": ConsulApiRules,
    "nomad-security-group-rules": NomadRules,
    "nomad-job-security-group-rules": NomadJobRules,
}
EXTRA_MODULES: Mapping[str, type[ExtraRules | ExtraPolicies]] = {**RULES, **dict.fromkeys(POLICIES, ExtraPolicies)}
