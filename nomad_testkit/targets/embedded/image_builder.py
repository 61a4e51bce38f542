"""Build the embedded cloud's own image: the base image with the agents, installed by the host scripts.

It is built as an AMI is on AWS: boot an instance, install over SSH, stop, CreateImage. A temporary cloud serves only
for that.
"""

import hashlib
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from nomad_testkit.downloads import base_image
from nomad_testkit.downloads.agents.binary import sha256_of
from nomad_testkit.downloads.agents.mirror import pack
from nomad_testkit.downloads.architecture import ON_EC2, machine_architecture
from nomad_testkit.ec2.machines.layers import LocalImage, image_id
from nomad_testkit.modules.bundle import host_scripts
from nomad_testkit.targets.embedded.resolvers import DEBIAN_12, resolver_layers, without_resolver
from nomad_testkit.targets.embedded.single_host import await_state, single_host
lazy from nomad_testkit.downloads.agents import Agent
lazy from nomad_testkit.downloads.cache import Cache
lazy from nomad_testkit.events import Progress
lazy from nomad_testkit.ssh import SshConnection

KIND = "nomad-consul-image"
SECONDS = 20.0
"""About as long as it takes to build on an idle machine."""
FOLDER = "/tmp/nomad-testkit"  # noqa: S108 - on the instance, which exists for the image only
_INSTALL_SECONDS = 180.0


def base(cache: Cache, progress: Progress) -> LocalImage:
    """Return the base image with Debian 12's resolver, from the cache or built now. Raise ImageError or CacheError."""
    layers = (*resolver_layers(cache, DEBIAN_12), base_image.base_image(cache, progress))
    key = {**base_image.image_key(), "resolver": repr(DEBIAN_12)}
    facts = (base_image.DESCRIPTION, ON_EC2[machine_architecture()], base_image.OWNER_ID)
    return LocalImage(image_id(key), base_image.NAME, layers, *facts, imitation=True)


def agents_image(
    cache: Cache, below: LocalImage, agents: Sequence[Agent], *, region: str, progress: Progress
) -> LocalImage:
    """Return the image with exactly these agents, from the cache or built now.

    Raise ImageError, CacheError, Ec2Error, or HostError with the output of an install script.
    """
    # It stands in for no particular system, so its hosts are spared the start of systemd-resolved.
    below = without_resolver(below)
    key = image_key(below, agents)
    content = cache.get(KIND, key, lambda folder: _build(folder / "layer", below, agents, region, progress), progress)
    versions = " ".join(f"{agent.name} {agent.version}" for agent in agents)
    name = "nomad-consul-" + "-".join(
        agent.version for agent in sorted(agents, key=lambda agent: agent.name != "nomad")
    )
    layers = (content / "layer", *below.layers)
    return LocalImage(
        image_id(key), name, layers, f"{below.name} with {versions}", below.architecture, placeholder=True, bundled=True
    )


def image_key(below: LocalImage, agents: Sequence[Agent]) -> dict[str, str]:
    """Return the cache key: a digest of everything that goes into the image."""
    digest = hashlib.sha256()
    for script in host_scripts():
        digest.update(f"{script.name}\0".encode() + script.read_bytes())
    facts = {"base": below.image_id, "scripts": digest.hexdigest()}
    for agent in agents:
        facts |= {agent.name: agent.version, f"{agent.name}_sha256": agent.sha256}
    return facts


def _build(layer: Path, below: LocalImage, agents: Sequence[Agent], region: str, progress: Progress) -> None:
    progress("building the image with Consul and Nomad")
    with (
        building_layer(layer, below, region=region) as ssh,
        tempfile.TemporaryDirectory(prefix="nomad-testkit-image-") as folder,
    ):
        _install(ssh, agents, Path(folder), progress)


@contextmanager
def building_layer(layer: Path, below: LocalImage, *, region: str) -> Iterator[SshConnection]:
    """Boot a host with the host scripts in `FOLDER`; after the block, seal it and save its changes as a layer."""
    with single_host(below, region=region) as host:
        host.ssh.run(f"mkdir -m 0700 {FOLDER}")
        for script in host_scripts():
            host.ssh.put(script, f"{FOLDER}/{script.name}")
        yield host.ssh
        host.ssh.run(f"python3 {FOLDER}/seal_image.py", sudo=True)
        host.ssh.close()
        ec2 = host.cloud.client("ec2")
        ec2.stop_instances(InstanceIds=[host.instance_id])
        await_state(ec2, host.instance_id, "stopped")
        image = ec2.create_image(InstanceId=host.instance_id, Name="nomad-consul")["ImageId"]
        await_state(ec2, image, "available")
        host.cloud.save_image(image, layer)


def _install(ssh: SshConnection, agents: Sequence[Agent], folder: Path, progress: Progress) -> None:
    for agent in agents:
        progress(f"installing {agent.name} {agent.version} on the image")
        archive = pack(agent, folder / f"{agent.name}.zip")
        sha256 = sha256_of(archive)
        ssh.put(archive, f"{FOLDER}/{archive.name}")
        archive.unlink()
        script_name = f"{FOLDER}/install_{agent.name}.py"
        url = f"file://{FOLDER}/{archive.name}"
        command = f"python3 {script_name} --download-url {url} --sha256 {sha256}"
        ssh.run(command, sudo=True, timeout=_INSTALL_SECONDS)
