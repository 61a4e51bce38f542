"""AMIs as layers: folders that overlayfs stacks below an instance's own disk, top layer first."""

import contextlib
import hashlib
import re
import shutil
import tempfile
import threading
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from nomad_testkit.ec2.machines import container_storage, trust
from nomad_testkit.ec2.machines.disk.layout import BUNDLED
from nomad_testkit.ec2.machines.image_root import ImageRoot
from nomad_testkit.ec2.machines.isolation import seen_by_host
from nomad_testkit.ec2.machines.nspawn.boot_tools import remove_boot_tools
from nomad_testkit.ec2.machines.spec import EXPLANATION, NO_EGRESS
from nomad_testkit.ec2.machines.syscalls import detach_mount
from nomad_testkit.ec2.machines.unpack_root import unpack_root
from nomad_testkit.ec2.machines.volume_tools import remove_tools
from nomad_testkit.ec2.vpc.network import RESOLVER_ADDRESSES
from nomad_testkit.errors import ImageError, MachineError, TestkitError
from nomad_testkit.programs import run

_CLOUD_INIT = {
    # A container has no DMI in which ds-identify would find that this is EC2.
    "etc/cloud/ds-identify.cfg": "policy: enabled\ndatasource: Ec2\n",
    "etc/cloud/cloud.cfg.d/99_nomad_testkit_cloud.cfg": """\
datasource_list: [Ec2]
datasource:
  Ec2:
    strict_id: false
network:
  config: disabled
system_info:
  network:
    dhcp_client_priority: [udhcpc]
updates:
  network:
    when: [boot-new-instance]
""",
}
"""Settings with which cloud-init finds this EC2, keeps the network as it is, and needs no udev.

There is no DHCP server, so cloud-init must not find a DHCP client.
"""
_RESOLV_CONF = "etc/resolv.conf"
_RESOLVED = "etc/systemd/resolved.conf.d/50-nomad-testkit-cloud.conf"
_LINK_DNS = "etc/systemd/system/systemd-resolved.service.d/50-nomad-testkit-cloud.conf"
_TELL_RESOLVED = """\
[Service]
ExecStartPre=-+/bin/sh -c 'cd /run/systemd/resolve && mkdir -p netif && for link in /sys/class/net/e*; do \\
  file=netif/$$(cat $$link/ifindex); test -e $$file || (echo SERVERS={address}; echo DOMAINS={domain}) > $$file; \\
  done; chown -R --reference=. netif'
"""
"""As by DHCP, the resolver belongs to the link. A global one would precede the Consul agent that an image adds."""
_SETUP = {
    "etc/systemd/system/nomad-testkit-setup.service": """\
[Unit]
Description=Show this host as one of EC2, with version 1 cgroup controllers that can be written
DefaultDependencies=no
Before=cloud-init-local.service cloud-init-main.service sysinit.target

[Service]
Type=oneshot
# In its own mount namespace: for other units, such as udev's, /sys must stay read-only.
ExecStart=-/bin/sh -c 'unshare --mount sh -c "mount -o remount,bind,rw /sys && mkdir -p /sys/hypervisor && \\
  echo ec2e1916-9099-7caf-fd21-012345abcdef > /sys/hypervisor/uuid"'
ExecStart=-/bin/sh -c 'for one in /sys/fs/cgroup/*; do \
  test -L "$one" || ! mountpoint -q "$one" || mount -o remount,rw,bind "$one"; done'
""",
    # Older versions of cloud-init would run a DHCP client for minutes.
    "etc/systemd/system/cloud-init-local.service.d/50-nomad-testkit-dhcp.conf": (
        "[Service]\nInaccessiblePaths=-/usr/sbin/dhclient -/sbin/dhclient\n"
    ),
    # The host's interfaces are configured already, and there is no DHCP server to tell it the resolver.
    "etc/NetworkManager/conf.d/50-nomad-testkit-cloud.conf": (
        "[main]\ndns=none\nno-auto-default=*\n[keyfile]\nunmanaged-devices=*\n"
    ),
    # Debian's cloud images run DHCP on every interface, which would remove its address.
    "etc/systemd/network/00-nomad-testkit-cloud.network": "[Match]\nName=eth* en*\n[Link]\nUnmanaged=yes\n",
    # cloud-init comes after these. One waits for a managed interface, the other for snaps that cannot be mounted.
    **{
        f"etc/systemd/system/{unit}.service.d/50-nomad-testkit-cloud.conf": (
            "[Unit]\nConditionVirtualization=!container\n"
        )
        for unit in ("systemd-networkd-wait-online", "snapd.seeded")
    },
    "etc/systemd/system/sysinit.target.d/50-nomad-testkit-setup.conf": "[Unit]\nWants=nomad-testkit-setup.service\n",
}
"""By this UUID, which Xen instances have, cloud-init recognizes EC2 and requests a metadata token.

systemd-nspawn mounts /sys, which is the host's own tmpfs, and the cgroup controllers read-only.
"""
_FOR_OLD_SYSTEMD = {
    f"etc/systemd/system/{unit}.service.d/50-nomad-testkit-cloud.conf": "[Unit]\nConditionVirtualization=!container\n"
    for unit in ("cloud-init-local", "network", "networking")
}
"""These units would wait for DHCP, and a systemd before 231 cannot hide the client. cloud-init's next stage works."""
_BRIDGE = {
    "etc/systemd/system/embedded-ec2-bridge.service": """\
[Unit]
Description=Show that the kernel has bridges
DefaultDependencies=no
Before=sysinit.target

[Service]
Type=oneshot
ExecStart=-/usr/bin/unshare --mount sh -c 'mount -o remount,bind,rw /sys && mkdir -p /sys/module/bridge'
""",
    "etc/systemd/system/sysinit.target.d/50-embedded-ec2-bridge.conf": "[Unit]\nWants=embedded-ec2-bridge.service\n",
}
"""Nomad offers bridge networks only if it finds the module. The machine's kernel loads it for the first bridge."""
_APT = "etc/apt/apt.conf.d/50-nomad-testkit-cloud"
_OFFLINE = f"""\
// Without this, apt tries each repository again, for 8 seconds.
Acquire::Retries "0";
APT::Update::Pre-Invoke {{ "echo '{EXPLANATION}{NO_EGRESS}' >&2"; }};
"""
"""Settings with which apt fails at once and says why."""
INJECTED = (
    _APT,
    _RESOLV_CONF,
    "etc/hostname",
    *trust.INJECTED,
    *_CLOUD_INIT,
    *_SETUP,
    *_FOR_OLD_SYSTEMD,
    *_BRIDGE,
    _RESOLVED,
    _LINK_DNS,
)
"""The files that the cloud writes to an instance's disk. They belong to one instance, so its images lack them."""


