"""The tutorial's repository with its CI, for tests of nights and reviews."""

import json
import shutil
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from nomad_testkit.downloads.cache import Cache
from support.command_line import call
from support.labs.tutorial import with_opentofu, write_tutorial
from support.labs.workflows import Runner

TEMPLATE, CONFIGURATION = "packer/nomad.pkr.hcl", "terraform/main.tf"
START = "systemctl enable --now nomad"
UNITS = r"""for unit in old-name:1d retired:2d; do
      printf '[Service]\nExecStart=/bin/sleep %s\n[Install]\nWantedBy=multi-user.target\n' "$${unit#*:}" \
        > "/etc/systemd/system/$${unit%:*}.service"
      systemctl enable --now "$${unit%:*}"
    done
    """
CHORE = r"""printf '#!/bin/sh\ntrue\n' | tee /usr/local/bin/chore /usr/local/bin/tool
    chmod +x /usr/local/bin/chore /usr/local/bin/tool
    printf '[Service]\nExecStart=/usr/local/bin/chore\n' > /etc/systemd/system/chore.service
    printf '[Timer]\nOnActiveSec=1d\n[Install]\nWantedBy=timers.target\n' > /etc/systemd/system/chore.timer
    systemctl enable --now chore.timer
    : ${var.password}
    """
PASSWORD = "made-up-0f-the-test"
SERVERS = 'resource "aws_autoscaling_group" "servers" {'
UPGRADE = "test_rollout::test_the_upgrade_destroys_nothing"
OWN_TEST = "def test_one_client(nomad_cluster): assert len(nomad_cluster.nomad_clients) == 1"


@pytest.fixture
def runner(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Runner]:
    """The CI of the tutorial's repository."""
    write_tutorial(repository := tmp_path / "repository")
    variables = with_opentofu(tmp_path)
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    own = {"NOMAD_TESTKIT_CACHE": str(Cache().root), "HOME": str(Path.home()), "NIGHTLY_CULPRIT_TIME": "30m"}
    made = Runner(repository, tmp_path / "m", variables | own | {"GITHUB_BASE_REF": "main"})
    yield made
    shutil.rmtree(made.machine, ignore_errors=True)
    made.cache.unlink(missing_ok=True)


def edit(runner: Runner, name: str, old: str, new: str) -> None:
    file = runner.repository / name
    assert old in file.read_text()
    file.write_text(file.read_text().replace(old, new))


def night(runner: Runner, *, is_green: bool, venv: Path = Path(sys.prefix)) -> Any:
    assert runner.night(venv=venv) == is_green, runner.output
    assert "there is nothing to destroy" in runner.output
    verdict = json.loads((runner.checkout / "nomad-artifacts/night.json").read_text())
    assert verdict["releasable"] == is_green
    return verdict


def stored(runner: Runner) -> set[str]:
    return {path.name for path in runner.kept.glob("state/images/ami-*")}


def set_up(runner: Runner) -> None:
    """Run `init`, and add a test, some units, a timer and a secret."""
    assert call("init", str(runner.repository)).exit_code == 0
    (runner.repository / "test_ours.py").write_text(OWN_TEST)
    edit(runner, "pytest.ini", "nomad_servers", "nomad_tests = test_ours.py\nnomad_servers")
    edit(runner, CONFIGURATION, START, UNITS + CHORE + START)
    variable = f'variable "password" {{\n  default = "{PASSWORD}"\n  sensitive = true\n}}\n'
    (runner.repository / "terraform/password.tf").write_text(variable)
