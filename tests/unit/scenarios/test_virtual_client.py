"""How a virtual machine is launched, judged and explained. tests/hosts/boot has real ones."""

from contextlib import nullcontext
from pathlib import Path
from typing import Any

import pytest
from support.detectors.case import cluster_of, host, stub

from nomad_testkit.errors import Cause, CheckFailed, NothingLookedAt
from nomad_testkit.scenarios.boot import client, in_effect, jobs, launch
from nomad_testkit.scenarios.boot.client import NO_ADDRESS, STOPPED

MACHINE = {"nitro": True, "has_volumes": False, "kvm": True, "unsupported": []}


@pytest.fixture
def stated(fake: Any) -> list[str]:
    lines: list[str] = []
    fake(client.substitutions, record=lines.extend)
    return lines


def virtual(*defects: str, boots: int = 1, **machine: Any) -> Any:
    made = client.VirtualClient(cluster_of([], []), stub(boots=boots, machine=MACHINE | machine), stub(), (), 1, Path())
    vars(made).update(_findings=lambda _: [stub(rule="mount", found=one) for one in defects], keep_console=stub())
    return made


@pytest.mark.parametrize(
    ("machine", "limit"),
    [({"nitro": False}, "Xen"), ({"has_volumes": True}, "EBS's device names"), ({"kvm": False}, "systemd's time")],
)
def test_what_a_machine_cannot_show_is_stated(stated: list[str], machine: Any, limit: str) -> None:
    virtual()._state_limits()
    assert limit not in str(stated)
    virtual(**machine)._state_limits()
    assert limit in str(stated)


@pytest.mark.parametrize(("boots", "running", "wrong"), [(1, "6.1", 0), (1, "5.10", 1), (2, "5.10", 0)])
def test_only_the_first_boot_has_to_run_the_amis_kernel(fake: Any, boots: int, running: str, wrong: int) -> None:
    fake(client, observe=lambda _: stub(text=lambda _: running))
    fake(in_effect, root_size=lambda _: [])
    made = virtual(boots=boots)
    made.facts.expected = "6.1"
    assert len(made.findings()) == made.keep_console.call_count == wrong


@pytest.mark.parametrize(
    ("kind", "first", "further"),
    [
        (STOPPED, "/data is not mounted", "it hangs"),
        (NO_ADDRESS, "it hangs", "these name a MAC address or turn the configuration off: /etc/netplan/a.yaml"),
        ("other", "it hangs", "its boot waits for data.mount"),
    ],
)
def test_a_failed_boot_is_explained(fake: Any, kind: str, first: str, further: str) -> None:
    fake(client, excuse=lambda *_, **__: "")
    fake(in_effect, awaited=lambda _: ["data.mount"])
    made = virtual("/data is not mounted")
    made._last_look = lambda: stub(lines=lambda _: ["/etc/netplan/a.yaml"])
    with pytest.raises(CheckFailed) as caught, made._explained("does not boot"):
        raise CheckFailed("it hangs").with_causes([Cause(kind, "")])
    headline, *lines = str(caught.value).splitlines()
    assert (headline.endswith(first), further in lines) == (True, True)


@pytest.mark.parametrize(
    ("has_joined", "error", "raised"),
    [
        (False, CheckFailed, client.NotBooted),
        (True, CheckFailed, CheckFailed),
        (False, NothingLookedAt, NothingLookedAt),
    ],
)
def test_a_missing_device_excuses_only_a_host_that_has_not_joined(
    fake: Any, has_joined: bool, error: Any, raised: Any
) -> None:
    fake(client, excuse=lambda *_, **__: "it needs a device")
    fake(in_effect, awaited=lambda _: [])
    made = virtual()
    vars(made).update(has_joined=has_joined, _last_look=stub())
    with pytest.raises(raised), made._explained("does not boot"):
        raise error("it hangs")


@pytest.mark.parametrize("may_emulate", [True, False])
def test_without_kvm_a_client_is_only_emulated_on_request(fake: Any, stated: list[str], may_emulate: bool) -> None:
    model = host()
    cluster = cluster_of([host("servers-0")], [model], **{"target.ec2.boot_facts.return_value.obstacle": ""})
    fake(client, client_groups=lambda _: {"clients": [model]}, _install_qemu=stub(), node_of=lambda *_: {})
    fake(client, virtual_twin=lambda *_: nullcontext("i-1"), remove_nodes=stub(), BootProgress=stub())
    fake(client.accelerator, kvm_works=lambda: False)
    expected = nullcontext() if may_emulate else pytest.raises(client.NoVirtualMachines)
    with expected, client.virtual_client(cluster, Path(), may_emulate=may_emulate) as made:
        made.host = host()
    assert client.remove_nodes.called == cluster.save.called == may_emulate
    assert "for servers: only the AMI of one client" in stated[0]


def test_the_twin_of_a_single_instance_has_its_user_data_key_and_role(fake: Any) -> None:
    facts: Any = dict.fromkeys(("SubnetId", "ImageId", "InstanceType", "KeyName"), "a") | {"SecurityGroups": []}
    facts |= {"MetadataOptions": {}, "IamInstanceProfile": {"Arn": "arn", "Id": "b"}}
    fake(launch, find_instances=lambda *_, **__: {"i-1": facts})
    ec2 = stub(describe_volumes=lambda **_: {"Volumes": []})
    ec2.describe_instance_attribute.return_value = {"UserData": {"Value": "dHJ1ZQ=="}}
    copy = launch._copy_of(ec2, "i-1")
    assert (copy["UserData"], copy["KeyName"], copy["IamInstanceProfile"]) == (b"true", "a", {"Arn": "arn"})


@pytest.mark.parametrize(("responds", "batches"), [(True, ["exec"]), (False, ["docker", "exec"])])
def test_each_driver_gets_one_task(fake: Any, responds: bool, batches: list[str]) -> None:
    fake(jobs, node_of=stub(), drivers_of=lambda _: ["docker"], http_probes=lambda _: [stub(driver="docker")])
    fake(jobs, _responds=lambda *_: responds, started=stub(), Trial=stub(), Probe=lambda _, name: name)
    fake(jobs, has_bridge=lambda _: responds, not_tried=stub())
    jobs.run_jobs(stub(), host(), ["exec"], within=1)
    assert sorted(name for _, name in jobs.started.call_args.args[2]) == batches
    assert jobs.not_tried.called != responds
