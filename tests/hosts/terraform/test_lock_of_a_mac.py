"""A lock file from another platform verifies only a provider's zip file, and not the cached copy."""

import hashlib
import zipfile
from dataclasses import dataclass
from pathlib import Path

import pytest
from support.cases.configurations import applying, write
from support.labs.opentofu import cli_configuration, get_opentofu, get_terraform

from nomad_testkit.downloads.architecture import machine_architecture
from nomad_testkit.downloads.cache import Cache
from nomad_testkit.errors import TestkitError
from nomad_testkit.provision.terraform.tool import LOCK_FILE, PRODUCTS, Tool, checked

pytestmark = pytest.mark.ci

OF_THE_MAC = "h1:AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA="


@dataclass
class Team:
    """A configuration with such a lock file, and a mirror with a provider that `init` never starts."""

    tool: Tool
    folder: Path

    @property
    def address(self) -> str:
        return f"{PRODUCTS[self.tool.product].registry}/hashicorp/random"

    def publish(self, program: str) -> str:
        """Put a zip file into the mirror, and return its checksum."""
        (mirror := self.folder / "mirror" / self.address).mkdir(parents=True, exist_ok=True)
        file = mirror / f"terraform-provider-random_3.7.2_linux_{machine_architecture()}.zip"
        with zipfile.ZipFile(file, "w") as archive:
            archive.writestr("terraform-provider-random_v3.7.2", program)
        return f"zh:{hashlib.sha256(file.read_bytes()).hexdigest()}"

    def init(self, run: str, *hashes: str) -> str:
        """Initialize a new copy, and return the program that it has."""
        mine = write(self.folder / "mine", main='resource "random_id" "a" { byte_length = 1 }')
        listed = "".join(f'    "{one}",\n' for one in hashes)
        block = f"  hashes = [\n{listed}  ]\n" if hashes else ""
        (mine / LOCK_FILE).write_text(f'provider "{self.address}" {{\n  version = "3.7.2"\n{block}}}\n')
        environ = {"TF_CLI_CONFIG_FILE": str(cli_configuration(self.folder / "mirror", self.folder))}
        copy = applying(self.tool, mine, self.folder / run, environ=environ)
        copy.prepare()
        (program,) = copy.workspace.directory.glob(f".terraform/providers/{self.address}/3.7.2/*/terraform-provider-*")
        return program.read_text()


@pytest.fixture(params=["terraform", "tofu"])
def team(request: pytest.FixtureRequest, tmp_path: Path) -> Team:
    is_terraform = request.param == "terraform"
    program = get_terraform(Cache(), print, "1.15.5") if is_terraform else get_opentofu(Cache(), print)
    return Team(checked(program), tmp_path)


def test_later_copies_take_the_cached_provider(team: Team) -> None:
    zipped = team.publish("the provider")
    assert team.init("first", OF_THE_MAC, zipped) == "the provider"
    team.publish("what another download would get")
    assert team.init("second", OF_THE_MAC, zipped) == "the provider"
    assert team.init("without checksums") == "the provider"


def test_a_provider_that_another_project_has_cached_is_verified(team: Team) -> None:
    zipped = team.publish("the provider")
    team.init("other project")
    assert team.init("first", OF_THE_MAC, zipped) == "the provider"


def test_what_one_lock_file_has_verified_does_not_count_for_another(team: Team) -> None:
    team.init("first", OF_THE_MAC, team.publish("the provider"))
    with pytest.raises(TestkitError, match="checksums"):
        team.init("second", OF_THE_MAC, f"zh:{'0' * 64}")
