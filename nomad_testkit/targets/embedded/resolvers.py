"""How the vendors' AMIs resolve names, as layers for the base image, which by itself only asks the VPC's resolver."""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path

from nomad_testkit.downloads.cache import Cache
from nomad_testkit.downloads.source_images import catalogue
from nomad_testkit.downloads.source_images.lookup import Lookup
from nomad_testkit.ec2.machines.layers import LocalImage

_KIND = "stand-in-resolver"
_UPLINK, _STUB = "/run/systemd/resolve/resolv.conf", "../run/systemd/resolve/stub-resolv.conf"
_UNIT = "/lib/systemd/system/systemd-resolved.service"
_ENABLED = ("sysinit.target.wants/systemd-resolved.service", "dbus-org.freedesktop.resolve1.service")


@dataclass(frozen=True, slots=True)
class Resolver:
    """How an image has set up systemd-resolved."""

    link: str
    """The target of /etc/resolv.conf."""
    files: Mapping[str, str] = field(default_factory=dict)


DEBIAN_12 = Resolver(_UPLINK)
"""It runs, but programs ask its servers directly, and only those on port 53. Debian has removed libnss-resolve there.

See config_space/12 in https://salsa.debian.org/cloud-team/debian-cloud-images.
"""
_AMAZON_LINUX_2023 = Resolver(
    _UPLINK, {"usr/lib/systemd/resolved.conf.d/resolved-disable-stub-listener.conf": "[Resolve]\nDNSStubListener=no\n"}
)
_WITH_STUB = Resolver(_STUB)


def of_system(system: str) -> Resolver | None:
    """Return the resolver of a system in the catalogue; None if it does not use systemd-resolved.

    >>> of_system("ubuntu-24.04-minimal").link, of_system("amazon-linux-2")
    ('../run/systemd/resolve/stub-resolv.conf', None)
    """
    if system.startswith("ubuntu-"):
        return None if system.startswith("ubuntu-16.04") else _WITH_STUB
    return {"debian-12": DEBIAN_12, "debian-13": _WITH_STUB, "amazon-linux-2023": _AMAZON_LINUX_2023}.get(system)


def of_lookup(lookup: Lookup) -> Resolver | None:
    """Return the resolver of the AMI that a lookup asks for; None also if its system is unknown."""
    if wanted := catalogue.find(lookup):
        return of_system(wanted.release.system)
    # The vendors' other AMIs, such as Ubuntu Pro and those for ECS, have the release in their names.
    if lookup.is_of_vendor and re.search("al2023|amazon-linux-2023", str(lookup)):
        return _AMAZON_LINUX_2023
    if lookup.is_of_vendor and catalogue.usual_login(lookup) == "ubuntu":
        return None if re.search(r"trusty|xenial|\b1[46]\.04", str(lookup)) else _WITH_STUB
    return None


def resolver_layers(cache: Cache, resolver: Resolver | None) -> tuple[Path, ...]:
    """Return the layers that give the base image this resolver. Raise CacheError."""
    if resolver is None:
        return ()
    links = {f"etc/systemd/system/{name}": _UNIT for name in _ENABLED} | {"etc/resolv.conf": resolver.link}

    def fill(layer: Path) -> None:
        for name in (*links, *resolver.files):
            (layer / name).parent.mkdir(parents=True, exist_ok=True)
        for folder in layer.rglob("*"):  # regardless of the umask
            folder.chmod(0o755)
        for name, target in links.items():
            (layer / name).symlink_to(target)
        for name, text in resolver.files.items():
            (layer / name).write_text(text)
            (layer / name).chmod(0o644)

    return (cache.get(_KIND, {**links, **resolver.files}, fill),)


def without_resolver(image: LocalImage) -> LocalImage:
    """Return an image without the layers of `resolver_layers`, under the same id."""
    return replace(image, layers=tuple(layer for layer in image.layers if layer.parent.parent.name != _KIND))