def inject(root: ImageRoot, hostname: str, *, certificate: str, search_domain: str, egress: bool = False) -> None:
    """Write to an instance's disk what AWS provides by DHCP, and make it trust the cloud's certificate.

    A disk of an image that was not made for this EC2 also gets settings for cloud-init, systemd-resolved and Nomad's
    exec driver.
    """
    foreign = not root.is_file(BUNDLED)
    # No program of a foreign image configures the network here, so none would create the target of another link.
    is_kept = "systemd/resolve" in (root.link(_RESOLV_CONF) or "") if foreign else has_own_resolv_conf(root)
    if not is_kept:
        why = "" if egress else f"# {EXPLANATION}{NO_EGRESS}\n"
        root.write(_RESOLV_CONF, f"{why}nameserver {RESOLVER_ADDRESSES[-1]}\nsearch {search_domain}\n")
    elif foreign:
        root.write(_RESOLVED, f"[Resolve]\nFallbackDNS=\nFallbackDNS={RESOLVER_ADDRESSES[-1]}\n")
    if is_kept or not foreign:  # user data may start the base image's systemd-resolved
        root.write(_LINK_DNS, _TELL_RESOLVED.format(address=RESOLVER_ADDRESSES[-1], domain=search_domain))
    if not egress and root.is_file("usr/bin/apt-get"):
        root.write(_APT, _OFFLINE)
    root.write("etc/hostname", hostname.split(".")[0] + "\n")
    for name, text in (_BRIDGE | _CLOUD_INIT | _SETUP if foreign else _BRIDGE).items():
        root.write(name, text)
    trust.trust(root, certificate)


