"""Which partition of a disk has the root."""

import subprocess
from pathlib import Path

from nomad_testkit.ec2.machines.disk_image import find_root

MIB = 1 << 20


def test_a_swap_partition_with_an_old_file_system_is_not_the_root(tmp_path: Path) -> None:
    disk = tmp_path / "disk"
    with disk.open("wb") as file:
        file.truncate(64 * MIB)
    table = "label: dos\nstart=2048, size=40960, type=83\nstart=43008, size=40960, type=82\n"
    subprocess.run(["sfdisk", "--quiet", disk], input=table, text=True, check=True)
    for start in (2048, 43008):
        subprocess.run(["mkfs.ext4", "-q", "-E", f"offset={start * 512}", disk, "20M"], check=True)
    assert find_root(disk, disk).offset == 2048 * 512
