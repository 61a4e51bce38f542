"""Storage for the container runtimes of a host, on which overlayfs can be mounted.

A host's root is an overlay, which cannot hold the upper directory of another. Docker would fall back to its driver vfs,
which copies the whole image for each layer and container; containerd and Podman would fail. So a file system of
`storage_disks`, or else a directory of the host's disk, is mounted beside the overlay, and the runtimes' directories
become links into it. Unlike a mount point, a link can be removed or moved, as scripts do that reset Docker or move it
to a volume.
"""

import contextlib
import os
import stat
import tempfile
from collections.abc import Iterable
from pathlib import Path

from nomad_testkit.ec2.machines.image_root import ImageRoot, is_plain_folder, remove_path
from nomad_testkit.errors import ImageError
from nomad_testkit.files.scripts import script
from nomad_testkit.programs import run

STORAGE = ".container-storage"
"""The name of the directory: in the root of a host, of its disk, and of each layer that is made of the host."""
_DEFAULTS = ("var/lib/docker", "var/lib/containerd", "var/lib/containers")
_SIGNS = (
    {"image", "overlay2"},
    {"containers", "volumes", "runtimes"},
    {"io.containerd.snapshotter.v1.overlayfs"},
    {"overlay", "overlay-images"},
)
"""The subdirectories of the directory of Docker, of Docker with containerd's images, of containerd, and of Podman."""
_OPAQUE = "trusted.overlay.opaque"
_SCRIPT = "usr/local/lib/embedded-ec2-storage"
_HEAD = f"#!/bin/sh\nstorage=/{STORAGE}\ndefaults='{' '.join(_DEFAULTS)}'\n"
_UNITS = "usr/local/lib/systemd/system"
"""Not in /etc, where scripts replace and remove the drop-in directories of these units."""
_FILES = {
    f"{_UNITS}/embedded-ec2-storage.service": f"""\
[Unit]
Description=Let container runtimes use overlayfs
DefaultDependencies=no
Before=cloud-init-local.service cloud-init-main.service sysinit.target

[Service]
Type=oneshot
ExecStart=-/{_SCRIPT}
""",
    f"{_UNITS}/sysinit.target.d/50-embedded-ec2-storage.conf": "[Unit]\nWants=embedded-ec2-storage.service\n",
    **{
        f"{_UNITS}/{name}.service.d/50-embedded-ec2-storage.conf": f"[Service]\nExecStartPre=-+/{_SCRIPT} {name}\n"
        for name in ("docker", "containerd")
    },
}


def create(storage: Path, layers: Iterable[Path], root: ImageRoot, *, owner: int) -> None:
    """Fill the empty storage of a new host with the content that the image has. Raises ImageError and OSError.

    `layers` are those of the image, top layer first, with the owners that the host's files have on this machine.
    """
    storage.chmod(0o755)
    os.chown(storage, owner, owner)
    if owner and not _has_user_attributes(storage):
        storage.rmdir()
        return
    if saved := _saved_in(layers):
        _copy(saved, storage)
    root.make_folder(STORAGE)
    root.write(_SCRIPT, _HEAD + script(__file__, "container_storage.sh"), mode=0o755)
    for name, text in _FILES.items():
        root.write(name, text)


def save(storage: Path | str, layer: Path) -> None:
    """Add the storage of a host to the layer that was made of its disk. Raises ImageError and OSError."""
    root, saved = ImageRoot(layer), layer / STORAGE
    for name in (_SCRIPT, *_FILES):
        root.remove(name)
    if not is_plain_folder(layer, STORAGE):
        root.remove(STORAGE)
    _copy(storage, saved)
    # It replaces the storage of the layers below.
    os.setxattr(saved, _OPAQUE, b"y")


def restore(layers: Iterable[Path], folder: Path) -> None:
    """Copy the storage of an image into a folder, in place of any other. Raises ImageError and OSError."""
    if saved := _saved_in(layers):
        remove_path(folder / STORAGE)
        _copy(saved, folder / STORAGE)


def adopt(root: Path) -> None:
    """Move the container images of a root that was made elsewhere into its storage, wherever they are."""
    storage = root / STORAGE
    if not is_plain_folder(root, STORAGE):
        storage.unlink(missing_ok=True)
    for parent, directories, _ in os.walk(root):
        path = Path(parent)
        if path == storage:
            directories.clear()
        elif path != root and any(signs <= set(directories) for signs in _SIGNS):
            directories.clear()
            storage.mkdir(exist_ok=True)
            storage.chmod(0o755)
            moved = path.rename(tempfile.mkdtemp(prefix=f"{path.name}.", dir=storage))
            path.symlink_to(f"/{STORAGE}/{moved.name}")
    for parent, _, files in os.walk(storage):
        # In a user namespace, overlayfs reads the user's attributes instead of the trusted ones.
        with contextlib.suppress(OSError):
            os.setxattr(parent, "user.overlay.opaque", os.getxattr(parent, _OPAQUE))
        for file in (Path(parent, name) for name in files):
            status = file.lstat()
            # Docker leaves a node of its disk. A character device with the number 0 is a whiteout.
            if stat.S_ISBLK(status.st_mode) or (stat.S_ISCHR(status.st_mode) and status.st_rdev):
                file.unlink()


def _saved_in(layers: Iterable[Path]) -> Path | None:
    """Find the storage in a layer itself: an overlay of the layers hides the whiteouts of the containers' images."""
    return next((layer / STORAGE for layer in layers if is_plain_folder(layer, STORAGE)), None)


def _copy(source: Path | str, target: Path) -> None:
    run("cp", "--archive", "--no-target-directory", source, target, error=ImageError)


def _has_user_attributes(folder: Path) -> bool:
    """Whether a tmpfs stores the attributes that overlayfs needs in a user namespace; Linux 6.6 added them."""
    try:
        os.setxattr(folder, "user.probe", b"")
    except OSError:
        return False
    os.removexattr(folder, "user.probe")
    return True