def has_own_resolv_conf(root: ImageRoot) -> bool:
    """Whether an image that is built on the bundled one has a link there, or a file that leads to its own forwarder.

    Any other file is replaced, since only the embedded EC2's resolver knows its names.
    """
    first = re.search(r"(?m)^nameserver\s+(\S+)", root.text(_RESOLV_CONF))
    return root.is_link(_RESOLV_CONF) or bool(first and first[1].startswith(("127.", "::1")))


def inject_for_old_systemd(root: ImageRoot) -> None:
    """Write what Amazon Linux 2 and Ubuntu 16.04 need in addition."""
    for name, text in _FOR_OLD_SYSTEMD.items():
        root.write(name, text)


def image_id(key: Mapping[str, str]) -> str:
    """Derive an AMI id from everything that an image is made from.

    >>> image_id({"suite": "bookworm"})
    'ami-d5e4a6cefeade033b'
    """
    text = "\n".join(f"{name}={value}" for name, value in sorted(key.items()))
    return f"ami-{hashlib.sha256(text.encode()).hexdigest()[:17]}"


ROOT_DEVICE = "/dev/xvda"
"""The name of the root volume of a local image, unless its attributes have another."""


@dataclass(frozen=True, slots=True)
class LocalImage:
    """An AMI on this machine's disk."""

    image_id: str
    name: str
    layers: tuple[Path, ...]
    """Folders, top layer first."""
    description: str = ""
    architecture: str = "x86_64"
    """As EC2 names it: x86_64 or arm64."""
    owner_id: str = ""
    """The account that owns it; empty for the cloud's own."""
    attributes: Mapping[str, Any] = field(default_factory=dict, hash=False)
    """CreationDate, Tags, RootDeviceName, ImdsSupport, BootMode and BlockDeviceMappings, as DescribeImages returns
    them; all optional."""
    snapshots: str = ""
    """The folder with the content of its data volumes, by the snapshot ids in `attributes`."""
    listed: bool = True
    """Whether filters find it; if not, only its id does, and the lookups that it was chosen to answer."""
    imitation: bool = False
    """Whether it only has the name of a vendor's AMI, so that the real one is preferred."""
    placeholder: bool = False
    """Whether it only takes the place of other AMIs: it fits every instance type, and launches like those AMIs."""
    bundled: bool = False
    """Whether this package alone has made it, so that it boots without the user's trust."""

    @classmethod
    def from_fields(cls, raw: Mapping[str, Any]) -> LocalImage:
        """Return an image from its fields as JSON has them; those of later releases are ignored."""
        known = {name: value for name, value in raw.items() if name in cls.__dataclass_fields__}
        return cls(**{**known, "layers": tuple(map(Path, raw["layers"]))})


