"""The cloud's AWS API: moto's EC2, Auto Scaling, IAM, STS and S3, with real machines as instances."""

import contextlib
import logging
import os
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from typing import Any

lazy from moto.autoscaling.models import autoscaling_backends
lazy from moto.core.utils import get_service_model
lazy from moto.ec2.models import ec2_backends
lazy from moto.iam.models import iam_backends
lazy from moto.sts.models import sts_backends

from nomad_testkit.ec2.api.hardware import Alarm, Hardware
from nomad_testkit.ec2.machines.layers import LocalImage
from nomad_testkit.ec2.machines.registry import Machines
from nomad_testkit.ec2.machines.spec import InstanceView
from nomad_testkit.ec2.registry.front import RegistryFront
from nomad_testkit.ec2.vpc.names import API_SERVICES, is_api_name
from nomad_testkit.ec2.vpc.network import CloudAddresses
from nomad_testkit.ec2.vpc.subnets import Subnets
from nomad_testkit.errors import Ec2Error
lazy from nomad_testkit.ec2.access_key import AccessKey
lazy from nomad_testkit.ec2.api.downloads import PublicDownloads
lazy from nomad_testkit.ec2.api.route53 import records
lazy from nomad_testkit.ec2.api.security_groups import security_groups
lazy from nomad_testkit.ec2.api.server import ApiServer
lazy from nomad_testkit.ec2.api.sites import with_sites
lazy from nomad_testkit.ec2.api.vpcs import subnets
lazy from nomad_testkit.ec2.balancers.certificates import Certificates
lazy from nomad_testkit.ec2.balancers.haproxy import Haproxy
lazy from nomad_testkit.ec2.balancers.registry import Balancers
lazy from nomad_testkit.ec2.machines.provisioning_egress import ProvisioningEgress
lazy from nomad_testkit.ec2.vpc.certificates import CertificateAuthority
lazy from nomad_testkit.ec2.vpc.resolver import Record
lazy from nomad_testkit.ec2.vpc.security_groups import SecurityGroups

log = logging.getLogger(__name__)


@contextlib.contextmanager
def _no_aws_environment() -> Iterator[None]:
    """Hide the user's AWS settings from moto, which loads the list of regions with botocore."""
    for name in [name for name in os.environ if name.startswith("MOTO_")]:
        del os.environ[name]  # for good: moto reads some of them at each request
    hidden = {name: os.environ.pop(name) for name in list(os.environ) if name.startswith("AWS_")}
    os.environ.update(AWS_CONFIG_FILE=os.devnull, AWS_SHARED_CREDENTIALS_FILE=os.devnull)
    try:
        yield
    finally:
        del os.environ["AWS_CONFIG_FILE"], os.environ["AWS_SHARED_CREDENTIALS_FILE"]
        os.environ.update(hidden)


