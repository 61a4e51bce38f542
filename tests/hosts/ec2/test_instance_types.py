"""An instance type limits its host, and the host sees what DescribeInstanceTypes says."""

import os
from pathlib import Path

from support.labs.ec2_box import Launch

from nomad_testkit.ec2.handle import EmbeddedEc2
from nomad_testkit.ec2.machines.layers import LocalImage

SEEN = "awk '/^MemTotal/ {print $2 / 1024}' /proc/meminfo; grep -c ^processor /proc/cpuinfo; getconf _NPROCESSORS_ONLN"
GREEDY = """
parts = []
while True:
    parts.append(bytearray(32 << 20))
    del parts[60:]  # more than the type has, less than the machine has
"""


def test_a_host_sees_the_size_of_its_type(launch: Launch) -> None:
    for kind in ("t2.micro", "r5.4xlarge"):
        with launch(InstanceType=kind) as box:
            (facts,) = box.api.describe_instance_types(InstanceTypes=[kind])["InstanceTypes"]
            processors = facts["VCpuInfo"]["DefaultVCpus"]
            assert list(map(int, box.run(SEEN).split())) == [facts["MemoryInfo"]["SizeInMiB"], processors, processors]


OWN_CPUSET = """\
cd /sys/fs/cgroup
if test -d cpuset; then cd cpuset; else echo +cpuset > cgroup.subtree_control; fi
mkdir own
cat /sys/devices/system/cpu/online > own/cpuset.cpus && echo given
rmdir own
"""


def test_every_host_can_give_its_cpusets_the_processors_that_it_sees(launch: Launch) -> None:
    """Nomad does so since version 1.7. Hosts run on the processors of the machine in turn, and see the first ones."""
    with launch(InstanceType="t2.micro") as one, launch(InstanceType="t2.micro") as other:
        assert [box.run(OWN_CPUSET) for box in (one, other)] == ["given\n"] * 2


def test_a_type_larger_than_the_machine_has_its_whole_speed_in_processors_that_exist(launch: Launch) -> None:
    """Nomad takes the speed from there, and its cpusets accept no other processors."""
    with launch(InstanceType="r5.24xlarge") as box:
        speeds = box.run("cat /sys/devices/system/cpu/cpu*/cpufreq/base_frequency").split()
        mhz = float(box.run("awk '/^cpu MHz/ {print $4; exit}' /proc/cpuinfo || true") or 0)
        assert len(speeds) == len(os.sched_getaffinity(0)) < 96
        assert 3100 <= round(sum(map(int, speeds)) / 96_000) <= mhz  # the type has 3.1 GHz
        assert "Socket(s): 1" in " ".join(box.run("lscpu").split())


def test_a_type_limits_processors_and_memory_but_not_the_disk(launch: Launch) -> None:
    with launch(InstanceType="t2.micro") as box:
        assert box.run("nproc").strip() == "1"
        # The disk is in memory too, but only the machine's.
        assert box.run("head -c 1500M /dev/zero > /var/file && stat -c %s /var/file").strip() == str(1500 << 20)
        ended = box.run(f"python3 -c '{GREEDY}' 2>/dev/null; echo $?")
        assert ended.split()[-1] == "137", "a process took more memory than its instance type has"


def test_a_cloud_without_limits(debian: LocalImage, tmp_path: Path) -> None:
    with (
        EmbeddedEc2.start(region="us-east-1", images=[debian], unlimited=True) as cloud,
        Launch(cloud, tmp_path, ImageId=debian.image_id)(InstanceType="t2.micro") as box,
    ):
        assert box.run("grep MemTotal /proc/meminfo").strip() == Path("/proc/meminfo").read_text().splitlines()[0]
