"""Fixtures for tests of Packer's images."""

import shutil
from pathlib import Path

import pytest

from nomad_testkit.amis.build import default_template

PROVISIONERS = "  # A fresh instance is reachable"
"""The line of the bundled template before its provisioners."""


@pytest.fixture
def bare(tmp_path: Path) -> Path:
    """A copy of the bundled template without provisioners, whose image is plain Debian without agents."""
    folder = tmp_path / "template"
    shutil.copytree(default_template(), folder)
    file = folder / "nomad-consul.pkr.hcl"
    kept, found, _ = file.read_text().partition(PROVISIONERS)
    assert found
    file.write_text(kept + "}\n")
    return folder
