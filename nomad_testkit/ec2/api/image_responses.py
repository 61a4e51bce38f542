"""Requests to EC2 about AMIs that moto lacks, or answers differently from AWS."""

from moto.core.responses import ActionResult
from moto.ec2.exceptions import EC2ClientError, InvalidParameterValue

from nomad_testkit.ec2.api.images import ImportTask
from nomad_testkit.ec2.api.parts import Ec2Requests


class ImageResponses(Ec2Requests):
    """RegisterImage, ImportImage, ImportSnapshot, and the attributes imdsSupport and description."""

    def register_image(self) -> ActionResult:
        self.error_on_dryrun()
        root = self._get_param("RootDeviceName", "/dev/sda1")
        mappings = self._get_param("BlockDeviceMappings", [])
        devices = {mapping["DeviceName"]: mapping["Ebs"] for mapping in mappings if "Ebs" in mapping}
        snapshot = devices.get(root, {}).get("SnapshotId")
        if snapshot is None:
            raise EC2ClientError("InvalidBlockDeviceMapping", "No root snapshot specified in device mapping.")
        image = self.ec2_backend.register(
            snapshot,
            name=self._get_param("Name"),
            description=self._get_param("Description", ""),
            architecture=self._get_param("Architecture", "x86_64"),
            root_device_name=root,
            imds_support=self._choice("ImdsSupport", self._get_param("ImdsSupport"), "v2.0"),
            boot_mode=self._choice("BootMode", self._get_param("BootMode"), "legacy-bios", "uefi", "uefi-preferred"),
        )
        for name, volume in devices.items():
            if name != root:
                size = volume.get("VolumeSize") or self.ec2_backend.get_snapshot(volume["SnapshotId"]).volume_size
                ebs = {"DeleteOnTermination": True, "VolumeType": "gp2", **volume, "VolumeSize": int(size)}
                image.data_devices.append({"DeviceName": name, "Ebs": ebs})
        return ActionResult({"ImageId": image.id})

    def modify_image_attribute(self) -> ActionResult:
        # moto changes only launch permissions.
        named = {self._get_param("Attribute"): self._get_param("Value")}
        support = self._choice("ImdsSupport", self._get_param("ImdsSupport.Value", named.get("imdsSupport")), "v2.0")
        description = self._get_param("Description.Value", named.get("description"))
        answer = super().modify_image_attribute()
        if support:
            self.ec2_backend.amis[self._get_param("ImageId")].imds_support = support
        if description is not None:
            self.ec2_backend.amis[self._get_param("ImageId")].description = description
        return answer

    def describe_image_attribute(self) -> ActionResult:
        if self._get_param("Attribute") != "imdsSupport":
            return super().describe_image_attribute()
        (image,) = self.ec2_backend.describe_images(ami_ids=[self._get_param("ImageId")])
        return ActionResult({"ImageId": image.id, "ImdsSupport": {"Value": image.imds_support}})

    @staticmethod
    def _choice(parameter: str, value: str | None, *allowed: str) -> str | None:
        if value and value not in allowed:
            raise InvalidParameterValue(f"Invalid value '{value}' for {parameter}. Use {' or '.join(allowed)}")
        return value or None

    def import_image(self) -> ActionResult:
        self.error_on_dryrun()
        containers = self._get_param("DiskContainers", [])
        if len(containers) != 1:
            raise EC2ClientError("InvalidParameter", f"expected one disk container, the root, found {len(containers)}")
        mode = self._choice("BootMode", self._get_param("BootMode"), "legacy-bios", "uefi")
        description = self._get_param("Description", "")
        task = self.ec2_backend.import_disk(containers[0], description, as_image=True, boot_mode=mode)
        return ActionResult(task)

    def import_snapshot(self) -> ActionResult:
        self.error_on_dryrun()
        container = self._get_param("DiskContainer", {})
        description = self._get_param("Description", container.get("Description", ""))
        return ActionResult(self.ec2_backend.import_disk(container, description, as_image=False))

    def describe_import_image_tasks(self) -> ActionResult:
        return ActionResult({"ImportImageTasks": self._tasks("import-ami-")})

    def describe_import_snapshot_tasks(self) -> ActionResult:
        return ActionResult({"ImportSnapshotTasks": self._tasks("import-snap-")})

    def _tasks(self, prefix: str) -> list[ImportTask]:
        known: dict[str, ImportTask] = self.ec2_backend.import_tasks
        asked = self._get_param("ImportTaskIds", []) or [name for name in known if name.startswith(prefix)]
        if strange := [name for name in asked if name not in known]:
            raise EC2ClientError("InvalidConversionTaskId", f"Import task {strange[0]} does not exist")
        return [known[name] for name in asked]
