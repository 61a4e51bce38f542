"""AMIs in the vendors' layouts, whose builds have upgraded the kernel. Without KVM, each boot takes minutes."""

import functools
import os
from collections.abc import Callable
from pathlib import Path

import pytest
from support.labs.bootable_disks import SCRIPTS, Team, vendor_disk, vendor_root
from support.labs.opentofu import cli_configuration, get_opentofu, get_provider_mirror, get_utility_mirrors

from nomad_testkit.downloads.cache import Cache
from nomad_testkit.downloads.source_images.lookup import CANONICAL, DEBIAN

VENDORS = {
    "debian": ("debian-12", "debian-12-amd64-20260210-2384", DEBIAN, "admin"),
    "ubuntu": (
        "ubuntu-24.04",
        "ubuntu/images/hvm-ssd-gp3/ubuntu-noble-24.04-amd64-server-20260301",
        CANONICAL,
        "ubuntu",
    ),
}


@pytest.fixture(scope="session")
def team(tmp_path_factory: pytest.TempPathFactory) -> Team:
    folder, cache = tmp_path_factory.mktemp("team"), Cache()
    providers = cli_configuration(get_provider_mirror(cache, print), folder, *get_utility_mirrors(cache, print))
    variables = {
        "NOMAD_TESTKIT_STATE": str(folder / "state"),
        "NOMAD_TESTKIT_SOURCE_MIRROR": "off",
        "NOMAD_TESTKIT_TERRAFORM": str(get_opentofu(cache, print)),
        "TF_CLI_CONFIG_FILE": str(providers),
    }
    return Team(folder, {**os.environ, **variables})


@pytest.fixture(scope="session")
def archive(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return vendor_root(tmp_path_factory.mktemp("vendor") / "root.tar")


@pytest.fixture(scope="session")
def upgraded(team: Team, archive: Path) -> Callable[[str], str]:
    """Return the AMI of a layout, with the agents and a newer kernel than its vendor's."""

    @functools.cache
    def build(layout: str) -> str:
        only, name, owner, login = VENDORS[layout]
        disk = vendor_disk(layout, archive, team.folder / f"{layout}.raw")
        team.run("ami", "import", str(disk), "--name", name, "--owner", owner, "--user", login)
        disk.unlink()
        with_agents = team.run("ami", "build", "--only", f"*{only}")
        return team.baked(with_agents, [SCRIPTS / "upgrade.sh"], login=login)

    return build
