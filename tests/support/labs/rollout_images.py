"""AMIs for rollouts on the embedded EC2, which take no time once the cache has their agents."""

from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

from nomad_testkit import Settings
from nomad_testkit.downloads.agents import get_agents
from nomad_testkit.downloads.cache import Cache
from nomad_testkit.ec2.machines.layers import LocalImage, image_id
from nomad_testkit.targets.embedded import image_builder


def image_with(nomad: str) -> LocalImage:
    """Return the bundled image with a version of Nomad."""
    settings, cache = Settings(nomad_version=nomad), Cache()
    agents = get_agents(settings, cache=cache, progress=print)
    below = image_builder.base(cache, print)
    return image_builder.agents_image(cache, below, agents, region=settings.region, progress=print)


def changed(image: LocalImage, layer: Path, programs: Mapping[str, str]) -> LocalImage:
    """Return an image with more executable files, given by their paths on a host."""
    for path, text in programs.items():
        file = layer / path.lstrip("/")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
        file.chmod(0o755)
    for folder in (layer, *(path for path in layer.rglob("*") if path.is_dir())):
        folder.chmod(0o755)
    key = {"below": image.image_id, **programs}
    return replace(image, image_id=image_id(key), name=layer.name, layers=(layer, *image.layers))
