"""Elastic addresses of the cloud's own block, which lead to hosts."""

from typing import Any

from moto.ec2.exceptions import EC2ClientError

from nomad_testkit.ec2.api.hardware import ELASTIC, STAND_INS
from nomad_testkit.ec2.api.parts import Ec2Part


class ElasticAddresses(Ec2Part):
    """Allocates addresses that this machine can reach, and associates them as AWS does."""

    def allocate_address(self, domain: str, address: str | None = None, tags: dict[str, str] | None = None) -> Any:
        taken = {eip.public_ip for eip in self.addresses}
        elastic = (self.hardware.addresses.public(str(private)) for private in ELASTIC.hosts())
        free = [ip for ip in elastic if ip not in taken]
        if not free:
            raise EC2ClientError("AddressLimitExceeded", "The maximum number of addresses has been reached.")
        if address is not None and address not in free:
            raise EC2ClientError("InvalidAddress.NotFound", f"Address '{address}' not found.")
        return super().allocate_address(domain, address or free[0], tags)

    def associate_address(
        self,
        instance: Any = None,
        eni: Any = None,
        address: str | None = None,
        allocation_id: str | None = None,
        reassociate: bool = False,
    ) -> Any:
        (elastic,) = self.address_by_ip([address]) if address else self.address_by_allocation([allocation_id])
        interface = eni or instance.nics[0]
        for eip in self.addresses:
            # An interface has one elastic address at a time.
            if eip.eni is interface or (eip is elastic and reassociate):
                self.disassociate_address(eip.public_ip)
        return super().associate_address(interface.instance, interface, address, allocation_id, reassociate)

    def release_address(self, address: str | None = None, allocation_id: str | None = None) -> None:
        (elastic,) = self.address_by_ip([address]) if address else self.address_by_allocation([allocation_id])
        if elastic.eni is not None:
            raise EC2ClientError("InvalidIPAddress.InUse", f"Address {elastic.public_ip} is in use.")
        super().release_address(address, allocation_id)

    def free_stand_in(self) -> str:
        """Return a free address of the default VPC, whose public one can lead to an interface of another VPC."""
        taken = {name for eni in self.enis.values() for name in (eni.private_ip_address, eni.stand_in)}
        address = self.hardware.take_address(STAND_INS, taken)
        if address is None:
            raise EC2ClientError("InsufficientFreeAddresses", f"All {STAND_INS.num_addresses} addresses are in use.")
        return address

    def translations(self) -> dict[str, str]:
        """Return the private addresses of public ones that do not belong to them, elastic ones last."""
        others = {eni.machine_side: eni.private_ip_address for eni in self.enis.values() if eni.stand_in}
        return others | {eip.public_ip: eip.eni.private_ip_address for eip in self.addresses if eip.eni is not None}
