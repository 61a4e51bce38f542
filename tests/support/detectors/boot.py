"""The boot of a virtual machine, as its console, its shell and EC2 show it. Real ones are in tests/hosts/boot."""

from contextlib import nullcontext
from pathlib import Path
from typing import Any
from unittest.mock import patch

from nomad_testkit.errors import Cause, CheckFailed, DeployError, Ec2Error
from nomad_testkit.operations.joining import DRIVER_MISSING
from nomad_testkit.scenarios.boot import client, console, launch
from nomad_testkit.scenarios.boot.progress import BootProgress
from nomad_testkit.wait import Broken, Ok, Pending
from support.detectors.case import Cases, cluster_of, fails, host, passes, raises, repairs, stub, waits

UP = "running has-address has-sshd"


def booting(glance: Any = UP, text: str = "") -> BootProgress:
    machine = {"console": text, "screen": "", "takes_commands": True, "unsupported": []}
    ec2 = stub(
        virtual_machine=lambda _: machine, run=stub(side_effect=glance) if callable(glance) else lambda *_, **__: glance
    )
    return BootProgress(ec2, "i-0a1b2c3d0", kernel="6.1.0", ssh_port=22)


def progress() -> Cases:
    def after(looks: int, machine: BootProgress) -> Broken | None:
        for _ in range(looks - 1):
            assert machine.look("172.31.0.5") is None
        return machine.look("172.31.0.5")

    yield passes("it is up", after(20, booting()))
    yield passes("its network comes later", after(20, booting("starting")))
    yield passes("it reboots", after(20, booting(Ec2Error)))
    yield fails("emergency mode", after(1, booting("maintenance")))
    yield fails("no address", after(8, booting("starting has-network-manager")))
    yield fails("no sshd", after(8, booting("running has-address")))
    yield fails("a panic", after(1, booting(text="Kernel panic - not syncing: VFS: Unable to mount root fs")))
    with patch.object(console, "waits_at_menu", lambda *_: True):
        yield fails("a menu", after(10, booting()))


def virtual_clients() -> Cases:
    def virtual(glance: str = UP) -> Any:
        made = client.VirtualClient(cluster_of([], [host()]), booting(glance), stub(), ("docker",), 1.0, Path())
        vars(made).update(_last_look=lambda: None, _excuse=lambda *_: "", keep_console=lambda: "console.txt")
        return made

    def in_ec2(state: str = "running") -> Any:
        facts = {"i-0a1b2c3d0": {"State": {"Name": state}, "StateReason": {"Message": "Server.InternalError"}}}
        return patch.multiple(
            client, find_instances=lambda *_, **__: facts, as_target=stub(), step=lambda *_: nullcontext()
        )

    def joined(verdict: Any, glance: str = UP) -> Any:
        return virtual(glance)._joined(stub(hosts=[host()], verdict=lambda: verdict))

    with in_ec2("pending"):
        yield waits("its disk is being made", joined(Ok("")))
    with in_ec2("terminated"):
        yield fails("it has ended", joined(Ok("")))
    missing = Pending("it has no docker", Cause(DRIVER_MISSING, "docker"))
    with in_ec2(), patch.multiple(client, node_of=lambda *_: {}, driver_states=lambda *_: "has no driver docker"):
        yield passes("it joins", joined(Ok("")))
        yield fails("it stops", joined(Ok(""), "maintenance"))
        yield waits("it boots", joined(Ok(""), "starting"))
        yield waits("it has no sshd yet", joined(Ok(""), "running has-address"))
        yield fails("its agent fails meanwhile", joined(Broken("nomad has failed"), "starting"))
        yield waits("it has not joined", joined(Pending("it is no member")))
        yield fails("it lacks a driver", joined(missing))

    rebooting = virtual()
    rebooting.host = host()
    lost = Broken("it is missing the mount /data", Cause("missing-after-boot", "the mount /data"))
    with in_ec2(), patch.multiple(client, expected_of=stub(), failure_of=lambda *_: lost):
        yield raises("it does not shut down", CheckFailed, rebooting.reboot, 1)
        rebooting.progress.boots = -1
        yield raises("it comes back without a mount", CheckFailed, rebooting.reboot, 1)
        rebooting._excuse = lambda *_: "it needs a device that is not emulated"
        raises("it cannot boot here", client.NotBooted, rebooting.reboot, 1)


def models() -> Cases:
    ec2 = stub(**{"boot_facts.return_value.obstacle": "the AMI has no kernel"})
    for groups in ({}, {"clients": [host()]}):
        with patch.object(client, "client_groups", stub(return_value=groups)):
            raises("no AMI can be booted", client.NotBooted, client._choose_model, stub(), ec2)
    group = {"AutoScalingGroupName": "clients", "DesiredCapacity": 1, "MaxSize": 1, "Instances": []}
    fakes: Any = dict.fromkeys(["instances", "as_target", "update", "await_launch"], stub())
    with patch.multiple(launch, Repairs=repairs, scaling_group=lambda *_: group, **fakes):
        yield raises("no launch", DeployError, launch._from_group(stub(), group).__enter__)
