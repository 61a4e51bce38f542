"""A configuration that was not written for nomad_testkit passes the suite, with nothing but its var file."""

import re
from pathlib import Path

import pytest
from support.labs.pytest_runs import Project

from nomad_testkit.provision.terraform.tool import Tool

pytestmark = pytest.mark.ci

CONFIGURATION = Path(__file__).parent / "foreign"
SECONDS = 1200.0
OWN_TEST = """
import pytest

@pytest.mark.colocated
def test_groups(nomad_cluster):
    nomad_cluster.refresh()
    assert [host.instance.group for host in nomad_cluster.hosts] == ["gpu", "node_clients", "node_nomad_servers"]
    assert (nomad_cluster.agents, nomad_cluster.other_groups) == (("nomad",), ("grafana",))
    assert len(nomad_cluster.clients) == nomad_cluster.example.sizes.nomad_clients == 2
"""


def test_the_suite_passes_with_a_var_file_alone(project: Project, tool: Tool) -> None:
    (project.folder / "conftest.py").unlink()  # its nomad_example would take the place of the setting's
    (project.folder / "test.tfvars").write_text('team = "platform"\n')
    (project.folder / "test_own.py").write_text(OWN_TEST)
    run = project.start(
        *("-p", "no:support.running.least_policy", "-v", "-m", "colocated", "test_own.py"),
        *("--pyargs", "nomad_testkit.suite.test_cluster", "nomad_testkit.suite.test_terraform"),
        *(
            "--nomad-example",
            str(CONFIGURATION),
            "--nomad-var-file",
            "test.tfvars",
            "--nomad-terraform",
            str(tool.path),
        ),
    )
    assert run.await_end(SECONDS) == 0, run.text
    text = run.text
    assert not re.search(r"(test_groups|test_a_second_plan_is_empty|test_services_run)\S* SKIPPED", text), text
    assert "test_a_second_plan_is_empty" in text
    assert re.search(r"only recorded, not tested: .*aws_cloudwatch_dashboard", text), text
    assert "stands in for" in text
    (run_id,) = run.deployed
    assert f"destroyed {run_id} in" in text
    assert project.remembered == []
