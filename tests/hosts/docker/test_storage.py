"""Docker gets overlay2 wherever its directory is, and its images survive a reboot and an image of the host."""

from contextlib import ExitStack
from pathlib import Path

import pytest
from support.eventually import SECONDS, eventually
from support.labs.container_images import busybox_archive
from support.labs.ec2_box import Box, Launch

from nomad_testkit import Deadline, Example
from nomad_testkit.targets.embedded.target import EmbeddedTarget

MOVE_DOCKER = """#!/bin/sh
set -e
systemctl stop docker.socket docker
rm -rf /var/lib/docker
echo '{"data-root": "/srv/moby"}' > /etc/docker/daemon.json
systemctl start docker
"""
CHANGE_IMAGE = """set -e
docker load --input tools.tar
docker run --name changing tools:local sh -c 'rm /etc/deleted; echo > /etc/added; chown 1000 /etc/added'
docker commit changing changed:local
"""


def run(box: Box, command: str) -> str:
    """Run a command once the host has booted; starting Docker takes long on a busy machine."""
    box.ssh.ensure(Deadline.after(SECONDS))
    return box.ssh.run(f"cloud-init status --wait > /dev/null; {command}", sudo=True, timeout=SECONDS).stdout


def assert_has_image(box: Box) -> None:
    assert run(box, "docker info --format '{{.Driver}}'") == "overlay2\n"
    listed = "docker run --rm changed:local sh -c 'stat -c \"%n %u\" /etc/*ed'"
    assert run(box, listed) == "/etc/added 1000\n"


@pytest.fixture(scope="module")
def launch(nomad_target: EmbeddedTarget, nomad_example: Example, tmp_path_factory: pytest.TempPathFactory) -> Launch:
    return Launch(nomad_target.ec2, tmp_path_factory.mktemp("key"), ImageId=nomad_target.image(nomad_example))


def test_images_larger_than_the_memory_are_on_the_disk_until_their_host_ends(launch: Launch) -> None:
    with ExitStack() as of_first:
        first = of_first.enter_context(launch(InstanceType="t3.nano"))
        loop = run(first, "findmnt --noheadings --output MAJ:MIN --target /var/lib/docker/").strip()
        backing = Path("/sys/dev/block", loop, "loop/backing_file")
        file, before = backing.read_text(), launch.cloud.stats().memory_bytes
        run(first, "head -c 1G /dev/zero > /var/lib/docker/layer && cat /var/lib/docker/layer > /dev/null")
        assert launch.cloud.stats().memory_bytes - before < 2**28
        with launch() as later:  # its mount namespace began as a copy of the cloud's
            run(later, "true")
            of_first.close()
            eventually(
                "the file to be freed", lambda: backing.exists() and backing.read_text(), lambda now: now != file
            )


def test_images_survive_reboot_and_create_image(launch: Launch, tmp_path: Path) -> None:
    with launch(UserData=MOVE_DOCKER) as first:
        assert run(first, "docker info --format '{{.DockerRootDir}}'").endswith("/srv/moby\n")
        first.ssh.put(busybox_archive(tmp_path, "tools:local", files={"etc/deleted": ""}), "tools.tar")
        run(first, CHANGE_IMAGE)
        first.api.stop_instances(InstanceIds=[first.instance_id])
        first.await_state("stopped")
        first.ssh.close()
        image = first.api.create_image(InstanceId=first.instance_id, Name="with-containers")["ImageId"]
        first.await_image(image)
        first.api.start_instances(InstanceIds=[first.instance_id])
        with launch(ImageId=image) as second:
            assert_has_image(first)
            assert_has_image(second)
    launch.api.deregister_image(ImageId=image, DeleteAssociatedSnapshots=True)
