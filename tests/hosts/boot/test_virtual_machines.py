"""A virtual machine of the embedded EC2: what it has of EC2, and what it can do to this machine."""

import os
import signal
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

import pytest
from support.eventually import eventually
from support.labs.bootable_disks import Team
from support.labs.ec2_box import Box, Launch, metadata
from support.labs.pytest_runs import await_end_of

from nomad_testkit.ec2.handle import EmbeddedEc2
from nomad_testkit.ec2.machines.isolation import is_of_a_host
from nomad_testkit.ec2.machines.layers import LocalImage
from nomad_testkit.ec2.machines.qemu import accelerator
from nomad_testkit.ec2.machines.spec import QEMU, RUNTIME_TAG

VIRTUAL = {"TagSpecifications": [{"ResourceType": "instance", "Tags": [{"Key": RUNTIME_TAG, "Value": QEMU}]}]}
USER_DATA = """#!/bin/sh -e
mkfs.ext4 -q /dev/disk/by-id/nvme-Amazon_Elastic_Block_Store_vol*
mount /dev/disk/by-id/nvme-Amazon_Elastic_Block_Store_vol* /mnt
echo user data has run > /dev/console
"""


@pytest.fixture(scope="module")
def image(team: Team, upgraded: Callable[[str], str]) -> LocalImage:
    ami = upgraded("debian")
    return LocalImage(ami, "upgraded", (team.root_of(ami),))


@pytest.fixture(scope="module")
def box(image: LocalImage, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Box]:
    volumes = [{"DeviceName": "/dev/sdf", "Ebs": {"VolumeSize": 1}}]
    with EmbeddedEc2.start(region="us-east-1", images=[image]) as ec2:
        launch = Launch(ec2, tmp_path_factory.mktemp("key"), ImageId=image.image_id, **VIRTUAL)
        with launch(UserData=USER_DATA, BlockDeviceMappings=volumes, MetadataOptions={"HttpTokens": "required"}) as one:
            console = lambda: ec2.virtual_machine(one.instance_id)["console"]  # noqa: E731
            eventually("its user data", console, lambda text: "user data has run" in text, seconds=1800)
            yield one


def qemu_of(instance_id: str) -> Path:
    def find() -> list[Path]:
        found = []
        for process in Path("/proc").glob("[0-9]*"):
            with suppress(OSError):  # it has ended
                words = (process / "cmdline").read_text()
                if words.startswith(f"/usr/bin/{accelerator.QEMU}") and instance_id in words:
                    found.append(process)
        return found

    return eventually("QEMU", find, bool, seconds=600)[0]


def test_it_is_an_instance_of_ec2(box: Box) -> None:
    assert box.run("systemd-detect-virt").strip() == "amazon"
    assert (
        box.run("cat /sys/class/dmi/id/board_asset_tag").strip()
        == box.instance_id
        == metadata(box, "meta-data/instance-id")
    )
    assert f"inet {box.describe()['PrivateIpAddress']}/20 " in box.run("ip -o -4 address show ens5 dynamic")
    assert box.run("findmnt -no SOURCE /mnt").startswith("/dev/nvme")
    # This needs the resolver and the cloud's certificate.
    assert "MissingAuthenticationToken" in box.run("curl -sS https://ec2.us-east-1.amazonaws.com/")


def test_qemu_has_no_rights(box: Box) -> None:
    qemu = qemu_of(box.instance_id)
    status = dict(line.split(":", 1) for line in (qemu / "status").read_text().splitlines())
    assert all(is_of_a_host(int(user)) for user in (*status["Uid"].split(), *status["Gid"].split()))
    assert {int(status[name], 16) for name in ("CapEff", "CapPrm", "CapBnd")} == {0}
    assert (int(status["NoNewPrivs"]), int(status["Seccomp"])) == (1, 2)
    assert {path.name for path in (qemu / "root").iterdir()} <= {
        "usr",
        "lib",
        "lib64",
        "dev",
        "screen.log",
        "screen-port",
    }
    assert {path.name for path in (qemu / "root/dev").iterdir()} <= {"null", "urandom", "kvm"}
    assert os.statvfs(qemu / "root/usr").f_flag & os.ST_RDONLY
    assert [line.split(":")[0].strip() for line in (qemu / "net/dev").read_text().splitlines() if "eni-" in line] == []


def test_its_disk_is_not_mounted(box: Box) -> None:
    qemu_of(box.instance_id)
    backing = [path.read_text() for path in Path("/sys/block").glob("loop*/loop/backing_file")]
    assert [file for file in backing if "/var/tmp" in file] == []


def test_sigkill_of_the_cloud_ends_it(image: LocalImage, tmp_path: Path) -> None:
    ec2 = EmbeddedEc2.start(region="us-east-1", images=[image])
    launch = Launch(ec2, tmp_path, ImageId=image.image_id, **VIRTUAL)
    qemu = qemu_of(launch.api.run_instances(**launch.usual)["Instances"][0]["InstanceId"])
    opened = [str(link.readlink()) for link in (qemu / "fd").iterdir()]
    disks = [file for file in opened if "/var/tmp" in file]
    assert disks
    assert all(disk.endswith("(deleted)") for disk in disks)
    os.kill(ec2.warden_pid, signal.SIGKILL)
    await_end_of(int(qemu.name))
    ec2.close()


def test_a_working_accelerator_is_told_from_a_broken_one() -> None:
    assert accelerator.runs_firmware(accelerator.EMULATED)
    assert not accelerator.runs_firmware(("-accel", "none-such"))
    if os.environ.get("EXPECT_KVM"):  # the weekly workflow, which alone runs that path
        assert accelerator.kvm_works()
