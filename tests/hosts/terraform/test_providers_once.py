"""A real OpenTofu installs a provider once for all copies that share it."""

from pathlib import Path

import pytest
from support.cases.configurations import applying, write

from nomad_testkit.examples.example import Example
from nomad_testkit.provision.terraform.shared_providers import providers_shared
from nomad_testkit.provision.terraform.tool import Tool
from nomad_testkit.provision.terraform.validation import validate_example
from nomad_testkit.provision.terraform.versions import versions_in
from nomad_testkit.settings import Settings

pytestmark = pytest.mark.ci


@pytest.mark.parametrize("workspace", ["default", "dev"])
def test_a_deployment_has_the_provider_of_its_validation(workspace: str, tool: Tool, tmp_path: Path) -> None:
    folder = write(tmp_path / "mine", main='resource "random_id" "a" { byte_length = 1 }')
    with providers_shared(tmp_path / "note.json"):
        versions = validate_example(Example.load(folder), Settings(terraform=tool.path, workspace=workspace), print)
        run = applying(tool, folder, tmp_path / "run", selected=workspace)  # it knows no mirror
        run.apply()
    assert "Installing" not in run.workspace.log_text()
    assert versions_in(run.workspace.directory) == versions != {}
    assert run.workspace.in_state(run.runner) == ["random_id.a"]
