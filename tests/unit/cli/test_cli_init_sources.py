"""The lines of nomad_sources that `init` writes, and its obstacles about images."""

from pathlib import Path
from typing import Any

import pytest
from support.command_line import json_answer

from nomad_testkit.ec2.machines import old_systemd
from nomad_testkit.onboarding.obstacles import night
from nomad_testkit.settings.ini_files import IniFiles

ID, OTHER = "ami-0123456789abcdef0", "ami-0fedcba9876543210"
BY_ID = f'source_ami = "{ID}"'
INI = "[pytest]\nnomad_egress = true\nnomad_template = a.pkr.hcl\n"


def packer(*sources: str, run: str = "install-nomad", head: str = "") -> dict[str, str]:
    named = dict(zip(("a",) if len(sources) == 1 else ("b", "c"), sources, strict=True))
    text = "".join(f'source "amazon-ebs" "{name}" {{\n{body}\n}}\n' for name, body in named.items())
    listed = ", ".join(f'"amazon-ebs.{name}"' for name in named)
    return {
        "a.pkr.hcl": f'{head}{text}build {{\nsources = [{listed}]\nprovisioner "shell" {{ inline = ["{run}"] }}\n}}\n'
    }


def looked_up(name: str, owner: str = "self", by: str = "name") -> str:
    return f'source_ami_filter {{\nowners = ["{owner}"]\nfilters = {{ "{by}" = "{name}" }}\n}}'


def terraform(ami: str, head: str = "", run: str = "apt-get install nomad", name: str = "nomad") -> dict[str, str]:
    return {"main.tf": f'{head}\nresource "aws_instance" "{name}" {{\nami = {ami}\nuser_data = "{run}"\n}}\n'}


@pytest.fixture(autouse=True)
def root(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(night, "missing_programs", lambda *_: [])
    monkeypatch.setattr(old_systemd, "has_cgroups_v1", lambda: False)
    monkeypatch.chdir(tmp_path)


def init(files: dict[str, str]) -> Any:
    for name, text in files.items():
        Path(name).write_text(text)
    return json_answer("init")


def obstacles(answer: Any, kind: str) -> list[str]:
    return [str(one) for one in answer["obstacles"] if one["kind"] == kind]


DESCRIBED = f'variable "base" {{\n  description = "Noble"\n  default = "{ID}"\n}}\n'
MAP = f'variable "amis" {{\n  default = {{\n    a = "{OTHER}" # jammy\n    b = "{ID}" # focal\n  }}\n}}'
REGEX = 'data "aws_ami_ids" "a" {\nowners = ["self"]\nname_regex = "^corp-debian-13"\n}'
PARAMETER = 'data "aws_ssm_parameter" "a" { name = "/corp/al2023" }'
WRITTEN = {
    "comment": (packer(f"{BY_ID} # Ubuntu Server 20.04.6 LTS"), f"{ID} = ubuntu-20.04"),
    "comment above": (packer(f"# Amazon Linux 2023\n{BY_ID}"), f"{ID} = amazon-linux-2023"),
    "comment of another id": (packer(f'# source_ami = "{OTHER}" # focal\n{BY_ID}'), ""),
    "stale comment": (packer(f'{BY_ID} # focal\nssh_username = "admin"'), f"{ID} = debian-12 guess"),
    "description": (packer("source_ami = var.base", head=DESCRIBED), f"{ID} = ubuntu-24.04"),
    "login": (packer(f'{BY_ID}\nssh_username = "ubuntu"'), f"{ID} = ubuntu-22.04 guess"),
    "package manager": (packer(BY_ID, run="dnf install nomad"), f"{ID} = amazon-linux-2023 guess"),
    "script": (packer(BY_ID, run="yum update; amazon-linux-extras"), f"{ID} = amazon-linux-2 guess"),
    "name": (packer(looked_up("corp_ubuntu2404_*")), "corp_ubuntu2404_* = ubuntu-24.04"),
    "tag": (packer(looked_up("bookworm", by="tag:OS")), "tag:OS=bookworm = debian-12"),
    "another system": (packer(looked_up("RHEL-9*") + '\nssh_username = "ec2-user"'), ""),
    "known": (packer(looked_up("*jammy*", "amazon")), ""),
    "literal": (terraform(f'"{ID}"'), f"{ID} = ubuntu-22.04 guess"),
    "map": (terraform('var.amis["b"]', MAP), f"{ID} = ubuntu-20.04"),
    "regex": (terraform("data.aws_ami_ids.a.ids[0]", REGEX), "regex:^corp-debian-13 = debian-13"),
    "parameter": (terraform("data.aws_ssm_parameter.a.value", PARAMETER), "/corp/al2023 = amazon-linux-2023"),
    "with agents": (terraform(f'"{ID}" # jammy', run="systemctl start nomad"), ""),
    "base image": (
        terraform("data.aws_ssm_parameter.a.value", PARAMETER.replace("corp", "base"), run="true"),
        "/base/al2023 = amazon-linux-2023",
    ),
    "cloud-config": (terraform(f'"{ID}" # jammy', run="packages: [jq, nomad]"), f"{ID} = ubuntu-22.04"),
    "bastion": (terraform(f'"{ID}"', name="bastion"), ""),
    "replaced by the build": (terraform(f'"{ID}"') | packer(looked_up("*jammy*", "amazon")), ""),
}


@pytest.mark.parametrize(("files", "line"), WRITTEN.values(), ids=WRITTEN)
def test_the_first_init_writes_the_line(files: dict[str, str], line: str) -> None:
    answer = init(files)
    assert "".join(IniFiles.find(Path.cwd()).settings({}, {}).source_images) == line
    for text in (str(answer["notes"]), Path("pytest.ini").read_text()):
        assert ("guess from" in text) == line.endswith("guess")


def test_an_obstacle_of_two_builds_is_listed_once_with_both_places() -> None:
    ini = "[pytest]\nnomad_builds =\n server a.pkr.hcl *.b\n client a.pkr.hcl *.c\n"
    answer = init(packer(BY_ID, BY_ID) | {"pytest.ini": ini})
    for kind in ("source-image", "ami-suite"):
        (text,) = obstacles(answer, kind)
        assert ("a.pkr.hcl:1" in text, "a.pkr.hcl:4" in text) == (True, True)


def test_a_line_that_matches_nothing_is_reported() -> None:
    answer = init(packer(BY_ID) | {"pytest.ini": f"{INI}nomad_sources = {ID[:-1]} = debian-12"})
    assert f"did you mean {ID}?" in str(answer["notes"])


def test_a_build_that_boots_is_preferred_and_the_other_is_an_obstacle() -> None:
    assert not obstacles(init(packer(looked_up("*xenial*", "amazon"), looked_up("*bionic*", "amazon"))), "source-image")
    (text,) = obstacles(init({"pytest.ini": f"{INI}nomad_template_only = *.b"}), "source-image")
    assert "cannot boot Ubuntu 16.04" in text


@pytest.mark.parametrize(
    ("owner", "run", "is_listed"),
    [
        ("amazon", "mkdir /opt/nomad", True),
        ("amazon", "apt-get install nomad", False),
        ("amazon", "curl https://example.com/a | sudo bash", False),
        ("111122223333", "true", False),
    ],
)
def test_an_ami_without_an_agent_is_an_obstacle(owner: str, run: str, is_listed: bool) -> None:
    answer = init(packer(looked_up("*-server-*", owner), run=run, head='variable "nomad_version" { default = "1" }\n'))
    assert ("ami-no-agent" in str(obstacles(answer, "ami-suite"))) == is_listed
