"""Small root directories that stand for stored AMIs."""

import hashlib
import os
import stat
from collections.abc import Mapping
from pathlib import Path

from nomad_testkit.amis.mix.changes import STORAGE
from nomad_testkit.amis.mix.tree import Entry, Tree, parents
from nomad_testkit.targets.embedded import imported

Files = Mapping[str, str | tuple[str, int]]
"""Text by path, maybe with a mode. A path that ends with a slash is a directory; ``-> TARGET`` is a link."""


def write_tree(root: Path, files: Files) -> Path:
    root.mkdir(parents=True)
    for path, given in files.items():
        text, mode = (given, 0o755 if path.endswith("/") else 0o644) if isinstance(given, str) else given
        place = root / path.lstrip("/")
        place.parent.mkdir(parents=True, exist_ok=True)
        if text.startswith("-> "):
            place.symlink_to(text[3:])
            continue
        if path.endswith("/"):
            place.mkdir(exist_ok=True)
        else:
            place.write_text(text)
        place.chmod(mode)
        os.utime(place, (0, 0))
    for folder in (root, *(path for path in root.rglob("*") if path.is_dir() and not path.is_symlink())):
        if f"/{folder.relative_to(root)}/" not in files:
            folder.chmod(0o755)
    return root


def store_ami(files: Files) -> str:
    """Store an AMI with these files, and return its id."""
    image = imported.ImportedImage(imported.new_ami_id(), "nomad", run_id="nt-1")
    with imported.new_folder() as folder:
        write_tree(folder / imported.ROOT, files)
        imported.store(image, folder, print)
    return image.ami_id


def debs(**packages: tuple[str, Mapping[str, str]]) -> dict[str, str]:
    """Return the files and the database of packages, each with its version and files; those in /etc are conffiles."""
    files: dict[str, str] = {}
    status = ""
    for name, (version, own) in sorted({"dpkg": ("1", {}), **packages}.items()):
        status += (
            f"Package: {name}\nStatus: install ok installed\nArchitecture: amd64\nVersion: {version}\nConffiles:\n"
        )
        for path in (path for path in own if path.startswith("/etc/")):
            status += f" {path} {hashlib.md5(own[path].encode(), usedforsecurity=False).hexdigest()}\n"
        status += "\n"
        listed = sorted({*own, *(parent for path in own for parent in parents(path))})
        files |= {**own, f"/var/lib/dpkg/info/{name}:amd64.list": "\n".join(listed)}
    return {**files, "/var/lib/dpkg/status": status}


def seen(*layers: Path) -> dict[str, tuple[Entry, bytes | None]]:
    """Return the files that a host sees of some layers, the top one first."""
    files: dict[str, tuple[Entry, bytes | None]] = {}
    for tree in map(Tree, reversed(layers)):
        for path, entry in tree.entries.items():
            if not entry.is_directory or path == STORAGE:
                files = {other: files[other] for other in files if other != path and path not in parents(other)}
            if not stat.S_ISCHR(entry.mode):
                files[path] = (entry, tree.content(path))
    return files
