"""Plain releases of Debian and Ubuntu made by mmdebstrap, in several forms: imported, booted, deployed as a cluster."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from support.labs.image_forms import as_disk, as_oci
from support.labs.stock_roots import has_booted, made_by_mmdebstrap

from nomad_testkit.amis.build import default_template, launched
from nomad_testkit.amis.importing import import_image
from nomad_testkit.settings import Settings
from nomad_testkit.targets import open_target
from nomad_testkit.targets.embedded.imported import ImportedImage, delete_image
from nomad_testkit.wait import Broken, Deadline, Ok, Pending, wait_until

OWNER = "136693071363"
NUMBERS = {"bullseye": "11", "bookworm": "12", "trixie": "13", "noble": "24"}


@pytest.fixture(params=NUMBERS, scope="module")
def release(request: pytest.FixtureRequest) -> str:
    return str(request.param)


@pytest.fixture(scope="module")
def root(release: str, tmp_path_factory: pytest.TempPathFactory) -> Path:
    return made_by_mmdebstrap(release, tmp_path_factory.mktemp(release) / "root.tar")


@pytest.fixture(scope="module")
def source(release: str, root: Path) -> Path:
    if release == "trixie":
        return root
    folder = root.with_name("root")
    folder.mkdir()
    subprocess.run(["bsdtar", "-xpf", root, "--exclude=^./dev/*", "-C", folder], check=True)
    if release == "bullseye":
        return as_oci(folder, root.with_name("oci"))
    disk = as_disk(folder, root.with_name("disk.raw"), mebibytes=1500)
    if release == "noble":
        return disk
    subprocess.run(["qemu-img", "convert", "-O", "qcow2", disk, root.with_name("disk.qcow2")], check=True)
    return root.with_name("disk.qcow2")


@pytest.fixture
def image(release: str, source: Path, state: Path) -> ImportedImage:
    user = "ubuntu" if release == "noble" else "debian"
    return import_image(source, name=f"{release}-amd64", owner=OWNER, user=user, progress=print)


def test_an_unchanged_release_boots(release: str, image: ImportedImage) -> None:
    settings = Settings.load(options={"nomad_timeout": "300"})
    with open_target(settings, progress=print) as target:
        wanted = [{"Name": "name", "Values": [f"{release}-*"]}]
        (found,) = target.client("ec2").describe_images(Owners=[OWNER], Filters=wanted)["Images"]
        assert (found["ImageId"], found["State"]) == (image.ami_id, "available")
        with launched(settings, image.ami_id, ssh_user=image.user, target=target, progress=print) as host:
            has_booted(host)
    delete_image(image)


@pytest.mark.usefixtures("state")
def test_an_image_with_the_layout_of_fedora_boots_from_s3(tmp_path: Path) -> None:
    hook = f'sh {Path(__file__).with_name("fedora.sh")} "$1"'
    archive = made_by_mmdebstrap("bookworm", tmp_path / "fedora.tar", "network-manager", hook=hook)
    settings = Settings.load(options={"nomad_timeout": "300"})
    with open_target(settings, progress=print) as target:
        ec2, s3 = target.client("ec2"), target.client("s3")
        s3.create_bucket(Bucket="disks")
        s3.upload_file(str(archive), "disks", archive.name)
        task = ec2.import_image(DiskContainers=[{"Url": f"s3://disks/{archive.name}"}])["ImportTaskId"]

        def imported() -> Ok[str] | Pending | Broken:
            (found,) = ec2.describe_import_image_tasks(ImportTaskIds=[task])["ImportImageTasks"]
            if found["Status"] == "completed":
                return Ok(str(found["ImageId"]))
            return Pending("active") if found["Status"] == "active" else Broken(found["StatusMessage"])

        ami = wait_until("the import", imported, deadline=Deadline.after(300))
        with launched(settings, ami, ssh_user="fedora", target=target, progress=print) as host:
            has_booted(host)
            assert "wheel" in host.run("id --groups --name").stdout.split()
            assert host.run("systemctl is-active NetworkManager sshd").stdout.split() == ["active", "active"]


def nomad_testkit(*arguments: object) -> str:
    """Run the command line, and return what it prints."""
    command = [sys.executable, "-m", "nomad_testkit", *map(str, arguments)]
    done = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False)
    assert done.returncode == 0, f"{command} ended with {done.returncode}"
    return done.stdout.strip()


def test_the_bundled_suites_pass_on_a_release_with_agents(release: str, image: ImportedImage, tmp_path: Path) -> None:
    template, number = tmp_path / "template", NUMBERS[release]
    shutil.copytree(default_template(), template)
    recipe = template / "nomad-consul.pkr.hcl"
    text = recipe.read_text().replace("debian-12-${var.architecture}-*", image.name)
    recipe.write_text(text.replace("debian-12", f"debian-{number}").replace('"admin"', f'"{image.user}"'))
    ami = nomad_testkit("ami", "build", "--template", template, "--only", f"*.debian-{number}")
    try:
        small = ("--nomad-servers", "1", "--nomad-clients", "1", "--nomad-var", f"ssh_user={image.user}")
        files = ("nomad_testkit.suite.test_ami", "nomad_testkit.suite.test_cluster")
        suite = [
            sys.executable,
            "-m",
            "pytest",
            "--pyargs",
            *files,
            "-m",
            "ami or colocated",
            "--nomad-ami",
            ami,
            *small,
        ]
        assert subprocess.run(suite, cwd=tmp_path, check=False).returncode == 0
        own = [sys.executable, "-m", "pytest", "tests/hosts/ami/test_bundled_image.py", "--nomad-ami", ami, *small]
        assert subprocess.run(own, cwd=Path(__file__).parents[3], check=False).returncode == 0
    finally:
        nomad_testkit("ami", "delete", ami)
