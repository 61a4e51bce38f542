"""Unpack an image that was made elsewhere as the root folder of a host: from a folder, a tar, an OCI image or a disk.

Images are not trusted. Archives are unpacked with their target as the root folder (bsdtar's --chroot), so no link or
path in them leads out of it. Owners, modes, file capabilities, access control lists and hard links are kept.
"""

import hashlib
import json
import shutil
import stat
import struct
from pathlib import Path, PurePosixPath
from typing import Any

from nomad_testkit.downloads.architecture import ON_EC2, elf_architecture, machine_architecture
from nomad_testkit.ec2.machines import container_storage
from nomad_testkit.ec2.machines.disk.importing import keep_disk, keep_expected
from nomad_testkit.ec2.machines.disk_image import find_boot, find_root, mounted
from nomad_testkit.ec2.machines.image_root import ImageRoot, is_plain_folder, remove_path
from nomad_testkit.errors import PreflightError, UsageError, errors_as, os_errors_as
from nomad_testkit.programs import complete, missing, run

_QCOW2, _EXTERNAL_DATA = b"QFI\xfb", 4
_OCI_LAYOUT = "oci-layout"
_INDEX, _WHITEOUT, _OPAQUE = "index.json", ".wh.", ".wh..wh..opq"
_KINDS = "a root folder, a tar, an OCI layout or archive, or a raw or qcow2 disk"
_INITS = ("usr/lib/systemd/systemd", "lib/systemd/systemd")
_NEEDED = {
    "systemd": _INITS,
    "sshd": ("usr/sbin/sshd", "usr/bin/sshd"),
    "cloud-init": ("usr/bin/cloud-init", "usr/local/bin/cloud-init"),
}
_MOUNT_POINTS = ("dev", "proc", "run", "sys", "tmp")
"""Folders that an archive may lack: a running system mounts other file systems there."""


def unpack_root(source: Path, folder: Path) -> str:
    """Unpack a source into a new folder, and return its architecture as EC2 names it.

    Raises UsageError if the source cannot be a host, PreflightError if this machine lacks a program, and OSError. After
    an error the caller removes `folder`.
    """
    folder.mkdir(mode=0o755)
    folder.chmod(0o755)  # regardless of the umask
    unpack(source, folder)
    for point in _MOUNT_POINTS:
        if not folder.joinpath(point).is_symlink():
            folder.joinpath(point).mkdir(exist_ok=True)
    architecture = check_root(folder, source)
    keep_expected(folder)
    return ON_EC2[architecture]


def check_root(folder: Path, source: Path) -> str:
    """Return the architecture of an unpacked root. Raise UsageError with everything that it lacks as a host."""
    root = ImageRoot(folder)
    lacking = [what for what, names in _NEEDED.items() if not any(root.is_file(name) for name in names)]
    if lacking:
        places = "; ".join(f"{what} at /{' or /'.join(_NEEDED[what])}" for what in lacking)
        raise UsageError(f"{source} lacks {', '.join(lacking)}, which a host on EC2 needs: expected {places}")
    header = next(start for name in _INITS if (start := root.start(name, 20)) is not None)
    if (found := elf_architecture(header)) != machine_architecture():
        raise UsageError(f"{source} is an image for {found}; expected one for this machine, {machine_architecture()}")
    return found


def unpack(source: Path, folder: Path) -> None:
    """Unpack a source into an empty folder, with temporary files beside it."""
    if not source.exists():
        raise UsageError(f"there is no image at {source}; expected {_KINDS}")
    work = folder.parent / "work"
    work.mkdir()
    try:
        if source.is_file():
            _unpack_file(source, folder, work)
        elif not source.is_dir():
            raise UsageError(f"{source} is neither a file nor a folder; expected {_KINDS}")
        elif (source / _OCI_LAYOUT).is_file():
            _unpack_oci(source, source, folder)
        else:
            _copy(source, folder)
    finally:
        shutil.rmtree(work)
    container_storage.adopt(folder)
    _remove_devices(source, folder)


def _unpack_file(source: Path, folder: Path, work: Path) -> None:
    """Unpack a qcow2 disk, a raw disk, an OCI archive or a tar."""
    with source.open("rb") as file:
        start = file.read(4)
    if start == _QCOW2:
        _convert(source, work / "disk")
        _copy_disk(work / "disk", source, folder, work)
    elif not _has(source, "*"):  # no archive, so a raw disk
        _copy_disk(source, source, folder, work)
    elif _has(source, _OCI_LAYOUT):
        layout = work / "layout"
        layout.mkdir()
        _extract(source, layout)
        _unpack_oci(source, layout, folder)
    else:
        _extract(source, folder)
        if (disk := _only_disk(folder)) is not None:
            _copy_disk(disk.rename(work / "disk"), source, folder, work)


def _only_disk(folder: Path) -> Path | None:
    """Return the disk of an unpacked archive that has nothing else, as those of Debian's cloud images."""
    disk = folder / "disk.raw"
    return disk if list(folder.iterdir()) == [disk] and stat.S_ISREG(disk.lstat().st_mode) else None


def _copy_disk(disk: Path, source: Path, folder: Path, work: Path) -> None:
    need("sfdisk")
    root, boot = find_root(disk, source), None
    with mounted(disk, root, source, work / "mounted") as files:
        _copy(files, folder)
    point = folder / "boot"
    # Only into an empty folder, in which no link can lead out of the root.
    if is_plain_folder(folder, "boot") and not any(point.iterdir()):
        boot = find_boot(disk)
    if boot:
        with mounted(disk, boot, source, work / "boot") as files:
            _copy(files, point)
    keep_disk(disk, folder, root_offset=root.offset, has_boot=boot is not None)


