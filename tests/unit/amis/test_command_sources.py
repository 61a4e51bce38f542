"""What the command of `cloud run` gets for the AMIs that it looks up; a client of the cloud's API plays it."""

from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from botocore.config import Config
from botocore.exceptions import ClientError
from support.fakes import vendor_mirror
from support.fakes.file_site import FileSite
from support.fakes.vendor_mirror import ARCH
from support.labs.api_lab import DEBIAN, Lab, cloud_lab
from support.labs.source_lab import mirror, target_of  # noqa: F401

from nomad_testkit.amis.command_sources import CommandSources
from nomad_testkit.downloads.source_images.lookup import CANONICAL
from nomad_testkit.ec2.api import held_lookups
from nomad_testkit.ec2.stand_in import command_client
from nomad_testkit.settings import Settings
from nomad_testkit.targets.embedded import source_images, stand_in_image

OWN = replace(DEBIAN, name="nomad-consul-1", layers=(Path(),))
NOBLE = f"ubuntu/images/hvm-ssd-gp3/ubuntu-noble-24.04-{ARCH}-server-"
Run = Callable[..., Any]


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    with cloud_lab(images=(OWN,)) as served:
        yield served


@pytest.fixture
def said() -> list[str]:
    return []


@pytest.fixture
def run(lab: Lab, mirror: FileSite, said: list[str], monkeypatch: pytest.MonkeyPatch) -> Run:  # noqa: F811
    """Run a function with a client, as `cloud run` runs its command."""
    monkeypatch.setattr("nomad_testkit.targets.embedded.image_builder.base", lambda cache, progress: OWN)
    monkeypatch.setattr("nomad_testkit.targets.embedded.stand_in_image._add_login", lambda *_: None)

    def run(command: Callable[[Any], Any], service: str = "ec2", **settings: Any) -> Any:
        sources = CommandSources(target_of(lab).ec2, Settings(source_mirror=mirror.url, **settings), said.append)
        with sources.requests.attended() as variables, ThreadPoolExecutor(1) as pool:
            config = Config(user_agent_extra=f"exec-env/{variables['AWS_EXECUTION_ENV']}", proxies={})
            running = pool.submit(command, lab.client(service, config=config))
            while not running.done():
                sources.requests.answer_next(0.01)
        return running.result()

    return run


def lookup(name: str, *owners: str) -> Callable[[Any], Any]:
    return lambda ec2: ec2.describe_images(Owners=list(owners), Filters=[{"Name": "name", "Values": [name]}])["Images"]


def test_a_lookup_waits_for_the_vendors_image(run: Run, mirror: FileSite) -> None:  # noqa: F811
    assert mirror.sign
    mirror.files = vendor_mirror.ubuntu(b"disk", mirror.sign)
    (image,) = run(lookup(f"{NOBLE}*", CANONICAL))
    name = f"/aws/service/canonical/ubuntu/server/noble/stable/current/{ARCH}/hvm/ebs-gp3/ami-id"
    parameter = run(lambda ssm: ssm.get_parameter(Name=name)["Parameter"], "ssm")
    assert (image["Name"], parameter["Value"]) == (f"{NOBLE}20260301", image["ImageId"])


def test_an_image_that_cannot_be_had_is_reported_or_stood_in_for(run: Run, said: list[str]) -> None:
    amazon_linux = lookup("*amzn2-ami-hvm-*", "amazon")
    assert (run(amazon_linux), "nomad_source_stand_in" in said[-1]) == ([], True)
    assert (len(run(amazon_linux, source_stand_in=True)), "stands in for" in said[-1]) == (1, True)


@pytest.mark.parametrize("owners", [(), ("self",), ("123456789012",)])
def test_nothing_stands_in_for_the_ami_that_a_tool_is_about_to_build(run: Run, said: list[str], owners: Any) -> None:
    assert (run(lookup("the new AMI", *owners), source_stand_in=True), said) == ([], [])


def test_an_id_of_nomad_sources_can_be_launched(run: Run) -> None:
    def launch(ec2: Any) -> Any:
        return ec2.run_instances(ImageId="ami-09730698a875f6abd", MinCount=1, MaxCount=1)["Instances"][0]["ImageId"]

    with pytest.raises(ClientError, match="NotFound"):
        run(launch)
    assert run(launch, source_images=("ami-09730698a875f6abd = debian-12",)) == "ami-09730698a875f6abd"


def test_a_mapped_image_has_the_login_of_the_ami_that_was_asked_for(
    run: Run,
    mirror: FileSite,  # noqa: F811
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    made = Mock(wraps=stand_in_image.mapped_image)
    monkeypatch.setattr(source_images, "mapped_image", made)
    mirror.files = vendor_mirror.debian(b"disk")
    assert run(lookup("ubuntu/images/*", CANONICAL), source_images=("ubuntu/* = debian-12",))
    assert made.call_args.kwargs["login"] == "ubuntu"


def test_the_kits_image_stands_in_for_upstreams_public_ami(run: Run, said: list[str]) -> None:
    (image,) = run(lookup("nomad-consul-ubuntu-*", "562637147889"))
    assert (image["OwnerId"], image["Public"], OWN.name in said[-1]) == ("562637147889", True, True)


def test_a_command_that_nobody_attends_to_does_not_hang(lab: Lab, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(held_lookups, "_LAPSE_SECONDS", 0.2)
    lab.api.held_lookups(client := command_client("killed"), 0)
    ec2 = lab.client("ec2", config=Config(user_agent_extra=f"exec-env/{client}", proxies={}))
    assert lookup("other-*", "111122223333")(ec2) == []
