"""All machines of a cloud, controlled by its API."""

import logging
from collections.abc import Callable, Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict
from pathlib import Path
from typing import Any

from nomad_testkit.ec2.api_failures import log_crash
from nomad_testkit.ec2.machines.image_root import ImageRoot
from nomad_testkit.ec2.machines.isolation import Isolation
from nomad_testkit.ec2.machines.layers import ImageStore, LocalImage, merged
from nomad_testkit.ec2.machines.machine import Machine
from nomad_testkit.ec2.machines.nspawn.guest import NspawnGuest
from nomad_testkit.ec2.machines.qemu.guest import QemuGuest
from nomad_testkit.ec2.machines.qemu.image import boot_facts
from nomad_testkit.ec2.machines.runtime import Cloud, PowerAction
from nomad_testkit.ec2.machines.spec import MachineSpec, Volume
from nomad_testkit.ec2.machines.volumes import VolumeStore
from nomad_testkit.ec2.vpc.network import HostLink, add_addresses, apply_rules, translation
from nomad_testkit.ec2.vpc.security_groups import SecurityGroups
from nomad_testkit.ec2.vpc.subnets import Subnets
from nomad_testkit.errors import MachineError, TestkitError
from nomad_testkit.ssh import CommandResult

log = logging.getLogger(__name__)


