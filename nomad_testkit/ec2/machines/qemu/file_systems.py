"""Write directories into disk files as file systems, without mounting those."""

import os
import stat
from collections.abc import Iterator
from pathlib import Path

from nomad_testkit.errors import MachineError
from nomad_testkit.programs import run

# Named, because this machine's defaults may be newer than an AMI's GRUB or e2fsck.
_FEATURES = (
    "none,has_journal,ext_attr,resize_inode,dir_index,filetype,extent,64bit,flex_bg,sparse_super,large_file,huge_file,"
    "dir_nlink,extra_isize,metadata_csum"
)
_BLOCK = 4096
_SWAP_SIGNATURE = b"SWAPSPACE2"
_LEAST_SWAP_BYTES = 1 << 20


def bytes_of(folder: Path) -> int:
    """Return the space that the files in a directory take. Raises MachineError."""
    return int(run("du", "--summarize", "--block-size=1", folder, error=MachineError).split()[0])


def write_ext4(folder: Path, disk: Path, *, offset: int, size: int, uuid: str = "", label: str = "") -> None:
    """Write a directory to a range of a disk, in bytes. Raises MachineError."""
    ids = [*(["-U", uuid] if uuid else []), *(["-L", label] if label else [])]
    geometry = ("-b", str(_BLOCK), "-I", "256", "-O", _FEATURES, "-E", f"offset={offset}")
    run("mkfs.ext4", "-q", "-F", *geometry, *ids, "-d", folder, disk, str(size // _BLOCK), error=MachineError)
    # mke2fs makes holes of all zeros, and the kernel refuses a swap file with holes.
    fill = [f'fallocate "{name}" 0 {blocks - 1}' for name, blocks in _allocated_swap_files(folder)]
    if fill:
        run("debugfs", "-w", "-f", "-", f"{disk}?offset={offset}", stdin="\n".join(fill), error=MachineError)


def _allocated_swap_files(folder: Path) -> Iterator[tuple[str, int]]:
    """Yield the path and the number of blocks of each swap file that has no holes."""
    for parent, _, names in os.walk(folder):
        for name in names:
            path = Path(parent, name)
            facts = path.lstat()
            is_allocated = facts.st_blocks * 512 >= facts.st_size >= _LEAST_SWAP_BYTES
            if not (stat.S_ISREG(facts.st_mode) and is_allocated):
                continue
            with path.open("rb") as file:
                is_swap = file.read(_BLOCK).endswith(_SWAP_SIGNATURE)
            inside = f"/{path.relative_to(folder)}"
            if is_swap and inside.isprintable() and '"' not in inside:  # it becomes a command of debugfs
                yield inside, facts.st_size // _BLOCK


def write_fat(folder: Path, disk: Path, *, offset: int, size: int, uuid: str = "", label: str = "") -> None:
    """Write the regular files of a directory to a range of a disk, in bytes. Raises MachineError."""
    image = f"{disk}@@{offset}"
    ids = [*(["-N", uuid.replace("-", "")] if uuid else []), *(["-v", label] if label else [])]
    run("mformat", "-i", image, "-T", str(size // 512), "-h", "64", "-s", "32", *ids, "::", error=MachineError)
    for path in folder.rglob("*"):
        if path.is_symlink() or not (path.is_file() or path.is_dir()):  # mcopy would follow a link out of the image
            path.unlink()
    if entries := sorted(folder.iterdir()):
        run("mcopy", "-s", "-D", "o", "-i", image, *entries, "::", error=MachineError)
