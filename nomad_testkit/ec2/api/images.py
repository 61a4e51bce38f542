"""AMIs and snapshots of root volumes, which have disks: copied, registered, or imported from S3."""

import contextlib
import logging
import os
import secrets
import threading
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import Any

import moto.ec2.models as ec2_models
from moto.ec2.exceptions import EC2ClientError
from moto.ec2.utils import random_ami_id
from moto.s3.models import s3_backends

from nomad_testkit.downloads.source_images.lookup import AMAZON
from nomad_testkit.ec2.api.parts import Ec2Part
from nomad_testkit.ec2.api.resources import CloudAmi
from nomad_testkit.ec2.machines import old_systemd
from nomad_testkit.ec2.machines.layers import ROOT_DEVICE, LocalImage
from nomad_testkit.ec2.machines.syscalls import closing_fd
from nomad_testkit.errors import TestkitError

log = logging.getLogger(__name__)

_GIB = 2**30


@dataclass
class ImportTask:
    """An import from S3; its attributes are those of the API."""

    import_task_id: str
    description: str
    disk: dict[str, Any]
    """The facts of the disk that do not change."""
    status: str = "active"
    status_message: str = "pending"
    image_id: str | None = None
    architecture: str | None = None

    @property
    def snapshot_task_detail(self) -> dict[str, Any]:
        return {**self.disk, "Status": self.status, "StatusMessage": self.status_message}

    @property
    def snapshot_details(self) -> list[dict[str, Any]]:
        return [self.snapshot_task_detail]


