"""The base image, or one of nomad_sources, under the name, owner and login of an AMI that cannot be had."""

import hashlib
import json
import os
import re
import shutil
import stat
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from nomad_testkit.downloads.cache import Cache
from nomad_testkit.downloads.source_images import catalogue
from nomad_testkit.downloads.source_images.lookup import Lookup
from nomad_testkit.ec2.machines.image_root import ImageRoot
from nomad_testkit.ec2.machines.layers import LocalImage, image_id
from nomad_testkit.targets.embedded.resolvers import Resolver, resolver_layers, without_resolver

_OWN_LOGIN = "admin"
_ACCOUNTS = ("passwd", "shadow", "group", "gshadow", "subuid", "subgid")
_CONFIG = "etc/cloud/cloud.cfg.d/91_stand_in_login.cfg"
_MAPPED_CONFIG = "etc/cloud/cloud.cfg.d/zz_source_login.cfg"
"""cloud-init reads it last, so it beats the image's own files."""
_DEFAULT_USER = re.compile(r"""(?m)^ +default_user:.*\n(?:[ #].*\n|\n)*? +name: *["']?([a-z_][a-z0-9_-]*)""")
_LISTS = "etc/cloud/cloud.cfg.d/92_stand_in_package_lists.cfg"
_GET_LISTS = f"bootcmd: ['rm /{_LISTS}; timeout 120 apt-get -qq -o Acquire::Retries=0 update || true']\n"
"""Ubuntu's images come with package lists, so templates install without an update. This runs once, before SSH works."""


def stand_in_image(
    cache: Cache, below: LocalImage, lookup: Lookup, *, name: str, login: str, resolver: Resolver | None
) -> LocalImage:
    """Return an image that only the lookup for which it was made finds; it is never stored. Raise CacheError."""
    layers = (*resolver_layers(cache, resolver), *without_resolver(below).layers)
    owner = catalogue.example_owner(lookup)
    if login != _OWN_LOGIN:
        key = {"base": below.image_id, "login": login, "lists": hashlib.sha256(_GET_LISTS.encode()).hexdigest()[:8]}
        layers = (cache.get("stand-in-login", key, lambda layer: _add_login(layer, below.layers[-1], login)), *layers)
    facts = {"name": name, "owner": owner, "login": login, "lookup": str(lookup), "resolver": repr(resolver)}
    identity = image_id({"base": below.image_id, **facts})
    return LocalImage(
        *(identity, name, layers, f"a stand-in: {below.description}", below.architecture, owner),
        attributes=catalogue.launch_attributes(lookup),
        listed=False,
        placeholder=lookup.named_architecture != below.architecture,
    )


def mapped_image(cache: Cache, below: LocalImage, lookup: Lookup, *, name: str, login: str) -> LocalImage:
    """Return a stored image as `stand_in_image` returns the base image. Raise CacheError."""
    # useradd refuses a user whose group exists, as that of admin does in Ubuntu.
    has_group = f"\n{login}:" in _read(below, "etc/group")
    user = {"name": login, "primary_group": login} if has_group else {"name": login}
    config: dict[str, object] = {"system_info": {"default_user": user}}
    if login == "root":
        config["disable_root"] = False

    def fill(layer: Path) -> None:
        file = layer / _MAPPED_CONFIG
        file.parent.mkdir(parents=True)
        file.write_text(json.dumps(config))
        file.chmod(0o644)
        for folder in Path(_MAPPED_CONFIG).parents:  # regardless of the umask
            (layer / folder).chmod(0o755)

    layers = (cache.get("source-login", user, fill), *below.layers)
    identity = image_id({"base": below.image_id, "login": login, "lookup": str(lookup)})
    return LocalImage(
        *(identity, name, layers, below.description, below.architecture, catalogue.example_owner(lookup)),
        attributes=catalogue.launch_attributes(lookup) or below.attributes,
        listed=False,
        placeholder=lookup.named_architecture != below.architecture,
    )


def default_login(image: LocalImage) -> str:
    """Return the user whom a stored image's cloud-init gives the key pair; empty if its files do not show it."""
    root = image.layers[0]
    parts = sorted(str(file.relative_to(root)) for file in root.glob("etc/cloud/cloud.cfg.d/*.cfg"))
    users = [user for name in ("etc/cloud/cloud.cfg", *parts) for user in _DEFAULT_USER.findall(_read(image, name))]
    return users[-1] if users else ""


def _read(image: LocalImage, name: str) -> str:
    with suppress(OSError):
        return ImageRoot(image.layers[0]).read(name) or ""
    return ""


def login_of(layers: Iterable[Path]) -> str | None:
    """Return the login of the stand-in among the layers of an image, if there is one."""
    for layer in layers:
        if layer.parent.parent.name == "stand-in-login":
            return (layer / _CONFIG).read_text().split('"')[1]
        if layer.parent.parent.name == "source-login":
            return str(json.loads((layer / _MAPPED_CONFIG).read_text())["system_info"]["default_user"]["name"])
    return None


def _add_login(layer: Path, root: Path, login: str) -> None:
    """Fill a layer that gives the base image's user another name, as `usermod --login --move-home` would."""
    _make_folders(layer, root, "etc", "etc/cloud", "etc/cloud/cloud.cfg.d", "home")
    (layer / _CONFIG).write_text(f'system_info:\n  default_user:\n    name: "{login}"\n')
    (layer / _CONFIG).chmod(0o644)
    if login == "ubuntu":
        (layer / _LISTS).write_text(_GET_LISTS)
    if any(re.search(rf"^{login}:", (root / "etc" / name).read_text(), re.MULTILINE) for name in ("passwd", "group")):
        return  # such as root, which cloud-init only has to give the key
    for source in filter(Path.exists, (root / "etc" / name for name in _ACCOUNTS)):
        copy = layer / "etc" / source.name
        copy.write_text(re.sub(rf"\b{_OWN_LOGIN}\b", login, source.read_text()))
        _copy_owner(source, copy)
    old, new = root / "home" / _OWN_LOGIN, layer / "home" / login
    shutil.copytree(old, new)
    for path in (new, *new.rglob("*")):
        _copy_owner(old / path.relative_to(new), path)
    os.mknod(layer / "home" / _OWN_LOGIN, stat.S_IFCHR, 0)  # a whiteout of overlayfs


def _make_folders(layer: Path, root: Path, *names: str) -> None:
    for name in names:
        (layer / name).mkdir()
        _copy_owner(root / name, layer / name)


def _copy_owner(source: Path, copy: Path) -> None:
    facts = source.stat()
    os.chown(copy, facts.st_uid, facts.st_gid)
    copy.chmod(stat.S_IMODE(facts.st_mode))
