"""Load container images into an embedded EC2, whose hosts then pull them under their usual names."""

import json
import os
import re
import tempfile
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from nomad_testkit import programs, setup
from nomad_testkit.ec2.registry.reference import Reference
from nomad_testkit.ec2.registry.skopeo import STDIN, Skopeo
from nomad_testkit.ec2.registry.store import LOADED, PORT, PROGRAMS
from nomad_testkit.ec2.vpc.names import is_api_name
from nomad_testkit.ec2.vpc.network import API_ADDRESS
from nomad_testkit.errors import ImageError, Lacking, TestkitError, UsageError, errors_as
from nomad_testkit.redaction import redact
from nomad_testkit.targets.embedded.image_archives import archived_images, opened
from nomad_testkit.targets.embedded.target import EmbeddedTarget
lazy from nomad_testkit.events import Progress
lazy from nomad_testkit.targets.source import Source

_ENGINES = ("docker", "podman")
_DRIVERS = ("docker", "podman", "containerd-driver")
_PATH = re.compile(r"[./].*|[^:]*\.(tar|tgz|tar\.\w+)")
"""What is meant as a file even if there is none."""
_NOT_RESOLVED = re.compile(r"[^.]*|[0-9.]+|.*\.(localhost|local|consul)")
"""Host names that a host does not look up at the cloud's resolver."""


class Registry:
    """The container registry of an embedded EC2; the fixture `nomad_registry` is one of these.

    Raises Lacking for another target.

    >>> nomad_registry.load("redis:7")  # doctest: +SKIP
    ['redis:7']
    """

    def __init__(self, target: Source, progress: Progress = lambda line: None) -> None:
        if not isinstance(target, EmbeddedTarget):
            raise Lacking(
                f"only the embedded target has a container registry, and this cluster is {target.name}; "
                "push the image to a registry that its hosts reach"
            )
        self._ec2, self._progress = target.ec2, progress
        self._skopeo = Skopeo(f"{self._ec2.public_address(API_ADDRESS)}:{PORT}", str(self._ec2.state_dir))

    def images(self) -> list[str]:
        """List the names of the loaded images."""
        return sorted(self._ec2.registry("container_images")["names"])

    def load(self, source: str | os.PathLike[str], *, name: str | None = None) -> list[str]:
        """Load an image by its name, or all images of an archive; return the names under which hosts find them.

        A name is looked for in this machine's Docker, in its Podman, and then in the image's own registry. An archive
        is one of `docker save` or an OCI archive or directory. With `name`, hosts find the image under that name
        instead. Raises UsageError for a wrong name or archive, ImageError if no source has the image, and Ec2Error.
        """
        renamed = None if name is None else _reachable(Reference.parse(name))
        if not isinstance(source, str) or _PATH.fullmatch(source) or _is_archive(source):
            return self._load_archive(Path(source), renamed)
        image = Reference.parse(source)
        return [self._load_named(image, renamed or _reachable(image))]

    def _load_archive(self, path: Path, renamed: Reference | None) -> list[str]:
        images = archived_images(path)
        if renamed and len(images) > 1:
            raise UsageError(f"{path} has {len(images)} images, expected one to load as {renamed}")
        if not (renamed or all(image.names for image in images)):
            raise UsageError(
                f"{path} has an image without a name; save it by its name, or give it one with --as or name="
            )
        # Podman puts `localhost/` before the names of the images that it builds.
        copies = {
            renamed or _reachable(Reference.parse(name.removeprefix("localhost/"))): image.source
            for image in images
            for name in image.names or ("",)
        }
        self._start()
        with opened(path, images) as file:
            for image, source in copies.items():
                self._progress(f"loading {image} from {path}")
                with errors_as(ImageError, f"{path}: {image} could not be loaded", ImageError):
                    self._skopeo.copy(source, image, LOADED, file=file)
                self._publish(image)
        return list(map(str, copies))

    def _load_named(self, image: Reference, stored: Reference, *, pull: bool = True) -> str:
        self._start()
        reasons = []
        # An engine does not save an image with the digest that it was pulled by.
        sources = [*(() if image.is_pinned else filter(programs.find, _ENGINES)), *([image.registry] if pull else ())]
        for source in sources:
            try:
                if source in _ENGINES:
                    self._from_engine(source, image, stored)
                else:
                    self._from_registry(image, stored)
            except ImageError as error:
                reasons.append(f"\n  {source}: {error}")
            else:
                self._publish(stored)
                return str(stored)
        raise ImageError(
            f"found no image {image}; pull or build it on this machine, or load an archive of `docker save` with "
            f"`nomad-testkit image load FILE`{''.join(reasons)}"
        )

    def _from_engine(self, engine: str, image: Reference, stored: Reference) -> None:
        with tempfile.TemporaryFile() as file:  # it has no name, so nothing stays if this process is killed
            saved = programs.complete(
                programs.find(engine) or engine, "save", str(image), error=ImageError, stdout=file
            )
            if saved.returncode:
                raise ImageError(redact(" ".join(saved.stderr.split())))
            self._progress(f"loading {image} from this machine's {engine.title()}")
            self._skopeo.copy(f"docker-archive:{STDIN}", stored, LOADED, file=file)

    def _from_registry(self, image: Reference, stored: Reference) -> None:
        if is_api_name(image.host):
            raise ImageError("the embedded target sends no request to AWS")
        self._progress(f"pulling {image} from {image.registry}")
        self._skopeo.copy(f"docker://{image.full}", stored, LOADED)

    def _start(self) -> None:
        setup.install_programs(*PROGRAMS)
        self._ec2.registry("start_registry")

    def _publish(self, image: Reference) -> None:
        self._ec2.registry("publish_image", name=image.full)

    def is_unknown(self, image: Reference) -> bool:
        """Return whether an image is not loaded, and its own registry responds that it does not have it."""
        with suppress(TestkitError):  # then nothing is known
            return not (is_api_name(image.host) or str(image) in self.images()) and self._skopeo.is_unknown(image)
        return False

    def load_missing(self, images: list[Reference]) -> None:
        """Load the images that are not loaded yet; one that cannot be loaded is reported as progress."""
        state = self._ec2.registry("container_images")
        for image in (image for image in images if str(image) not in state["names"]):
            try:
                # With egress a host pulls the image itself, with the login of its job.
                self._load_named(image, image, pull=not state["pulls"])
            except TestkitError as error:
                if not state["pulls"]:
                    self._progress(str(error))