class CloudApi:
    """One region of one account; implements `MachineEvents`.

    A process can have only one at a time; a second raises Ec2Error. Load balancers keep their files in
    `balancer_folder`; without one, they forward nothing. `before_balancer` is called for each new one, and may raise
    Ec2Error.
    """

    def __init__(
        self,
        *,
        region: str,
        addresses: CloudAddresses,
        machines: Machines,
        images: Sequence[LocalImage],
        credentials: AccessKey,
        egress: bool = False,
        balancer_folder: Path | None = None,
        before_balancer: Callable[[], None] = lambda: None,
    ) -> None:
        self._region, self._balancer_folder = region, balancer_folder
        self._balancers: Balancers | None = None
        self._ca: CertificateAuthority | None = None
        self._hardware = Hardware(machines, addresses, tuple(images), egress=egress)
        self._lock = self._hardware.lock
        self.given_images = [image.image_id for image in images]
        """The ids of the images that came from this machine's disk."""
        self._undo = contextlib.ExitStack()
        self._servers: list[ApiServer] = []
        self._applied: SecurityGroups | None = None
        self._separated = Subnets()
        self._translated: dict[str, str] = {}
        self._views: dict[str, tuple[int, InstanceView]] = {}
        """The last view of the instance at each address, with the lock's version at that time."""
        with _no_aws_environment():
            # Not lazily: moto reads the environment as it loads, and these load before `install` patches it.
            from moto.core import DEFAULT_ACCOUNT_ID

            from nomad_testkit.ec2.api.authorization import Authorizer
            from nomad_testkit.ec2.api.installation import install
            from nomad_testkit.ec2.api.principals import Principals
            from nomad_testkit.ec2.api.server import ApiApplication
            from nomad_testkit.ec2.imds.metadata import Metadata

            self._account = DEFAULT_ACCOUNT_ID
            self._undo.enter_context(install(self._hardware))
            self._warm_up()
            self._metadata = Metadata(self._account, region, self._ec2, self._iam, self._sts)
            self._principals = Principals(self._iam, self._sts, region)
            self._principals.add_administrator(credentials)
            authorizer = Authorizer(self._account, region, self._ec2, self._groups, self._iam)
            self._application = ApiApplication(
                region, self._lock, self._principals, authorizer.authorize, before_balancer
            )
        self._groups.balancers = self.balancers
        self._lock.on_change = self._apply
        self._apply()

    def _warm_up(self) -> None:
        """Create the region, and load what would delay the first requests."""
        self._ec2: Any = ec2_backends[self._account][self._region]
        self._groups: Any = autoscaling_backends[self._account][self._region]
        self._iam: Any = iam_backends[self._account]["aws"]
        self._sts: Any = sts_backends[self._account]["aws"]
        for service in API_SERVICES:
            get_service_model(service)

    def balancers(self) -> Balancers:
        """Return the load balancers, whose code is loaded at the first call. The caller holds the lock."""
        if self._balancers is None:
            folder = self._balancer_folder
            proxy = None if folder is None else partial(Haproxy, folder)
            self._balancers = Balancers(self._groups, Certificates(self._account, self._region, self._ca), proxy)
        return self._balancers

    def _apply(self) -> None:
        """Apply all that filters, translates or forwards packets, before the request that changed it returns."""
        if self._balancers:
            self._balancers.settle()
        self._apply_network()
        if self._balancers:
            self._balancers.apply()

    def _apply_network(self) -> None:

        separated = subnets(self._ec2, egress=self._hardware.egress)
        if separated != self._separated:
            self._hardware.machines.separate(separated)
            self._separated = separated
        wanted = security_groups(self._ec2)
        if self._balancers:
            wanted = self._balancers.protect(wanted)
        if self._applied is None or not wanted.adds_nothing_to(self._applied):
            self._hardware.machines.protect(wanted)
            self._applied = wanted
        translations = self._ec2.translations()
        if translations != self._translated:
            self._hardware.machines.translate(translations)
            self._translated = translations

    @property
    def ports(self) -> tuple[int, ...]:
        """The ports for HTTP and, if there is a CA, for HTTPS."""
        return tuple(server.port for server in self._servers)

    def serve(
        self,
        address: str,
        http_port: int = 80,
        https_port: int = 443,
        ca: CertificateAuthority | None = None,
        sites: Mapping[str, str] | None = None,
        registry: RegistryFront | None = None,
        gate: ProvisioningEgress | None = None,
    ) -> None:
        """Serve HTTP and, with a CA, HTTPS; port 0 means any free port. Raises Ec2Error.

        `sites` are folders that are served too, under these names. So is `registry`, under its own. With a
        `gate`, only the connections that it admits get public downloads.
        """
        downloads = PublicDownloads(
            self._application, self._hardware, self.instance, lambda: self._separated.closed, gate
        )
        provide = self._ec2.held_lookups.hold_download
        application = with_sites(downloads, sites or {}, provide, registry, downloads.relay)
        self._hardware.reserved.add(address)
        self._ca = ca
        self._servers.append(ApiServer(address, http_port, application))
        if ca is not None:
            names = (f"ec2.{self._region}.amazonaws.com", *(sites or {}))
            context = ca.server_context(
                names, lambda name: is_api_name(name) or bool(registry and registry.serves(name))
            )
            self._servers.append(ApiServer(address, https_port, application, context))

    def close(self) -> None:
        """Stop serving and forget everything."""
        for server in self._servers:
            server.stop()
        self._servers.clear()
        with self._lock:
            for group in self._groups.autoscaling_groups.values():
                group.close()
            if self._balancers:
                self._balancers.close()
            self._lock.on_change = lambda: None
        self._undo.close()

    # Events from the machines.

    def running(self, instance_id: str) -> None:
        """Set a pending instance to `running`, and restart its status checks."""
        with self._lock:
            instance = self._ec2.get_instance_by_id(instance_id)
            if instance is None:
                return
            instance.reachable = None
            if instance.state == "pending":
                instance.enter("running")
            for state in self._membership(instance):
                instance.autoscaling_group.started(state)

    def reachable(self, instance_id: str, ok: bool) -> None:
        """Set the result of an instance's status checks."""
        with self._lock:
            instance = self._ec2.get_instance_by_id(instance_id)
            if instance is not None:
                instance.reachable = ok
                instance.has_served = instance.has_served or ok

    def stopped(self, instance_id: str, reason: str | None) -> None:
        """Set an instance to `stopped`, or create the images that waited for this."""
        with self._lock:
            instance = self._ec2.get_instance_by_id(instance_id)
            if instance is None or instance.state == "terminated":
                return
            for nic in instance.nics.values() if not instance.images_to_make else ():
                nic.stop()
            instance.reachable = None
            if instance.images_to_make:
                images, instance.images_to_make = instance.images_to_make, []
                self._ec2.make_images(instance, images, restart=True)
            elif instance.state == "stopping":
                instance.enter_by_user("stopped")
                self._check_group(instance)
            elif instance.state in ("pending", "running"):
                self._stopped_by_itself(instance, reason)

    def _stopped_by_itself(self, instance: Any, reason: str | None) -> None:
        why = reason or "Client.InstanceInitiatedShutdown: Instance initiated shutdown"
        if instance.instance_initiated_shutdown_behavior == "terminate":
            instance.enter_by_itself("shutting-down", why)
            self._hardware.machines.terminate(instance.id, force=True)
        else:
            instance.enter_by_itself("stopped", why)
        self._check_group(instance)

    def terminated(self, instance_id: str, reason: str | None) -> None:
        """Set an instance to `terminated`, and release its addresses, volumes and interfaces."""
        with self._lock:
            instance = self._ec2.get_instance_by_id(instance_id)
            if instance is None or instance.state == "terminated":
                return
            for image in instance.images_to_make:
                image.fail("the instance was terminated")
            instance.images_to_make = []
            instance.terminated(reason)
            self._check_group(instance)
            if group := getattr(instance, "autoscaling_group", None):
                group.ended(instance.id)

    def interrupt_spot(self, instance_ids: Sequence[str], *, notice: float) -> None:
        """Announce the interruption of instances in their metadata, and terminate them `notice` seconds later.

        Raises Ec2Error, and announces nothing, if one of them does not run.
        """
        now = datetime.now(UTC)
        with self._lock:
            instances = {instance_id: self._ec2.get_instance_by_id(instance_id) for instance_id in instance_ids}
            for name, instance in instances.items():
                if instance is None or instance.state != "running":
                    state = "unknown" if instance is None else instance.state
                    raise Ec2Error(f"{name} cannot be interrupted: expected a running instance, found it {state}")
            for instance in instances.values():
                instance.interruption = now, now + timedelta(seconds=notice)
                for _ in self._membership(instance):
                    instance.autoscaling_group.balance()
            Alarm(self._lock, partial(self._end_interrupted, list(instances.values()))).set(notice)

    def _end_interrupted(self, instances: Sequence[Any]) -> None:
        for instance in instances:
            if instance.state in ("pending", "running"):
                instance.enter_by_itself("shutting-down", "Server.SpotInstanceTermination: Spot interruption")
                self._hardware.machines.terminate(instance.id, force=False)
                self._check_group(instance)

    def _check_group(self, instance: Any) -> None:
        for _ in self._membership(instance):
            instance.autoscaling_group.check_health()

    def _membership(self, instance: Any) -> list[Any]:
        group = getattr(instance, "autoscaling_group", None)
        return [state for state in group.instance_states if state.instance is instance] if group else []

    def _target_state(self, instance: Any) -> str | None:
        if getattr(instance, "ended_by_group", False):  # it is no member any more, but still shuts down
            return "Terminated"
        states = [state.lifecycle_state for state in self._membership(instance)]
        return ("Terminated" if states[0].startswith("Terminating") else "InService") if states else None

    def machine_side(self, private_ip: str) -> str:
        """Return the address at which this machine reaches an instance. Raises Ec2Error for an unknown one."""
        with self._lock.reading():
            for interface in self._ec2.enis.values():
                if interface.private_ip_address == private_ip:
                    return str(interface.machine_side)
        raise Ec2Error(f"no instance has the address {private_ip}")

    def add_images(self, images: Sequence[Mapping[str, Any]]) -> None:
        """Add images of this machine's disk, by the fields of `LocalImage`; those that it has already stay."""
        with self._lock:
            for image in map(LocalImage.from_fields, images):
                if image.image_id not in self._ec2.amis:
                    self._ec2.include_image(image)
                    self.given_images.append(image.image_id)

    def take_lookups(self, client: str) -> dict[str, Any]:
        """Return and forget the lookups of a run that found no real image, the latest one last."""
        with self._lock:
            return {"lookups": self._ec2.take_lookups(client)}

    def answer_lookup(self, client: str, lookup: Mapping[str, Any], image_id: str, name: str) -> None:
        """Answer a lookup of a run or command with an image from now on, under `name` unless that is empty."""
        with self._lock:
            self._ec2.answer_lookup(client, lookup, image_id, name)

    def held_lookups(self, client: str, seconds: float, is_build: bool = False) -> dict[str, Any]:
        """Return the new lookups and URLs of a command, whose requests wait for their release; wait a while for one."""
        return dict(self._ec2.held_lookups.take(client, seconds, is_build=is_build))

    def release_download(self, client: str, url: str, folder: str) -> None:
        """Let the downloads of a URL go on, from a folder unless that is empty."""
        self._ec2.held_lookups.release_download(client, url, folder)

    def end_holding(self, client: str) -> None:
        """Hold no more requests for a command."""
        self._ec2.held_lookups.end(client)

    def release_lookup(self, client: str, lookup: Mapping[str, Any]) -> None:
        """Let the requests of a command with a lookup go on, with or without an answer."""
        self._ec2.held_lookups.release(client, lookup)

    def remove_image(self, image_id: str, layer: str) -> dict[str, bool]:
        """Remove an image of this machine's disk, and report whether an instance or AMI still needs its layer."""
        with self._lock:
            if image_id in self.given_images:
                self._ec2.exclude_image(image_id)
            living = [instance.id for instance in self._ec2.all_instances() if instance.state != "terminated"]
            return {"needed": self._hardware.machines.needs(Path(layer), living)}

    # For the metadata service and the resolver.

    def records(self, name: str, client: str) -> list[Record] | None:
        """Return the records of load balancers and Route 53 for a name, as `Resolver` expects them."""
        if self._balancers is None and "nomad_testkit.ec2.api.route53" not in sys.modules:
            return None

        with self._lock.reading():
            return records(self._ec2, self._balancers.addresses(name) if self._balancers else [], name, client)

    def instance(self, address: str) -> InstanceView | None:
        """Return the instance at a private or public address, unless it is terminated.

        The result is cached until anything changes, because a booting host asks dozens of times.
        """
        kept = self._views.get(address)
        if kept is not None and kept[0] == self._lock.version and self._metadata.is_current(kept[1]):
            return kept[1]
        with self._lock.reading() as version:
            for reservation in self._ec2.reservations.values():
                for instance in reservation.instances:
                    if address in (instance.private_ip, instance.public_ip):
                        view = self._metadata.view(instance, reservation.id, self._target_state(instance))
                        self._views[address] = version, view
                        return view
            self._views.pop(address, None)
        return None
