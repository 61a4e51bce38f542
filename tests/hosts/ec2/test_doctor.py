"""`nomad-testkit doctor` on real hosts, and on machines with a defect."""

import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from nomad_testkit.cli import main
from nomad_testkit.downloads.agents import get_agents
from nomad_testkit.downloads.cache import Cache
from nomad_testkit.ec2.machines.layers import LocalImage
from nomad_testkit.settings import Settings
from nomad_testkit.targets.embedded import image_builder

IMAGE = "image with Consul and Nomad"
CLUSTER = "hosts that boot and run tasks"


def call(*arguments: str) -> dict[str, Any]:
    result = CliRunner().invoke(main, ["doctor", *arguments, "--json"])
    assert result.exit_code == 0, result.output
    found = json.loads(result.stdout)
    assert found["ready"] is True
    return {one["what"]: one for one in found["findings"]}


def test_it_saves_the_missing_image_and_runs_a_job(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    cache = Cache()
    get_agents(Settings(), cache=cache, progress=print)
    image_builder.base(cache, print)
    for kind in ("agents", "base-image"):
        (tmp_path / kind).symlink_to(cache.root / kind)
    monkeypatch.setenv("NOMAD_TESTKIT_CACHE", str(tmp_path))

    after = call()
    assert after[CLUSTER]["where"].startswith("a cluster ran a job")
    assert after[IMAGE]["state"] == "found"
    assert Path(after[IMAGE]["where"]).is_relative_to(tmp_path)
    assert {what: one["state"] for what, one in after.items() if one["state"] != "found" and not one["optional"]} == {}


FIREWALL = """nft 'table ip hardening { chain out { type filter hook output priority 0; oifname != lo reject; }; }'"""
OVERLAY = """mount -t tmpfs none $WORK; cd $WORK; mkdir lower upper work root
mount -t overlay -o lowerdir=lower,upperdir=upper,workdir=work none root
export NOMAD_TESTKIT_CACHE=$WORK/root/cache"""
READ_ONLY = "findmnt -rno TARGET -t cgroup,cgroup2 | xargs -n 1 mount -o remount,bind,ro"


@pytest.mark.ci
@pytest.mark.parametrize(
    ("defect", "what", "found", "remedy"),
    [
        (FIREWALL, CLUSTER, "on the link nomadtk", "firewall"),
        (OVERLAY, "cache folder", "refuses special files", "mount a volume"),
        (READ_ONLY, CLUSTER, "mounted read-only", "mount them writable"),
    ],
    ids=["firewall", "overlay", "cgroups"],
)
def test_a_defect_of_the_machine_is_a_finding(
    defect: str, what: str, found: str, remedy: str, debian: LocalImage, tmp_path: Path
) -> None:
    """Each defect exists only in namespaces of the test."""
    agents = get_agents(Settings(), cache=Cache(), progress=print)
    image_builder.agents_image(Cache(), debian, agents, region="us-east-1", progress=print)
    script = f'ip link set lo up\n{defect}\nexec "$0" -m nomad_testkit doctor --json'
    command = ["unshare", "--net", "--mount", "sh", "-ec", script, sys.executable]
    done = subprocess.run(
        command, env={**os.environ, "WORK": str(tmp_path)}, capture_output=True, text=True, check=False
    )
    assert (done.returncode, "Traceback" in done.stdout + done.stderr) == (1, False), done.stderr
    (finding,) = (one for one in json.loads(done.stdout)["findings"] if one["what"] == what)
    assert (finding["state"], found in finding["where"], remedy in finding["fix"]) == ("missing", True, True), finding
