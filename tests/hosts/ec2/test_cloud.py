"""Start and end clouds, one or several, in every way. None leaves anything behind."""

import json
import os
import re
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest
from support.eventually import eventually
from support.labs.ec2_box import Box
from support.labs.pytest_runs import descendants, supervisors_of
from support.machine_state import NothingLeft, listeners_of

from nomad_testkit.ec2 import handle
from nomad_testkit.ec2.handle import EmbeddedEc2
from nomad_testkit.ec2.machines.layers import LocalImage
from nomad_testkit.errors import Ec2Error


def boot_one(cloud: EmbeddedEc2, image: LocalImage, state: str = "running") -> Box:
    """Start an instance, and wait until it is in a state."""
    started = cloud.client("ec2").run_instances(ImageId=image.image_id, MinCount=1, MaxCount=1)
    box = Box(cloud, started["Instances"][0]["InstanceId"], Path("no key"))
    box.await_state(state)
    return box


def await_end(cloud: EmbeddedEc2) -> None:
    eventually("the end of the cloud's folder", cloud.state_dir.exists, lambda there: not there)


def test_shutdown_leaves_nothing(debian: LocalImage, nothing_left: NothingLeft) -> None:
    with EmbeddedEc2.start(region="us-east-1", images=[debian]) as cloud:
        boot_one(cloud, debian)
    nothing_left()


def test_the_last_lease_ends_it(debian: LocalImage, nothing_left: NothingLeft) -> None:
    first = EmbeddedEc2.start(region="us-east-1", images=[debian])
    second = EmbeddedEc2.attach(first.state_dir)
    boot_one(first, debian)
    first.close()
    assert len(second.client("ec2").describe_instances()["Reservations"]) == 1
    second.close()
    await_end(second)
    nothing_left()


def test_a_kept_cloud_outlives_its_leases(debian: LocalImage, nothing_left: NothingLeft) -> None:
    first = EmbeddedEc2.start(region="us-east-1", images=[debian])
    first.keep()
    first.close()
    later = EmbeddedEc2.attach(first.state_dir)
    assert later.client("ec2").describe_images()["Images"][0]["ImageId"] == debian.image_id
    later.shutdown()
    nothing_left()


MAKER = """
import sys

from nomad_testkit.ec2 import handle


def connect(state_dir, timeout):
    print(state_dir, flush=True)
    sys.stdin.read()  # nobody writes


handle.Connection = connect
handle.EmbeddedEc2.start(region="us-east-1", images=[])
"""


