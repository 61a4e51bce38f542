"""The catalogue: the vendors' AMIs, and the files on their sites that have the same systems.

Canonical documents its names and parameters in "Find Ubuntu images on AWS", and its files and key in "Ubuntu cloud
image artifacts". Debian's layout is that of its tool debian-cloud-images, and it signs no checksums of cloud images.
That tool registers AMIs without ImdsSupport and BootMode; the other vendors' values are those of DescribeImages.
"""

import re
from dataclasses import dataclass, replace
from pathlib import Path

from nomad_testkit.downloads.architecture import ON_EC2, machine_architecture
from nomad_testkit.downloads.source_images.lookup import AMAZON_LINUX, ANY_DIGIT, CANONICAL, DEBIAN, Lookup

_KEYS = Path(__file__).with_name("keys")
_SERIAL = "<serial>"
"""In the fields of a release, the place of the number of one build."""


@dataclass(frozen=True, slots=True)
class Vendor:
    """What all images of a vendor have in common."""

    owner: str
    login: str
    serial: str
    """The pattern of the number of a build."""
    shapes: tuple[str, ...]
    """The forms that such a number has."""
    latest: str
    """What its parameters have in the place of a number."""
    sums: str
    """The name of the file with the checksums."""
    algorithm: str
    root_device: str = "/dev/xvda"
    key: Path | None = None
    """The keys that sign the checksums, in a file beside them whose name ends with .gpg."""
    always_signs: bool = False
    publishes_ami: bool = False
    """Whether the file is the disk of the AMI; if not, it is a build of the same release for other clouds."""
    only_in_ami: str = ""
    """Examples of what its AMIs have and such a file lacks."""


_CANONICAL = Vendor(
    *(CANONICAL, "ubuntu", r"20\d{6}(?:\.\d+)?", ("########", "########.#"), "current", "SHA256SUMS", "sha256"),
    key=_KEYS / "ubuntu.asc",  # of the package ubuntu-keyring
    always_signs=True,
    root_device="/dev/sda1",
    only_in_ami="the kernel linux-aws and the SSM agent",
)
_DEBIAN = Vendor(
    *(DEBIAN, "admin", r"20\d{6}-\d+", ("########-####",), "latest", "SHA512SUMS", "sha512"), publishes_ami=True
)
_AMAZON = Vendor(
    *(AMAZON_LINUX, "ec2-user", r"2023\.\d+\.\d{8}\.\d+", ("2023.##.########.#", "2023.#.########.#")),
    *("latest", "SHA256SUMS", "sha256"),
    key=_KEYS / "amazon-linux.asc",  # those of Amazon Linux 2023 and 2, as Amazon gave them to distribution-gpg-keys
    only_in_ami="the AWS CLI and the SSM agent",
)
_AMAZON_2 = replace(
    _AMAZON,
    serial=r"2\.0\.\d{8}(?:\.\d+)?",
    shapes=("2.0.########.#", "2.0.########"),
    only_in_ami="the choice of kernel 5.10",
)


@dataclass(frozen=True, slots=True)
class Release:
    """One release of a system for one architecture, of which its vendor publishes ever new builds."""

    title: str
    vendor: Vendor
    architecture: str
    words: tuple[str, ...]
    """Parts of its names that tell it from the vendor's other releases."""
    names: tuple[str, ...]
    parameters: tuple[str, ...]
    """Below /aws/service/."""
    latest: str
    """The URL of the latest build; its last part may have wildcards."""
    dated: str
    """The URL of any build."""
    serial_file: str = ""
    """A file beside the latest build that has its number, after `before_serial`; empty if the build's name has it."""
    before_serial: str = ""
    requires_tokens: bool = False
    """Whether its instances require IMDSv2 by default."""
    prefers_uefi: bool = False
    old_systemd: int | None = None
    """The version of its systemd, if some machines cannot boot that."""

    @property
    def system(self) -> str:
        """Its name in nomad_sources, such as ``ubuntu-24.04``."""
        return self.title.lower().replace(" ", "-")

    @property
    def launch_attributes(self) -> dict[str, str]:
        """The attributes of its AMIs that launches follow, as DescribeImages returns them."""
        attributes = {"RootDeviceName": self.vendor.root_device}
        if self.requires_tokens:
            attributes["ImdsSupport"] = "v2.0"
        if self.architecture == "arm64":
            attributes["BootMode"] = "uefi"
        elif self.prefers_uefi:
            attributes["BootMode"] = "uefi-preferred"
        return attributes

    def url(self, serial: str = "") -> str:
        """Return the URL of a build, by default of the latest one."""
        return self.dated.replace(_SERIAL, serial) if serial else self.latest

    def names_of(self, serial: str) -> list[str]:
        """Return the names of the AMIs of a build."""
        return [name.replace(_SERIAL, serial) for name in self.names]


