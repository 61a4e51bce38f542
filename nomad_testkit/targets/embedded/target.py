"""The embedded EC2 as a target: a cloud on this machine, for one session of tests."""

import logging
import os
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from typing import Any, ClassVar
from urllib.parse import urlsplit

from nomad_testkit import setup
from nomad_testkit.downloads import base_image, prepare
from nomad_testkit.downloads.cache import Cache
from nomad_testkit.ec2 import handle as ec2_handle
from nomad_testkit.ec2.aws_proxy import aws_proxy
from nomad_testkit.ec2.handle import EmbeddedEc2
from nomad_testkit.ec2.machines.isolation import missing_isolation, untrusted
from nomad_testkit.ec2.stand_in import BOOTS
from nomad_testkit.errors import (
    MISSING,
    DeployError,
    Ec2Error,
    PreflightError,
    Requirement,
    TestkitError,
    UsageError,
    full_message,
)
from nomad_testkit.files.disk_space import nearest_existing
from nomad_testkit.runs.run import state_path
from nomad_testkit.settings import EC2_OPTIONS, Settings
from nomad_testkit.targets.aws.errors import AWS_ERRORS
from nomad_testkit.targets.base import OnEc2, default_network, find_image
from nomad_testkit.targets.embedded import capacity, diagnosis, imported
from nomad_testkit.targets.embedded.damage import why_withheld
from nomad_testkit.targets.embedded.imported import home_of
from nomad_testkit.targets.embedded.outdated import refuse_outdated
from nomad_testkit.targets.embedded.stand_in_image import login_of
lazy from nomad_testkit.downloads.agents import get_agents, missing_agents
lazy from nomad_testkit.downloads.agents.mirror import RELEASES, release_mirror
lazy from nomad_testkit.downloads.source_images.mapping import source_lines
lazy from nomad_testkit.events import Progress
lazy from nomad_testkit.examples.example import Example
lazy from nomad_testkit.targets.base import Capacity, LaunchRequest
lazy from nomad_testkit.targets.embedded import image_builder
lazy from nomad_testkit.targets.embedded.docker_image import docker_image
lazy from nomad_testkit.targets.network import Instance, Network

log = logging.getLogger(__name__)

SCHEDULER = r"\S*nomad[^/ ]* agent |\S+ (logmon|executor|docker_logger) "
"""The command line of a Nomad agent, or of the helpers that a binary of any name starts before a task."""


