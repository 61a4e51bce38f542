"""Add and remove stored images in the running clouds that follow a store.

The requests hold no lease: a cloud that is still starting would end when its first lease is given back.
"""

from collections.abc import Mapping, Sequence
from contextlib import closing
from dataclasses import asdict
from pathlib import Path
from typing import Any

from nomad_testkit.ec2.control import Connection, description_of
from nomad_testkit.ec2.indices import STATE, running
from nomad_testkit.ec2.machines.layers import LocalImage
from nomad_testkit.errors import Ec2Error

_SECONDS = 60.0


def add(store: str, images: Sequence[LocalImage]) -> list[str]:
    """Add images to the clouds of a store, and return the error of each cloud that runs on without them."""
    failures = []
    for cloud in _clouds(store):
        try:
            _ask(cloud, "add_images", images=[asdict(image) for image in images])
        except Ec2Error as error:
            if cloud in running():
                failures.append(str(error))
    return failures


def remove(store: str, image_id: str, layer: Path) -> bool:
    """Remove an image from the clouds of a store, and return whether one of them may still need its layer."""
    needed = False
    for cloud in _clouds(store):
        try:
            needed |= _ask(cloud, "remove_image", image_id=image_id, layer=layer)["needed"]
        except Ec2Error:
            needed |= cloud in running()
    return needed


def is_fixed(cloud: Path) -> bool:
    """Whether the cloud of this folder is of a release whose clouds keep the images that they started with."""
    description = description_of(cloud)
    return bool(description) and "image_store" not in description


def _clouds(store: str) -> list[Path]:
    return [cloud for cloud in sorted(STATE.glob("cloud-*")) if description_of(cloud).get("image_store") == store]


def _ask(cloud: Path, operation: str, **arguments: object) -> Mapping[str, Any]:
    with closing(Connection(cloud, timeout=_SECONDS)) as connection:
        return connection.ask(operation, **arguments)