def need(program: str) -> str:
    """Return the name of a program. Raises PreflightError if this machine lacks it."""
    if lacking := missing(program):
        raise PreflightError(lacking)
    return program


def _has(archive: Path, pattern: str) -> bool:
    # bsdtar takes a disk that begins with zeros for an empty archive, and lists nothing.
    done = complete(need("bsdtar"), "--list", "--fast-read", "--file", archive, pattern)
    return done.returncode == 0 and done.stdout != ""


def _extract(archive: Path, folder: Path, *options: str) -> None:
    # With --chroot no name leaves the folder, and an absolute link leads to the same file as on the host.
    # -p also keeps access control lists and extended attributes.
    flags = ("--same-owner", "--numeric-owner", *options, "--chroot", "-C", str(folder))
    run(need("bsdtar"), "-xpPf", archive.absolute(), *flags, error=UsageError)


def _copy(source: Path, folder: Path) -> None:
    size = int(run("du", "--summarize", "--one-file-system", "--block-size=1", source, error=UsageError).split()[0])
    free = shutil.disk_usage(folder).free
    if size > free:
        raise UsageError(
            f"{source} takes {size / 2**20:.0f} MiB, but only {free / 2**20:.0f} MiB are free in {folder.parent}"
        )
    # Other file systems in a root folder, such as /proc, do not belong to the image.
    run("cp", "--archive", "--one-file-system", f"{source}/.", folder, error=UsageError)


def _remove_devices(source: Path, folder: Path) -> None:
    """Remove device nodes, which a host gets when it boots. Raises UsageError if one is not in /dev."""
    for path in folder.rglob("*"):
        mode = path.lstat().st_mode
        if stat.S_ISBLK(mode) or stat.S_ISCHR(mode):
            name = path.relative_to(folder)
            if name.parts[0] == container_storage.STORAGE:  # only whiteouts are left there
                continue
            if name.parts[0] != "dev":
                raise UsageError(f"{source}: found the device node {str(name)!r}; expected none outside dev/")
            path.unlink()


def _convert(source: Path, disk: Path) -> None:
    """Convert a qcow2 disk to a raw one. Raises UsageError.

    A qcow2 disk can name any file of this machine as its backing or data file, and qemu-img would copy it into the
    image. So the header is checked first (https://www.qemu.org/docs/master/interop/qcow2.html).
    """
    with source.open("rb") as file:
        header = file.read(80).ljust(80, b"\0")
    version, backing, encryption, features = (
        struct.unpack_from(form, header, offset)[0] for form, offset in ((">I", 4), (">Q", 8), (">I", 32), (">Q", 72))
    )
    if encryption:
        raise UsageError(f"{source} is encrypted; expected a plain disk")
    if backing or (version > 2 and features & _EXTERNAL_DATA):
        raise UsageError(
            f"{source} needs another file; expected a complete disk (`qemu-img convert -O qcow2` makes one)"
        )
    run(need("qemu-img"), "convert", "-f", "qcow2", "-O", "raw", source, disk, error=UsageError)


# -- OCI (https://github.com/opencontainers/image-spec)


def _unpack_oci(source: Path, layout: Path, folder: Path) -> None:
    manifest = _manifest(source, layout, _json(source, layout / _INDEX))
    for layer in manifest["layers"]:
        blob = _blob(source, layout, layer["digest"])
        for name in map(PurePosixPath, run(need("bsdtar"), "-tf", blob, error=UsageError).splitlines()):
            if name.name.startswith(_WHITEOUT):
                _remove_in(folder, name)
        _extract(blob, folder, f"--exclude={_WHITEOUT}*")


def _manifest(source: Path, layout: Path, index: dict[str, Any]) -> dict[str, Any]:
    """Find the manifest for this machine's architecture. Raises UsageError."""
    manifests = index.get("manifests", ())
    named = [manifest.get("platform", {}).get("architecture") for manifest in manifests]
    wanted = machine_architecture()
    fits = [manifest for manifest, architecture in zip(manifests, named, strict=True) if architecture in (None, wanted)]
    if len(fits) != 1:
        raise UsageError(f"{source} has {len(fits)} images for {wanted} (found {named}); expected one")
    blob = _json(source, _blob(source, layout, fits[0]["digest"]))
    return _manifest(source, layout, blob) if "manifests" in blob else blob


def _blob(source: Path, layout: Path, digest: str) -> Path:
    algorithm, _, value = digest.partition(":")
    if algorithm != "sha256" or not value.isalnum():
        raise UsageError(f"{source}: found the digest {digest!r}; expected one by sha256")
    path = layout / "blobs" / algorithm / value
    with os_errors_as(UsageError, f"{source} lacks the blob {digest}"), path.open("rb") as file:
        found = hashlib.file_digest(file, "sha256").hexdigest()
    if found != value:
        raise UsageError(f"{source} is damaged: expected the blob {digest}, found sha256:{found}")
    return path


def _json(source: Path, path: Path) -> dict[str, Any]:
    with errors_as(UsageError, f"{source} is no OCI image: {path.name} cannot be read", OSError, ValueError):
        content = json.loads(path.read_text())
    if not isinstance(content, dict):
        raise UsageError(f"{source} is no OCI image: {path.name} holds no object")
    return content


def _remove_in(folder: Path, whiteout: PurePosixPath) -> None:
    """Remove the files of lower layers that a whiteout hides."""
    parent = folder.joinpath(whiteout.parent)
    # The parent may be a link that leads out of the root. The layer then hides the file under its real name too.
    if not parent.is_dir() or not parent.resolve().is_relative_to(folder.resolve()):
        return
    for path in list(parent.iterdir()):  # by its entries, since a whiteout may also spell ".."
        if whiteout.name in (_OPAQUE, _WHITEOUT + path.name):
            remove_path(path)
