"""What the requests of both versions of the API share."""

import re
from collections.abc import Mapping, Sequence
from typing import Any

from moto.autoscaling.models import autoscaling_backends
from moto.core.responses import BaseResponse
from moto.ec2.exceptions import EC2ClientError
from moto.ec2.models import ec2_backends
from moto.elbv2.exceptions import ELBClientError

from nomad_testkit.ec2.balancers.interfaces import Interfaces
lazy from nomad_testkit.ec2.balancers.registry import Balancers

HOSTED_ZONE = "Z35SXDOTRQ7X7K"
"""What alias records name beside a load balancer; the resolver needs only its DNS name."""
_NAME = re.compile(r"(?!-|internal-)[A-Za-z0-9-]{1,32}(?<!-)")
_LAST_PORT = 65535


def invalid(message: str, code: str = "ValidationError") -> Exception:
    """Return an error of the API."""
    return ELBClientError(code, message)  # type: ignore[no-any-return]


class BalancerRequests(BaseResponse):
    """Checks the parameters that would otherwise reach the network or HAProxy unchecked."""

    @property
    def _ec2(self) -> Any:
        return ec2_backends[self.current_account][self.region]

    @property
    def _balancers(self) -> Balancers:
        return autoscaling_backends[self.current_account][self.region].balancers()  # type: ignore[no-any-return]

    def _check_new(self, name: str) -> None:
        if not _NAME.fullmatch(name or ""):
            raise invalid(
                f"The load balancer name '{name}' must have 1 to 32 letters, digits or hyphens, "
                "and must neither begin with a hyphen or 'internal-' nor end with a hyphen"
            )

    def _check_ports(self, *ports: object) -> None:
        for port in ports:
            if not str(port).isdecimal() or not 1 <= int(str(port)) <= _LAST_PORT:
                raise invalid(f"Port '{port}' must be between 1 and {_LAST_PORT}")

    def _check_certificates(self, arns: Sequence[str]) -> None:
        if not arns:
            raise invalid("A certificate must be specified for secure listeners")
        for arn in arns:
            if self._balancers.certificates.pem(arn) is None:
                raise invalid(f"Certificate '{arn}' not found", "CertificateNotFound")

    def _subnets(self, ids: Sequence[str]) -> list[Any]:
        try:
            subnets = [self._ec2.get_subnet(name) for name in ids]
        except EC2ClientError as error:
            raise invalid(error.message, "SubnetNotFound") from error
        if not subnets:
            raise invalid("At least one subnet must be specified")
        zones = {subnet.availability_zone for subnet in subnets}
        if len(zones) < len(subnets) or len({subnet.vpc_id for subnet in subnets}) > 1:
            message = f"The subnets must be in one VPC and in different Availability Zones; found {', '.join(ids)}"
            raise invalid(message, "InvalidConfigurationRequest")
        return subnets

    def _security_groups(self, ids: Sequence[str], vpc_id: str) -> list[str]:
        for name in ids:
            if getattr(self._ec2.get_security_group_from_id(name), "vpc_id", None) != vpc_id:
                raise invalid(f"Security group '{name}' does not exist in {vpc_id}", "InvalidSecurityGroup")
        return list(ids)

    def _interfaces(self, description: str, mappings: Sequence[Mapping[str, str]], *, public: bool) -> Interfaces:
        interfaces = Interfaces(self._ec2, description, public=public)
        try:
            interfaces.place(mappings)
        except EC2ClientError as error:
            interfaces.place([])
            raise invalid(error.message, "InvalidConfigurationRequest") from error
        return interfaces
