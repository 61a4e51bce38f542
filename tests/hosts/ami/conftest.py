"""Fixtures for tests of Packer's images."""

import shutil
from pathlib import Path

import pytest

from nomad_testkit.amis.build import default_template
from nomad_testkit.targets.embedded.target import EmbeddedTarget

PROVISIONERS = "  # A fresh instance is reachable"
"""The line of the bundled template before its provisioners."""
UNRESTRICTED = {name: getattr(EmbeddedTarget, name) for name in ("client", "credentials")}
"""As they are before least_policy limits them to the permissions of the bundled template."""


@pytest.fixture
def unrestricted(monkeypatch: pytest.MonkeyPatch) -> None:
    """Lift the policies for a template that does more than the bundled one."""
    for name, member in UNRESTRICTED.items():
        monkeypatch.setattr(EmbeddedTarget, name, member)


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