def _ubuntu(number: str, code: str, architecture: str, product: str) -> Release:
    if product == "minimal":
        title, site, suffix = f"Ubuntu {number} minimal", "https://cloud-images.ubuntu.com/minimal", "-minimal"
    else:
        title, site, suffix = f"Ubuntu {number}", "https://cloud-images.ubuntu.com", ""
    gp3 = number >= "23.10"
    storage = "hvm-ssd-gp3" if gp3 else "hvm-ssd"
    folder = f"{site}/releases/{code}/release"
    file = f"ubuntu-{number}-{product}-cloudimg-{architecture}{'-disk1' if number < '16.10' else ''}.img"
    images = f"ubuntu{suffix}/images/{storage}"
    parameter = f"stable/{_SERIAL}/{architecture}/hvm/ebs-{'gp3' if gp3 else 'gp2'}/ami-id"
    return Release(
        *(title, _CANONICAL, architecture, (number, code)),
        names=(f"{images}/ubuntu-{code}-{number}-{architecture}-{product}-{_SERIAL}",),
        parameters=tuple(f"canonical/ubuntu/server{suffix}/{one}/{parameter}" for one in (number, code)),
        latest=f"{folder}/{file}",
        dated=f"{folder}-{_SERIAL}/{file}",
        serial_file="unpacked/build-info.txt",
        before_serial="serial=",
        requires_tokens=number >= "23.10",
        prefers_uefi=number >= "22.04",
        old_systemd=229 if number == "16.04" else None,
    )


def _debian(number: str, code: str, architecture: str) -> Release:
    folder, stem = f"https://cloud.debian.org/images/cloud/{code}", f"debian-{number}-ec2-{architecture}"
    return Release(
        *(f"Debian {number}", _DEBIAN, architecture, (f"debian-{number}",)),
        names=(f"debian-{number}-{architecture}-{_SERIAL}",),
        parameters=tuple(f"debian/release/{one}/{_SERIAL}/{architecture}" for one in (number, code)),
        latest=f"{folder}/latest/{stem}.tar.xz",
        dated=f"{folder}/{_SERIAL}/{stem}-{_SERIAL}.tar.xz",
        serial_file=f"{stem}.json",
        before_serial=f"{stem}-",
    )


def _amazon_linux(architecture: str) -> Release:
    on_ec2, kernels = ON_EC2[architecture], ("6.1", "6.12", "6.18")
    site, products = "https://cdn.amazonlinux.com/al2023/os-images", ("al2023-ami", "al2023-ami-minimal")
    platform = "kvm-arm64" if architecture == "arm64" else "kvm"
    file = f"{platform}/al2023-kvm-*-{on_ec2}.xfs.gpt.qcow2"
    return Release(
        *("Amazon Linux 2023", _AMAZON, architecture, ("2023",)),
        names=tuple(f"{product}-{_SERIAL}-kernel-{kernel}-{on_ec2}" for product in products for kernel in kernels),
        parameters=tuple(
            f"ami-amazon-linux-latest/{product}-kernel-{kernel}-{on_ec2}"
            for product in products
            for kernel in ("default", *kernels)
        ),
        latest=f"{site}/latest/{file}",
        dated=f"{site}/{_SERIAL}/{file}",
        requires_tokens=True,
        prefers_uefi=True,
    )


