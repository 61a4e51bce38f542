"""Templates for Ubuntu install packages without an update, also from its stand-in."""

from pathlib import Path

from source_builds import host_of_build

from nomad_testkit.downloads.source_images.lookup import CANONICAL
from nomad_testkit.settings import Settings


def test_a_stand_in_for_ubuntu_has_package_lists(tmp_path: Path) -> None:
    settings = Settings(source_stand_in=True, egress=True)
    with host_of_build(settings, tmp_path, owner=CANONICAL, name="*ubuntu-bionic-18.04-*", login="ubuntu") as host:
        assert "Candidate:" in host.run("apt-cache policy jq").stdout
        assert "lists" not in host.run("ls /etc/cloud/cloud.cfg.d").stdout  # so hosts of the AMI do not update again
