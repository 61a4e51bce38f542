"""Twenty nights with a harmless change, none of which may be red: `tox -e soak`; `-- -k vault` selects a set-up.

Each night is `nomad-testkit nightly` on three servers and two clients. It builds an AMI with one changed file that
nothing reads, and rolls the cluster to it from the set-up's last AMI. To save time, the AMIs are built on one that has
the agents already, except for the tutorial's. Only the first night of a set-up runs all suites, and the others the
rollout alone; SOAK_WHOLE=1 runs all suites every night, and SOAK_WHOLE=0 never.
"""

import json
import os
import re
import shutil
import time
import xml.etree.ElementTree as ET
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from itertools import cycle, islice
from pathlib import Path
from typing import Any

import pytest
from support.labs.container_images import busybox_archive
from support.labs.opentofu import cli_configuration, get_opentofu, get_provider_mirror
from support.labs.pytest_runs import Project, project_in
from support.labs.rollout_images import image_with

from nomad_testkit.downloads.cache import Cache
from nomad_testkit.modules.bundle import host_scripts
from nomad_testkit.targets.embedded.docker_image import PACKAGES, debian_packages

NIGHTS, SECONDS = 20, 2700
HERE = Path(__file__).parent
TEMPLATE = "packer/node.pkr.hcl"
LAUNCH_HOOK = """\
  initial_lifecycle_hook {
    name                 = "joined"
    lifecycle_transition = "autoscaling:EC2_INSTANCE_LAUNCHING"
  }

"""
COMPLETE_LAUNCH = """
    echo ${filebase64("${path.module}/complete_launch.py")} | base64 -d | PYTHONPATH=/opt/consul/bin python3 -"""


@dataclass
class Repository:
    """A team's repository, and the AMI of its last night."""

    project: Project
    template: str = ""
    """With the word COMMAND in the place of a night's change."""
    ami: str = ""
    output: str = ""
    """That of the last command."""

    def command(self, *words: str) -> Any:
        run = self.project.start_module("nomad_testkit", *words, "--json")
        assert run.await_end(SECONDS) == 0, run.text
        self.output = run.text
        return json.loads(run.text[run.text.rindex("\n{\n") :])

    def change(self, command: str) -> None:
        self.project.write(self.template.replace("COMMAND", command), TEMPLATE)

    def build(self, command: str) -> str:
        self.change(command)
        return str(self.command("ami", "build")["ami"])

    def settings(self, example: str, *more: str) -> None:
        lines = [f"example = {example}", f"template = {TEMPLATE}", "servers = 3", "clients = 2", "timeout = 900", *more]
        lines += ["jobs = jobs"] * any(self.project.folder.glob("jobs/*"))
        self.project.write("".join(["[pytest]\n", *(f"nomad_{line}\n" for line in lines)]), "pytest.ini")

    def jobs(self, *names: str) -> None:
        for name in names:
            self.project.write((HERE / f"jobs/{name}.nomad.hcl").read_text(), f"jobs/{name}.nomad.hcl")

    def builds_on(self, source: str) -> None:
        self.template = (HERE / "node.pkr.hcl").read_text().replace("SOURCE", source)

    def bundled_image(self, *files: Path) -> Path:
        """Build on the bundled AMI, and return the directory that is uploaded."""
        (upload := self.project.folder / "packer/upload").mkdir(parents=True)
        for file in (*host_scripts(), *files):
            shutil.copy(file, upload)
        self.ami = image_with("1.11.3").image_id
        self.builds_on(self.ami)
        return upload

    def terraform(self, *changes: tuple[str, str]) -> Path:
        """Copy the colocated configuration, with some changes of its main.tf."""
        folder = Path(shutil.copytree(HERE.parent / "terraform/colocated", self.project.folder / "infra"))
        edit(folder / "main.tf", *changes)
        return folder


def edit(file: Path, *changes: tuple[str, str]) -> None:
    text = file.read_text()
    for old, new in changes:
        assert old in text
        text = text.replace(old, new)
    file.write_text(text)


def zones(repository: Repository) -> None:
    """The tutorial's repository: Nomad alone, in exactly three zones."""
    page = (HERE.parents[1] / "docs/tutorial.md").read_text()
    files = dict(re.findall(r"<!-- file: (\S+) -->\n```hcl\n(.*?)```", page, re.DOTALL))
    repository.project.write(files["terraform/main.tf"], "terraform/main.tf")
    repository.project.write(files["worker.nomad.hcl"], "jobs/worker.nomad.hcl")
    repository.template = files["packer/nomad.pkr.hcl"].replace("      rm /tmp/", "      COMMAND\n      rm /tmp/")
    repository.settings("./terraform", "cached_releases = true")
    repository.ami = repository.build("true")


def balancer(repository: Repository) -> None:
    """An ingress behind an application load balancer; `roll` replaces all hosts."""
    repository.bundled_image()
    shutil.copy(HERE / "balancer.tf", repository.terraform(("warmup            = 0", "warmup            = null")))
    shutil.copy(HERE / "jobs/ingress.nomad.hcl", repository.project.folder / "ingress.hcl")
    repository.settings("./infra")