class CloudImages(Ec2Part):
    """The part of the EC2 backend that knows which images and snapshots have disks."""

    def __init__(self, region_name: str, account_id: str) -> None:
        self.import_tasks: dict[str, ImportTask] = {}
        self.unlisted: set[str] = set()
        self.imitations: set[str] = set()
        """The ids of the images that `LocalImage` describes so."""
        self.placeholders: set[str] = set()
        """Likewise."""
        self.unbootable: dict[str, str] = {}
        """Why this machine cannot boot an image, by its id."""
        super().__init__(region_name, account_id)

    def include_image(self, record: LocalImage) -> None:
        """Create the AMI of an image on this machine's disk."""
        attributes, zone = record.attributes, f"{self.region_name}a"
        root, created = attributes.get("RootDeviceName", ROOT_DEVICE), attributes.get("CreationDate")
        volumes = {one["DeviceName"]: one["Ebs"] for one in attributes.get("BlockDeviceMappings", ()) if "Ebs" in one}
        image = CloudAmi(
            self,
            record.image_id,
            name=record.name,
            description=record.description,
            architecture=record.architecture,
            root_device_name=root,
            volume_size=volumes.pop(root, {}).get("VolumeSize", 8),
            owner_id=record.owner_id or None,
            owner_alias="amazon" if record.owner_id in AMAZON else None,
            public=bool(record.owner_id),
            region_name=zone,
            creation_date=datetime.fromisoformat(created).replace(tzinfo=None) if created else None,
        )
        image.inherit(attributes)
        if record.placeholder:
            image.launch_architecture = None
            self.placeholders.add(image.id)
        contents = {}
        for device, ebs in volumes.items():
            volume = self.create_volume(size=ebs["VolumeSize"], zone_name=zone)
            snapshot = self.create_snapshot(volume.id, f"Auto-created snapshot for AMI {image.id}")
            self.delete_volume(volume.id)
            image.data_devices.append({"DeviceName": device, "Ebs": {**ebs, "SnapshotId": snapshot.id}})
            if "SnapshotId" in ebs:
                contents[snapshot.id] = Path(record.snapshots, ebs["SnapshotId"])
        if tags := attributes.get("Tags"):
            image.add_tags({tag["Key"]: tag["Value"] for tag in tags})
        self.hardware.machines.include_image(record, contents)
        if why := old_systemd.why_unbootable(image.id, old_systemd.systemd_version(record.layers)):
            self.unbootable[image.id] = f"{why}; {old_systemd.REMEDY}"
        if not record.listed:
            self.unlisted.add(image.id)
        if record.imitation:
            self.imitations.add(image.id)
        self.amis[image.id] = image

    def exclude_image(self, image_id: str) -> None:
        """Deregister an AMI and delete its snapshots, as far as they still exist."""
        snapshots = [name for name, snapshot in self.snapshots.items() if snapshot.from_ami == image_id]
        if image := self.amis.get(image_id):
            snapshots += [device["Ebs"]["SnapshotId"] for device in image.data_devices]
            self.deregister_image(image_id)
        for name in snapshots:
            if name in self.snapshots:
                self.delete_snapshot(name)

    def register(self, snapshot_id: str | None, **facts: Any) -> CloudAmi:
        """Create an AMI of a snapshot, or one whose disk its caller adds."""
        snapshot = self.get_snapshot(snapshot_id) if snapshot_id else None
        disk = self._disk_of(snapshot) if snapshot else None
        if snapshot and disk is None:
            expected = f"a completed snapshot of a root volume, found {snapshot_id}, which is {snapshot.status}"
            raise EC2ClientError("InvalidParameterValue", f"The root device needs {expected}")
        image = CloudAmi(self, random_ami_id(), region_name=f"{self.region_name}a", **facts)
        if snapshot and disk:
            del self.snapshots[image.ebs_snapshot.id]
            image.ebs_snapshot, image.volume_size = snapshot, int(snapshot.volume_size)
            self.hardware.machines.copy_image(disk, image.id)
            if snapshot.from_ami not in self.amis:
                snapshot.from_ami = image.id
        self.amis[image.id] = image
        return image

    def copy_image(
        self, source_image_id: str, source_region: str, name: str | None = None, description: str | None = None
    ) -> CloudAmi:
        (source,) = ec2_models.ec2_backends[self.account_id][source_region].describe_images(ami_ids=[source_image_id])
        image = self.register(
            None,
            source_ami=source,
            name=name,
            description=description,
            volume_size=source.volume_size,
        )
        image.inherit(source.launch_attributes)
        image.data_devices = list(source.data_devices)
        if self.hardware.machines.has_image(source.id):
            self.hardware.machines.copy_image(source.id, image.id)
        return image

    def deregister_image(self, ami_id: str) -> None:
        image = self.amis.get(ami_id)
        super().deregister_image(ami_id)
        # The snapshot outlives its AMI, and another AMI can be registered from it.
        if self.hardware.machines.has_image(ami_id) and image.ebs_snapshot.id in self.snapshots:
            self.hardware.machines.copy_image(ami_id, image.ebs_snapshot.id)
        self.hardware.machines.forget_image(ami_id)

    def create_snapshot(
        self, volume_id: str, description: str, owner_id: str | None = None, from_ami: str | None = None
    ) -> Any:
        snapshot = super().create_snapshot(volume_id, description, owner_id, from_ami)
        attached = snapshot.volume.attachment
        if attached and attached.device == attached.instance.root_device_name:
            snapshot.status = "pending"
            instance_id = attached.instance.id
            self._work_on(snapshot, lambda: self.hardware.machines.snapshot(instance_id, snapshot.id))
        return snapshot

    def copy_snapshot(self, source_snapshot_id: str, *args: Any, **kwargs: Any) -> Any:
        copy = super().copy_snapshot(source_snapshot_id, *args, **kwargs)
        if disk := self._disk_of(self.get_snapshot(source_snapshot_id)):
            self.hardware.machines.copy_image(disk, copy.id)
        return copy

    def delete_snapshot(self, snapshot_id: str) -> Any:
        snapshot = super().delete_snapshot(snapshot_id)
        self.hardware.machines.forget_image(snapshot_id)
        return snapshot

    def _disk_of(self, snapshot: Any) -> str | None:
        """Return the id under which the machines know a snapshot's disk."""
        known = (name for name in (snapshot.id, snapshot.from_ami) if name and self.hardware.machines.has_image(name))
        return next(known, None)

    def import_disk(
        self, container: Mapping[str, Any], description: str, *, as_image: bool, boot_mode: str | None = None
    ) -> ImportTask:
        """Import a disk or an archive from S3 as a snapshot and, with `as_image`, an AMI of it."""
        key = self._object(container)
        volume = self.create_volume(size=max(8, -(-key.size // _GIB)), zone_name=f"{self.region_name}a")
        snapshot = self.create_snapshot(volume.id, description)
        self.delete_volume(volume.id)
        snapshot.status = "pending"
        disk = {
            "DiskImageSize": float(key.size),
            "Format": container.get("Format", "RAW"),
            "SnapshotId": snapshot.id,
            "UserBucket": container.get("UserBucket"),
        }
        kind = "ami" if as_image else "snap"
        task = ImportTask(f"import-{kind}-{secrets.token_hex(9)[:17]}", description, disk)
        self.import_tasks[task.import_task_id] = task

        def work() -> None:
            with _as_file(key) as source:
                try:
                    architecture = self.hardware.machines.import_image(source, snapshot.id)
                except (TestkitError, OSError) as error:
                    why = str(error).replace(str(source), f"s3://{key.bucket_name}/{key.name}")
                    task.status, task.status_message = "deleted" if as_image else "error", f"ClientError: {why}"
                    raise
            if as_image:
                with self.hardware.lock:
                    facts = {"name": task.import_task_id, "description": description, "architecture": architecture}
                    task.image_id = self.register(
                        snapshot.id, root_device_name="/dev/sda1", boot_mode=boot_mode, **facts
                    ).id
                    task.architecture = architecture
            task.status, task.status_message = "completed", ""

        self._work_on(snapshot, work)
        return task

    def _work_on(self, snapshot: Any, work: Any) -> None:
        """Run `work` in a thread, and set the snapshot's state to its outcome."""

        def run() -> None:
            try:
                work()
            except TestkitError, OSError:
                log.exception("%s has no disk", snapshot.id)
                snapshot.status = "error"
            else:
                snapshot.status = "completed"

        threading.Thread(target=run, name=f"disk of {snapshot.id}", daemon=True).start()

    def _object(self, container: Mapping[str, Any]) -> Any:
        place = container.get("UserBucket") or {}
        bucket, name = place.get("S3Bucket"), place.get("S3Key")
        if url := container.get("Url"):
            bucket, _, name = url.removeprefix("s3://").partition("/")
        store = s3_backends[self.account_id][self.partition]
        key = store.get_object(bucket, name) if bucket in store.buckets else None
        if key is None:
            raise EC2ClientError("InvalidParameter", f"Disk validation failed: there is no object s3://{bucket}/{name}")
        return key


@contextlib.contextmanager
def _as_file(key: Any) -> Iterator[Path]:
    """Yield a path to the content of an S3 object, which moto keeps in a temporary file without a name."""
    with key.lock:
        key._value_buffer.rollover()
        key._value_buffer.flush()
        opened = os.dup(key._value_buffer.fileno())
    with closing_fd(opened):
        yield Path(f"/proc/{os.getpid()}/fd/{opened}")
