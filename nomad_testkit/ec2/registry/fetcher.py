"""Bring an image into a cloud's directory: from this machine's Docker or Podman, an archive, or its registry."""

import io
import shutil
import tempfile
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import IO
lazy from compression import zstd

from nomad_testkit import programs
from nomad_testkit.ec2.registry.blobs import Blobs
from nomad_testkit.ec2.registry.manifests import Manifest
from nomad_testkit.ec2.registry.problems import FetchError, Problem, ProblemKind
from nomad_testkit.ec2.registry.reference import Reference
from nomad_testkit.ec2.registry.registries import PUBLIC_ECR, is_in_aws
from nomad_testkit.ec2.registry.skopeo import STDIN, Implicit, Login, Skopeo
from nomad_testkit.errors import ImageError, errors_as
from nomad_testkit.redaction import redact

_ENGINES = ("docker", "podman")
_SAVE_SECONDS = 900.0
_PATHS = ("REGISTRY_AUTH_FILE", "DOCKER_CONFIG", "SSL_CERT_FILE", "CONTAINERS_REGISTRIES_CONF")


@dataclass(frozen=True, slots=True)
class StoredImage:
    """An image in a cloud's directory."""

    digest: str
    """Of the manifest or index that its name stands for."""
    manifests: Mapping[str, Manifest]
    """That one, and the manifest of this machine's platform; by their digests."""
    blobs: tuple[str, ...]
    """The digests of its configuration and layers."""

    @classmethod
    def read(cls, blobs: Blobs, digest: str) -> StoredImage:
        """Return the image with a digest. Raises ImageError and OSError."""
        top = own = Manifest.parse(blobs.path(digest).read_bytes())
        if top.is_index:
            own = Manifest.parse(blobs.path(top.for_this_machine()).read_bytes())
        return cls(digest, {top.digest: top, own.digest: own}, tuple(own.parts))


class Fetcher:
    """Fills a directory of blobs. Its programs run behind `launcher`. Its methods raise OSError too."""

    def __init__(self, blobs: Blobs, launcher: Sequence[str], environment: Mapping[str, str]) -> None:
        self.blobs = blobs
        # A credential helper must not call AWS, and skopeo runs in another directory.
        environment = {
            name: str(Path(value).absolute()) if name in _PATHS and value else value
            for name, value in environment.items()
            if not name.startswith("AWS_")
        }
        self._launcher, self._environment = launcher, environment
        self._skopeo = Skopeo(str(blobs.folder), str(blobs.folder), launcher, environment)

    def engines(self, image: Reference) -> list[str]:
        """List the engines that may have an image. None saves it with the digest that it was pulled by."""
        installed = [engine for engine in _ENGINES if shutil.which(engine, path=self._environment.get("PATH"))]
        return [] if image.is_pinned else installed

    def from_engine(self, engine: str, image: Reference) -> StoredImage:
        """Copy an image of this machine's Docker or Podman. Raises ImageError."""
        with tempfile.TemporaryFile(dir=self.blobs.folder) as file:
            saved = programs.complete(
                *(*self._launcher, engine, "save", str(image)),
                error=ImageError,
                stdout=file,
                seconds=_SAVE_SECONDS,
                env=self._environment,
            )
            if saved.returncode:
                raise ImageError(redact(" ".join(saved.stderr.split())))
            return self.from_archive(f"docker-archive:{STDIN}", image, file)

    def from_archive(self, source: str, image: Reference, file: IO[bytes] | None) -> StoredImage:
        """Copy an image that hosts are to find as `image`. Raises ImageError."""
        digest = self._skopeo.copy(source, *(["--all"] if image.is_pinned else []), file=file)
        if image.is_pinned and digest != image.version:
            raise ImageError(f"found the digest {digest}, expected {image.version}")
        return self._usable(image, StoredImage.read(self.blobs, digest))

    def from_registry(self, image: Reference, login: Login) -> StoredImage:
        """Download what the cache lacks of an image for this machine's platform. Raises FetchError.

        The registry is always asked, so the cache hides neither a tag that has moved nor a login that is revoked.
        """
        if is_in_aws(image.host):
            raise FetchError(Problem(image, ProblemKind.IN_AWS, "the embedded target sends no request to AWS"))
        if image.host == PUBLIC_ECR:  # a credential helper would call AWS
            login = Implicit.NONE
        try:
            return self._usable(image, self._download(image, login))
        except FetchError as error:
            problem = replace(error.problem, image=image)
            if problem.kind is ProblemKind.MISSING and error.problem.image != image:  # the tag itself exists
                problem = replace(problem, kind=ProblemKind.FAILING)
            raise FetchError(problem) from error
        except ImageError as error:
            raise FetchError(Problem(image, ProblemKind.UNUSABLE, str(error))) from error

    def _download(self, image: Reference, login: Login) -> StoredImage:
        top = own = self._requested(image, login)
        if top.is_legacy:  # skopeo converts it, for which it has to read each layer
            return StoredImage.read(self.blobs, self._skopeo.download(image, login))
        if top.is_index:
            digest = top.for_this_machine()
            if self.blobs.restore(digest):
                own = Manifest.parse(self.blobs.path(digest).read_bytes())
            else:
                own = self._requested(replace(image, version=digest), login)
            if own.is_index or own.is_legacy:
                raise ImageError("its index lists something other than images")
        missing = [digest for digest in own.parts if not self.blobs.restore(digest)]
        try:
            if missing:
                self._skopeo.download(replace(image, version=own.digest), login, "--preserve-digests")
        finally:  # the layers that have arrived
            self.blobs.keep([*own.parts, own.digest])
        return StoredImage.read(self.blobs, top.digest)

    def _requested(self, image: Reference, login: Login) -> Manifest:
        manifest = Manifest.parse(self._skopeo.manifest(image, login))
        if image.is_pinned and manifest.digest != image.version:
            raise ImageError(f"its registry sent a manifest with the digest {manifest.digest}")
        self.blobs.add(io.BytesIO(manifest.content))
        return manifest

    def _usable(self, image: Reference, stored: StoredImage) -> StoredImage:
        """Decompress layers in zstd, which Docker before 23 cannot unpack, unless the name fixes the digest."""
        *_, own = stored.manifests.values()
        if image.is_pinned or not own.zstd_layers:
            return stored
        plain = {}
        for layer in own.zstd_layers:
            with (
                errors_as(ImageError, f"its layer {layer} is damaged", zstd.ZstdError, EOFError),
                zstd.open(self.blobs.path(layer)) as content,
            ):
                digest = self.blobs.add(content)
            plain[layer] = digest, self.blobs.path(digest).stat().st_size
        return StoredImage.read(self.blobs, self.blobs.add(io.BytesIO(own.with_plain_layers(plain).content)))
