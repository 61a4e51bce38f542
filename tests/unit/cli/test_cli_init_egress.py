"""`init` lets builds and user data download, and leaves the jobs' internet access to the user."""

from pathlib import Path

import pytest
from support.cases.configurations import write
from support.labs.ci_projects import HOSTS, set_up

from nomad_testkit.settings.ini_files import IniFiles


@pytest.mark.parametrize("ci", ["github", "gitlab"])
def test_neither_the_settings_nor_the_workflows_give_jobs_the_internet(tmp_path: Path, ci: str) -> None:
    set_up(write(tmp_path, main=HOSTS, **{"web.nomad.hcl": 'job "web" {}\n'}), ci)
    settings = IniFiles.find(tmp_path).settings({}, {})
    assert (bool(settings.jobs), settings.provisioning_egress, settings.egress) == (True, True, False)
    workflows = [file.read_text() for file in tmp_path.rglob("*.yml")]
    assert workflows
    assert not any("egress" in text.lower().replace("regress", "") for text in workflows)