class EmbeddedTarget(OnEc2):
    """One embedded cloud, with an image of its own that has Consul and Nomad on it."""

    name: ClassVar[str] = "embedded"
    is_real_account: ClassVar[bool] = False
    uploads_agents: ClassVar[bool] = True
    time_limit: ClassVar[None] = None
    """It costs nothing, and ends with this process."""
    teardown_seconds: ClassVar[float] = 120.0
    """Hosts end at once; only a machine under load needs this long."""

    def __init__(
        self,
        ec2: EmbeddedEc2,
        *,
        own_image: str,
        ami: str | None = None,
        own_layers: Sequence[Path] = (),
        boots_any_image: bool = True,
        progress: Progress = log.info,
    ) -> None:
        self.ec2 = ec2
        self.boots_any_image = boots_any_image
        """False if the cloud is known to refuse all but its own images."""
        self.own_image, self._ami = own_image, ami
        self.default_amis = {own_image}
        """Those of its AMIs whose agents have the versions of the settings."""
        self._own_layers, self._progress = tuple(own_layers), progress
        self._kept = False
        self.region = ec2.region
        # This machine's address, as the hosts see it.
        self.inbound_cidrs = (f"{ec2.machine_address}/32",)

    @classmethod
    @contextmanager
    def open(cls, settings: Settings, *, progress: Progress) -> Iterator[EmbeddedTarget]:
        """Start a cloud; leaving the context ends it, unless it was kept.

        Raise PreflightError with everything that this machine lacks, UsageError for an AMI that may not boot here, and
        the errors of building an image.
        """
        source_lines(settings)  # an unknown system is refused before anything starts
        cache = Cache()
        if settings.has_internet:
            with suppress(TestkitError):  # the preflight reports it, with all else that is missing
                setup.install_programs("slirp4netns")
        if missing := preflight(settings, cache):
            raise PreflightError(missing)
        prepare.make_missing(settings, cache=cache, progress=progress)
        below = image_builder.base(cache, progress)
        agents = get_agents(settings, cache=cache, progress=progress)
        with diagnosis.cgroups_blamed():
            own = image_builder.agents_image(cache, below, agents, region=settings.region, progress=progress)
        options = {name: value for name in EC2_OPTIONS if (value := getattr(settings, name)) is not None}
        sites = {}
        if options.pop("cached_releases"):
            sites[RELEASES] = release_mirror(agents, cache=cache, progress=progress)
        progress("starting the embedded EC2")
        stored = imported.imported_images()
        images = [own, below, *(image.local() for image in stored)]
        if why := missing_isolation(*(layer for image in images for layer in image.layers)):
            progress(f"root on its hosts is root on this machine: {why}")
        boots_any_image = settings.trust_images or not why
        named = {settings.ami, settings.from_ami, *settings.amis.values(), *settings.from_amis.values()}
        for image in images:  # the cloud would refuse it too, but only after other hosts have booted
            if image.image_id in named and not (image.bundled or boots_any_image):
                raise UsageError(untrusted(image.image_id))
        with diagnosis.cgroups_blamed():
            ec2 = EmbeddedEc2.start(
                region=settings.region,
                images=images,
                sites=sites,
                image_store=imported.store_name(),
                scheduler=SCHEDULER,
                **options,
            )
        target = cls(
            ec2,
            own_image=own.image_id,
            ami=settings.ami,
            own_layers=own.layers,
            boots_any_image=boots_any_image,
            progress=progress,
        )
        try:
            diagnosis.require_reachable(ec2)
            _catch_up(target.ec2, stored)
            yield target
        except BaseException as error:
            target.ec2.note_crashes(error)
            try:
                target._leave()
            except TestkitError as second:
                error.add_note(f"then the embedded EC2 failed to shut down: {second}")
            raise
        else:
            target._leave()
            for crash in target.ec2.crashes():
                progress(crash)

    @classmethod
    @contextmanager
    def attach(cls, description: Mapping[str, Any], *, any_release: bool = False) -> Iterator[EmbeddedTarget]:
        """Attach to a cloud of another process, and keep it alive meanwhile.

        Raise Ec2Error if it has ended, and without `any_release` as `refuse_outdated`.
        """
        with closing(EmbeddedEc2.attach(Path(description["state_dir"]))) as ec2:
            if ec2.warden_pid != description["warden_pid"]:
                raise Ec2Error(f"the embedded cloud of {ec2.state_dir} has ended, and another has taken its place")
            if not any_release:
                refuse_outdated(ec2)
            layers = [Path(layer) for layer in description.get("own_layers", ())]
            yield cls(ec2, own_image=description.get("own_image", ""), ami=description.get("ami"), own_layers=layers)

    def _leave(self) -> None:
        if self._kept:
            self.ec2.close()
        else:
            self.end()

    @property
    def endpoint_url(self) -> str:
        """The URL of its API, as seen from this machine."""
        return self.ec2.endpoint_url

    @property
    def credentials(self) -> Mapping[str, str]:
        """The cloud's credentials as environment variables."""
        return self.ec2.credentials.environment()

    def check_capacity(self, launches: Sequence[LaunchRequest] | None, *, progress: Progress) -> None:
        """Accept everything: it costs nothing, and `most_hosts` limits the number of hosts."""

    def client(self, service: str) -> Any:
        """Return a boto3 client of the cloud, which neither the environment nor ``~/.aws`` can redirect."""
        return self.ec2.client(service)

    def network(self) -> Network:
        """Return the default VPC and its subnets, one in each zone. Raise DeployError without one."""
        return default_network(self.client("ec2"))

    def image(self, example: Example) -> str:
        """Return the AMI of the settings, of the example, or the cloud's own with Consul and Nomad, in this order.

        For an example with Docker, the cloud's own has that too, and is built at first use. Raise DeployError if the
        cloud does not have the AMI, and the errors of building an image.
        """
        chosen = self._ami or example.ami_id or self.own_image_for(example)
        if find_image(self.client("ec2"), chosen) is None:
            raise DeployError(f"there is no image {chosen} in the embedded EC2; {self.remedy_for(chosen)}")
        return chosen

    def own_image_for(self, example: Example) -> str:
        """Return the cloud's own AMI with all that an example needs. Raise as `image`."""
        return self._with_docker() if example.docker else self.own_image

    def _with_docker(self) -> str:

        image = docker_image(Cache(), self.own_image, self._own_layers, region=self.region, progress=self._progress)
        self.ec2.add_image(image)
        self.default_amis.add(image.image_id)
        return image.image_id

    def remedy_for(self, image_id: str) -> str:
        """Say what to do about an AMI that this cloud does not have."""
        if home_of(image_id):
            return f"an earlier release built it in an embedded EC2 of its own, which --nomad-ami {image_id} selects"
        if why := why_withheld(imported.images_path() / image_id):
            return f"its night did not keep it, since {why}; `nomad-testkit ami build` builds one that stays"
        if imported.imported_image(image_id):
            return "it is stored on this machine, and every embedded EC2 that this release starts from now on has it"
        return (
            "`nomad-testkit ami list` shows those of this machine. To test an AMI that is in AWS, deploy there with "
            "--nomad-target aws, or export it with `aws ec2 export-image` and pass the disk to `nomad-testkit ami "
            'import`: see "Test an AMI that is in AWS" in docs/how-to/image.md. For the image with Consul and Nomad, '
            "leave the setting ami (--nomad-ami) and the example's ami_id empty"
        )

    def login_user(self, image_id: str | None) -> str | None:
        """Return the user that an AMI, or the one that it was built from, was imported with or stands in for."""
        image = imported.imported_image(image_id)
        if image is None and image_id and image_id != self.own_image:
            with suppress(Ec2Error):  # an unknown AMI
                image_id = self.stand_in_for(image_id) or image_id
                image = imported.imported_image(self.ec2.lowest_layer(image_id).parent.name)
                if login := login_of(self.ec2.layers(image_id)):
                    return login
        return (image.user or None) if image else None

    def stand_in_for(self, image_id: str) -> str:
        """Return the image that hosts have booted for the id of an AMI that only AWS has; empty for any other id."""
        with suppress(*AWS_ERRORS):
            location = str((find_image(self.client("ec2"), image_id) or {}).get("ImageLocation"))
            if location.startswith(BOOTS):
                return location.removeprefix(BOOTS)
        return ""

    @contextmanager
    def without_built(self, image_id: str) -> Iterator[bool]:
        """Take a stored AMI of `ami build` out of this cloud for the block; yield whether the cloud had one."""
        image = imported.imported_image(image_id)
        if not (image and image.run_id and find_image(self.client("ec2"), image_id)):
            yield False
            return
        self.ec2.remove_image(image.local())
        try:
            yield True
        finally:
            self.ec2.add_image(image.local())

    def address(self, instance: Instance) -> str:
        """Return the address at which this machine reaches an instance: 127.31.A.B for 172.31.A.B."""
        return self.ec2.public_address(instance.private_ip)

    def interrupt_spot(self, instance_ids: Sequence[str], *, notice: float) -> None:
        """Announce the interruption of instances, which follows after `notice` seconds."""
        self.ec2.interrupt_spot(instance_ids, notice=notice)

    @contextmanager
    def in_place_of_aws(self) -> Iterator[Mapping[str, str]]:
        """Yield the variables by which programs that know only AWS's own endpoints reach this cloud instead."""
        with ExitStack() as stack:
            try:
                variables = stack.enter_context(self.ec2.in_place_of_aws())
            except Ec2Error:
                # For `down`: a cloud of release 0.1 gives no certificate. What reads AWS_ENDPOINT_URL still works.
                variables = stack.enter_context(aws_proxy((str(urlsplit(self.endpoint_url).hostname), 443), None))
            yield variables

    def memory_bytes(self) -> int:
        """Return the memory that all hosts use, including their disks."""
        return self.ec2.stats().memory_bytes

    def cpu_by_owner(self) -> Mapping[str, float]:
        """Return the CPU-seconds that each part of the cloud has used."""
        return self.ec2.stats().cpu_by_owner

    def keep(self) -> None:
        """Keep the cloud alive after the last process that uses it has ended."""
        self.ec2.keep()
        self._kept = True

    def end(self) -> None:
        """End the cloud, even if other processes use it. Raise Ec2Error if any part of it is left."""
        self.ec2.shutdown()
        imported.purge_deleted()

    def most_hosts(self) -> Capacity | None:
        """Return this machine's tightest limit on the number of hosts; None if no limit is known."""
        return min(capacity.limits(), key=lambda limit: limit.hosts, default=None)

    def api_failures(self) -> Sequence[str]:
        """List the server errors, dropped connections and retried requests since the cloud started."""
        return self.ec2.api_failures()

    def lost(self) -> str | None:
        """Return how the cloud ended if its process has died, else None."""
        try:
            self.ec2.stats()
        except Ec2Error as error:
            return full_message(error)
        return None

    def describe(self) -> Mapping[str, Any]:
        """Return what `attach` needs."""
        return {
            "name": self.name,
            "endpoint_url": self.endpoint_url,
            "access_key_id": self.ec2.credentials.access_key_id,
            "state_dir": str(self.ec2.state_dir),
            "warden_pid": self.ec2.warden_pid,
            "own_image": self.own_image,
            "own_layers": list(map(str, self._own_layers)),
            "ami": self._ami,
        }


