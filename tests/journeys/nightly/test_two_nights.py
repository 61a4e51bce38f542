"""The workflows that `init` writes run for real, in a repository with its own template and example."""

import json
import re
import shutil
import xml.etree.ElementTree as ET
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from support.command_line import call
from support.labs.workflows import Runner

from nomad_testkit import Example
from nomad_testkit.amis.build import default_template
from nomad_testkit.downloads.cache import Cache


def results(runner: Runner) -> dict[str, set[str]]:
    """Return the outcomes in a night's JUnit XML, by the module of the suite."""
    found: dict[str, set[str]] = {}
    for case in ET.parse(runner.checkout / "nomad-artifacts/junit.xml").iter("testcase"):
        outcome = next((one.tag for one in case if one.tag in ("failure", "error", "skipped")), "passed")
        found.setdefault(re.findall(r"test_\w+", case.attrib["classname"])[-1], set()).add(outcome)
    return found


def stored(runner: Runner) -> list[str]:
    return [json.loads(path.read_text())["ami_id"] for path in runner.kept.glob("state/images/*/ami.json")]


@contextmanager
def runner_in(folder: Path, servers: int) -> Iterator[Runner]:
    """Give the CI of a repository in which `init` has run."""
    repository = folder / "repository"
    shutil.copytree(default_template(), repository / "our image")
    shutil.copytree(Example.load("nomad-consul-colocated-cluster").folder, repository / "our $cluster")
    assert call("init", str(repository)).exit_code == 0
    with (repository / "pytest.ini").open("a") as ini:
        ini.write(f"nomad_servers = {servers}\nnomad_clients = 1\nnomad_timeout = 900\n")
    runner = Runner(repository, folder / "m", {"NOMAD_TESTKIT_CACHE": str(Cache().root), "HOME": str(Path.home())})
    try:
        yield runner
    finally:
        shutil.rmtree(runner.machine, ignore_errors=True)
        runner.cache.unlink(missing_ok=True)


def test_the_second_night_rolls_out_from_the_first(tmp_path: Path) -> None:
    with runner_in(tmp_path, servers=3) as runner:
        assert runner.night(), runner.output
        first = results(runner)
        assert all("passed" in first[module] for module in ("test_ami", "test_cluster", "test_audit")), first
        assert first["test_rollout"] == {"skipped"}
        (old,) = stored(runner)
        assert runner.night(), runner.output
        (new,) = stored(runner)
        assert new != old
        assert "passed" in results(runner)["test_rollout"]
        report = (runner.checkout / "nomad-artifacts/report.html").read_text()
        assert all(text in report for text in (old, new, "test_ami", "test_cluster", "test_audit", "test_rollout"))
        assert "there is nothing to destroy" in runner.output
        assert not list(runner.kept.glob("state/runs/*"))
