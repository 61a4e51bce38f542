"""With egress hosts reach the internet, but not this machine; without it they fail at once."""

import socket
import subprocess
import sys
from pathlib import Path

import pytest
from support.labs.ec2_box import Box, Launch

from nomad_testkit.ec2.handle import EmbeddedEc2
from nomad_testkit.ec2.machines.layers import LocalImage
from nomad_testkit.ec2.machines.spec import EXPLANATION, NO_EGRESS
from nomad_testkit.ec2.vpc.egress import machine_addresses

PACKAGES = """\
#cloud-config
packages: [hello]
"""
WITH_SHARED_MOUNTS = """\
import subprocess
from pathlib import Path
from nomad_testkit.ec2.handle import EmbeddedEc2

subprocess.run(["mount", "--make-rshared", "/"], check=True)
before = Path("/proc/self/mountinfo").read_text()
with EmbeddedEc2.start(region="us-east-1", images=[], egress=True):
    assert Path("/proc/self/mountinfo").read_text() == before
"""


@pytest.mark.ci
def test_a_machine_with_shared_mounts_keeps_them() -> None:
    """systemd shares all mounts. Here they are shared only within a copy, so that a failure harms nothing."""
    subprocess.run(
        ["unshare", "--mount", "--propagation=private", sys.executable, "-c", WITH_SHARED_MOUNTS], check=True
    )


@pytest.mark.ci
def test_user_data_installs_a_package(debian: LocalImage, tmp_path: Path) -> None:
    with (
        EmbeddedEc2.start(region="us-east-1", images=[debian], egress=True) as cloud,
        Launch(cloud, tmp_path, ImageId=debian.image_id)(UserData=PACKAGES) as box,
    ):
        box.await_user_data()
        assert box.run("hello || tail -n 30 /var/log/cloud-init-output.log") == "Hello, world!\n"
        download = "cd $(mktemp -d) && apt-get -o Acquire::Retries=0 download hello >/dev/null 2>&1; ls"
        with cloud.closed():
            assert box.run(download) == ""
        assert "hello" in box.run(download)
        # Names of AWS still lead to the cloud.
        assert box.run("getent hosts checkip.amazonaws.com").split()[0] == "172.31.255.1"
        with socket.create_server(("", 0)) as listener:
            for address in machine_addresses():
                if not address.startswith("127."):
                    port = listener.getsockname()[1]
                    socket.create_connection((address, port), timeout=20).close()
                    assert box.run(f"curl -s telnet://{address}:{port} </dev/null; echo $?").strip() == "7", address


@pytest.mark.ci
def test_without_it_programs_fail_at_once(box: Box) -> None:
    unresolved, unreachable, timed_out = "6", "7", "28"
    for url, expected in {"http://www.example.com": unresolved, "http://198.51.100.1": unreachable}.items():
        status = box.run(f"curl -s --max-time 60 {url}; echo $?").strip()
        assert status == expected, "it timed out" if status == timed_out else url
    said = box.run("apt-get -o APT::Update::Error-Mode=any update 2>&1 || true")
    assert f"{EXPLANATION}{NO_EGRESS}" in said
    assert "Ign:" not in said, "apt has tried again"


@pytest.mark.ci
def test_the_console_tells_why_a_name_does_not_resolve(box: Box) -> None:
    box.run("getent ahostsv4 mirror.example.org || getent ahostsv4 mirror.example.org || true")
    shown = box.api.get_console_output(InstanceId=box.instance_id, Latest=True)["Output"]
    (reason,) = [line for line in shown.splitlines() if line.startswith(EXPLANATION) and "example" in line]
    assert reason == f"{EXPLANATION}mirror.example.org does not resolve: {NO_EGRESS}"


@pytest.mark.ci
def test_a_public_download_under_awss_names_needs_egress_too(box: Box) -> None:
    reason = f"awscli.amazonaws.com is outside this cloud, and egress is off: {NO_EGRESS}"
    assert reason in box.run("curl -s https://awscli.amazonaws.com/awscli-exe-linux-x86_64.zip")
    assert EXPLANATION + reason in box.api.get_console_output(InstanceId=box.instance_id, Latest=True)["Output"]