def load_job_images(target: Source, job: Mapping[str, Any], progress: Progress) -> None:
    """On the embedded target, load the images of a job's tasks.

    It raises nothing: the hosts may have an image already, and otherwise the task's failure names the remedy.
    """
    if isinstance(target, EmbeddedTarget) and (images := job_images(job)):
        with suppress(TestkitError):
            Registry(target, progress).load_missing(images)


def unpacked_size(target: Source, job: Mapping[str, Any]) -> int:
    """Estimate the bytes that a job's images take on a host, from their manifests; 0 if that is unknown."""
    total = 0
    for image in job_images(job) if isinstance(target, EmbeddedTarget) else ():
        with suppress(TestkitError, ValueError, LookupError, TypeError):
            if not is_api_name(image.host):
                found = programs.run("skopeo", "inspect", "--no-tags", f"docker://{image.full}", seconds=30)
                layers = json.loads(found)["LayersData"]
                total += sum(layer["Size"] * (1 if layer["MIMEType"].endswith("tar") else 3) for layer in layers)
    return total


def job_images(job: Mapping[str, Any]) -> list[Reference]:
    """List the images that a job's tasks pull from a registry that the cloud can stand in for."""
    images = []
    for task in (task for group in job.get("TaskGroups") or () for task in group.get("Tasks") or ()):
        config = task.get("Config") or {}
        if task.get("Driver") in _DRIVERS and not config.get("load"):
            with suppress(UsageError):  # such as a name with a variable of the node
                name = re.sub(r"^(docker|https)://", "", str(config.get("image") or ""))
                images.append(_reachable(Reference.parse(name)))
    return list(dict.fromkeys(images))


def _is_archive(source: str) -> bool:
    """Return whether a name is that of a file or an OCI directory; a project may have a directory called ``redis``."""
    with suppress(OSError):  # too long for a file name
        return Path(source).is_file() or Path(source, "oci-layout").is_file()
    return False


def _reachable(image: Reference) -> Reference:
    """Return an image unless hosts would not ask the cloud for it. Raises UsageError."""
    if _NOT_RESOLVED.fullmatch(image.host) or image.port in (80, PORT):
        raise UsageError(
            f"the embedded EC2 cannot stand in for the registry of {image}; expected a DNS name with a dot, outside "
            f".consul and .local, and a port other than 80 and {PORT}. Give the image another name with --as or name="
        )
    return image
