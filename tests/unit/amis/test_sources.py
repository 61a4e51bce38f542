"""What a build gets for the source AMI that it looks up; a client of the cloud's API plays Packer."""

import hashlib
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from botocore.config import Config
from botocore.exceptions import ClientError
from support.command_line import call
from support.fakes import vendor_mirror
from support.fakes.file_site import FileSite
from support.fakes.vendor_mirror import ARCH
from support.labs.api_lab import AMI, DEBIAN, Lab, cloud_lab
from support.labs.source_lab import mirror, target_of  # noqa: F401

from nomad_testkit import substitutions
from nomad_testkit.amis.sources import SourceImages
from nomad_testkit.downloads import base_image
from nomad_testkit.downloads.cache import Cache
from nomad_testkit.downloads.source_images.lookup import CANONICAL, Lookup
from nomad_testkit.downloads.source_images.mapping import source_lines
from nomad_testkit.downloads.source_images.published import SourceRefused
from nomad_testkit.ec2.machines import old_systemd
from nomad_testkit.errors import PackerError, SettingsError, headline
from nomad_testkit.settings import Settings
from nomad_testkit.targets.embedded.imported import imported_images
from nomad_testkit.targets.embedded.source_images import Answers
from nomad_testkit.targets.embedded.stand_in_image import default_login, login_of, mapped_image

pytestmark = pytest.mark.ci


BASE = replace(DEBIAN, name=base_image.NAME, layers=(Path(),), owner_id=base_image.OWNER_ID, imitation=True)
NOBLE = f"ubuntu/images/hvm-ssd-gp3/ubuntu-noble-24.04-{ARCH}-server-"
DISCO = f"ubuntu/images/hvm-ssd/ubuntu-disco-19.04-{ARCH}-server-"
Request = dict[str, Any]


def named(owner: str, name: str, **more: str) -> Request:
    filters = [{"Name": key, "Values": [value]} for key, value in {"name": name, **more}.items()]
    return {"Owners": [owner], "Filters": filters}


UBUNTU = named(CANONICAL, f"{NOBLE}*", **{"block-device-mapping.volume-type": "gp3"})
DEBIAN_12 = named(base_image.OWNER_ID, "debian-12-*")
NOT_IN_CATALOGUE = [
    named(CANONICAL, f"{DISCO}*", **{"block-device-mapping.volume-type": "gp3"}),
    named("amazon", "*amzn2-ami-ecs-hvm-*"),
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
        self,
        request: Request,
        *,
        stand_in: bool = False,
        lines: Sequence[str] = (),
        then: Callable[[Any], None] = print,
        **how: Any,
    ) -> Any:
        """Return the description of the source AMI that a new build gets."""
        settings = Settings(source_mirror=self.site.url, source_stand_in=stand_in, source_images=tuple(lines))
        sources = SourceImages(target_of(self.lab), settings, print, **how)

        def packer(variables: Mapping[str, str]) -> Any:
            config = Config(user_agent_extra="".join(f"exec-env/{value}" for value in variables.values()), proxies={})
            ec2, ssm = (self.lab.client(name, config=config) for name in ("ec2", "ssm"))
            for of_new_name in (named("self", "the new AMI"), {**named("", "the new AMI"), "Owners": []}):
                assert not ec2.describe_images(**of_new_name)["Images"]
            try:
                by_parameter = "Name" in request and {"ImageIds": [ssm.get_parameter(**request)["Parameter"]["Value"]]}
                images = ec2.describe_images(**(by_parameter or request))["Images"]
            except ClientError:
                images = []
            if not images:
                raise PackerError("it is not there, in the words of some plugin")
            then(ec2)
            return images

        with (
            substitutions.collected() as self.stated,
            ThreadPoolExecutor(1) as pool,
            sources.attended() as attendance,
        ):
            running = pool.submit(packer, attendance.variables)
            while wait([running], timeout=0.01).not_done:
                attendance.answer_next()
            (image,) = running.result()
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


@pytest.mark.parametrize(
    ("request_", "system", "target"),
    [
        (UBUNTU, "", "stub-resolv.conf"),
        (named(CANONICAL, "ubuntu-pro-server/images/*jammy*"), "", "stub-resolv.conf"),
        (named(CANONICAL, "ubuntu/images/*ubuntu-xenial-16.04-*"), "", None),
        (named(base_image.OWNER_ID, "debian-11-*"), "", None),
        (named(base_image.OWNER_ID, "debian-13-*"), "", "stub-resolv.conf"),
        (named("amazon", "amzn2-ami-hvm-*"), "", None),
        (named("amazon", "al2023-ami-2023.*"), "", "resolv.conf"),
        (named("amazon", "al2023-ami-ecs-hvm-*"), "", "resolv.conf"),
        (named("111122223333", "corp-base-*"), "", None),
        (named("111122223333", "corp-base-*"), "debian-12", "resolv.conf"),
        (named("111122223333", "corp-base-*"), "ubuntu-22.04", "stub-resolv.conf"),
    ],
    ids=str,
)
@pytest.mark.usefixtures("builds")
def test_a_stand_in_has_the_resolver_of_its_system(request_: Request, system: str, target: str | None) -> None:
    lookup = Lookup(owners=tuple(request_["Owners"]), names=tuple(request_["Filters"][0]["Values"]))
    settings = Settings(source_images=(f"corp-base-* = {system}",) if system else ())
    cloud = Mock()
    Answers(cloud, "", settings, print).with_debian(lookup, "admin", "it is offline")
    links = [layer / "etc/resolv.conf" for layer in cloud.add_image.call_args.args[0].layers]
    assert [link.readlink().name for link in links if link.is_symlink()] == ([target] if target else [])


