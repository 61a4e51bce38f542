"""What the preparation of a build asks of an embedded EC2, answered without starting one."""

from dataclasses import dataclass
from typing import Any, cast

from botocore.exceptions import NoCredentialsError

from nomad_testkit.targets.base import Target
from nomad_testkit.targets.network import Network, Subnet


@dataclass(frozen=True)
class _EmptyAccount:
    region: str
    endpoint_url: None = None
    inbound_cidrs: tuple[str, ...] = ("127.0.0.0/8",)

    def network(self) -> Network:
        return Network("vpc-00000000", (Subnet("subnet-00000000", f"{self.region}a", "172.31.0.0/20"),))

    def client(self, service: str) -> Any:
        raise NoCredentialsError


def empty_account(region: str) -> Target:
    """Return a target with a default network, in which every lookup fails; it serves only to fill in a template."""
    return cast(Target, _EmptyAccount(region))