def test_it_ends_with_a_maker_that_dies_before_its_first_lease(nothing_left: NothingLeft) -> None:
    with subprocess.Popen(
        [sys.executable, "-c", MAKER], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as maker:
        assert maker.stdout is not None
        log = Path(maker.stdout.readline().strip()) / "cloud.log"
        eventually("an open cloud", log.read_text, lambda told: "the cloud is open" in told)
        maker.kill()
    nothing_left()


@pytest.mark.ci
@pytest.mark.parametrize("victim", ["nomad_testkit.ec2.supervisor", "nomad_testkit.ec2.warden"])
def test_a_killed_process_takes_the_cloud_with_it(
    victim: str, debian: LocalImage, nothing_left: NothingLeft, monkeypatch: pytest.MonkeyPatch
) -> None:
    cloud = EmbeddedEc2.start(region="us-east-1", images=[debian])
    boot_one(cloud, debian)
    # Only this cloud's processes: others may run on this machine.
    for pid in supervisors_of(cloud.warden_pid) if victim.endswith("supervisor") else [cloud.warden_pid]:
        try:
            os.kill(pid, signal.SIGKILL)
        except ProcessLookupError:
            continue  # it ended with the previous one
    cloud.close()
    if victim.endswith("warden"):
        # The kernel leaves only its cgroups and its folder, which the next cloud removes.
        with EmbeddedEc2.start(region="us-east-1", images=[debian]) as next_one:
            assert next_one.endpoint_url == cloud.endpoint_url
    else:
        await_end(cloud)
    nothing_left()


def test_two_clouds_do_not_meet(debian: LocalImage, nothing_left: NothingLeft) -> None:
    with (
        EmbeddedEc2.start(region="us-east-1", images=[debian]) as one,
        EmbeddedEc2.start(region="eu-west-1", images=[debian]) as other,
    ):
        assert one.endpoint_url != other.endpoint_url
        addresses = {boot_one(one, debian).private_ip, boot_one(one, debian).private_ip}
        assert len(addresses) == 2
        assert other.client("ec2").describe_instances()["Reservations"] == []
        one.shutdown()
        boot_one(other, debian)
    nothing_left()


def test_a_cloud_that_takes_over_an_index_is_not_a_leftover(
    debian: LocalImage, nothing_left: NothingLeft, monkeypatch: pytest.MonkeyPatch
) -> None:
    first = EmbeddedEc2.start(region="us-east-1", images=[debian])
    await_exit = handle._await_exit

    def await_exit_and_start_the_next(pid: int, timeout: float) -> None:
        await_exit(pid, timeout)
        monkeypatch.setattr(handle, "_await_exit", await_exit)
        later.append(EmbeddedEc2.start(region="us-east-1", images=[debian]))

    later: list[EmbeddedEc2] = []
    monkeypatch.setattr(handle, "_await_exit", await_exit_and_start_the_next)
    first.shutdown()
    (second,) = later
    assert second.state_dir == first.state_dir
    second.shutdown()
    nothing_left()


def test_an_error_names_what_a_cloud_leaves(debian: LocalImage, nothing_left: NothingLeft) -> None:
    cloud = EmbeddedEc2.start(region="us-east-1", images=[debian])
    cloud.shutdown()
    cloud.state_dir.mkdir(parents=True)
    try:
        with pytest.raises(Ec2Error, match=f"left {cloud.state_dir}"):
            cloud.shutdown()
    finally:
        cloud.state_dir.rmdir()
    nothing_left()


def test_an_instance_of_an_image_without_init_names_the_reason(tmp_path: Path, nothing_left: NothingLeft) -> None:
    (tmp_path / "root/usr").mkdir(parents=True)
    (tmp_path / "root/etc").mkdir()
    (tmp_path / "root/etc/os-release").write_text("ID=nothing\n")
    image = LocalImage("ami-00000000000000bad", "no init", (tmp_path / "root",))
    with EmbeddedEc2.start(region="us-east-1", images=[image]) as cloud:
        reason = boot_one(cloud, image, "terminated").describe()["StateReason"]["Message"]
        assert "its console ends with" in reason
        assert "init" in reason
    nothing_left()


def test_attach_to_nothing_is_an_error(tmp_path: Path) -> None:
    with pytest.raises(Ec2Error, match="no embedded cloud is at"):
        EmbeddedEc2.attach(tmp_path)


def test_nothing_listens_on_the_machine(cloud: EmbeddedEc2, box: Box) -> None:
    table = json.loads(subprocess.run(["ip", "-json", "addr"], capture_output=True, text=True, check=True).stdout)
    (link,) = (one for one in table if cloud.machine_address in {address["local"] for address in one["addr_info"]})
    assert link["ifname"].startswith("nomadtk")
    assert [address["local"] for address in link["addr_info"]] == [cloud.machine_address]
    processes = descendants(cloud.warden_pid)
    assert listeners_of(processes) == []
    # These are all processes of the cloud, and they do listen within its own namespace.
    commands = []
    for pid in processes:
        with suppress(FileNotFoundError, ProcessLookupError):  # it has exited meanwhile
            commands.append(Path(f"/proc/{pid}/cmdline").read_bytes())
    assert any(b"systemd-nspawn" in command for command in commands)
    inside = ["nsenter", "--net", f"--target={supervisors_of(cloud.warden_pid)[-1]}", "ss", "-Hltnup"]
    theirs = subprocess.run(inside, capture_output=True, text=True, check=True).stdout
    assert {int(pid) for pid in re.findall(r"pid=(\d+)", theirs)} & set(processes)


AWS_SETTINGS = {
    **dict.fromkeys(("AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_EC2", "HTTP_PROXY", "http_proxy"), "http://127.0.0.1:9"),
    **dict.fromkeys(("AWS_REGION", "AWS_DEFAULT_REGION"), "ap-south-1"),
    **dict.fromkeys(("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"), "another"),
    **dict.fromkeys(("AWS_USE_FIPS_ENDPOINT", "AWS_USE_DUALSTACK_ENDPOINT"), "true"),
    "AWS_PROFILE": "production",
    "AWS_CA_BUNDLE": "/nowhere",
    "AWS_IGNORE_CONFIGURED_ENDPOINT_URLS": "",
}


def test_the_users_aws_settings_redirect_nothing(
    cloud: EmbeddedEc2, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    config = tmp_path / "config"
    config.write_text("[default]\nregion = ap-south-1\nendpoint_url = http://127.0.0.1:9\n[profile other]\n")
    files = dict.fromkeys(("AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE"), str(config))
    for name, value in (AWS_SETTINGS | files).items():
        monkeypatch.setenv(name, value)
    later = EmbeddedEc2.attach(cloud.state_dir)  # makes new clients
    api = later.client("ec2")
    assert api.meta.endpoint_url == cloud.endpoint_url
    assert api.meta.region_name == "us-east-1"
    assert api._request_signer._credentials.access_key == cloud.credentials.access_key_id
    assert api.describe_availability_zones()["AvailabilityZones"][0]["ZoneName"] == "us-east-1a"
    later.close()
