"""Build the embedded cloud's own image with Docker: one more layer, on the image with the agents.

Hosts may have no route to the internet, so this machine downloads the packages.
"""

import json
import tempfile
from collections.abc import Sequence
from pathlib import Path

from nomad_testkit.downloads import base_image
from nomad_testkit.downloads.architecture import ON_EC2, machine_architecture
from nomad_testkit.ec2.machines.layers import LocalImage, image_id
from nomad_testkit.errors import ImageError
from nomad_testkit.programs import run
from nomad_testkit.targets.embedded.image_builder import FOLDER, building_layer
lazy from nomad_testkit.downloads.cache import Cache
lazy from nomad_testkit.events import Progress

PACKAGES = ("docker.io", "containernetworking-plugins")
_SECONDS = 1800.0


def docker_image_id(below: str) -> str:
    """Return the id of the image with Docker, given that of the image with the agents."""
    return image_id(_key(below))


def docker_image(cache: Cache, below: str, layers: Sequence[Path], *, region: str, progress: Progress) -> LocalImage:
    """Return the image with this id and these layers, plus Docker and the CNI plugins; from the cache or built now.

    Raise ImageError, CacheError, Ec2Error, or HostError with the output of the installation.
    """
    architecture = ON_EC2[machine_architecture()]

    def build(folder: Path) -> None:
        progress("building the image with Docker, once: about 1 min")
        packages = debian_packages(cache, PACKAGES, progress)
        image = LocalImage(below, below, tuple(layers), architecture=architecture)
        with building_layer(folder / "layer", image, region=region) as ssh:
            for package in packages:
                ssh.put(package, f"{FOLDER}/{package.name}")
            script = f"python3 {FOLDER}/install_docker.py --package-dir {FOLDER}"
            ssh.run(script, sudo=True, timeout=_SECONDS)

    content = cache.get("docker-image", _key(below), build, progress)
    description = "Debian with Consul, Nomad, Docker and the CNI plugins"
    # Not nomad-consul-*: lookups by that name expect the image without Docker.
    name, layers = "docker-nomad-consul", (content / "layer", *layers)
    return LocalImage(docker_image_id(below), name, layers, description, architecture, placeholder=True, bundled=True)


def debian_packages(cache: Cache, names: Sequence[str], progress: Progress) -> list[Path]:
    """Return the files of these packages, and of all that they need beyond the base image. Raise ImageError."""
    root = base_image.base_image(cache, progress)

    def download(folder: Path) -> None:
        progress(f"downloading {' and '.join(names)} from Debian")
        with tempfile.TemporaryDirectory(prefix=".apt-", dir=folder) as work:
            Path(work, "lists/partial").mkdir(parents=True)
            Path(work, "archives/partial").mkdir(parents=True)
            Path(work, "apt.conf").write_text(_apt_configuration(root, Path(work)))
            base_image.machine_archives().write(Path(work, "sources.list"))
            apt = ("apt-get", "--quiet", "--config-file", f"{work}/apt.conf")
            try:
                run(*apt, "update", error=ImageError, seconds=_SECONDS)
                run(*apt, "install", "--yes", "--download-only", *names, error=ImageError, seconds=_SECONDS)
            except ImageError as error:
                raise ImageError(
                    f"could not download {' and '.join(names)}. Is the base image's mirror reachable? "
                    f"{base_image.MIRROR_VARIABLE} names another. {error}"
                ) from error
            for package in Path(work, "archives").glob("*.deb"):
                package.rename(folder / package.name)

    key = {"base": image_id(base_image.image_key()), "packages": " ".join(names)}
    return sorted(cache.get("debian-packages", key, download, progress).glob("*.deb"))


def _key(below: str) -> dict[str, str]:
    # The id below depends on all host scripts, install_docker among them.
    return {"below": below, "packages": " ".join(PACKAGES)}


def _apt_configuration(root: Path, work: Path) -> str:
    """Let this machine's apt, with its proxies, resolve packages for an image and write only to `work`."""
    settings = {
        "Dir::State": work,
        "Dir::State::lists": work / "lists",
        "Dir::State::status": root / "var/lib/dpkg/status",
        "Dir::Cache": work,
        "Dir::Cache::archives": work / "archives",
        "Dir::Etc::sourcelist": work / "sources.list",
        "Dir::Etc::sourceparts": root / "etc/apt/sources.list.d",
        "Dir::Etc::preferences": root / "etc/apt/preferences",
        "Dir::Etc::preferencesparts": root / "etc/apt/preferences.d",
        "Acquire::Languages": "none",
        "Acquire::Retries": 3,
        "APT::Install-Recommends": "false",
        "APT::Sandbox::User": "root",  # the cache is closed to other users
        "APT::Update::Error-Mode": "any",
        "Debug::NoLocking": "true",
    }
    # The machine's hooks would act on the machine.
    cleared = "".join(f"#clear {name};\n" for name in ("APT::Update", "APT::Default-Release", "DPkg"))
    return cleared + "".join(
        f"{name} {json.dumps(str(value), ensure_ascii=False)};\n" for name, value in settings.items()
    )
