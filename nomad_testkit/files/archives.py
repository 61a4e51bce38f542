"""Tar archives in memory."""

import io
import tarfile
from collections.abc import Mapping


def archive(files: Mapping[str, str | bytes], mode: int = 0o600) -> bytes:
    """Pack files into a tar archive, by default each readable by its owner alone."""
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as tar:
        for name, content in files.items():
            data = content.encode() if isinstance(content, str) else content
            entry = tarfile.TarInfo(name)
            entry.size, entry.mode = len(data), mode
            tar.addfile(entry, io.BytesIO(data))
    return packed.getvalue()