class ImageStore:
    """The images of one cloud. It stores its own new images in `folder`, which disappears with the cloud."""

    def __init__(self, folder: Path, images: Iterable[LocalImage]) -> None:
        self._folder = folder
        self._layers: dict[str, tuple[Path, ...]] = {}
        self._bundled: set[tuple[Path, ...]] = set()
        self._lock = threading.Lock()
        for image in images:
            self.include(image)

    def has(self, image_id: str) -> bool:
        """Whether there is an image with this id."""
        return image_id in self._layers

    def layers(self, image_id: str) -> tuple[Path, ...]:
        """Return the layers of an image, top layer first."""
        try:
            return self._layers[image_id]
        except KeyError:
            raise ImageError(f"there is no image {image_id}; there are: {', '.join(self._layers) or 'none'}") from None

    def add(self, image_id: str, disk: Path, below: str, *, certificate: str = "", base: int = 0) -> None:
        """Make an image from an instance's own disk and the image `below`, from which it was booted.

        `disk` is the upper folder of the instance's overlay, whose owners are in the id range at `base`. The cloud's
        own `certificate` is removed from the copy. Raises ImageError if the disk cannot be copied.
        """
        layer = self._folder / image_id
        with seen_by_host(disk, base) if base else contextlib.nullcontext(disk) as source:
            copy_layer(source, layer)
        if (storage := disk.with_name(container_storage.STORAGE)).exists():
            with seen_by_host(storage, base) if base else contextlib.nullcontext(storage) as source:
                container_storage.save(source, layer)
        root = ImageRoot(layer)
        lower = [ImageRoot(one) for one in self.layers(below)]
        # Without the file that a template has put in its place, a stand-in's link to systemd-resolved would come back.
        hides_link = any(one.is_file(BUNDLED) for one in lower) and any(one.is_link(_RESOLV_CONF) for one in lower)
        for injected in INJECTED:
            # systemd-resolved makes /etc/resolv.conf a link.
            if not (root.is_link(injected) or (injected == _RESOLV_CONF and hides_link)):
                root.remove(injected)
        remove_tools(root)
        remove_boot_tools(root)
        trust.distrust(root, certificate)
        with self._lock:
            self._layers[image_id] = (layer, *self.layers(below))

    def include(self, image: LocalImage) -> None:
        """Add an image that is on this machine's disk."""
        with self._lock:
            self._layers[image.image_id] = image.layers
            if image.bundled:
                self._bundled.add(image.layers)

    def is_bundled(self, image_id: str) -> bool:
        """Whether an image has exactly the files of a bundled one, as its copy does."""
        return self.layers(image_id) in self._bundled

    def needs(self, layer: Path) -> bool:
        """Whether any image has this layer."""
        with self._lock:
            return any(layer in layers for layers in self._layers.values())

    def copy(self, source_id: str, image_id: str) -> None:
        """Give an image a second id."""
        with self._lock:
            self._layers[image_id] = self.layers(source_id)

    def unpack(self, source: Path, image_id: str) -> str:
        """Make an image of a disk or archive, and return its architecture. Raises what `unpack_root` raises."""
        self._folder.mkdir(exist_ok=True)
        with tempfile.TemporaryDirectory(prefix=".import-", dir=self._folder) as work:
            architecture = unpack_root(source, Path(work, "root"))
            Path(work, "root").rename(self._folder / image_id)
        with self._lock:
            self._layers[image_id] = (self._folder / image_id,)
        return architecture

    def forget(self, image_id: str, *, used: Collection[Path] = ()) -> None:
        """Forget an image, and delete the layers that the cloud made and that neither `used` nor another image has."""
        with self._lock:
            gone = set(self._layers.pop(image_id, ())).difference(used, *self._layers.values())
        for layer in gone:
            if layer.parent == self._folder:
                shutil.rmtree(layer, ignore_errors=True)

    def save(self, image_id: str, folder: Path) -> None:
        """Copy the top layer of an image to `folder`, which must not exist yet."""
        copy_layer(self.layers(image_id)[0], folder)

    def export(self, image_id: str, folder: Path) -> None:
        """Merge the layers of an image into `folder`, which must not exist yet. Raises ImageError."""
        layers = self.layers(image_id)
        if len(layers) == 1:  # overlayfs needs two
            copy_layer(layers[0], folder)
            return
        self._folder.mkdir(exist_ok=True)
        with merged(layers, self._folder, writable=False, error=ImageError) as tree:
            copy_layer(tree, folder)
            container_storage.restore(layers, folder)


@contextlib.contextmanager
def merged(
    layers: tuple[Path, ...], parent: Path, *, writable: bool = True, error: type[TestkitError] = MachineError
) -> Iterator[Path]:
    """Yield an image's files as one directory; changes to it end with the block. Raises `error`."""
    with tempfile.TemporaryDirectory(prefix=".merged-", dir=parent) as name:
        work = Path(name)
        lower = [f"layer{number}" for number in range(len(layers))]
        for link, layer in zip(lower, layers, strict=True):
            (work / link).symlink_to(layer)
        for folder in ("upper", "work", "root"):
            (work / folder).mkdir()
        (work / "upper").chmod(0o755)
        # Only overlayfs resolves whiteouts, renamed folders, and files of which a layer has only the inode.
        access = "nodev,upperdir=upper,workdir=work" if writable else "ro"
        options = f"{access},metacopy=on,lowerdir={':'.join(lower)}"
        run("mount", "-t", "overlay", "-o", options, "image", "root", error=error, cwd=work)
        try:
            yield work / "root"
        finally:
            detach_mount(work / "root")


def copy_layer(source: Path | str, target: Path) -> None:
    """Copy a layer with owners, modes, whiteouts and the attributes of overlayfs.

    Raises ImageError, and then leaves nothing at `target`.
    """
    target.parent.mkdir(parents=True, exist_ok=True)
    try:
        run("cp", "--archive", source, target, error=ImageError)
    except ImageError:
        shutil.rmtree(target, ignore_errors=True)
        raise
