"""`init` in a repository with an AMI for each role."""

from pathlib import Path

import pytest
from support.cases.configurations import write

from nomad_testkit.amis.recipe import Recipe
from nomad_testkit.onboarding.obstacles.ami_sets import check_ami_sets
from nomad_testkit.onboarding.obstacles.review import Review
from nomad_testkit.onboarding.repository.settings import RepositorySettings
from nomad_testkit.settings.ini_files import IniFiles


def template(*names: str) -> str:
    sources = "".join(
        f'source "amazon-ebs" "{name}" {{\n ami_name = "{name}-{{{{timestamp}}}}"\n}}\n' for name in names
    )
    return sources + "build {\n sources = [" + ", ".join(f'"source.amazon-ebs.{name}"' for name in names) + "]\n}\n"


def hosts(*names: str) -> str:
    return "".join(f'variable "{one}" {{}}\nresource "aws_instance" "{one}" {{ ami = var.{one} }}\n' for one in names)


def lookups(*names: str) -> str:
    block = 'data "aws_ami" "N" {\n name_regex = "^N-"\n}\nresource "aws_instance" "N" { ami = data.aws_ami.N.id }\n'
    return "".join(block.replace("N", name) for name in names)


def initialized(root: Path, files: dict[str, str]) -> IniFiles:
    found = RepositorySettings.find(write(root, **files))
    assert found is not None
    (root / "pytest.ini").write_text(found.text())
    return IniFiles.find(root)


BOTH = hosts("server", "client")


@pytest.mark.parametrize(
    ("main", "templates", "names"),
    [
        (BOTH, {"a.pkr.hcl": ["server", "client"]}, {"server", "client"}),
        (BOTH, {"my p/servers/a.pkr.hcl": ["ubuntu"], "my p/workers/a.pkr.hcl": ["ubuntu"]}, {"server", "client"}),
        (BOTH, {"a.pkr.hcl": ["server-debian", "client-debian", "client-ubuntu", "vault"]}, {"server", "client"}),
        (
            hosts("server", "client", "client_ubuntu", "consul"),
            {"a.pkr.hcl": ["server-debian", "client-debian", "client-ubuntu", "consul"]},
            {"server", "client", "client-ubuntu", "consul"},
        ),
        (lookups("brain", "muscle"), {"a.pkr.hcl": ["brain", "muscle", "spare"]}, {"brain", "muscle"}),
        (BOTH, {"a.pkr.hcl": ["ubuntu-server", "debian-server"]}, {""}),
        (lookups("nomad-amd64", "nomad-arm64"), {"a.pkr.hcl": ["nomad-amd64", "nomad-arm64"]}, {""}),
    ],
)
def test_roles_are_built_together(tmp_path: Path, main: str, templates: dict[str, list[str]], names: set[str]) -> None:
    files = {"main.tf": main, **{path: template(*sources) for path, sources in templates.items()}}
    assert set(Recipe.every(initialized(tmp_path, files))) == names


def test_an_unclear_match_is_an_obstacle_until_its_lines_are_pasted(tmp_path: Path) -> None:
    def review() -> Review:
        found = Review(tmp_path, IniFiles.find(tmp_path))
        check_ami_sets(found, found.ini.settings({}, {}))
        return found

    initialized(tmp_path, {"main.tf": hosts("server", "pool"), "a.pkr.hcl": template("server", "client")})
    (obstacle,) = review().obstacles
    with (tmp_path / "pytest.ini").open("a") as file:
        file.write("\n".join(obstacle.remedies[0].lines))
    assert not review().obstacles
    assert "the AMI client goes into aws_instance.pool" in review().notes
