"""Volumes and snapshots whose content is on hosts."""

from typing import Any

from moto.ec2.exceptions import EC2ClientError, InvalidParameterValue

from nomad_testkit.ec2.api.parts import Ec2Part
from nomad_testkit.ec2.machines.spec import Volume


class Volumes(Ec2Part):
    """Attaches volumes to hosts, and refuses what AWS refuses. Root volumes are the machines' own."""

    def data_volumes(self, instance: Any) -> dict[str, Volume]:
        """Return an instance's volumes by device name, without its root volume."""
        volumes = {name: self.get_volume(device.volume_id) for name, device in instance.block_device_mapping.items()}
        volumes.pop(instance.root_device_name, None)
        return {name: Volume(volume.id, int(volume.size), volume.snapshot_id) for name, volume in volumes.items()}

    def copied_devices(self, instance: Any, description: str) -> list[dict[str, Any]]:
        """Make snapshots of an instance's volumes, without its root volume, and return their mappings for an image."""
        return [
            {
                "DeviceName": name,
                "Ebs": {
                    "SnapshotId": self.create_snapshot(volume.volume_id, description).id,
                    "VolumeSize": volume.gib,
                    "VolumeType": self.get_volume(volume.volume_id).volume_type,
                    "DeleteOnTermination": instance.block_device_mapping[name].delete_on_termination,
                    "Encrypted": False,
                },
            }
            for name, volume in self.data_volumes(instance).items()
        ]

    def attach_volume(
        self, volume_id: str, instance_id: str, device_path: str, delete_on_termination: bool = False
    ) -> Any:
        volume, instance = self.get_volume(volume_id), self.get_instance(instance_id)
        if volume.attachment is not None:
            raise EC2ClientError("VolumeInUse", f"{volume_id} is already attached to an instance")
        if device_path in instance.block_device_mapping:
            raise InvalidParameterValue(
                f"Invalid value '{device_path}' for unixDevice. Attachment point {device_path} is already in use"
            )
        if volume.availability_zone != instance.placement.zone:
            raise EC2ClientError(
                "InvalidVolume.ZoneMismatch",
                f"The volume '{volume_id}' is not in the same availability zone as instance '{instance_id}'",
            )
        attachment = super().attach_volume(volume_id, instance_id, device_path, delete_on_termination)
        if attached := self.data_volumes(instance).get(device_path):
            self.hardware.machines.attach(instance_id, device_path, attached)
        return attachment

    def detach_volume(self, volume_id: str, instance_id: str, device_path: str) -> Any:
        detached = super().detach_volume(volume_id, instance_id, device_path)
        if detached.device != detached.instance.root_device_name:
            self.hardware.machines.detach(instance_id, detached.device)
        return detached

    def delete_volume(self, volume_id: str) -> Any:
        deleted = super().delete_volume(volume_id)
        self.hardware.machines.delete_volume(volume_id)
        return deleted

    def create_snapshot(self, volume_id: str, *args: Any, **kwargs: Any) -> Any:
        snapshot = super().create_snapshot(volume_id, *args, **kwargs)
        self.hardware.machines.snapshot_volume(volume_id, snapshot.id)
        return snapshot

    def delete_snapshot(self, snapshot_id: str) -> Any:
        deleted = super().delete_snapshot(snapshot_id)
        self.hardware.machines.delete_volume(snapshot_id)
        return deleted
