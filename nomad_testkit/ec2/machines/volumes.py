"""Volumes: folders with a file system of the requested size, which a host finds already mounted.

Root on a host has no block devices, because it could not mount them: the kernel reserves this for root on the machine.
So /dev/sdf, /dev/xvdf and the by-id link of a volume lead to the folder at /volumes/sdf, or to a device node that
cannot be opened. `disk_tools` lets mkfs and mount work with both.
"""

import os
import shutil
from dataclasses import dataclass
from pathlib import Path

from nomad_testkit.ec2.machines.host_mounts import hide_folder, show_folder, unmount
from nomad_testkit.ec2.machines.layers import copy_layer
from nomad_testkit.ec2.machines.spec import Volume
from nomad_testkit.errors import MachineError
from nomad_testkit.programs import run


@dataclass(frozen=True, slots=True)
class AttachedVolume:
    """A volume with its content, as one host sees it.

    >>> volume = AttachedVolume("vol-0a1", Path("/run/cloud/volumes/vol-0a1"), "/dev/xvdf")
    >>> volume.target
    PosixPath('/volumes/sdf')
    >>> [str(link) for link in volume.links]
    ['/dev/xvdf', '/dev/disk/by-id/nvme-Amazon_Elastic_Block_Store_vol0a1', '/dev/sdf']
    """

    volume_id: str
    content: Path
    device: str
    nvme: int = 0
    """Its number among the host's NVMe devices; 0 if the host has none."""
    node: bool = False
    """Whether its first name is a device node, to which the others lead."""

    @property
    def target(self) -> Path:
        """The folder of the host where it is mounted."""
        return Path("/volumes", self._name)

    @property
    def links(self) -> tuple[Path, ...]:
        """The names that a volume has on EC2: of NVMe, of Xen, by id and as requested. They appear in this order."""
        by_id = f"nvme-Amazon_Elastic_Block_Store_{self.volume_id.replace('-', '')}"
        return (
            *([Path(f"/dev/nvme{self.nvme}n1")] if self.nvme else []),
            Path("/dev", "xv" + self._name.removeprefix("s")),
            Path("/dev/disk/by-id", by_id),
            Path("/dev", self._name),
        )

    @property
    def _name(self) -> str:
        name = Path(self.device).name
        return "s" + name.removeprefix("xv") if name.startswith("xvd") else name

    def connect(self, init: int) -> None:
        """Mount it on a host."""
        show_folder(init, self.content, self.target, self.links, node=self.node)

    def disconnect(self, init: int) -> None:
        """Unmount it, even if it is in use."""
        hide_folder(init, self.target, self.links)


class VolumeStore:
    """The contents of all volumes and snapshots of a cloud."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder

    def content(self, volume: Volume) -> Path:
        """Return the folder of a volume, and make it first if it is new. Raises MachineError or ImageError."""
        folder = self._folder / volume.volume_id
        if not folder.exists():
            folder.mkdir(parents=True)
            size = f"size={volume.gib}G,mode=755"
            run("mount", "-t", "tmpfs", "-o", size, volume.volume_id, folder, error=MachineError)
            snapshot = self._folder / (volume.snapshot_id or "none")
            if snapshot.exists():
                for path in snapshot.iterdir():
                    copy_layer(path, folder / path.name)
                status = snapshot.stat()
                os.chown(folder, status.st_uid, status.st_gid)
                folder.chmod(status.st_mode & 0o7777)
        return folder

    def snapshot(self, volume_id: str, snapshot_id: str) -> None:
        """Copy a volume. Raises ImageError."""
        copy_layer(self._folder / volume_id, self._folder / snapshot_id)

    def include(self, snapshot_id: str, content: Path) -> None:
        """Let a snapshot have the content of a folder of this machine, which is only read."""
        self._folder.mkdir(exist_ok=True)
        (self._folder / snapshot_id).symlink_to(content)

    def export(self, snapshot_id: str, folder: Path) -> None:
        """Copy a snapshot to `folder`, unless it has no content. Raises ImageError."""
        if (snapshot := self._folder / snapshot_id).exists():
            copy_layer(snapshot.resolve(), folder)

    def delete(self, name: str) -> None:
        """Delete the content of a volume or snapshot."""
        folder = self._folder / name
        unmount(folder)
        shutil.rmtree(folder, ignore_errors=True)
