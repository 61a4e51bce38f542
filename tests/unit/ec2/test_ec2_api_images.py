"""AMIs that can be launched: copied, registered from snapshots, and imported from S3."""

from collections.abc import Callable
from typing import Any

import pytest
from support.eventually import eventually
from support.labs.api_lab import AMI, Lab, refused


def imported(lab: Lab, operation: str, content: bytes) -> dict[str, Any]:
    """Import an object of S3, and return the task when it has ended."""
    s3 = lab.client("s3")
    s3.create_bucket(Bucket="disks")
    s3.put_object(Bucket="disks", Key="root.tar", Body=content)
    container = {"Format": "RAW", "UserBucket": {"S3Bucket": "disks", "S3Key": "root.tar"}}
    if operation == "snapshot":
        task, tasks = lab.ec2.import_snapshot(DiskContainer=container), "ImportSnapshotTasks"
        describe = lab.ec2.describe_import_snapshot_tasks
    else:
        task, tasks = lab.ec2.import_image(DiskContainers=[container]), "ImportImageTasks"
        describe = lab.ec2.describe_import_image_tasks

    def look() -> dict[str, Any]:
        (found,) = describe(ImportTaskIds=[task["ImportTaskId"]])[tasks]
        return dict(found)

    return eventually("the import to end", look, lambda one: one.get("SnapshotTaskDetail", one)["Status"] != "active")


def of_snapshot(lab: Lab, snapshot: str, *more: Any) -> str:
    devices = [{"DeviceName": "/dev/xvda", "Ebs": {"SnapshotId": snapshot}}, *more]
    facts = {"Architecture": "x86_64", "RootDeviceName": "/dev/xvda"}
    image = str(lab.ec2.register_image(Name="registered", BlockDeviceMappings=devices, **facts)["ImageId"])
    (shown,) = lab.ec2.describe_images(ImageIds=[image])["Images"]
    assert facts.items() <= shown.items()
    return image


def of_root_volume(lab: Lab) -> str:
    volume = lab.instance(lab.running())["BlockDeviceMappings"][0]["Ebs"]["VolumeId"]
    snapshot = lab.ec2.create_snapshot(VolumeId=volume)["SnapshotId"]
    lab.ec2.get_waiter("snapshot_completed").wait(SnapshotIds=[snapshot], WaiterConfig={"Delay": 1})
    return of_snapshot(lab, snapshot)


def of_deregistered_image(lab: Lab, *more: Any) -> str:
    copy = lab.ec2.copy_image(SourceImageId=AMI, SourceRegion=lab.region, Name="copy")["ImageId"]
    (image,) = lab.ec2.describe_images(ImageIds=[copy])["Images"]
    lab.ec2.deregister_image(ImageId=copy)
    return of_snapshot(lab, image["BlockDeviceMappings"][0]["Ebs"]["SnapshotId"], *more)


@pytest.mark.parametrize(
    "made",
    [
        lambda lab: lab.ec2.copy_image(SourceImageId=AMI, SourceRegion=lab.region, Name="copy")["ImageId"],
        of_root_volume,
        of_deregistered_image,
        lambda lab: of_snapshot(lab, imported(lab, "snapshot", b"root")["SnapshotTaskDetail"]["SnapshotId"]),
        lambda lab: imported(lab, "image", b"root")["ImageId"],
    ],
    ids=["copied", "root volume", "deregistered", "imported snapshot", "imported image"],
)
def test_an_image_with_a_disk_can_be_launched(lab: Lab, made: Callable[[Lab], str]) -> None:
    image_id = made(lab)
    (image,) = lab.ec2.describe_images(ImageIds=[image_id])["Images"]
    kind = "t4g.micro" if image["Architecture"] == "arm64" else "t3.micro"
    assert lab.instance(lab.run(ImageId=image_id, InstanceType=kind)["InstanceId"])["ImageId"] == image_id
    snapshot = image["BlockDeviceMappings"][0]["Ebs"]["SnapshotId"]
    refused("InvalidSnapshot.InUse", lab.ec2.delete_snapshot, SnapshotId=snapshot)
    lab.ec2.deregister_image(ImageId=image_id)
    lab.ec2.delete_snapshot(SnapshotId=snapshot)
    assert not {image_id, snapshot} & lab.machines.images


def test_no_image_is_registered_that_could_not_be_launched(lab: Lab) -> None:
    volume = lab.ec2.create_volume(Size=3, AvailabilityZone=f"{lab.region}a")["VolumeId"]
    snapshot = lab.ec2.create_snapshot(VolumeId=volume)["SnapshotId"]
    before = len(lab.ec2.describe_snapshots()["Snapshots"])
    assert f"found {snapshot}, which is completed" in refused(
        "InvalidParameterValue", lambda: of_snapshot(lab, snapshot)
    )
    refused("InvalidBlockDeviceMapping", lab.ec2.register_image, Name="without a disk")
    assert len(lab.ec2.describe_snapshots()["Snapshots"]) == before
    assert len(lab.ec2.describe_images()["Images"]) == 1


def test_a_registered_image_and_its_copy_have_data_volumes(lab: Lab) -> None:
    volume = lab.ec2.create_volume(Size=3, AvailabilityZone=f"{lab.region}a")["VolumeId"]
    snapshot = lab.ec2.create_snapshot(VolumeId=volume)["SnapshotId"]
    image = of_deregistered_image(lab, {"DeviceName": "/dev/sdf", "Ebs": {"SnapshotId": snapshot}})
    copy = lab.ec2.copy_image(SourceImageId=image, SourceRegion=lab.region, Name="copy")["ImageId"]
    for one in lab.ec2.describe_images(ImageIds=[image, copy])["Images"]:
        _, data = one["BlockDeviceMappings"]
        assert (data["DeviceName"], data["Ebs"]["SnapshotId"], data["Ebs"]["VolumeSize"]) == ("/dev/sdf", snapshot, 3)


def test_an_import_of_what_is_no_host_says_why(lab: Lab) -> None:
    task = imported(lab, "image", b"text")
    assert (task["Status"], task["StatusMessage"]) == ("deleted", "ClientError: s3://disks/root.tar lacks systemd")
    missing = {"Url": "s3://disks/none"}
    refused("InvalidParameter", lab.ec2.import_image, DiskContainers=[missing])
