"""Import images of every form, refuse bad ones, and leave nothing behind."""

import json
import os
import shutil
import signal
import stat
import struct
import subprocess
import sys
import tarfile
from collections.abc import Callable
from pathlib import Path

import pytest
from support.eventually import eventually
from support.labs.image_forms import as_disk, as_oci, as_tar

from nomad_testkit import programs
from nomad_testkit.amis.importing import import_image
from nomad_testkit.ec2.machines.container_storage import STORAGE
from nomad_testkit.errors import PreflightError, UsageError
from nomad_testkit.targets.embedded import imported
from nomad_testkit.targets.embedded.imported import ImportedImage, images_path, imported_images

FILES = ("usr/lib/systemd/systemd", "usr/sbin/sshd", "usr/bin/cloud-init")


@pytest.fixture(autouse=True)
def state(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("NOMAD_TESTKIT_STATE", str(tmp_path / "state"))
    monkeypatch.setenv("PATH", f"{tmp_path}/bin:{os.environ['PATH']}")
    return tmp_path / "state"


@pytest.fixture
def root(tmp_path: Path) -> Path:
    """A root folder with everything that an import checks or has to keep."""
    folder = tmp_path / "root"
    for name in FILES:
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy("/bin/true", folder / name)
    (folder / "etc").mkdir()
    (folder / "etc/absolute").symlink_to("/etc/shadow")
    (folder / "etc/file").write_text("text")
    os.chown(folder / "etc/file", 1234, 5678)
    (folder / "etc/file").chmod(0o4711)
    os.link(folder / "etc/file", folder / "etc/second")
    os.setxattr(
        folder / "usr/sbin/sshd", "security.capability", bytes.fromhex("0100000200040000000000000000000000000000")
    )
    # user::rw- user:1234:r-- group::r-- mask::r-- other::---
    entries = ((1, 6, 0xFFFFFFFF), (2, 4, 1234), (4, 4, 0xFFFFFFFF), (16, 4, 0xFFFFFFFF), (32, 0, 0xFFFFFFFF))
    (folder / "etc/listed").touch(0o640)
    listed = struct.pack("<I", 2) + b"".join(struct.pack("<HHI", *entry) for entry in entries)
    os.setxattr(folder / "etc/listed", "system.posix_acl_access", listed)
    return folder


UPPER = (".wh.gone", "hidden/.wh..wh..opq", "hidden/new", "link/through")
"""A layer that hides a file and a folder's content, and writes through a link."""


def with_hidden(root: Path) -> Path:
    (root / "hidden").mkdir()
    (root / "hidden/one").touch()
    (root / "gone").touch()
    (root / "link").symlink_to("/etc")
    return root


def without_loop_devices(disk: Path) -> Path:
    """Let mount(8) fail as it does on a machine whose kernel has no loop devices."""
    mount = disk.with_name("bin") / "mount"
    mount.parent.mkdir()
    mount.write_text(f'#!/bin/sh\ncase $* in *loop*) exit 32 ;; esac\nexec {shutil.which("mount")} "$@"\n')
    mount.chmod(0o755)
    return disk


def imports(source: Path, name: str = "mine") -> ImportedImage:
    return import_image(source, name=name, owner="123456789012", user="debian", progress=lambda line: None)


@pytest.mark.parametrize(
    "made",
    [
        lambda root, folder: root,
        lambda root, folder: as_tar(root, folder / "root.tar"),
        lambda root, folder: as_tar(root, folder / "root.tar.zst", "--zstd"),
        lambda root, folder: as_oci(with_hidden(root), folder / "oci", UPPER),
        lambda root, folder: as_tar(as_oci(with_hidden(root), folder / "oci", UPPER), folder / "oci.tar"),
        lambda root, folder: as_disk(root, folder / "disk.raw"),
        lambda root, folder: without_loop_devices(as_disk(root, folder / "disk.raw")),
    ],
    ids=["folder", "tar", "tar.zst", "oci", "oci archive", "disk", "disk without loop devices"],
)
def test_an_import_keeps_the_files_of_an_image(made: Callable[[Path, Path], Path], root: Path, tmp_path: Path) -> None:
    source = made(root, tmp_path)
    image = imports(source)
    assert imported_images() == [image]
    found = image.folder / "root"
    status = (found / "etc/file").stat()
    assert (status.st_uid, status.st_gid, status.st_mode & 0o7777, status.st_nlink) == (1234, 5678, 0o4711, 2)
    assert (found / "etc/second").samefile(found / "etc/file")
    assert (found / "etc/absolute").readlink() == Path("/etc/shadow")
    for name, attribute in (("usr/sbin/sshd", "security.capability"), ("etc/listed", "system.posix_acl_access")):
        assert os.getxattr(found / name, attribute) == os.getxattr(root / name, attribute)
    if (root / "gone").exists():
        assert not (found / "gone").exists()
        assert [one.name for one in (found / "hidden").iterdir()] == ["new"]
        # An absolute link is the image's own: nothing was written into this machine's /etc.
        assert (found / "etc/through").is_file()
        assert not Path("/etc/through").exists()


def damaged_tar(target: Path, name: str, kind: bytes = tarfile.REGTYPE, link: str = "") -> Path:
    with tarfile.open(target, "w") as archive:
        member = tarfile.TarInfo(name)
        member.type, member.linkname = kind, link
        archive.addfile(member)
    return target


def luks(target: Path) -> Path:
    target.write_bytes(b"LUKS\xba\xbe\0\1".ljust(2**20, b"\0"))
    return target


def qcow2(target: Path, *, backing: int = 0, encryption: int = 0, features: int = 0) -> Path:
    """Write the header of a disk. qemu-img would copy the machine's files that it names into the image."""
    header = struct.pack(">4sIQIIQIIQQIIQQ", b"QFI\xfb", 3, backing, 11, 16, 2**20, encryption, *[0] * 6, features)
    target.write_bytes(header.ljust(104, b"\0") + b"/etc/shadow")
    return target


def two_partitions(target: Path) -> Path:
    with target.open("wb") as disk:
        disk.truncate(64 * 2**20)
        for start in (1, 33):
            disk.seek(start * 2**20 + 1024 + 56)
            disk.write(b"\x53\xef")
    table = "label: gpt\nstart=2048, size=61440, type=L\nstart=67584, size=61440, type=L\n"
    subprocess.run(["sfdisk", "-q", target], input=table, text=True, check=True)
    return target


def other_architecture(root: Path) -> Path:
    program = root / FILES[0]
    program.write_bytes(program.read_bytes()[:18] + (8).to_bytes(2, "little") + b"\0" * 64)  # MIPS
    return root


def without(root: Path, name: str) -> Path:
    (root / name).unlink()
    return root


def changed_blob(layout: Path) -> Path:
    digest = json.loads((layout / "index.json").read_text())["manifests"][0]["digest"].partition(":")[2]
    (layout / "blobs/sha256" / digest).write_text("{}")
    return layout


@pytest.mark.parametrize(
    ("made", "error"),
    [
        (lambda root, folder: folder / "nothing", "there is no image at .*; expected a root folder, a tar"),
        (lambda root, folder: without(root, FILES[0]), "lacks systemd.*expected systemd at /usr/lib/systemd/systemd"),
        (lambda root, folder: without(root, FILES[1]), "lacks sshd"),
        (lambda root, folder: without(root, FILES[2]), "lacks cloud-init"),
        (lambda root, folder: other_architecture(root), "is an image for mips; expected one for this"),
        (lambda root, folder: damaged_tar(folder / "a.tar", "x", tarfile.LNKTYPE, "/etc/shadow"), "Hard-link target"),
        (lambda root, folder: damaged_tar(folder / "a.tar", "etc/sda", tarfile.BLKTYPE), "found the device node 'etc/"),
        (lambda root, folder: luks(folder / "disk"), "its file system is encrypted; expected a plain file system"),
        (lambda root, folder: qcow2(folder / "disk", encryption=1), "is encrypted; expected a plain disk"),
        (lambda root, folder: qcow2(folder / "disk", backing=104), "needs another file; expected a complete disk"),
        (lambda root, folder: qcow2(folder / "disk", features=4), "needs another file; expected a complete disk"),
        (lambda root, folder: two_partitions(folder / "disk"), r"has 2 partitions with .*partition 1 \(ext2\), part"),
        (lambda root, folder: changed_blob(as_oci(root, folder / "oci")), "is damaged: expected the blob sha256:"),
    ],
)
def test_bad_images_are_refused_and_leave_nothing(
    made: Callable[[Path, Path], Path], error: str, root: Path, tmp_path: Path
) -> None:
    source = made(root, tmp_path)
    with pytest.raises(UsageError, match=error):
        imports(source)
    assert list(images_path().iterdir()) == []


@pytest.mark.parametrize("name", ["/etc/planted", "a/../../../../../../etc/planted"])
def test_no_name_in_an_archive_leads_out_of_the_image(name: str, tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="lacks systemd"):
        imports(damaged_tar(tmp_path / "a.tar", name))
    assert not Path("/etc/planted").exists()


def test_image_on_which_docker_ran_keeps_its_container_images(root: Path) -> None:
    docker = root / "srv/docker"
    for name in ("image", "volumes", "overlay2/a/diff/replaced"):
        (docker / name).mkdir(parents=True)
    os.mknod(docker / "volumes/backingFsBlockDev", stat.S_IFBLK, os.makedev(0, 1))
    os.mknod(docker / "overlay2/a/diff/deleted", stat.S_IFCHR, 0)
    os.setxattr(docker / "overlay2/a/diff/replaced", "trusted.overlay.opaque", b"y")
    (layer,) = imports(root).local().layers
    moved = layer / (layer / "srv/docker").readlink().relative_to("/")
    assert moved.parent.name == STORAGE
    assert list((moved / "volumes").iterdir()) == []
    assert (moved / "overlay2/a/diff/deleted").is_char_device()
    assert os.getxattr(moved / "overlay2/a/diff/replaced", "user.overlay.opaque") == b"y"


def test_a_program_that_this_machine_lacks_is_named(
    root: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    disk, find = as_disk(root, tmp_path / "disk.raw"), programs.find
    monkeypatch.setattr(programs, "find", lambda name: None if name == "sfdisk" else find(name))
    with pytest.raises(PreflightError, match="apt-get install fdisk"):
        imports(disk)
    assert list(images_path().iterdir()) == []


def test_an_image_larger_than_the_free_space_is_refused(root: Path, state: Path) -> None:
    state.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=4m", "tmpfs", state], check=True)
    try:
        (root / "large").write_bytes(os.urandom(8 * 2**20))
        with pytest.raises(UsageError, match=r"MiB, but only 4 MiB are free in"):
            imports(root)
        with pytest.raises(UsageError, match=r"(?i)no space left|write error"):
            imports(as_tar(root, root.with_name("large.tar")))
        assert list(images_path().iterdir()) == []
    finally:
        subprocess.run(["umount", state], check=True)


def test_the_next_import_removes_what_a_killed_one_left(root: Path, tmp_path: Path) -> None:
    # Its unpacking never ends, so that it is always killed half-way.
    code = (
        "import time; from pathlib import Path; from nomad_testkit.ec2.machines import unpack_root\n"
        "from nomad_testkit.amis import importing\n"
        "def unpack(source, root): (root / 'half').touch(); print('half', flush=True); time.sleep(600)\n"
        "unpack_root.unpack = unpack\n"
        "importing.import_image(Path('/'), name='half', progress=lambda line: None)\n"
    )
    with subprocess.Popen([sys.executable, "-c", code], stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        assert process.stdout.readline() == "half\n"
        (half,) = images_path().iterdir()
        assert imported_images() == []
        imports(root, "meanwhile")
        assert (half / "root/half").exists()  # not while the other import is running
        process.send_signal(signal.SIGKILL)
    imports(root, "next")
    assert not half.exists()
    assert sorted(one.name for one in imported_images()) == ["meanwhile", "next"]


def test_only_the_reader_of_a_disk_sees_its_mount(root: Path, tmp_path: Path) -> None:
    disk = as_disk(root, tmp_path / "disk.raw")
    code = (
        "import sys; from pathlib import Path; from nomad_testkit.ec2.machines.disk_image import find_root, mounted\n"
        f"disk = Path({str(disk)!r})\n"
        f"with mounted(disk, find_root(disk, disk), disk, Path({str(tmp_path)!r}, 'mounted')) as found:\n"
        "    print((found / 'etc/file').read_text(), flush=True); sys.stdin.read()\n"
    )

    def loops() -> str:
        return subprocess.run(["losetup", "-j", disk], capture_output=True, text=True, check=True).stdout

    with subprocess.Popen(
        [sys.executable, "-c", code], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as process:
        assert process.stdout is not None
        assert process.stdout.readline() == "text\n"
        assert loops() != ""
        assert str(tmp_path) not in Path("/proc/self/mountinfo").read_text()
        process.kill()
    eventually("the end of the loop device", loops, "".__eq__)


def test_an_owner_can_use_a_name_only_once(root: Path) -> None:
    first = imports(root)
    with pytest.raises(UsageError, match=f"--name: 'mine' is {first.ami_id} already"):
        imports(root)
    imported.delete_image(first)
    assert imported_images() == []
    with pytest.raises(UsageError, match="--owner: expected the 12 digits of an AWS account, found 'me'"):
        import_image(root, name="mine", owner="me", progress=lambda line: None)
