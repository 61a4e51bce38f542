"""An unexpected exception in a process of the embedded EC2 reaches the user."""

import textwrap
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest
from support.eventually import eventually

from nomad_testkit.ec2.cut_off import ends
from nomad_testkit.ec2.handle import EmbeddedEc2
from nomad_testkit.ec2.machines.layers import LocalImage
from nomad_testkit.errors import BrokenError, Ec2Error
from nomad_testkit.targets.embedded.single_host import await_state

pytestmark = pytest.mark.ci

PLANTED = "RuntimeError: planted"
Plant = Callable[[str, str], None]


@pytest.fixture
def plant(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Plant:
    """Run code at the start of one of the processes; it can use the function `crash`."""

    def write(process: str, code: str) -> None:
        (tmp_path / "sitecustomize.py").write_text(
            "import sys\ndef crash(*_): raise RuntimeError('planted')\n"
            f"if 'nomad_testkit.ec2.{process}' in sys.orig_argv:\n{textwrap.indent(textwrap.dedent(code), '    ')}"
        )
        monkeypatch.setenv("PYTHONPATH", str(tmp_path))

    return write


@pytest.mark.parametrize(
    ("process", "module", "function"),
    [
        ("warden", "machines.cgroups", "CgroupTree.create"),
        ("warden", "machines.syscalls", "pidfd_open"),
        ("supervisor", "vpc.network", "open_cloud"),
    ],
)
def test_at_the_start(process: str, module: str, function: str, plant: Plant) -> None:
    plant(process, f"import nomad_testkit.ec2.{module} as module; module.{function} = crash")
    with pytest.raises(Ec2Error, match=f"internal error in its {process}: {PLANTED}"):
        EmbeddedEc2.start(region="us-east-1", images=[])


def test_in_a_running_cloud(plant: Plant, debian: LocalImage) -> None:
    plant(
        "supervisor",
        """
        import os, threading
        from nomad_testkit.ec2 import cpu
        from nomad_testkit.ec2.machines.registry import Machines
        from nomad_testkit.ec2.machines.nspawn.guest import NspawnGuest
        cpu.cpu_by_owner = NspawnGuest.boot = crash
        Machines.simulated = lambda _: threading.Thread(target=crash).start() or {}
        Machines.virtual_machine = lambda _: os._exit(1)
        """,
    )
    with EmbeddedEc2.start(region="us-east-1", images=[replace(debian, placeholder=True)]) as cloud:
        with pytest.raises(Ec2Error, match=f"refused `stats`: .*{PLANTED}"):
            cloud.stats()
        ec2 = cloud.client("ec2")
        (instance,) = ec2.run_instances(ImageId=debian.image_id, MinCount=1, MaxCount=1)["Instances"]
        with pytest.raises(BrokenError, match=PLANTED):
            await_state(ec2, instance["InstanceId"], "running")
        cloud.simulated()
        in_thread = f"a thread of its supervisor: {PLANTED}"
        eventually("the thread's exception", lambda: in_thread in "".join(cloud.api_failures()))
        with pytest.raises(Ec2Error, match="ended before it answered"):
            cloud.virtual_machine(instance["InstanceId"])
        assert ends(cloud.warden_pid, 120)
        with pytest.raises(Ec2Error, match=in_thread):  # although the log's file is gone
            cloud.keep()
