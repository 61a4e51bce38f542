"""What a build gets for the source AMI that it looks up; a client of the cloud's API plays Packer."""

import shlex
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import vendor_mirror
from api_lab import AMI, DEBIAN, Lab, cloud_lab
from botocore.config import Config
from botocore.exceptions import ClientError
from command_line import call
from file_site import FileSite
from source_lab import mirror, target_of  # noqa: F401
from vendor_mirror import ARCH

from nomad_testkit import substitutions
from nomad_testkit.amis.sources import SourceImages, source_note, source_obstacle
from nomad_testkit.downloads import base_image
from nomad_testkit.downloads.source_images.lookup import CANONICAL, Lookup
from nomad_testkit.downloads.source_images.published import SourceRefused
from nomad_testkit.errors import PackerError
from nomad_testkit.settings import Settings
from nomad_testkit.targets.embedded.imported import imported_images

BASE = replace(DEBIAN, name=base_image.NAME, layers=(Path(),), owner_id=base_image.OWNER_ID, imitation=True)
NOBLE = f"ubuntu/images/hvm-ssd-gp3/ubuntu-noble-24.04-{ARCH}-server-"
BIONIC = f"ubuntu/images/hvm-ssd/ubuntu-bionic-18.04-{ARCH}-server-"
Request = dict[str, Any]


def named(owner: str, name: str, **more: str) -> Request:
    filters = [{"Name": key, "Values": [value]} for key, value in {"name": name, **more}.items()]
    return {"Owners": [owner], "Filters": filters}


UBUNTU = named(CANONICAL, f"{NOBLE}*", **{"block-device-mapping.volume-type": "gp3"})
DEBIAN_12 = named(base_image.OWNER_ID, "debian-12-*")
NOT_IN_CATALOGUE = [
    named(CANONICAL, f"{BIONIC}*", **{"block-device-mapping.volume-type": "gp3"}),
    named("amazon", "*amzn2-ami-hvm-*"),
    named("self", "it's our base (*)"),
    {"Owners": ["111122223333"], "Filters": [{"Name": "tag:Role", "Values": ["base"]}]},
    {"ImageIds": ["ami-09730698a875f6abd"]},
    {"Name": "/aws/service/ecs/optimized-ami/amazon-linux-2/recommended/image_id"},
]


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    with cloud_lab(images=(BASE,)) as served:
        yield served


class Builds:
    """Runs the lookups of builds."""

    def __init__(self, lab: Lab, site: FileSite) -> None:
        self.lab, self.site = lab, site
        self.stated: list[str] = []

    def source(
        self, request: Request, *, stand_in: bool = False, then: Callable[[Any], None] = print, **how: Any
    ) -> Any:
        """Return the description of the source AMI that a new build gets."""
        settings = Settings(source_mirror=self.site.url, source_stand_in=stand_in)
        sources = SourceImages(target_of(self.lab), settings, print, **how)
        agent = "".join(f"exec-env/{value}" for value in sources.environment.values())
        ec2, ssm = (self.lab.client(name, config=Config(user_agent_extra=agent, proxies={})) for name in ("ec2", "ssm"))

        def packer() -> Any:
            assert not ec2.describe_images(**named("self", "the new AMI"))["Images"]
            try:
                by_parameter = "Name" in request and {"ImageIds": [ssm.get_parameter(**request)["Parameter"]["Value"]]}
                images = ec2.describe_images(**(by_parameter or request))["Images"]
            except ClientError as error:
                raise PackerError(str(error)) from error
            if not images:
                raise PackerError("No AMI was found matching filters")
            then(ec2)
            return images

        with substitutions.collected() as self.stated:
            (image,) = sources.supplied(packer)
        return image


@pytest.fixture
def builds(lab: Lab, mirror: FileSite, monkeypatch: pytest.MonkeyPatch) -> Iterator[Builds]:  # noqa: F811
    monkeypatch.setattr("nomad_testkit.targets.embedded.image_builder.base", lambda cache, progress: BASE)
    monkeypatch.setattr("nomad_testkit.targets.embedded.stand_in_image._add_login", lambda *_: None)
    yield Builds(lab, mirror)
    for image in imported_images():
        lab.api.remove_image(image.ami_id, "")


