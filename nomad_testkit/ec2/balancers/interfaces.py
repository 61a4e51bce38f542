"""The network interfaces of a load balancer: one in each of its subnets, as on AWS."""

from collections.abc import Mapping, Sequence
from typing import Any

from moto.core.utils import utcnow
from moto.ec2.utils import random_eni_attach_id

from nomad_testkit.ec2.api.managed_interfaces import BALANCER_OWNER
from nomad_testkit.ec2.vpc.network import HostLink


class Interfaces:
    """Takes the place of an instance for its interfaces, so that the cloud filters their traffic like a host's."""

    id = None
    owner_id = BALANCER_OWNER

    def __init__(self, ec2: Any, description: str, *, public: bool) -> None:
        self._ec2, self._description, self._public = ec2, description, public
        self.nics: dict[int, Any] = {}

    def place(self, mappings: Sequence[Mapping[str, str]]) -> None:
        """Have an interface for each of AWS's subnet mappings, and no other. Raises EC2ClientError."""
        wanted = {mapping["SubnetId"]: mapping for mapping in mappings}
        present = {eni.subnet.id: eni for eni in self.nics.values()}
        try:
            for subnet in [subnet for subnet in wanted if subnet not in present]:
                present[subnet] = self._create(wanted[subnet])
            for subnet in present.keys() - wanted.keys():
                self._delete(present.pop(subnet))
        finally:
            self.nics = dict(enumerate(present.values()))
            for index, eni in self.nics.items():
                eni.device_index = index

    def _create(self, mapping: Mapping[str, str]) -> Any:
        if allocation := mapping.get("AllocationId"):
            self._ec2.address_by_allocation([allocation])  # which must exist
        eni = self._ec2.create_network_interface(
            mapping["SubnetId"], mapping.get("PrivateIPv4Address"), description=self._description
        )
        if allocation:
            try:
                self._ec2.associate_address(eni=eni, allocation_id=allocation)
            except Exception:
                self._delete(eni)
                raise
        elif self._public:
            eni.public_ip = eni.machine_side
        eni.instance, eni.status, eni.requester_managed = self, "in-use", True
        eni.attachment_id, eni.attach_time = random_eni_attach_id(), utcnow()
        return eni

    def _delete(self, eni: Any) -> None:
        eni.instance = None
        for address in self._ec2.addresses:
            if address.eni is eni:
                self._ec2.disassociate_address(address.public_ip)
        self._ec2.enis.pop(eni.id, None)

    def protect(self, group_ids: Sequence[str]) -> None:
        """Put all interfaces into these security groups."""
        groups = [group for name in group_ids if (group := self._ec2.get_security_group_from_id(name))]
        for eni in self.nics.values():
            eni._group_set = list(groups)

    @property
    def links(self) -> tuple[HostLink, ...]:
        """The links of the interfaces; connections to targets use the first."""
        return tuple(eni.link for eni in self.nics.values())

    @property
    def addresses(self) -> list[str]:
        """The private addresses."""
        return [eni.private_ip_address for eni in self.nics.values()]

    @property
    def zones(self) -> set[str]:
        """The availability zones in which the load balancer serves targets."""
        return {eni.subnet.availability_zone for eni in self.nics.values()}
