"""The container images of an embedded EC2, whose hosts pull them under their usual names."""

import logging
import os
import re
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from nomad_testkit import setup
from nomad_testkit.ec2.registry.blobs import Blobs
from nomad_testkit.ec2.registry.fetcher import Fetcher, StoredImage
from nomad_testkit.ec2.registry.problems import FetchError, Problem, ProblemKind
from nomad_testkit.ec2.registry.reference import Reference
from nomad_testkit.ec2.registry.registries import can_stand_in
from nomad_testkit.ec2.registry.skopeo import PROGRAMS, Implicit
from nomad_testkit.errors import ImageError, Lacking, TestkitError, UsageError, errors_as, os_errors_as
from nomad_testkit.targets.embedded.image_archives import archived_images, opened
from nomad_testkit.targets.embedded.job_images import named_images
from nomad_testkit.targets.embedded.target import EmbeddedTarget
lazy from nomad_testkit.events import Progress
lazy from nomad_testkit.targets.source import Source

_PATH = re.compile(r"[./].*|[^:]*\.(tar|tgz|tar\.\w+)")
"""What is meant as a file even if there is none."""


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

    def images(self) -> list[str]:
        """List the names of the images that were loaded or fetched."""
        return sorted(self._ec2.registry("container_images")["names"])

    def load(self, source: str | os.PathLike[str], *, name: str | None = None) -> list[str]:
        """Load an image by its name, or all images of an archive; return the names under which hosts find them.

        A name is looked for in this machine's Docker, in its Podman, and then in the image's own registry. An archive
        is one of `docker save` or an OCI archive or directory. With `name`, hosts find the image under that name
        instead. Raises UsageError for a wrong name or archive, ImageError if no source has the image, and Ec2Error.
        """
        renamed = None if name is None else _reachable(Reference.parse(name))
        with os_errors_as(ImageError, f"{source} could not be loaded"):
            if not isinstance(source, str) or _PATH.fullmatch(source) or _is_archive(source):
                return self._load_archive(Path(source), renamed)
            image = Reference.parse(source)
            offered = renamed or _reachable(image)
            self._offer(offered, self._fetch(image))
        return [str(offered)]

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
        fetcher = self._fetcher()
        with opened(path, images) as file:
            for image, source in copies.items():
                self._progress(f"loading {image} from {path}")
                with errors_as(ImageError, f"{path}: {image} could not be loaded", ImageError):
                    self._offer(image, fetcher.from_archive(source, image, file))
        return list(map(str, copies))

    def _fetch(self, image: Reference) -> StoredImage:
        fetcher, reasons = self._fetcher(), []
        for engine in fetcher.engines(image):
            try:
                stored = fetcher.from_engine(engine, image)
            except ImageError as error:
                reasons.append(f"\n  {engine}: {error}")
            else:
                self._progress(f"loaded {image} from this machine's {engine.title()}")
                return stored
        self._progress(f"pulling {image} from {image.registry}")
        try:
            return fetcher.from_registry(image, Implicit.OF_MACHINE)
        except FetchError as error:
            raise ImageError(
                f"found no image {image}; pull or build it on this machine, or load an archive of `docker save` with "
                f"`nomad-testkit image load FILE`{''.join(reasons)}\n  {error}. {error.problem.remedy}"
            ) from error

    def _fetcher(self) -> Fetcher:
        """Return a fetcher with the variables of this process, which may differ from those that the cloud has."""
        setup.install_programs(*PROGRAMS)
        blobs = Blobs(Path(self._ec2.registry("image_folder")["folder"]))
        return Fetcher(blobs, ("setpriv", "--pdeathsig", "KILL"), os.environ)

    def _offer(self, image: Reference, stored: StoredImage) -> None:
        if image.is_pinned and image.version != stored.digest:
            raise ImageError(f"found the digest {stored.digest}, expected {image.version}")
        self._ec2.registry("offer_image", name=image.full, digest=stored.digest)

    def is_unknown(self, image: Reference) -> bool:
        """Return whether an image is not loaded, and its own registry responds that it does not have it."""
        try:
            if str(image) not in self.images():
                self._fetcher().from_registry(image, Implicit.OF_MACHINE)
        except (TestkitError, OSError) as error:
            return isinstance(error, FetchError) and error.problem.kind is ProblemKind.MISSING
        return False


def load_job_images(target: Source, job: Mapping[str, Any], progress: Progress, *, anew: bool = False) -> int:
    """Tell an embedded EC2 which images a job names, wait for those that the job alone decides, and return their size.

    A download would otherwise count against the job's deadlines. With `anew`, a tag that the cloud has is looked up
    again. It raises nothing: the hosts may have an image already, and otherwise the task's failure names the remedy.
    """
    size = 0
    if not (isinstance(target, EmbeddedTarget) and (named := named_images(job))):
        return size
    try:
        setup.install_programs(*PROGRAMS)
        patterns = [one.pattern for one in named]
        target.ec2.registry("expect_images", patterns=patterns, variables=dict(os.environ), anew=anew)
        for image, login in {one.image: one.login for one in named if one.image}.items():
            while not (state := target.ec2.registry("prepare_image", name=image.full, login=login))["done"]:
                progress(f"still fetching {image}")
            if state.get("source"):
                progress(f"fetched {image} from {state['source']}")
            size += state.get("size", 0)
    except TestkitError as error:
        progress(str(error))
    return size


def unpacked_size(target: Source, job: Mapping[str, Any]) -> int:
    """Fetch a job's images, and estimate the bytes that they take on a host; 0 if that is unknown."""
    return load_job_images(target, job, logging.getLogger(__name__).info)


def image_problems(target: Source) -> list[Problem]:
    """List why an embedded EC2 could not give its hosts images."""
    with suppress(TestkitError):  # an earlier release has started it
        if isinstance(target, EmbeddedTarget):
            return list(map(Problem.from_fields, target.ec2.registry("image_problems")["problems"]))
    return []


def job_images(job: Mapping[str, Any]) -> list[Reference]:
    """List the images that a job alone decides."""
    return list(dict.fromkeys(named.image for named in named_images(job) if named.image))


def _is_archive(source: str) -> bool:
    """Return whether a name is that of a file or an OCI directory; a project may have a directory called ``redis``."""
    with suppress(OSError):  # too long for a file name
        return Path(source).is_file() or Path(source, "oci-layout").is_file()
    return False


def _reachable(image: Reference) -> Reference:
    """Return an image unless hosts would not ask the cloud for it. Raises UsageError."""
    if not can_stand_in(image):
        raise UsageError(
            f"the embedded EC2 cannot stand in for the registry of {image}; expected a DNS name with a dot, outside "
            ".consul and .local, and a port other than 80. Give the image another name with --as or name="
        )
    return image