def _amazon_linux_2(architecture: str) -> Release:
    on_ec2, site = ON_EC2[architecture], "https://cdn.amazonlinux.com/os-images"
    file = f"{'kvm-arm64' if architecture == 'arm64' else 'kvm'}/amzn2-kvm-*-{on_ec2}.xfs.gpt.qcow2"
    products = [(kind, volume) for kind in ("hvm", "kernel-5.10-hvm") for volume in ("gp2", "ebs")]
    products.append(("minimal-hvm", "ebs"))
    return Release(
        *("Amazon Linux 2", _AMAZON_2, architecture, ("amzn2",)),
        names=tuple(f"amzn2-ami-{kind}-{_SERIAL}-{on_ec2}-{volume}" for kind, volume in products),
        parameters=tuple(f"ami-amazon-linux-latest/amzn2-ami-{kind}-{on_ec2}-{volume}" for kind, volume in products),
        latest=f"{site}/latest/{file}",
        dated=f"{site}/{_SERIAL}/{file}",
        old_systemd=219,
    )


UBUNTU = {
    "26.04": "resolute",
    "24.04": "noble",
    "22.04": "jammy",
    "20.04": "focal",
    "25.10": "questing",
    "25.04": "plucky",
    "24.10": "oracular",
    "23.10": "mantic",
    "23.04": "lunar",
    "22.10": "kinetic",
    "21.10": "impish",
    "21.04": "hirsute",
    "20.10": "groovy",
    "18.04": "bionic",
    "16.04": "xenial",
}
CATALOGUE = tuple(
    release
    for architecture in ON_EC2
    for release in (
        *(_ubuntu(*pair, architecture, product) for product in ("server", "minimal") for pair in UBUNTU.items()),
        _debian("13", "trixie", architecture),
        _debian("12", "bookworm", architecture),
        _amazon_linux(architecture),
        _amazon_linux_2(architecture),
    )
)
"""A lookup that matches several releases gets the first one for this machine."""
SUMMARY = "Ubuntu 16.04, 18.04 and 20.04 to 26.04, Debian 12 and 13, and Amazon Linux 2 and 2023"


def systems() -> dict[str, Release]:
    """Return the releases for this machine by their names in nomad_sources."""
    return {release.system: release for release in CATALOGUE if release.architecture == machine_architecture()}


@dataclass(frozen=True, slots=True)
class Wanted:
    """The release that a lookup asks for."""

    lookup: Lookup
    release: Release
    serial: str = ""
    """The build that the lookup names; empty for the latest one."""

    def name_of(self, serial: str) -> str:
        """Return the name under which the lookup finds a build; empty if it does not find it."""
        if self.lookup.parameter:
            return self.release.names_of(serial)[0] if self.serial in ("", serial) else ""
        return next(filter(self.lookup.accepts_name, self.release.names_of(serial)), "")

    def other_flavour(self, serial: str, file: str) -> list[str]:
        """List how a downloaded file differs from the AMI that the lookup finds; empty if it is the AMI's disk."""
        vendor, asked = self.release.vendor, self.lookup.parameter or self.name_of(serial)
        differences = []
        if not vendor.publishes_ami:
            differences.append(f"it lacks what the vendor adds for EC2, such as {vendor.only_in_ami}")
        if "minimal" in asked and "minimal" not in file:
            differences.append("it has the standard packages instead of the minimal ones")
        wanted, found = (re.search(r"kernel-(\d+\.\d+)", name) for name in (asked, file))
        if wanted and found and wanted[1] != found[1]:
            differences.append(f"it has kernel {found[1]} instead of {wanted[1]}")
        return differences

    def example_name(self) -> str:
        """Return a name of the release that the lookup finds, with zeros for an unknown number; empty for none."""
        serials = (
            [self.serial] if self.serial else [shape.replace(ANY_DIGIT, "0") for shape in self.release.vendor.shapes]
        )
        return next(filter(None, map(self.name_of, serials)), "")


