"""moto's instances, network interfaces and images, extended for real machines."""

import ipaddress
from collections.abc import Mapping
from datetime import datetime
from typing import Any

from moto.core.utils import utcnow
from moto.ec2.exceptions import InvalidParameterValue, OperationNotPermitted
from moto.ec2.models.amis import Ami
from moto.ec2.models.elastic_network_interfaces import NetworkInterface
from moto.ec2.models.instances import Instance, InstanceState, StateReason

from nomad_testkit.ec2.api.instance_types import boot_mode
from nomad_testkit.ec2.vpc.names import private_hostname, public_hostname
from nomad_testkit.ec2.vpc.network import VPC, HostLink

_CODES = {"pending": 0, "running": 16, "shutting-down": 32, "terminated": 48, "stopping": 64, "stopped": 80}
_LAUNCH_ATTRIBUTES = {
    "RootDeviceName": "root_device_name",
    "ImdsSupport": "imds_support",
    "BootMode": "boot_mode",
    "Architecture": "launch_architecture",
}


class CloudInterface(NetworkInterface):
    """A network interface whose MAC and public addresses are derived from its private one."""

    stand_in: str | None = None
    """For an address outside the default VPC, the address there whose public one leads to this interface."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        if ipaddress.IPv4Address(self.private_ip_address) not in VPC:
            self.stand_in = self.ec2_backend.free_stand_in()
        self.check_auto_public_ip()  # moto asks before it has chosen a private address
        octets = ipaddress.IPv4Address(self.private_ip_address).packed
        self.mac_address = ":".join(f"{octet:02x}" for octet in (0x0A, 0xFF, *octets))

    def check_auto_public_ip(self) -> None:
        if self.public_ip_auto_assign and self.private_ip_address and not self._is_elastic():
            self.public_ip = self.machine_side

    def stop(self) -> None:
        if not self._is_elastic():
            super().stop()

    def _is_elastic(self) -> bool:
        return any(eip.eni is self and eip.public_ip == self.public_ip for eip in self.ec2_backend.addresses)

    @property
    def machine_side(self) -> str:
        """The address at which this machine reaches it, even without a public address."""
        return str(self.ec2_backend.hardware.addresses.public(self.stand_in or self.private_ip_address))

    @property
    def link(self) -> HostLink:
        """Its link to the host."""
        return HostLink(self.private_ip_address, self.subnet.cidr_block, self.mac_address, int(self.device_index))

    @property
    def association(self) -> dict[str, Any] | None:
        if not self.public_ip:  # Terraform takes an empty association for a public address
            return None
        return {**super().association, "publicDnsName": public_hostname(self.public_ip, self.ec2_backend.region_name)}

    @property
    def network_interface_id(self) -> str:
        return str(self.id)

    @property
    def group_set(self) -> list[Any]:
        return list(dict.fromkeys(self._group_set))


class CloudInstance(Instance):
    """An instance whose state follows that of its machine."""

    # What moto leaves out; every Linux instance has it on AWS, and tools filter by it.
    ena_support = True
    platform_details, usage_operation = "Linux/UNIX", "RunInstances"

    def __init__(self, ec2_backend: Any, image_id: str, user_data: Any, security_groups: Any, **kwargs: Any) -> None:
        self.reachable: bool | None = None
        self.has_served = False
        """Whether sshd has ever answered."""
        self.credentials: Any = None
        self.interruption: tuple[datetime, datetime] | None = None
        """When a Spot interruption was announced, and when it ends the instance."""
        self.images_to_make: list[CloudAmi] = []
        self.launch_attributes: Mapping[str, Any] = kwargs["launch_attributes"]
        """Those of its AMI at the launch; images of the instance inherit them."""
        self.nics: dict[int, CloudInterface] = {}
        self._state: InstanceState
        interfaces = {int(nic.get("DeviceIndex", 0)): nic for nic in kwargs.get("nics") or []}
        if not kwargs.get("private_ip") and not interfaces.get(0, {}).get("NetworkInterfaceId"):
            kwargs["private_ip"] = ec2_backend.free_address(kwargs["subnet_id"])
        self._asked = {device["DeviceName"]: device["Ebs"] for device in kwargs.get("block_device_mappings") or []}
        super().__init__(ec2_backend, image_id, user_data, security_groups, **kwargs)
        self.root_device_name: str = self.launch_attributes["RootDeviceName"]
        self.boot_mode = self.launch_attributes["BootMode"]
        self.current_instance_boot_mode = boot_mode(self.boot_mode, self.instance_type)
        for index, nic in self.nics.items():
            # On AWS an interface that the launch creates is deleted with the instance by default.
            asked = interfaces.get(index, {})
            created = index == 0 and not asked.get("NetworkInterfaceId")
            nic.delete_on_termination = bool(asked.get("DeleteOnTermination", created))
        self.placement.availability_zone_id = self.nics[0].subnet.availability_zone_id
        self.hibernation_options: Any = kwargs.get("hibernation_options") or {"Configured": False}
        self.enter("pending", "pending")

    def attach_eni(self, eni: CloudInterface, device_index: int) -> str:
        if int(device_index) in self.nics:
            raise InvalidParameterValue(
                f"Instance '{self.id}' already has an interface attached at device index '{device_index}'."
            )
        attachment = str(super().attach_eni(eni, device_index))
        if int(device_index) > 0:
            self.ec2_backend.hardware.machines.link(self.id, eni.link)
        return attachment

    def detach_eni(self, eni: CloudInterface) -> None:
        if eni.device_index == 0:
            raise OperationNotPermitted("The network interface at device index 0 cannot be detached.")
        link = eni.link
        super().detach_eni(eni)
        self.ec2_backend.hardware.machines.detach(self.id, link.name)

    def enter(self, state: str, reason: str = "", transition: str = "") -> None:
        """Change the state. A reason is a code of AWS, or one with a colon and an explanation."""
        self._state = InstanceState(state, _CODES[state])
        self.state_reason = StateReason(reason, reason.partition(":")[0]) if reason else None
        self._reason = transition

    def enter_by_user(self, state: str) -> None:
        """Change the state at the user's request."""
        transition = f"User initiated ({utcnow():%Y-%m-%d %H:%M:%S GMT})"
        self.enter(state, "Client.UserInitiatedShutdown: User initiated shutdown", transition)

    def enter_by_itself(self, state: str, reason: str) -> None:
        """Change the state without a request; a `reason` without a code is an internal error."""
        if not reason.startswith(("Client.", "Server.")):
            reason = f"Server.InternalError: {reason}"
        self.enter(state, reason, transition=reason.partition(":")[0])

    def add_block_device(
        self,
        size: int | None,
        device_path: str,
        snapshot_id: str | None,
        encrypted: bool,
        delete_on_termination: bool,
        kms_key_id: str | None,
        volume_type: str | None,
    ) -> None:
        # moto ignores Iops and Throughput.
        asked = self._asked.get(device_path, {})
        volume = self.ec2_backend.create_volume(
            size=size,
            zone_name=self.placement.zone,
            snapshot_id=snapshot_id,
            encrypted=encrypted,
            kms_key_id=kms_key_id,
            volume_type=volume_type,
            iops=asked.get("Iops"),
            throughput=asked.get("Throughput"),
        )
        self.ec2_backend.attach_volume(volume.id, self.id, device_path, delete_on_termination)

    def terminated(self, reason: str | None) -> None:
        """Change the state to `terminated`, and release addresses, interfaces and security groups."""
        before, reason_before, transition = self._state.name, self.state_reason, self._reason
        subnet = self.ec2_backend.get_subnet(self.subnet_id)
        for address in self.ec2_backend.addresses:
            if address.instance is self:
                self.ec2_backend.disassociate_address(address.public_ip)
        super().terminate()
        for address in self._private_ips:
            subnet.del_subnet_ip(address)
        self._private_ips.clear()
        for nic in self.nics.values():  # those that outlive it
            nic.instance, nic.attachment_id, nic.status = None, None, "available"
        self.nics = {}
        self.security_groups = []
        self._subnet_id = None
        if before == "shutting-down":
            self.state_reason, self._reason = reason_before, transition
        else:
            self.enter_by_itself("terminated", reason or "Server.InternalError: The machine is gone")

    @property
    def instance_id(self) -> str:
        return str(self.id)  # DescribeInstanceStatus looks for this name

    @property
    def security_groups(self) -> list[Any]:
        # An instance has the security groups of its first interface.
        return self.nics[0].group_set if 0 in self.nics else self._groups

    @security_groups.setter
    def security_groups(self, groups: list[Any]) -> None:
        if 0 in self.nics:
            self.nics[0]._group_set = list(groups)
        else:
            self._groups = list(groups)

    @property
    def private_ip(self) -> str | None:
        # A terminated instance has no addresses.
        return self.nics[0].private_ip_address if 0 in self.nics else None

    private_ip_address = private_ip

    @property
    def private_dns_name(self) -> str:
        return private_hostname(self.private_ip, self.region_name) if self.private_ip else ""

    @property
    def public_ip(self) -> str | None:
        return self.nics[0].public_ip if 0 in self.nics else None

    public_ip_address = public_ip

    @property
    def instance_status(self) -> dict[str, Any]:
        return self._status(failing=self.reachable is False)

    @property
    def system_status(self) -> dict[str, Any]:
        return self._status(failing=False)

    def _status(self, *, failing: bool) -> dict[str, Any]:
        if self.state != "running":
            return {"Status": "not-applicable"}
        if self.reachable is None:
            status, detail = "initializing", "initializing"
        else:
            status, detail = ("impaired", "failed") if failing else ("ok", "passed")
        return {"Status": status, "Details": [{"Name": "reachability", "Status": detail}]}


