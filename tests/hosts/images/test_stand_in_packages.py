"""Templates for Ubuntu install packages without an update, also from its stand-in."""

from pathlib import Path

import pytest
from support.labs.source_builds import host_of_build

from nomad_testkit.downloads.source_images.lookup import CANONICAL
from nomad_testkit.runs.run import ENVIRONMENT_VARIABLE
from nomad_testkit.settings import Settings


def test_a_stand_in_for_ubuntu_has_package_lists(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(ENVIRONMENT_VARIABLE, str(tmp_path / "state"))  # an imported Ubuntu would take precedence
    settings = Settings(source_stand_in=True, source_mirror="off", egress=True)
    with host_of_build(settings, tmp_path, owner=CANONICAL, name="*ubuntu-bionic-18.04-*", login="ubuntu") as host:
        assert "\nInst jq " in host.run("apt-get install --simulate jq", check=False).stdout
        assert "lists" not in host.run("ls /etc/cloud/cloud.cfg.d").stdout  # so hosts of the AMI do not update again