def vault(repository: Repository) -> None:
    repository.bundled_image()
    repository.jobs("ingress", "vault")
    repository.settings("nomad-consul-colocated-cluster")


def docker(repository: Repository) -> None:
    upload = repository.bundled_image(*debian_packages(Cache(), PACKAGES, print))
    repository.jobs("ingress", "container")
    repository.settings("nomad-consul-docker-cluster")
    repository.ami = repository.build(
        "sudo python3 /tmp/nomad-testkit/install_docker.py --package-dir /tmp/nomad-testkit"
    )
    repository.builds_on(repository.ami)
    for package in upload.glob("*.deb"):
        package.unlink()
    busybox_archive(repository.project.folder, "busybox:1")


def encrypted(repository: Repository) -> None:
    """ACLs and TLS."""
    repository.bundled_image()
    repository.jobs("ingress")
    repository.settings("nomad-consul-encrypted-cluster")


def refresh(repository: Repository) -> None:
    """Terraform's instance refreshes replace all hosts, with launch hooks and clients that drain themselves; Vault."""
    repository.bundled_image()
    folder = repository.terraform(
        ("warmup            = 0", "warmup            = 30"),
        ("= var.server_warmup", "= 0"),
        ("${var.num_servers}", f"${{var.num_servers}}{COMPLETE_LAUNCH} server"),
        ("${var.node_class}", f"${{var.node_class}} --drain-at-scale-in=60{COMPLETE_LAUNCH} client"),
    )
    edit(
        folder / "group/main.tf",
        ('"ec2:DescribeTags",', '"ec2:DescribeTags", "autoscaling:CompleteLifecycleAction",'),
        ("  launch_template {", LAUNCH_HOOK + "  launch_template {"),
    )
    shutil.copy(HERE / "complete_launch.py", folder)
    repository.jobs("ingress", "vault")
    repository.settings("./infra")


SET_UPS = (zones, balancer, vault, docker, encrypted, refresh)
SetUp = Callable[[Repository], None]


@pytest.fixture(scope="module")
def repository_of(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[[SetUp], Repository]]:
    """Return a function that gives the repository of a set-up, and makes it at first use."""
    made: dict[SetUp, Repository] = {}

    def get(set_up: SetUp) -> Repository:
        if set_up not in made:
            repository = Repository(stack.enter_context(project_in(tmp_path_factory.mktemp(set_up.__name__))))
            repository.project.write((HERE / "team_conftest.py").read_text(), "conftest.py")
            set_up(repository)
            made[set_up] = repository
        return made[set_up]

    with ExitStack() as stack:
        patch = stack.enter_context(pytest.MonkeyPatch.context())
        mirror = cli_configuration(get_provider_mirror(Cache(), print), tmp_path_factory.mktemp("opentofu"))
        patch.setenv("TF_CLI_CONFIG_FILE", str(mirror))
        patch.setenv("PATH", f"{get_opentofu(Cache(), print).parent}:{os.environ['PATH']}")
        yield get


@pytest.mark.parametrize(
    ("number", "set_up"),
    [
        pytest.param(number, set_up, id=f"{number:02}-{set_up.__name__}")
        for number, set_up in enumerate(islice(cycle(SET_UPS), NIGHTS), start=1)
    ],
)
def test_night_is_green(
    repository_of: Callable[[SetUp], Repository], number: int, set_up: SetUp, capsys: pytest.CaptureFixture[str]
) -> None:
    repository, began = repository_of(set_up), time.monotonic()
    folder, old = repository.project.folder, repository.ami
    whole = os.environ.get("SOAK_WHOLE", "1" if number <= len(SET_UPS) else "0") == "1"
    repository.change(f"echo night {number} | sudo tee /etc/build-id")
    (folder / "no-request-lost").unlink(missing_ok=True)
    try:
        repository.ami = repository.command("nightly", f"--from-ami={old}", *["--suite=rollout"] * (not whole))["ami"]
    finally:
        with capsys.disabled():
            print(f" {'all suites' if whole else 'rollout alone'}: {time.monotonic() - began:.0f} s ", end="")
    cases = ET.parse(folder / "nomad-artifacts/junit.xml").iter("testcase")
    rollouts = [case for case in cases if "replaces_the_old_one" in case.attrib["name"]]
    assert any(case.find("skipped") is None for case in rollouts), "the rollout was skipped"
    assert repository.ami != old
    table = (folder / "nomad-artifacts/pytest.log").read_text().partition("jobs before and after the rollout")[2]
    for file in folder.glob("jobs/*"):
        (job,) = re.findall(r'^job "(.*)"', file.read_text(), re.MULTILINE)
        assert re.search(rf" {job} +works +works", table), repository.output
    assert (folder / "no-request-lost").exists() == (set_up is balancer)
