"""Container images made of Debian's static busybox, as the archives that `docker save` writes."""

import hashlib
import io
import json
import re
import tarfile
from collections.abc import Mapping, Sequence
from pathlib import Path

from nomad_testkit.downloads.architecture import machine_architecture
from nomad_testkit.programs import BUSYBOX_STATIC, find, run

IDLE = ("sh", "-c", "trap exit TERM INT; sleep 999999 & wait")
"""A command that does nothing until it is stopped, as that of a pause image."""


def busybox_archive(
    folder: Path, name: str, *, command: Sequence[str] = IDLE, files: Mapping[str, str | Path] | None = None
) -> Path:
    """Write an image with all of busybox's commands into `folder`, and return the archive.

    `name` has a tag, as in ``redis:7``. `files` maps paths in the image to their text, or to a file of this machine.
    """
    layer = _layer(files or {})
    config = json.dumps(
        {
            "architecture": machine_architecture(),
            "os": "linux",
            "config": {"Cmd": list(command), "Env": ["PATH=/bin"]},
            "history": [{"created_by": "a test"}],
            "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer).hexdigest()}"]},
        }
    ).encode()
    config_name = f"{hashlib.sha256(config).hexdigest()}.json"
    manifest = [{"Config": config_name, "RepoTags": [name], "Layers": ["layer.tar"]}]
    path = folder / f"{re.sub(r'[^a-zA-Z0-9.]', '-', name)}.tar"
    with tarfile.open(path, "w") as archive:
        _add(archive, "layer.tar", layer)
        _add(archive, config_name, config)
        _add(archive, "manifest.json", json.dumps(manifest).encode())
    return path


def _layer(files: Mapping[str, str | Path]) -> bytes:
    busybox = find(BUSYBOX_STATIC) and find("busybox")
    assert busybox, f"run `python -m nomad_testkit.setup --install {BUSYBOX_STATIC}`"
    content = io.BytesIO()
    with tarfile.open(fileobj=content, mode="w") as layer:
        for name, mode in {"bin": 0o755, "etc": 0o755, "tmp": 0o1777}.items():
            directory = tarfile.TarInfo(name)
            directory.type, directory.mode = tarfile.DIRTYPE, mode
            layer.addfile(directory)
        for command in sorted(set(run(busybox, "--list").split()) - {"busybox"}):
            link = tarfile.TarInfo(f"bin/{command}")
            link.type, link.linkname = tarfile.SYMTYPE, "busybox"
            layer.addfile(link)
        for name, source in {"bin/busybox": Path(busybox), **files}.items():
            _add(layer, name.lstrip("/"), source.read_bytes() if isinstance(source, Path) else source.encode())
    return content.getvalue()


def _add(archive: tarfile.TarFile, name: str, content: bytes) -> None:
    member = tarfile.TarInfo(name)
    member.size, member.mode = len(content), 0o755
    archive.addfile(member, io.BytesIO(content))
