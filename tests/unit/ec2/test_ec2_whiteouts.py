"""What the whiteout of an OCI layer removes."""

from pathlib import Path, PurePosixPath

import pytest

from nomad_testkit.ec2.machines.unpack_root import _remove_in


@pytest.mark.parametrize(("name", "stays"), [(".wh.file", False), (".wh.", True), (".wh..", True), (".wh...", True)])
def test_a_whiteout_removes_only_an_entry_of_its_directory(tmp_path: Path, name: str, stays: bool) -> None:
    root = tmp_path / "image/root"
    root.mkdir(parents=True)
    (root / "file").touch()
    _remove_in(root, PurePosixPath(name))
    assert (root / "file").exists() == stays