class Machines:
    """The operations on machines that the API needs.

    The API holds its lock while it calls them, so all but `snapshot`, `import_image`, `run`, `console` and those for
    the network return at once, and none may wait for a lock that a thread holds while it sends an event.
    """

    def __init__(self, images: ImageStore, cloud: Cloud) -> None:
        self._images, self._cloud = images, cloud
        self._machines: dict[str, Machine] = {}
        self._volumes = VolumeStore(cloud.folder / "volumes")
        self._contents: set[str] = set()
        """The volumes and snapshots that have content."""
        self._queue = ThreadPoolExecutor(1, thread_name_prefix="attachments")
        """Changes volumes and interfaces one after the other, so that each finds the result of the last."""

    def launch(self, spec: MachineSpec) -> None:
        """Boot a new host; events report its state."""
        machine = Machine(spec, self._images.layers(spec.image_id), self._cloud)
        self._machines[spec.instance_id] = machine
        machine.start()
        for device, volume in spec.volumes.items():
            self.attach(spec.instance_id, device, volume)
        for link in spec.links:
            self.link(spec.instance_id, link)

    def start(self, instance_id: str) -> None:
        """Boot a stopped host from its disk."""
        self._machine(instance_id).start()

    def stop(self, instance_id: str, *, force: bool) -> None:
        """Shut a host down, or kill it with `force`; keep its disk."""
        self._machine(instance_id).end(PowerAction.STOP, force=force)

    def reboot(self, instance_id: str) -> None:
        """Restart a host."""
        self._machine(instance_id).end(PowerAction.REBOOT, force=False)

    def terminate(self, instance_id: str, *, force: bool) -> None:
        """Shut a host down, or kill it with `force`, and remove its disk."""
        self._machine(instance_id).end(PowerAction.TERMINATE, force=force)

    def snapshot(self, instance_id: str, image_id: str) -> None:
        """Make an image of a host's disk, and wait until it is complete. Raises ImageError."""
        self._machine(instance_id).guest.snapshot(self._images, image_id)

    def run(self, instance_id: str, script: str, *, timeout: float) -> CommandResult:
        """Run a shell script as root on a host, and wait for its end. Raises MachineError."""
        return self._machine(instance_id).guest.run(script, timeout=timeout)

    def attach(self, instance_id: str, device: str, volume: Volume) -> None:
        """Attach a volume to a host, soon; to one that is not launched yet, its `spec` attaches it."""

        def work() -> None:
            self._machine(instance_id).guest.plug_volume(device, volume, self._volumes.content(volume))

        if instance_id in self._machines:
            self._contents.add(volume.volume_id)
            self._change(f"attach {volume.volume_id} to {instance_id}", work)

    def detach(self, instance_id: str, device: str) -> None:
        """Detach a volume or interface from a host, soon."""
        if instance_id in self._machines:
            guest = self._machine(instance_id).guest
            self._change(f"detach {device} from {instance_id}", lambda: guest.unplug(device))

    def link(self, instance_id: str, link: HostLink) -> None:
        """Attach a further network interface to a host, like `attach`."""
        if instance_id in self._machines:
            machine = self._machine(instance_id)
            self._change(f"attach {link.name} to {instance_id}", lambda: machine.guest.plug_link(link))

    def snapshot_volume(self, volume_id: str, snapshot_id: str) -> None:
        """Copy the content that a volume has now, before any later change of volumes."""
        if volume_id in self._contents:
            self._contents.add(snapshot_id)
            self._change(f"copy {volume_id}", lambda: self._volumes.snapshot(volume_id, snapshot_id))

    def delete_volume(self, name: str) -> None:
        """Delete the content of a volume or snapshot, soon."""
        if name in self._contents:
            self._contents.discard(name)
            self._change(f"delete {name}", lambda: self._volumes.delete(name))

    def _change(self, what: str, work: Callable[[], None]) -> None:
        def run() -> None:
            try:
                work()
            except TestkitError, OSError:
                log.exception("could not %s", what)
            except Exception as error:  # the executor would keep it to itself
                log_crash(f"the attempt to {what}", error)

        self._queue.submit(run)

    def console(self, instance_id: str) -> str:
        """Return the end of a host's console output."""
        return self._machine(instance_id).console()

    def explain(self, instance_id: str, text: str) -> None:
        """Tell on a host's console why something fails there."""
        self._machine(instance_id).explain(text)

    def simulated(self) -> dict[str, dict[str, list[str]]]:
        """Return what was only simulated, by instance id and kind; terminated hosts are included."""
        records = {name: machine.guest.simulated.all() for name, machine in tuple(self._machines.items())}
        return {name: found for name, found in records.items() if found}

    def containers(self) -> list[NspawnGuest]:
        """List the hosts that are containers, and have a disk."""
        guests = [machine.guest for machine in tuple(self._machines.values())]
        return [guest for guest in guests if isinstance(guest, NspawnGuest) and guest.uses_layers()]

    def boot_facts(self, image_id: str) -> dict[str, str]:
        """Return the fields of an image's `BootFacts`. Raises TestkitError."""
        with merged(self._images.layers(image_id), self._cloud.folder) as tree:
            return asdict(boot_facts(ImageRoot(tree)))

    def virtual_machine(self, instance_id: str) -> dict[str, Any]:
        """Describe a virtual machine, also a terminated one. Raises MachineError for a container."""
        guest = self._machine(instance_id).guest
        if not isinstance(guest, QemuGuest):
            raise MachineError(f"{instance_id} is a container; expected a virtual machine")
        return guest.describe()

    def has_image(self, image_id: str) -> bool:
        """Whether hosts can be booted from this image."""
        return self._images.has(image_id)

    def is_trusted(self, image_id: str) -> bool:
        """Whether this machine is safe from an image's root, or its user has taken that risk."""
        cloud = self._cloud
        return cloud.isolation is Isolation.FULL or cloud.trusts_images or self._images.is_bundled(image_id)

    def include_image(self, image: LocalImage, snapshots: Mapping[str, Path]) -> None:
        """Add an image of this machine's disk, and the content of the snapshots of its data volumes."""
        self._images.include(image)
        for snapshot_id, content in snapshots.items():
            self._volumes.include(snapshot_id, content)

    def export_snapshot(self, snapshot_id: str, folder: str) -> None:
        """Copy the snapshot of a data volume to a new folder, and wait for that. Raises ImageError."""
        self._queue.submit(self._volumes.export, snapshot_id, Path(folder)).result()

    def needs(self, layer: Path, instance_ids: Iterable[str]) -> bool:
        """Whether an image, or one of these instances, has a layer."""
        machines = [self._machines[name] for name in instance_ids if name in self._machines]
        return self._images.needs(layer) or any(layer in machine.layers for machine in machines)

    def copy_image(self, source_id: str, image_id: str) -> None:
        """Give an image a second id."""
        self._images.copy(source_id, image_id)

    def import_image(self, source: Path, image_id: str) -> str:
        """Make an image of a disk or archive, and return its architecture. Raises TestkitError or OSError."""
        return self._images.unpack(source, image_id)

    def forget_image(self, image_id: str) -> None:
        """Forget an image; its files stay as long as another image or a host needs them."""
        hosts = {layer for one in self._machines.values() if one.guest.uses_layers() for layer in one.layers}
        self._images.forget(image_id, used=hosts)

    def protect(self, groups: SecurityGroups) -> None:
        """Apply security groups to all hosts. Raises Ec2Error."""
        apply_rules(groups.ruleset())

    def separate(self, subnets: Subnets) -> None:
        """Apply network ACLs, and separate VPCs and the internet. Raises Ec2Error."""
        add_addresses(subnets.resolvers)
        apply_rules(subnets.ruleset())

    def translate(self, addresses: Mapping[str, str]) -> None:
        """Let these public addresses lead to hosts that they do not belong to. Raises Ec2Error."""
        apply_rules(translation(addresses))

    def _machine(self, instance_id: str) -> Machine:
        try:
            return self._machines[instance_id]
        except KeyError:
            raise MachineError(f"there is no machine {instance_id}") from None
