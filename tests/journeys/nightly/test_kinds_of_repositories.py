"""Two nights each of a repository without a template, one with an AMI for each role, and one with Ansible."""

import json
import os
import shutil
import xml.etree.ElementTree as ET
from pathlib import Path
from typing import Any

import pytest
from support.labs.opentofu import cli_configuration, get_opentofu, get_provider_mirror
from support.labs.pytest_runs import Project

from nomad_testkit.downloads.cache import Cache


def night(project: Project) -> tuple[dict[str, Any], set[str]]:
    """Run a night that has to pass; return its JSON, and the modules with a test that has passed."""
    run = project.start_module("nomad_testkit", "nightly", "--clients=1", "--timeout=900")
    assert run.await_end(2400) == 0, run.text
    artifacts = project.folder / "nomad-artifacts"
    cases = ET.parse(artifacts / "junit.xml").iter("testcase")
    passed = {case.attrib["classname"].rpartition(".")[2] for case in cases if case.find("skipped") is None}
    return json.loads((artifacts / "night.json").read_text()), passed


@pytest.mark.parametrize(
    ("kind", "amis"), [("user_data", set()), ("two_amis", {"server", "client"}), ("with_ansible", {"default"})]
)
def test_the_second_night_rolls_out_from_the_first(
    kind: str,
    amis: set[str],
    project: Project,
    tmp_path_factory: pytest.TempPathFactory,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    mirror = cli_configuration(get_provider_mirror(Cache(), print), tmp_path_factory.mktemp("opentofu"))
    monkeypatch.setenv("TF_CLI_CONFIG_FILE", str(mirror))
    monkeypatch.setenv("PATH", f"{get_opentofu(Cache(), print).parent}:{os.environ['PATH']}")
    (project.folder / "conftest.py").unlink()  # it would deploy a bundled example instead of the repository's Terraform
    shutil.copytree(Path(__file__).with_name(kind), project.folder, dirs_exist_ok=True)

    first, passed = night(project)
    assert (set(first["amis"]), "test_ami" in passed, "test_rollout" in passed) == (amis, bool(amis), False)
    for script in project.folder.glob("terraform/*.sh"):
        script.write_text(script.read_text() + "touch /etc/second-night\n")
    second, passed = night(project)
    assert second["from_amis"] == first["amis"]
    assert not set(second["amis"].values()) & set(first["amis"].values())
    assert {"test_rollout", "test_cluster", "test_basics", "test_reboot"} <= passed
    assert "no rollout" not in str(second["notes"])
