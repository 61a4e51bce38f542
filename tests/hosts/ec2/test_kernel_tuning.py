"""Kernel tuning on a host works as on EC2, is reported, and changes neither the machine nor an image."""

import resource
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import pytest
from support.eventually import eventually
from support.labs.ec2_box import Box, Launch

from nomad_testkit.errors import HostError

THP = "/sys/kernel/mm/transparent_hugepage/enabled"
TUNING = f"""\
#!/bin/bash
set -e
ulimit -n 1048576
ulimit -l unlimited
sysctl -w vm.max_map_count=262145 net.core.somaxconn=8193
echo net.core.netdev_max_backlog = 8194 > /etc/sysctl.d/60-backlog.conf
sysctl -p /etc/sysctl.d/60-backlog.conf
echo 3 | tee /proc/sys/vm/swappiness /proc/sys/vm/nr_hugepages
echo never > {THP}
mkdir /mnt/huge
mount -t hugetlbfs none /mnt/huge
modprobe nbd nbds_max=4096
fallocate -l 4G /swapfile
chmod 600 /swapfile
mkswap /swapfile
swapon /swapfile
echo /swapfile none swap sw 0 0 >> /etc/fstab
touch /run/tuned
"""
KERNEL = """\
mkdir -p /lib/modules/6.1.0-9-aws && cd /lib/modules/6.1.0-9-aws
echo kernel/drivers/md/dm-crypt.ko.zst: > modules.dep
"""
BOOT_ID = "cat /proc/sys/kernel/random/boot_id"


def machine_state() -> list[object]:
    names = ("/proc/sys/vm/max_map_count", "/proc/sys/vm/swappiness", "/proc/sys/vm/nr_hugepages", THP)
    texts = [Path(name).read_text() for name in (*names, "/proc/sys/net/core/somaxconn") if Path(name).exists()]
    swaps = [line.split()[0] for line in Path("/proc/swaps").read_text().splitlines()]
    return [texts, swaps, resource.getrlimit(resource.RLIMIT_NOFILE)]


class Tuned(NamedTuple):
    """A host whose user data has tuned its kernel, and the machine's state before and after that."""

    box: Box
    before: list[object]
    after: list[object]
    simulated: dict[str, list[str]]


@pytest.fixture(scope="module")
def tuned(launch: Launch) -> Iterator[Tuned]:
    before = machine_state()
    with launch(UserData=TUNING) as box:
        box.await_user_data()
        box.run("test -e /run/tuned || { tail /var/log/cloud-init-output.log >&2; false; }")
        simulated = {kind: list(names) for kind, names in box.cloud.simulated()[box.instance_id].items()}
        yield Tuned(box, before, machine_state(), simulated)


def test_the_machine_and_other_hosts_are_unchanged(tuned: Tuned, box: Box) -> None:
    assert tuned.after == tuned.before
    assert box.run("cat /proc/sys/vm/max_map_count") == Path("/proc/sys/vm/max_map_count").read_text()
    assert box.instance_id not in box.cloud.simulated()


def test_only_what_had_no_effect_is_reported(tuned: Tuned) -> None:
    assert "ulimit -n" in tuned.simulated["limits"]
    assert {kind: names for kind, names in tuned.simulated.items() if kind != "limits"} == {
        "sysctls": ["net.core.netdev_max_backlog", "vm.max_map_count", "vm.nr_hugepages", "vm.swappiness"],
        "files in /sys": [THP],
        "commands": ["mount -t hugetlbfs"],
        "unknown modules": ["nbd"],
        "swap": ["/swapfile"],
    }


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("sysctl -n vm.max_map_count", "262145"),
        ("sysctl -a 2>&1 | grep -e netdev_max_backlog -e ^sysctl:.*under", "net.core.netdev_max_backlog = 8194"),
        ("unshare -mpf --mount-proc cat /proc/sys/net/core/somaxconn", "8193"),  # the kernel's own value
        ("unshare -n ls /proc/sys/net/ipv4/conf/ | grep -c eth0 || true", "0"),
        (f"grep -o '\\[.*]' {THP}", "[never]"),
        ("lsmod | grep -c ^nbd && cat /sys/module/nbd/parameters/nbds_max", "1\n4096"),
        ("swapon --show=NAME,SIZE --noheadings --raw; du -m /swapfile", "/swapfile 4G\n16\t/swapfile"),
        ("swapoff -a && swapon --show && swapon -a && grep -c ^/swapfile /proc/swaps", "1"),
    ],
)
def test_a_host_reads_what_it_wrote(command: str, expected: str, tuned: Tuned) -> None:
    assert tuned.box.run(command).strip() == expected


@pytest.mark.parametrize(
    ("command", "error"),
    [
        ("sysctl -w vm.swapiness=1", "No such file"),
        ("sysctl -w net.core.netdev_max_backlogs=1", "No such file"),
        ("sysctl -w vm.swappiness=999", "Invalid argument"),
        ("setpriv --reuid=1000 tee /proc/sys/vm/swappiness </dev/null", "Permission denied"),
        ("bash -c 'ulimit -n unlimited'", "not permitted"),
        ("setpriv --reuid=1000 bash -c 'ulimit -n 2000000'", "not permitted"),
        ("swapon /swapfile", "busy"),
        ("head -c 1M /dev/zero > /plain; swapon /plain", "swap header"),
        ("fallocate -l 900G /large-swap", "No space left"),
    ],
)
def test_what_a_kernel_refuses_fails(command: str, error: str, tuned: Tuned) -> None:
    done = tuned.box.ssh.run(command, sudo=True, check=False)
    assert done.status != 0
    assert error in done.stderr


def test_an_image_has_nothing_of_the_simulation(tuned: Tuned, tmp_path: Path) -> None:
    box = tuned.box
    image = box.api.create_image(InstanceId=box.instance_id, Name="tuned", NoReboot=True)["ImageId"]
    box.await_image(image)
    box.cloud.save_image(image, tmp_path / "layer")
    box.api.deregister_image(ImageId=image)
    files = {str(path.relative_to(tmp_path / "layer")) for path in (tmp_path / "layer").rglob("*") if path.is_file()}
    assert "etc/sysctl.d/60-backlog.conf" in files
    assert not [name for name in files if name.startswith(("usr/sbin", "usr/local/sbin", "sbin", "proc", "sys"))]


def test_the_images_kernel_decides_and_a_reboot_keeps_only_what_files_set(tuned: Tuned) -> None:
    box = tuned.box
    assert box.run(f"{KERNEL}test -d /sys/module/bridge && modprobe dm_crypt && echo loaded") == "loaded\n"
    done = box.ssh.run("/sbin/modprobe bridge", sudo=True, check=False)
    assert done.status == 1
    assert "Module bridge not found in directory /lib/modules/6.1.0-9-aws" in done.stderr
    boot = box.run(BOOT_ID)
    box.api.reboot_instances(InstanceIds=[box.instance_id])
    eventually("the next boot", lambda: _boot_id(box), lambda now: now not in ("", boot))
    assert box.run("sysctl -n net.core.netdev_max_backlog") == "8194\n"
    assert box.run("sysctl -n vm.max_map_count") == Path("/proc/sys/vm/max_map_count").read_text()
    assert box.run("grep -c ^/swapfile /proc/swaps; ls /sys/module") == "1\n"


def _boot_id(box: Box) -> str:
    try:
        return box.run(BOOT_ID)
    except HostError:
        return ""
