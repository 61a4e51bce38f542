"""The network interfaces of load balancers, which only those may change."""

from collections.abc import Iterable
from typing import Any

from moto.ec2.exceptions import OperationNotPermitted

from nomad_testkit.ec2.api.parts import Ec2Part

BALANCER_OWNER = "amazon-elb"


class ManagedInterfaces(Ec2Part):
    """Refuses what would take an interface or its address away from a load balancer."""

    def delete_network_interface(self, eni_id: str) -> None:
        _check(eni for eni in self.enis.values() if eni.id == eni_id)
        super().delete_network_interface(eni_id)

    def detach_network_interface(self, attachment_id: str) -> None:
        _check(eni for eni in self.enis.values() if eni.attachment_id == attachment_id)
        super().detach_network_interface(attachment_id)

    def disassociate_address(self, address: str | None = None, association_id: str | None = None) -> None:
        associated = (eip for eip in self.addresses if eip.eni)
        _check(eip.eni for eip in associated if (address or association_id) in (eip.public_ip, eip.association_id))
        super().disassociate_address(address, association_id)


def _check(interfaces: Iterable[Any]) -> None:
    for eni in interfaces:
        if eni.instance is not None and eni.instance.owner_id == BALANCER_OWNER:
            raise OperationNotPermitted(f"The interface {eni.id} is managed by its load balancer: {eni.description}")