def _catch_up(ec2: EmbeddedEc2, stored: Sequence[imported.ImportedImage]) -> None:
    """Apply what happened to the stored images while a cloud started with these, and could not be told."""
    now = imported.imported_images()
    for image in (image for image in now if image not in stored):
        ec2.add_image(image.local())
    for image in (image for image in stored if image not in now):
        ec2.remove_image(image.local())


def preflight(settings: Settings, cache: Cache) -> list[Requirement]:
    """List everything that this machine lacks to run the embedded EC2 with these settings."""
    folder = diagnosis.cache_folder(cache.root)
    missing = [*ec2_handle.preflight(egress=settings.has_internet), *([folder] if folder.state == MISSING else [])]
    if not os.access(nearest_existing(cache.root), os.X_OK):  # as root's is; the other checks read it
        return missing
    folders = [
        ("runs", state_path(), capacity.LEAST_FREE),
        ("evidence", settings.artifacts.absolute(), capacity.LEAST_FREE),
    ]
    if cache.find("base-image", base_image.image_key()) is None:
        missing += base_image.preflight()
        folders.append(("images", cache.root, capacity.IMAGES_FREE))
    missing += capacity.exhausted(folders, capacity.limits())
    missing += missing_agents(settings, cache=cache)
    return list(dict.fromkeys(missing))
