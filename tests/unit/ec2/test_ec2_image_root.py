"""Reading and writing below an image's root.

tests/hosts/ec2/test_isolation.py makes an image of a disk full of links.
"""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from nomad_testkit.ec2.machines.image_root import ImageRoot
from nomad_testkit.ec2.machines.layers import INJECTED
from nomad_testkit.ec2.machines.trust import CERTIFICATES, ENVIRONMENT

PATHS = (*INJECTED, CERTIFICATES, ENVIRONMENT)
LINKS = [name for path in PATHS for name in (path, *map(str, Path(path).parents)) if name != "."]
"""Each path that the machine writes to, and each folder above it."""


@pytest.fixture
def victim(tmp_path: Path) -> Path:
    """A folder of the machine with a file for each link out of an image."""
    folder = tmp_path / "victim"
    for path in PATHS:
        for name in (path, Path(path).name):
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            (folder / name).write_text("the machine's\n")
    return folder


@pytest.fixture
def image(tmp_path: Path) -> Path:
    folder = tmp_path / "image"
    folder.mkdir()
    return folder


def contents(folder: Path) -> dict[str, str]:
    return {str(path.relative_to(folder)): path.read_text() for path in folder.rglob("*") if path.is_file()}


@pytest.mark.ci
@pytest.mark.parametrize("way", ["absolute", "relative"])
@pytest.mark.parametrize("link", sorted(set(LINKS)))
@pytest.mark.parametrize("there", [True, False], ids=["leads somewhere in the image", "leads nowhere"])
def test_no_link_leads_out_of_an_image(link: str, way: str, there: bool, image: Path, victim: Path) -> None:
    for name in {str(victim), f"{victim}/{link}"} if there else ():
        (image / name.lstrip("/")).parent.mkdir(parents=True, exist_ok=True)
    (image / link).parent.mkdir(parents=True, exist_ok=True)
    target = f"{victim}/{link}" if link in PATHS else str(victim)
    steps = "../" * 40
    (image / link).symlink_to(target if way == "absolute" else steps + target.lstrip("/"))
    before = contents(victim)
    root = ImageRoot(image)
    for path in PATHS:
        assert root.read(path) != "the machine's\n"
        root.write(path, "the image's\n")
        assert root.read(path) == "the image's\n"
    assert contents(victim) == before
    for path in PATHS:
        root.remove(path)
        assert root.read(path) is None
    assert contents(victim) == before


def test_a_fifo_is_not_waited_for(image: Path) -> None:
    (image / "etc").mkdir()
    os.mkfifo(image / "etc/environment")
    root = ImageRoot(image)
    assert root.read("etc/environment") is None
    root.write("etc/environment", "A=1\n")
    assert (image / "etc/environment").read_text() == "A=1\n"


RENAMING = """
import os
os.mkdir("here")
print(flush=True)
while True:
    os.rename("here", "there")
    os.rename("there", "here")
"""


def test_an_existing_file_keeps_its_mode(image: Path) -> None:
    (image / "file").touch(mode=0o600)
    root = ImageRoot(image)
    root.write("file", "longer than what comes next\n")
    root.write("file", "short\n")
    assert root.read("file") == "short\n"
    assert (image / "file").stat().st_mode & 0o777 == 0o600


def test_links_within_an_image_are_followed_unless_refused(image: Path) -> None:
    (image / "real").write_text("text\n")
    (image / "etc").mkdir()
    (image / "etc/link").symlink_to("/real")
    root = ImageRoot(image)
    assert root.read("etc/link") == "text\n"
    assert root.read("etc/link", follow=False) is None
    assert root.is_link("etc/link")
    assert not root.is_link("real")
    assert not root.is_link("no/such")


def test_new_files_and_folders_belong_to_the_hosts_root(image: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    given: list[tuple[object, ...]] = []
    monkeypatch.setattr(os, "fchown", lambda file, owner, group: given.append((owner, group)))
    monkeypatch.setattr(os, "chown", lambda path, owner, group, **_: given.append((path, owner, group)))
    ImageRoot(image, owner=1000000).write("a/b/file", "text")
    assert given == [("a", 1000000, 1000000), ("b", 1000000, 1000000), (1000000, 1000000)]


def test_what_is_renamed_elsewhere_disturbs_no_image(image: Path, tmp_path: Path) -> None:
    (image / "file").touch()
    (image / "link").symlink_to("../" * 40 + "file")
    command = [sys.executable, "-IS", "-c", RENAMING]
    with subprocess.Popen(command, cwd=tmp_path, stdout=subprocess.PIPE) as renaming:
        try:
            assert renaming.stdout is not None
            renaming.stdout.readline()
            assert [number for number in range(20_000) if not ImageRoot(image).is_file("link")] == []
        finally:
            renaming.kill()