class CloudAmi(Ami):
    """An AMI with an EBS root volume; moto's are `standard`, which Packer refuses."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        self.volume_size: int = kwargs.pop("volume_size", 8)
        self.data_devices: list[dict[str, Any]] = []
        """The mappings of all other volumes."""
        self.state_reason: StateReason | None = None
        self.ena_support = True
        self.hypervisor: str | None
        self.image_location: str | None
        self.platform_details = "Linux/UNIX"
        self.imds_support: str | None = kwargs.pop("imds_support", None)
        super().__init__(*args, **{"boot_mode": None, **kwargs, "root_device_type": "ebs"})
        self.launch_architecture: str | None = self.architecture
        """What an instance type has to support; None if the image stands in for an AMI of an unknown architecture."""
        self.hypervisor = self.hypervisor or "xen"
        self.virtualization_type = "hvm"
        self.image_location = self.image_location or f"{self.owner_id}/{self.name}"

    @property
    def block_device_mappings(self) -> list[dict[str, Any]]:
        ebs = {
            "SnapshotId": self.ebs_snapshot.id,
            "VolumeSize": self.volume_size,
            "VolumeType": "gp2",  # what templates with a source_ami_filter look for
            "DeleteOnTermination": True,
            "Encrypted": False,
        }
        return [{"DeviceName": self.root_device_name, "Ebs": ebs}, *self.data_devices]

    @property
    def launch_attributes(self) -> dict[str, Any]:
        """What launches follow, by the names of DescribeImages."""
        return {name: getattr(self, attribute) for name, attribute in _LAUNCH_ATTRIBUTES.items()}

    def inherit(self, attributes: Mapping[str, Any]) -> None:
        """Take over those `launch_attributes` that are given."""
        for name in _LAUNCH_ATTRIBUTES.keys() & attributes.keys():
            setattr(self, _LAUNCH_ATTRIBUTES[name], attributes[name])

    def fail(self, why: str) -> None:
        """Change the state to `failed`."""
        self.state = "failed"
        self.state_reason = StateReason(f"Server.InternalError: {why}", "Server.InternalError")
