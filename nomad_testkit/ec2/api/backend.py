"""moto's EC2, extended to control real machines. Each override corrects a difference between moto and AWS."""

import logging
import threading
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from moto.ec2.exceptions import EC2ClientError, InvalidParameterValue, OperationNotPermitted, OperationNotPermitted4
from moto.ec2.models.instance_types import INSTANCE_TYPES
from moto.ec2.models.instances import InstanceState
from moto.ec2.utils import convert_tag_spec, filter_iam_instance_profiles, random_ami_id

from nomad_testkit.ec2.api.image_stand_in import bootable
from nomad_testkit.ec2.api.instance_options import keep_options
from nomad_testkit.ec2.api.instance_types import architectures
from nomad_testkit.ec2.api.launch_checks import (
    LaunchRefused,
    check_ebs_optimized,
    check_instance_type,
    check_interfaces,
    check_metadata_tags,
)
from nomad_testkit.ec2.api.parts import Ec2Part
from nomad_testkit.ec2.api.refusals import Refusal
from nomad_testkit.ec2.api.resources import CloudAmi, CloudInstance
from nomad_testkit.ec2.api.run_instances import (
    Launch,
    block_devices,
    check_address,
    check_user_data,
    merged,
    metadata_options,
)
from nomad_testkit.ec2.api.user_data import formats_volumes, names_ens5
from nomad_testkit.ec2.api_failures import log_crash
from nomad_testkit.ec2.machines.isolation import untrusted
from nomad_testkit.ec2.machines.spec import QEMU, RUNTIME_TAG, USUAL_MHZ, MachineSpec, Size
from nomad_testkit.errors import TestkitError
lazy from nomad_testkit.ec2.api.ssm import parameter

log = logging.getLogger(__name__)