def find(lookup: Lookup) -> Wanted | None:
    """Return what the catalogue has for a lookup, which may be for another architecture than this machine's.

    >>> find(Lookup(owners=("099720109477",), names=("ubuntu/images/*ubuntu-jammy-*",))).release.title
    'Ubuntu 22.04'
    """
    releases = sorted(CATALOGUE, key=lambda release: release.architecture != machine_architecture())
    match = _by_parameter if lookup.parameter else _by_name
    return next(filter(None, (match(lookup, release) for release in releases)), None)


def _by_parameter(lookup: Lookup, release: Release) -> Wanted | None:
    serial = f"(?:{release.vendor.latest}|({release.vendor.serial}))"
    for parameter in release.parameters:
        if found := re.fullmatch(re.escape(f"/aws/service/{parameter}").replace(_SERIAL, serial), lookup.parameter):
            return Wanted(lookup, release, "".join(found.groups("")))
    return None


def _by_name(lookup: Lookup, release: Release) -> Wanted | None:
    vendor = release.vendor
    if not (lookup.is_by_name and lookup.accepts_owner(vendor.owner)):
        return None
    if lookup.architecture not in ("", ON_EC2[release.architecture]):
        return None
    names, text = [name for shape in vendor.shapes for name in release.names_of(shape)], " ".join(lookup.names)
    if any(map(lookup.accepts_name, names)):
        return Wanted(lookup, release)
    # Without such a word, the digits of another release's number could pass for those of a build.
    if any(word in text for word in release.words) and any(lookup.accepts_name(one, any_digits=True) for one in names):
        pinned = re.search(vendor.serial, text)
        return Wanted(lookup, release, pinned[0] if pinned else "")
    return None


def example_name(lookup: Lookup) -> str:
    """Return a name that a lookup would find, like the vendor's if the catalogue has the image; empty for none."""
    wanted = find(lookup)
    return (wanted and wanted.example_name()) or lookup.example_name()


def example_owner(lookup: Lookup) -> str:
    """Return an account whose image a lookup would find; empty for the cloud's own."""
    wanted = find(lookup)
    return wanted.release.vendor.owner if wanted else lookup.example_owner()


def launch_attributes(lookup: Lookup) -> dict[str, str]:
    """Return the attributes that launches follow for the AMI of a lookup, as far as they are known.

    >>> launch_attributes(Lookup(owners=("099720109477",), names=("ubuntu/images/*ubuntu-disco-19.04-*",)))
    {'RootDeviceName': '/dev/sda1'}
    """
    if wanted := find(lookup):
        return wanted.release.launch_attributes
    if lookup.is_of_vendor and usual_login(lookup) == _CANONICAL.login:
        return {"RootDeviceName": _CANONICAL.root_device}
    # Amazon's images for ECS and EKS are made from Amazon Linux 2023.
    if lookup.is_of_vendor and re.search("al2023|amazon-linux-2023", str(lookup)):
        return {"RootDeviceName": _AMAZON.root_device, "ImdsSupport": "v2.0"}
    return {}


def release_at(url: str) -> Release | None:
    """Return the release whose latest build has this URL."""
    return next((release for release in CATALOGUE if release.latest == url), None)


def usual_login(lookup: Lookup) -> str:
    """Return the login of the system that a lookup names, also of a release outside the catalogue; empty if unknown."""
    text = " ".join((*lookup.names, *lookup.regexes, lookup.parameter, *lookup.owners)).lower()
    signs = ((_CANONICAL, "ubuntu"), (_DEBIAN, "debian"), (_AMAZON, "amzn|al20|amazon-linux"))
    return next((vendor.login for vendor, sign in signs if re.search(f"{sign}|{vendor.owner}", text)), "")


def likely_url(lookup: Lookup) -> str:
    """Return where the vendor has the disk for a lookup, also of an older release; empty if that is unknown."""
    if wanted := find(lookup):
        return wanted.release.url(wanted.serial)
    text = " ".join((*lookup.names, lookup.parameter))
    architecture = machine_architecture()
    if found := re.search(r"ubuntu-([a-z]+)-(\d\d\.\d\d)-\w+-(server|minimal)", text):
        return _ubuntu(found[2], found[1], architecture, found[3]).latest
    if "debian-11" in text:
        return _debian("11", "bullseye", architecture).latest
    return ""
