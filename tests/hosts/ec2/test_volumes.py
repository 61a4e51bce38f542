"""A volume keeps its files when it moves from host to host, and in snapshots."""

from typing import Any

import pytest
from botocore.exceptions import ClientError
from support.labs.ec2_box import Box, Launch

AWAIT = "timeout 60 sh -c 'until test -d {0}/; do sleep 0.1; done'"


def data(size: int, **more: Any) -> list[dict[str, Any]]:
    return [{"DeviceName": "/dev/sdf", "Ebs": {"VolumeSize": size, "VolumeType": "gp3", "Throughput": 250, **more}}]


def volume_at(box: Box, device: str) -> str:
    (found,) = [one for one in box.describe()["BlockDeviceMappings"] if one["DeviceName"] == device]
    return str(found["Ebs"]["VolumeId"])


def test_its_files_move_with_it(launch: Launch) -> None:
    with launch(BlockDeviceMappings=data(2, DeleteOnTermination=False)) as first:
        api, volume = first.api, volume_at(first, "/dev/sdf")
        assert api.describe_volumes(VolumeIds=[volume])["Volumes"][0]["Throughput"] == 250
        first.run(AWAIT.format("/dev/xvdf"))
        assert first.run("df -m --output=size,target /dev/sdf/ | tail -1").split() == ["2048", "/volumes/sdf"]
        assert first.run("stat -c %U /volumes").strip() == "root"  # nobody's, it could not be in an image of the host
        first.run("echo kept > /dev/sdf/file && chown admin /dev/sdf/file")
        snapshot = api.create_snapshot(VolumeId=volume)["SnapshotId"]
        image = api.create_image(InstanceId=first.instance_id, Name="with a volume", NoReboot=True)["ImageId"]
        first.run("echo changed > /dev/sdf/file")
        with pytest.raises(ClientError, match="VolumeInUse"):
            api.attach_volume(VolumeId=volume, InstanceId=first.instance_id, Device="/dev/sdg")
    with launch(BlockDeviceMappings=data(3, SnapshotId=snapshot)) as second:
        copy = volume_at(second, "/dev/sdf")
        second.run(AWAIT.format("/dev/sdf"))
        assert second.run("cat /dev/sdf/file; stat -c %U /dev/sdf/file").split() == ["kept", "admin"]
        api.attach_volume(VolumeId=volume, InstanceId=second.instance_id, Device="/dev/xvdg")
        second.run(AWAIT.format("/dev/xvdg"))
        assert second.run("cat /volumes/sdg/file").strip() == "changed"
        api.detach_volume(VolumeId=volume)
        second.run("timeout 60 sh -c 'while test -e /dev/xvdg; do sleep 0.1; done'")
    api.get_waiter("image_available").wait(ImageIds=[image], WaiterConfig={"Delay": 1, "MaxAttempts": 120})
    with launch(ImageId=image) as third:
        third.run(AWAIT.format("/dev/sdf"))
        assert third.run("cat /dev/sdf/file").strip() == "kept"
    left = {one["VolumeId"] for one in api.describe_volumes()["Volumes"]}
    assert volume in left
    assert copy not in left
    api.delete_volume(VolumeId=volume)


FORMATTING = r"""#!/bin/bash -ex
test -b /dev/xvdf
test "$(lsblk -dnpo NAME,FSTYPE,MOUNTPOINT | awk 'NF == 1' | xargs)" = "/dev/nvme1n1 /dev/nvme2n1"
if blkid /dev/xvdf || mount /dev/xvdf /mnt; then exit 1; fi
mkdir /data /logs
mkfs.ext4 -m 0 -L data "$(readlink -f /dev/sdf)"
mkfs -t xfs /dev/nvme2n1
echo 'LABEL=data /data ext4 defaults,nofail 0 2' >> /etc/fstab
echo "UUID=$(blkid -s UUID -o value /dev/xvdg) /logs xfs noatime,noexec 0 2" >> /etc/fstab
echo 'tmpfs /mnt tmpfs defaults 0 0' >> /etc/fstab
mount -a
ip -brief address show ens5 > /data/done
"""
SIZES = "df -m --output=size,target /data /logs | tail -2"


def test_user_data_formats_and_mounts_them(launch: Launch) -> None:
    devices = [*data(2), {"DeviceName": "/dev/sdg", "Ebs": {"VolumeSize": 1}}]
    with launch(BlockDeviceMappings=devices, UserData=FORMATTING) as box:
        box.await_user_data()
        assert box.private_ip in box.run("cat /data/done || cat /var/log/cloud-init-output.log")
        assert box.run(SIZES).split() == ["2048", "/data", "1024", "/logs"]
        assert "noexec" in box.run("mountpoint /mnt && findmnt -no OPTIONS /logs")
        assert "is mounted" in box.run("! mkfs.ext4 /dev/xvdf 2>&1")
        box.run("! head -c 1 /dev/xvdf")
        image = box.api.create_image(InstanceId=box.instance_id, Name="formatted", NoReboot=True)["ImageId"]
        box.await_image(image)
        box.run("umount /dev/xvdf && test ! -e /data/done && /bin/mount -t ext4 /dev/xvdf /srv")
        box.run("test -e /srv/done")
    # Its /etc/fstab names the volumes, and without user data their names lead to folders.
    with launch(ImageId=image) as second:
        second.await_user_data()
        assert second.run(SIZES).split() == ["2048", "/data", "1024", "/logs"]
        assert box.private_ip in second.run("cat /data/done")
        assert "existing filesystem" in second.run("umount /logs && ! mkfs.xfs /dev/sdg 2>&1")
        assert second.run("umount /data && mkfs.ext4 /dev/sdf && mount /dev/sdf /data && ls /data") == "lost+found\n"