class Instances(Ec2Part):
    """Runs instances on real machines."""

    def __init__(self, region_name: str, account_id: str) -> None:
        self.cut_power = False
        """Whether the current request skips the shutdown of the operating system."""
        self.spot_launch: Mapping[str, Any] = {}
        """The LaunchSpecification of the current request for Spot Instances."""
        self.answered: dict[tuple[str, str], tuple[str, Any]] = {}
        """Requests and their answers by action and ClientToken."""
        super().__init__(region_name, account_id)

    def _load_amis(self) -> None:
        # moto's own AMIs have no disks.
        for record in self.hardware.images:
            self.include_image(record)

    def free_address(self, subnet_id: str) -> str:
        """Reserve a free private address in a subnet. Raises EC2ClientError if it is full."""
        subnet = self.get_subnet(subnet_id)
        address = self.hardware.take_address(subnet.cidr, self.taken_addresses(subnet))
        if address is None:
            raise EC2ClientError(
                "InsufficientFreeAddressesInSubnet",
                f"There are not enough free addresses in subnet '{subnet_id}' "
                "to satisfy the requested number of instances.",
            )
        return address

    def taken_addresses(self, subnet: Any) -> set[str]:
        """Return the private addresses that no other host can have, since VPCs share one network here."""
        taken = {name for eni in self.enis.values() for name in (eni.private_ip_address, eni.stand_in) if name}
        return taken.union(subnet._subnet_ips)

    def create_network_interface(
        self, subnet: Any, private_ip_address: Any, private_ip_addresses: Any = None, *args: Any, **kwargs: Any
    ) -> Any:
        if not private_ip_address and not private_ip_addresses:
            private_ip_address = self.free_address(subnet if isinstance(subnet, str) else subnet.id)
        elif any(eni.private_ip_address == private_ip_address for eni in self.enis.values()):
            raise EC2ClientError("InvalidIPAddress.InUse", f"Address {private_ip_address} is in use.")
        return super().create_network_interface(subnet, private_ip_address, private_ip_addresses, *args, **kwargs)

    def profile_of(self, profile: dict[str, str]) -> Any:
        """Find an instance profile by Name or Arn; None if neither is given."""
        name, arn = profile.get("Name"), profile.get("Arn")
        if not name and not arn:
            return None
        try:
            return filter_iam_instance_profiles(self.account_id, self.partition, arn, name)
        except Exception as error:
            part = "name" if name else "arn"
            raise InvalidParameterValue(
                f"Value ({name or arn}) for parameter iamInstanceProfile.{part} is invalid. "
                f"Invalid IAM Instance Profile {part if name else 'ARN'}"
            ) from error

    def associate_iam_instance_profile(self, instance_id: str, *args: Any, **kwargs: Any) -> Any:
        association = super().associate_iam_instance_profile(instance_id, *args, **kwargs)
        profile = association.iam_instance_profile
        association.instance.iam_instance_profile = {"Arn": profile.arn, "Id": profile.id}
        return association

    def create_launch_template(self, name: str, description: str, template_data: Any, tag_spec: Any) -> Any:
        check_user_data(template_data.get("UserData"))
        return super().create_launch_template(name, description, template_data, tag_spec)

    def checked_launch(self, asked: Mapping[str, Any], *, for_group: bool = False) -> Launch:
        """Complete the parameters of RunInstances from their launch template, and find what they name.

        This is as much as Auto Scaling checks before it accepts a group. Raises EC2ClientError.
        """
        template = asked.get("LaunchTemplate")
        data = self._get_template_from_args(template).data if template else {}
        check_interfaces(asked, data)
        request = merged(asked, data)
        image = self._launchable(self._resolved(request.get("ImageId")))
        if (key := request.get("KeyName")) and key not in self.key_pairs:
            raise EC2ClientError("InvalidKeyPair.NotFound", f"The key pair '{key}' does not exist")
        check_instance_type(request["InstanceType"], image)
        profile = self.profile_of(request.get("IamInstanceProfile", {}))
        placed = request["Placement"].get("GroupName") or request["Placement"].get("GroupId")
        placement_group = self.get_placement_group(placed) if placed else None
        subnet = self._subnet_of(request)
        ids, names = request["SecurityGroupIds"], request["SecurityGroups"]
        if names and request["SubnetId"] and not for_group:  # a group always chooses a subnet
            raise LaunchRefused(Refusal.GROUP_NAMES)
        # Launch configurations have ids in the place of names.
        self.check_groups([*ids, *(name for name in names if name.startswith("sg-"))], subnet)
        devices = block_devices(request["BlockDeviceMappings"], image)
        tags = convert_tag_spec(data.get("TagSpecifications", []))
        return Launch(request, image, subnet, profile, placement_group, devices, tags)

    def launch(
        self,
        asked: Mapping[str, Any],
        count: int = 1,
        tags: Mapping[str, dict[str, str]] | None = None,
        *,
        for_group: bool = False,
        **more: Any,
    ) -> Any:
        """Launch instances with the parameters of RunInstances, and with `tags` by the kinds of what is created.

        What the parameters lack comes from their launch template. Raises EC2ClientError.
        """
        launch = self.checked_launch(asked, for_group=for_group)
        request, image, subnet = launch.request, launch.image, launch.subnet
        if subnet.cidr.version == 6:
            raise EC2ClientError("Unsupported", f"Subnet {subnet.id} is {subnet.cidr}: hosts have no IPv6")
        check_address(request["PrivateIpAddress"], subnet, count, self.taken_addresses(subnet))
        ids, names = request["SecurityGroupIds"], request["SecurityGroups"]
        if not names and not ids:
            ids = [self.get_default_security_group(subnet.vpc_id).id]
        new = dict(launch.template_tags)
        for resource, given in (tags or {}).items():
            new[resource] = {**new.get(resource, {}), **given}
        check_metadata_tags(request["MetadataOptions"].get("InstanceMetadataTags"), new.get("instance", ()))
        check_ebs_optimized(request["InstanceType"], request.get("EbsOptimized"))
        reservation = self.run_instances(
            bootable(image.id),
            count,
            request["UserData"],
            names,
            security_group_ids=ids,
            instance_type=request["InstanceType"],
            is_instance_type_default=False,
            region_name=self.region_name,
            placement=subnet.availability_zone,
            placement_hostid=request["Placement"].get("HostId"),
            subnet_id=subnet.id,
            nics=request["NetworkInterfaces"],
            private_ip=None if request["NetworkInterfaceId"] else request["PrivateIpAddress"],
            ipv6_address_count=request["Ipv6AddressCount"],
            associate_public_ip=request.get("AssociatePublicIpAddress"),
            key_name=request.get("KeyName"),
            tags=new,
            launch_template=asked.get("LaunchTemplate"),
            client_token=request.get("ClientToken"),
            ebs_optimized=request.get("EbsOptimized", False),
            disable_api_stop=request.get("DisableApiStop", False),
            disable_api_termination=request.get("DisableApiTermination", False),
            instance_market_options=request.get("InstanceMarketOptions", {}).get("MarketType"),
            instance_initiated_shutdown_behavior=request.get("InstanceInitiatedShutdownBehavior"),
            hibernation_options=request.get("HibernationOptions"),
            monitoring_state="enabled" if request.get("Monitoring", {}).get("Enabled") else "disabled",
            metadata_options=metadata_options(request["MetadataOptions"], image),
            launch_attributes=image.launch_attributes,
            block_device_mappings=launch.block_devices,
            **more,
        )
        for instance in reservation.instances:
            if launch.profile:
                self.associate_iam_instance_profile(instance.id, iam_instance_profile_arn=launch.profile.arn)
            keep_options(instance, request, launch.placement_group)
            for interface in instance.nics.values():
                interface.add_tags(new.get("network-interface", {}))
            instance.image_id = image.id
            self._launch(instance)
        return reservation

    def _resolved(self, image_id: str | None) -> str | None:
        """Return the AMI that a parameter of Systems Manager names by `resolve:ssm:`."""
        scheme, _, name = (image_id or "").partition("resolve:ssm:")
        if scheme or not name:
            return image_id

        ami: str | None = parameter(self.account_id, self.region_name, name)
        if ami is None and name.startswith("/aws/service/"):
            ami = self.stand_in_for(f"the AMI of the parameter {name}")
        if ami is None:
            raise InvalidParameterValue(f"Systems Manager has no parameter {name} for ImageId '{image_id}'")
        return ami

    def _launchable(self, asked: str | None) -> CloudAmi:
        if not asked:
            raise EC2ClientError("MissingParameter", "The request must contain the parameter ImageId")
        image_id = bootable(asked)
        if not image_id.startswith("ami-"):
            raise EC2ClientError("InvalidAMIID.Malformed", f'Invalid id: "{image_id}" (expecting "ami-...")')
        image = self.amis.get(image_id)
        if image is None:
            raise EC2ClientError("InvalidAMIID.NotFound", f"The image id '[{image_id}]' does not exist")
        if image.state != "available" or not self.hardware.machines.has_image(image_id):
            raise EC2ClientError("InvalidAMIID.Unavailable", f"The image ID '{image_id}' is not available")
        if not self.hardware.machines.is_trusted(image_id):
            raise EC2ClientError("UnsupportedOperation", untrusted(image_id))
        return self.shown(self.as_asked_for(asked))  # type: ignore[no-any-return]

    def _subnet_of(self, request: Mapping[str, Any]) -> Any:
        if request["NetworkInterfaceId"]:
            return self.get_network_interface(request["NetworkInterfaceId"]).subnet
        if request["SubnetId"]:
            return self.get_subnet(request["SubnetId"])
        subnets = self.get_default_subnets()
        zone = request["Placement"].get("AvailabilityZone") or min(subnets, default=None)
        if zone not in subnets:
            raise EC2ClientError("MissingInput", f"No default subnet for availability zone: '{zone}'.")
        return subnets[zone]

    def _launch(self, instance: CloudInstance) -> None:
        root = instance.block_device_mapping[instance.root_device_name]
        kind = INSTANCE_TYPES[instance.instance_type]
        mhz = round(kind["ProcessorInfo"].get("SustainedClockSpeedInGhz", 0) * 1000) or USUAL_MHZ
        nitro, link = kind.get("Hypervisor") != "xen", instance.nics[0].link
        spec = MachineSpec(
            instance_id=instance.id,
            image_id=bootable(instance.image_id),
            link=replace(link, renamed="ens5") if nitro and names_ens5(instance.user_data) else link,
            hostname=instance.private_dns_name,
            root_volume_gib=int(root.size),
            volumes=self.data_volumes(instance),
            links=tuple(nic.link for index, nic in instance.nics.items() if index > 0),
            size=Size(kind["MemoryInfo"]["SizeInMiB"], kind["VCpuInfo"]["DefaultVCpus"], mhz),
            nvme=nitro,
            is_virtual={tag["key"]: tag["value"] for tag in instance.get_tags()}.get(RUNTIME_TAG) == QEMU,
            is_build=self.held_lookups.is_build(self.client()),
            instance_type=instance.instance_type,
            image_gib=int(self.amis[bootable(instance.image_id)].volume_size),
            device_nodes=formats_volumes(instance.user_data),
            uefi=instance.current_instance_boot_mode == "uefi",
        )
        try:
            self.hardware.machines.launch(spec)
        except TestkitError as error:
            log.exception("%s could not be launched", instance.id)
            instance.terminated(f"Server.InternalError: {error}")

    def _in_states(self, instance_ids: list[str], states: tuple[str, ...], what: str) -> list[CloudInstance]:
        instances: list[CloudInstance] = self.get_multi_instances_by_id(instance_ids)
        for instance in instances:
            if instance.state not in states:
                raise EC2ClientError(
                    "IncorrectInstanceState",
                    f"The instance '{instance.id}' is not in a state from which it can be {what}.",
                )
        return instances

    def start_instances(self, instance_ids: list[str]) -> list[tuple[CloudInstance, InstanceState]]:
        instances = self._in_states(instance_ids, ("stopped", "pending", "running"), "started")
        for instance in instances:
            check_ebs_optimized(instance.instance_type, instance.ebs_optimized)
        before = [(instance, instance.instance_state) for instance in instances]
        for instance in instances:
            if instance.state == "stopped":
                for nic in instance.nics.values():
                    nic.start()
                instance.enter("pending", "pending")
                self.hardware.machines.start(instance.id)
        return before

    def stop_instances(self, instance_ids: list[str]) -> list[tuple[CloudInstance, InstanceState]]:
        force, self.cut_power = self.cut_power, False
        instances = self._in_states(instance_ids, ("running", "stopping", "stopped"), "stopped")
        for instance in instances:
            if instance.disable_api_stop:
                raise OperationNotPermitted(
                    f"The instance '{instance.id}' may not be stopped. Modify its 'disableApiStop' instance attribute."
                )
        before = [(instance, instance.instance_state) for instance in instances]
        for instance in instances:
            if instance.state != "stopped":
                instance.enter_by_user("stopping")
                self.hardware.machines.stop(instance.id, force=force)
        return before

    def terminate_instances(self, instance_ids: list[str]) -> list[tuple[CloudInstance, InstanceState]]:
        force, self.cut_power = self.cut_power, False
        if not instance_ids:
            raise EC2ClientError("InvalidParameterCombination", "No instances specified")
        instances: list[CloudInstance] = self.get_multi_instances_by_id(instance_ids)
        for instance in instances:
            if instance.disable_api_termination:
                raise OperationNotPermitted4(instance.id)
        before = [(instance, instance.instance_state) for instance in instances]
        for instance in instances:
            if instance.state != "terminated":
                instance.enter_by_user("shutting-down")
                self.hardware.machines.terminate(instance.id, force=force)
        return before

    def reboot_instances(self, instance_ids: list[str]) -> list[CloudInstance]:
        instances = self._in_states(instance_ids, ("running",), "rebooted")
        for instance in instances:
            self.hardware.machines.reboot(instance.id)
        return instances

    def create_image(
        self,
        instance_id: str,
        name: str,
        description: str,
        tag_specifications: list[dict[str, Any]],
        *,
        no_reboot: bool = False,
    ) -> CloudAmi:
        (instance,) = self._in_states([instance_id], ("running", "stopped", "stopping"), "imaged")
        for other in self.amis.values():
            if other.name == name:
                raise EC2ClientError("InvalidAMIName.Duplicate", f"AMI name {name} is already in use by AMI {other.id}")
        image = CloudAmi(
            self,
            random_ami_id(),
            instance=instance,
            name=name,
            description=description,
            state="pending",
            region_name=instance.placement.zone,
            volume_size=int(instance.block_device_mapping[instance.root_device_name].size),
            snapshot_description=f"Created by CreateImage({instance_id})",
        )
        image.inherit(instance.launch_attributes)
        # Only a stand-in runs on an instance type of another architecture.
        fits = image.architecture in architectures(instance.instance_type)
        image.launch_architecture = image.architecture if fits else None
        for specification in tag_specifications:
            target = image.ebs_snapshot if specification["ResourceType"] == "snapshot" else image
            target.add_tags({tag["Key"]: tag["Value"] for tag in specification["Tags"]})
        self.amis[image.id] = image
        image.data_devices = self.copied_devices(instance, f"Created by CreateImage({instance_id})")
        # As on AWS, the instance is shut down for the image and restarted, while its state stays `running`.
        if instance.state == "stopping" or (instance.state == "running" and not no_reboot):
            instance.images_to_make.append(image)
            if instance.state == "running" and len(instance.images_to_make) == 1:
                self.hardware.machines.stop(instance.id, force=False)
        else:
            self.make_images(instance, [image])
        return image

    def make_images(self, instance: CloudInstance, images: list[CloudAmi], *, restart: bool = False) -> None:
        """Create images of an instance's disk in a thread, then boot the machine again if `restart` is set."""

        def work() -> None:
            for image in images:
                try:
                    self.hardware.machines.snapshot(instance.id, image.id)
                except (TestkitError, OSError) as error:
                    log.exception("no image of %s", instance.id)
                    with self.hardware.lock:
                        image.fail(str(error))
                except Exception as error:  # else the image would be pending for ever
                    with self.hardware.lock:
                        image.fail(log_crash("CreateImage", error))
                else:
                    with self.hardware.lock:
                        image.state = "available"
            with self.hardware.lock:
                if restart and instance.state == "running":
                    self.hardware.machines.start(instance.id)
                elif restart and instance.state == "stopping":
                    instance.enter_by_user("stopped")

        threading.Thread(target=work, name=f"image of {instance.id}", daemon=True).start()

    def _delete_security_group(self, vpc_id: str | None, group_id: str) -> None:
        used = any(group.id == group_id for eni in self.enis.values() for group in eni.group_set)
        others = (group for groups in self.groups.values() for group in groups.values() if group.id != group_id)
        named = any(
            rule.source_group.get("GroupId") == group_id
            for other in others
            for rule in (*other.ingress_rules, *other.egress_rules)
        )
        if used or named:
            raise EC2ClientError("DependencyViolation", f"resource {group_id} has a dependent object")
        super()._delete_security_group(vpc_id, group_id)
