"""Stored AMIs share a file only if no host can tell the two apart."""

import os
import subprocess
from pathlib import Path

import pytest

from nomad_testkit.targets.embedded.shared_files import share_files


def images(folder: Path, name: str, script: str) -> tuple[Path, Path]:
    """Make two images with one equal file, and change them by a script."""
    for image in ("old", "new"):
        (file := folder / image / name).parent.mkdir(parents=True)
        file.write_bytes(b"a" * 20_000)
        os.utime(file, (7, 7))
    subprocess.run(["sh", "-ec", script], cwd=folder, check=True)
    return folder / "old", folder / "new"


@pytest.mark.parametrize(
    ("name", "script", "is_shared"),
    [
        ("usr/a", "", True),
        ("usr/a", "printf b 1<> new/usr/a; touch -r old/usr/a new/usr/a", False),
        ("usr/a", "chmod u+s new/usr/a", False),
        ("usr/a", "touch new/usr/a", False),
        ("usr/a", "ln new/usr/a new/usr/b", False),
        ("usr/a", "mv old/usr outside; ln -s $PWD/outside old/usr", False),
        ("usr/a", "mv new/usr outside; ln -s $PWD/outside new/usr", False),
        ("usr/a.gz", "", False),
        ("etc/crontab", "", False),
    ],
)
def test_only_equal_files_are_shared(tmp_path: Path, name: str, script: str, is_shared: bool) -> None:
    old, new = images(tmp_path, name, script)
    os.utime((new / name).parent, (9, 9))
    share_files(new, [tmp_path / "deleted", old])
    assert ((new / name).samefile(old / name), (new / name).parent.stat().st_mtime) == (is_shared, 9)


def test_two_files_of_an_image_stay_two(tmp_path: Path) -> None:
    old, new = images(tmp_path, "usr/a", "ln old/usr/a old/usr/b; cp -p new/usr/a new/usr/b")
    share_files(new, [old])
    assert not (new / "usr/a").samefile(new / "usr/b")
