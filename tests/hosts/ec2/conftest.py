"""One cloud for all tests of this folder, and instances in it."""

import logging
from collections.abc import Iterator
from typing import Any

import pytest
from support.labs.ec2_box import Box, Launch
from support.labs.script_host import ScriptHost, script_hosts

from nomad_testkit.downloads.agents import get_agents
from nomad_testkit.downloads.cache import Cache
from nomad_testkit.ec2.handle import EmbeddedEc2
from nomad_testkit.ec2.machines.layers import LocalImage
from nomad_testkit.settings import Settings
from nomad_testkit.targets.embedded import image_builder

log = logging.getLogger(__name__)

ONLY_WITH_TOKEN: dict[str, Any] = {"MetadataOptions": {"HttpTokens": "required"}}
WITHOUT_TAGS: dict[str, Any] = {"TagSpecifications": []}


@pytest.fixture(scope="session")
def allowed() -> None:
    """Do not restrict the kit to the least policy: it may not pass the roles that users name in these examples."""


@pytest.fixture(scope="session")
def debian() -> LocalImage:
    """The base image, from the cache or made now."""
    return image_builder.base(Cache(), log.info)


@pytest.fixture(scope="session")
def cloud(debian: LocalImage) -> Iterator[EmbeddedEc2]:
    """A cloud with the base image."""
    with EmbeddedEc2.start(region="us-east-1", images=[debian]) as ec2:
        yield ec2


@pytest.fixture(scope="session")
def launch(cloud: EmbeddedEc2, debian: LocalImage, tmp_path_factory: pytest.TempPathFactory) -> Launch:
    """Run instances of the base image in the cloud."""
    return Launch(cloud, tmp_path_factory.mktemp("key"), ImageId=debian.image_id)


@pytest.fixture(scope="session")
def box(launch: Launch) -> Iterator[Box]:
    """An ordinary instance that has booted, for tests that only look at it."""
    tags = [{"ResourceType": "instance", "Tags": [{"Key": "Name", "Value": "looked-at"}]}]
    options = {"HttpTokens": "optional", "InstanceMetadataTags": "enabled"}
    script = "#!/bin/sh\necho user data ran > /run/user-data-ran\n"
    with launch(TagSpecifications=tags, MetadataOptions=options, UserData=script) as started:
        started.await_status_ok()
        started.await_user_data()
        yield started


@pytest.fixture(scope="session")
def own_image(debian: LocalImage) -> LocalImage:
    """The image with the agents, from the cache or made now."""
    agents = get_agents(Settings.load(environ={}), progress=log.info)
    return image_builder.agents_image(Cache(), debian, agents, region="us-east-1", progress=log.info)


@pytest.fixture(scope="session")
def hosts(
    own_image: LocalImage, debian: LocalImage, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[tuple[ScriptHost, ScriptHost]]:
    """Two instances of the image with the agents.

    The first has the servers' tag, and its metadata is only for who has a token (IMDSv2).
    """
    folder = tmp_path_factory.mktemp("scripts")
    with (
        EmbeddedEc2.start(region="us-east-1", images=[own_image, debian]) as ec2,
        script_hosts(ec2, own_image.image_id, folder, ONLY_WITH_TOKEN, WITHOUT_TAGS) as (one, other),
    ):
        yield one, other


@pytest.fixture
def fresh(hosts: tuple[ScriptHost, ScriptHost]) -> tuple[ScriptHost, ScriptHost]:
    """The two instances, on which no agent runs or ever has."""
    for host in hosts:
        host.reset()
    return hosts