@pytest.mark.parametrize("request_", [UBUNTU, *NOT_IN_CATALOGUE], ids=str)
def test_a_stand_in_needs_the_option_and_the_errors_line_and_an_import_work(
    builds: Builds, request_: Request, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    stand_in = builds.source(request_, stand_in=True, login=lambda: "ops")
    (line,) = builds.stated
    assert line.startswith("the kit's minimal Debian 12, with the login ops, stands in for ")
    assert imported_images() == []
    with pytest.raises(PackerError, match=r"(?s)--nomad-source-stand-in.*--nomad-source-mirror") as caught:
        builds.source(request_, login=lambda: "ops")

    key = next(line for line in str(caught.value).splitlines() if "sha256:" in line).partition(" = ")[0]
    assert builds.source(request_, lines=[f"{key} = debian-12"])["Name"] == stand_in["Name"]

    monkeypatch.chdir(tmp_path)
    Path("disk").write_text("disk")
    owner = ["--owner", stand_in["OwnerId"]] if stand_in["Public"] else []
    assert call("ami", "import", "disk", "--name", stand_in["Name"], *owner, "--user", "ops").exit_code == 0
    (imported,) = imported_images()
    image = builds.source(request_)
    (asked,) = request_.get("ImageIds", [imported.ami_id])
    assert (image["ImageId"], image["Description"]) == (asked, imported.local().description)
    assert (imported.user, builds.stated) == ("ops", [])
    assert (image["Name"], image["OwnerId"]) == (stand_in["Name"], stand_in["OwnerId"])
    for one in (image, stand_in):
        assert one["RootDeviceName"] == ("/dev/sda1" if one["OwnerId"] == CANONICAL else "/dev/xvda")
        assert ("ImdsSupport" in one) == (request_ is UBUNTU)


def test_nothing_stands_in_for_a_forged_image(builds: Builds) -> None:
    builds.site.files = {path: b"forged" if ".xz" in path else one for path, one in vendor_mirror.debian(b"").items()}
    with pytest.raises(SourceRefused):
        builds.source(DEBIAN_12, stand_in=True)


def test_nothing_stands_in_for_what_a_build_looks_up_after_its_launch(builds: Builds) -> None:
    def clean_up(ec2: Any) -> None:
        ec2.run_instances(ImageId=AMI, MinCount=1, MaxCount=1)
        assert ec2.describe_images(**named("self", "earlier-*"))["Images"] == []

    builds.source({"ImageIds": [AMI]}, stand_in=True, then=clean_up)
    assert builds.stated == []


@pytest.mark.parametrize(
    ("source_names", "lines", "stand_in"), [(["golden"], [], True), ([None], ["golden = debian-12"], False)]
)
def test_the_template_tells_its_source_from_the_name_of_its_new_ami(
    builds: Builds, source_names: list[str | None], lines: list[str], stand_in: bool
) -> None:
    image = builds.source(named("self", "golden"), lines=lines, stand_in=stand_in, source_names=lambda: source_names)
    assert image["Name"] == "golden"


def test_a_parameter_of_the_account_gets_a_hint(builds: Builds) -> None:
    with pytest.raises(PackerError, match="If /corp/base holds an AMI, give it a line"):
        builds.source({"Name": "/corp/base"}, stand_in=True)


BY_ID = {"ImageIds": ["ami-09730698a875f6abd"]}
SUM = f"sha256:{hashlib.sha256(b'disk').hexdigest()}"
MAPPED = [
    ("/corp/base", {"Name": "/corp/base"}),
    ("ami-09730698a875f6abd", BY_ID),
    ("corp-*", named("self", "corp-base-*")),
    ("owner:111122223333", named("111122223333", "a")),
    ("tag:Role=base", named("self", "a", **{"tag:Role": "base"})),
    ("filter:product-code=x*", named("aws-marketplace", "a", **{"product-code": "xyz"})),
    (r"regex:^corp-[0-9]+", {"ExecutableUsers": ["name_regex:^corp-[0-9]+"]}),
    ("/aws/service/ecs/*", NOT_IN_CATALOGUE[-1]),
    ("debian-12-*", DEBIAN_12),
]


@pytest.mark.parametrize(("key", "request_"), MAPPED, ids=[key for key, _ in MAPPED])
def test_a_line_maps_a_lookup_to_a_disk_that_is_downloaded_once(builds: Builds, key: str, request_: Request) -> None:
    builds.site.files, url = {"/a.img": b"disk"}, f"{builds.site.url}/a.img"
    for _ in range(2):
        image = builds.source(request_, lines=["* = debian-13", f"{key} = {url} {SUM}", "other = debian-13"])
        assert image["Description"] == f"imported from {url}"
    (line,) = builds.stated
    assert (line.startswith(f"the disk {url} stands in"), len(builds.site.requests)) == (True, 1)
    assert substitutions.stand_in_warnings([line]) == []


def test_a_failure_on_a_guessed_system_says_so_first(builds: Builds) -> None:
    def fail(ec2: Any) -> None:
        raise PackerError("gpg: not found")

    builds.site.files = vendor_mirror.debian(b"disk", number="13", code="trixie")
    with pytest.raises(PackerError) as caught, substitutions.stand_ins_first():
        builds.source(BY_ID, lines=["ami-09730698a875f6abd = debian-13 guess", "ami-* = ubuntu-24.04"], then=fail)
    assert str(caught.value).startswith("this failed on a stand-in: a plain Debian 13, which is a guess, stands in")
    assert headline(caught.value) == "gpg: not found"


def test_a_disk_with_another_checksum_is_refused_and_deleted(builds: Builds) -> None:
    builds.site.files = {"/a.img": b"forged"}
    with pytest.raises(SourceRefused, match=r"has the checksum \w+; expected \w+ by nomad_sources"):
        builds.source(BY_ID, lines=[f"ami-* = {builds.site.url}/a.img {SUM}"], stand_in=True)
    assert (imported_images(), list(Cache().root.rglob("*.img"))) == ([], [])


@pytest.mark.parametrize(
    ("line", "words"),
    [
        ("ami-1 ubuntu-22.04", "expected AMI = SYSTEM"),
        ("ami-1 =", "expected AMI = SYSTEM"),
        ("ami-1 = ubuntu 22.04", "expected AMI = SYSTEM"),
        ("tags:a=b = debian-12", "tag:KEY=VALUE"),
        ("ami-1 = ubuntu-2204", "did you mean ubuntu-22.04"),
        ("ami-1 = https://example.com/a.img", "checksum after its URL"),
        (f"ami-1 = s3://bucket/a.img {SUM}", "begins with https://"),
        (f"ami-1 = https://me:hunter/2@example.com/a.img {SUM}", "netrc"),
        (f"ami-1 = https://example.com/a.img?s=hunter {SUM}", "netrc"),
    ],
)
def test_a_wrong_line_is_refused(line: str, words: str) -> None:
    with pytest.raises(SettingsError, match=f"nomad_sources.*{words}") as caught:
        source_lines(Settings.load(ini={"nomad_sources": [line]}))
    assert "hunter" not in str(caught.value)


def test_no_line_applies_on_aws() -> None:
    assert source_lines(Settings(target="aws", source_images=("ami-* = debian-12",))) == []


def test_an_old_systemd_is_refused_without_cgroups_v1(builds: Builds, monkeypatch: pytest.MonkeyPatch) -> None:
    def unpack(source: Path, folder: Path) -> str:
        (folder / "lib/systemd").mkdir(parents=True)
        (folder / "lib/systemd/systemd").write_bytes(b"\0systemd 229 running in %ssystem mode.\0")
        return "x86_64"

    monkeypatch.setattr("nomad_testkit.targets.embedded.imported.unpack_root", unpack)
    monkeypatch.setattr(old_systemd, "has_cgroups_v1", lambda: False)
    with pytest.raises(PackerError, match="cannot boot Amazon Linux 2: its systemd 219 needs cgroups v1"):
        builds.source(named("amazon", "amzn2-ami-hvm-*"))
    assert builds.site.requests == []
    builds.site.files, lines = {"/a.img": b"disk"}, [f"ami-* = {builds.site.url}/a.img {SUM}"]
    with pytest.raises(PackerError, match=r"its systemd 229 .*unified_cgroup_hierarchy=0"):
        builds.source(BY_ID, lines=lines)
    (stored,) = imported_images()
    target_of(builds.lab).ec2.add_image(stored.local())
    with pytest.raises(ClientError, match=r"\(UnsupportedOperation\).*its systemd 229"):
        builds.lab.ec2.create_launch_template(LaunchTemplateName="old", LaunchTemplateData={"ImageId": stored.ami_id})
    monkeypatch.setattr(old_systemd, "has_cgroups_v1", lambda: True)
    builds.source(BY_ID, lines=lines)


@pytest.mark.usefixtures("mirror")
def test_a_mapped_disk_gets_another_login(tmp_path: Path) -> None:
    (tmp_path / "etc/cloud").mkdir(parents=True)
    (tmp_path / "etc/cloud/cloud.cfg").write_text("system_info:\n  default_user:\n    gecos: A\n    name: rocky\n")
    disk = replace(BASE, layers=(tmp_path,))
    image = mapped_image(Cache(), disk, Lookup(), name="a", login="ops")
    assert (default_login(disk), login_of(image.layers)) == ("rocky", "ops")
