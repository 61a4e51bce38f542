"""A build from the stand-in for a source AMI that cannot be had."""

from dataclasses import replace
from pathlib import Path

import pytest
from support.labs.source_builds import host_of_build

from nomad_testkit import substitutions
from nomad_testkit.runs.run import ENVIRONMENT_VARIABLE
from nomad_testkit.settings import Settings
from nomad_testkit.targets.embedded.imported import imported_images


@pytest.mark.usefixtures("unrestricted")
def test_a_stand_in_has_the_templates_login(
    nomad_settings: Settings, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(ENVIRONMENT_VARIABLE, str(tmp_path / "state"))
    settings = replace(nomad_settings, source_stand_in=True, source_mirror="off")
    with (
        substitutions.collected() as lines,
        host_of_build(settings, tmp_path, owner="amazon", name="amzn2-ami-hvm-*", login="ec2-user") as host,
    ):
        assert host.run("id -u; ls /home; stat -c %U ~/.bashrc").stdout.split() == ["1000", "ec2-user", "ec2-user"]
    assert any("Debian 12, with the login ec2-user, stands in for the lookup" in line for line in lines)
    assert imported_images() == []