@pytest.mark.parametrize(
    "request_",
    [UBUNTU, {"Name": f"/aws/service/canonical/ubuntu/server/noble/stable/current/{ARCH}/hvm/ebs-gp3/ami-id"}],
)
def test_a_build_gets_the_vendors_image_even_if_it_allows_a_stand_in(builds: Builds, request_: Request) -> None:
    assert builds.site.sign
    builds.site.files = vendor_mirror.ubuntu(b"disk", builds.site.sign)
    image = builds.source(request_, stand_in=True)
    assert (image["Name"], image["OwnerId"]) == (f"{NOBLE}20260301", CANONICAL)
    assert (image["RootDeviceName"], image["ImdsSupport"]) == ("/dev/sda1", "v2.0")
    assert [image["ImageId"]] == [stored.ami_id for stored in imported_images()]
    # Terraform's lookups must go on to the image under test.
    assert builds.lab.ec2.describe_images(Owners=[CANONICAL])["Images"] == []


@pytest.mark.parametrize("request_", [DEBIAN_12, {"Name": f"/aws/service/debian/release/12/latest/{ARCH}"}])
def test_the_base_image_serves_for_debian_12_without_the_site(builds: Builds, request_: Request) -> None:
    assert builds.source(request_)["ImageId"] == AMI
    (line,) = builds.stated
    assert line.startswith("the kit's minimal Debian 12 stands in for the")
    builds.site.files = vendor_mirror.debian(b"disk")
    assert (builds.source(request_)["Name"], builds.stated) == (f"debian-12-{ARCH}-20260210-2384", [])
    builds.site.requests.clear()
    assert (builds.source(request_, bundled=True)["ImageId"], builds.stated, builds.site.requests) == (AMI, [], [])


@pytest.mark.parametrize("request_", [UBUNTU, *NOT_IN_CATALOGUE], ids=str)
def test_a_stand_in_needs_the_option_and_the_errors_command_works(
    builds: Builds, request_: Request, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    stand_in = builds.source(request_, stand_in=True, login=lambda: "ops")
    (line,) = builds.stated
    assert line.startswith("Debian 12, with the login ops, stands in for ")
    assert imported_images() == []
    with pytest.raises(PackerError, match=r"(?s)--nomad-source-stand-in.*--nomad-source-mirror") as caught:
        builds.source(request_, login=lambda: "ops")

    (command,) = (shlex.split(line) for line in str(caught.value).splitlines() if line.startswith("    nomad-testkit"))
    monkeypatch.chdir(tmp_path)
    Path(command[3]).write_text("disk")
    assert call(*command[1:]).exit_code == 0
    (imported,) = imported_images()
    image = builds.source(request_)
    assert (image["ImageId"], imported.user, builds.stated) == (imported.ami_id, "ops", [])
    assert (image["Name"], image["OwnerId"]) == (stand_in["Name"], stand_in["OwnerId"])
    for one in (image, stand_in):
        assert one["RootDeviceName"] == ("/dev/sda1" if one["OwnerId"] == CANONICAL else "/dev/xvda")
        assert ("ImdsSupport" in one) == (request_ is UBUNTU)


def test_nothing_stands_in_for_a_forged_image(builds: Builds) -> None:
    builds.site.files = {path: b"forged" if ".xz" in path else one for path, one in vendor_mirror.debian(b"").items()}
    with pytest.raises(SourceRefused):
        builds.source(DEBIAN_12, stand_in=True)


@pytest.mark.parametrize(("words", "launches"), [("no such subnet", False), ("a script: InvalidAMIID.NotFound", True)])
def test_a_build_that_fails_otherwise_is_not_repeated(builds: Builds, words: str, launches: bool) -> None:
    def fail(ec2: Any) -> None:
        if launches:
            ec2.run_instances(ImageId=AMI, MinCount=1, MaxCount=1)
        raise PackerError(words)

    with pytest.raises(PackerError, match=words):
        builds.source({"ImageIds": [AMI]}, stand_in=True, then=fail)
    assert builds.stated == []


@pytest.mark.usefixtures("builds")
def test_obstacles_are_known_without_a_build() -> None:
    noble, debian = Lookup((CANONICAL,), (f"{NOBLE}*",)), Lookup(("amazon",), ("debian-12-*",))
    assert [source_obstacle(noble), source_obstacle(debian), source_note(debian)] == [""] * 3
    assert source_note(noble).startswith("the first build downloads Ubuntu 24.04 from https://cloud-images.ubuntu.com/")
    file = f"ubuntu-18.04-server-cloudimg-{ARCH}.img"
    assert source_obstacle(Lookup((CANONICAL,), (f"{BIONIC}*",))).splitlines()[1:3] == [
        f"Download https://cloud-images.ubuntu.com/releases/bionic/release/{file}, and import it:",
        f"    nomad-testkit ami import {file} --name {BIONIC}0 --owner {CANONICAL} --user ubuntu",
    ]
