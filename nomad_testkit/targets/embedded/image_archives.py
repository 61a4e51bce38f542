"""The container images in an archive of `docker save`, in an OCI archive, or in an OCI directory."""

import json
import shutil
import tarfile
import tempfile
import zlib
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Any, cast

from nomad_testkit.ec2.registry.skopeo import STDIN
from nomad_testkit.errors import UsageError

_DOCKER, _OCI = "manifest.json", "index.json"
_OCI_NAME, _CONTAINERD_NAME = "org.opencontainers.image.ref.name", "io.containerd.image.name"
_EXPECTED = "expected an archive of `docker save` or `podman save`, or an OCI archive or directory"


@dataclass(frozen=True, slots=True)
class ArchivedImage:
    """One image of an archive."""

    source: str
    """Where skopeo finds it, with an archive on its standard input."""
    names: tuple[str, ...]


def archived_images(path: Path) -> list[ArchivedImage]:
    """List the images at a path; there is at least one. Raises UsageError."""
    try:
        if path.is_dir():
            images = _oci_images(f"oci:{path.absolute()}", json.loads((path / _OCI).read_bytes()))
        else:
            lists = _lists(path)
            # Since Docker 25, an archive has both.
            images = (
                _docker_images(lists[_DOCKER]) if _DOCKER in lists else _oci_images(f"oci-archive:{STDIN}", lists[_OCI])
            )
    except OSError as error:
        raise UsageError(f"{error.filename or path}: {error.strerror or error}; {_EXPECTED}") from error
    except (tarfile.TarError, EOFError, zlib.error) as error:
        raise UsageError(f"{path} is not a complete tar file, plain or with gzip, bzip2 or xz; {_EXPECTED}") from error
    except (ValueError, LookupError, TypeError, AttributeError) as error:
        raise UsageError(f"{path} has no valid {_DOCKER} or {_OCI}; {_EXPECTED}") from error
    if not images:
        raise UsageError(f"{path} has no image; {_EXPECTED}")
    return images


@contextmanager
def opened(path: Path, images: list[ArchivedImage]) -> Iterator[IO[bytes] | None]:
    """Yield the file that skopeo reads for the images at a path; None for a directory."""
    if path.is_dir():
        yield None
        return
    with path.open("rb") as file, tarfile.open(fileobj=file) as archive:
        # skopeo 1.9 misreads a compressed archive of Docker.
        if archive.fileobj is file or not images[0].source.startswith("docker-archive:"):
            yield file
            return
        content = cast("IO[bytes]", archive.fileobj)
        content.seek(0)
        with tempfile.TemporaryFile() as plain:
            shutil.copyfileobj(content, plain)
            plain.flush()
            yield plain


def _lists(path: Path) -> dict[str, Any]:
    lists = {}
    with tarfile.open(path) as archive:
        for member in archive:
            name = member.name.removeprefix("./")
            if name in (_DOCKER, _OCI) and (file := archive.extractfile(member)):
                lists[name] = json.load(file)
    return lists


def _docker_images(manifest: Any) -> list[ArchivedImage]:
    return [
        ArchivedImage(f"docker-archive:{STDIN}:@{number}", tuple(map(str, image.get("RepoTags") or ())))
        for number, image in enumerate(manifest)
    ]


def _oci_images(place: str, index: Any) -> list[ArchivedImage]:
    images = []
    for manifest in index["manifests"]:
        annotations = manifest.get("annotations") or {}
        label = annotations.get(_OCI_NAME, "")
        # Some tools store the whole name in the label, and others only the tag.
        name = annotations.get(_CONTAINERD_NAME) or (label if ":" in label or "/" in label else "")
        images.append(ArchivedImage(f"{place}:{label}" if label else place, (str(name),) if name else ()))
    return images
