"""Other local users cannot connect to a cloud's API or hosts, and the packet filter for this ends with the cloud."""

import os
import signal
import socket
import subprocess
from collections.abc import Callable, Iterator
from urllib.parse import urlsplit

import pytest
from support.eventually import eventually
from support.labs.pytest_runs import await_end_of

from nomad_testkit.ec2.handle import EmbeddedEc2
from nomad_testkit.ec2.indices import claimed, lock_indices
from nomad_testkit.ec2.machines.isolation import Isolation
from nomad_testkit.ec2.machines.layers import LocalImage

pytestmark = pytest.mark.ci

STRANGER, GUEST = 4242, 4243


@pytest.fixture(scope="module")
def guarded(debian: LocalImage) -> Iterator[EmbeddedEc2]:
    """A cloud that root and one other user may use."""
    with EmbeddedEc2.start(region="us-east-1", images=[debian], users=[GUEST]) as ec2:
        yield ec2


def connect(address: str, port: int) -> None:
    socket.create_connection((address, port), 5).close()


def ask(address: str, port: int) -> None:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as asked:
        asked.settimeout(5)
        asked.connect((address, port))
        asked.send(b"?")
        asked.recv(1)


def reaches(user: int, address: str, port: int, how: Callable[[str, int], None] = connect) -> str:
    """Connect as a user of this machine; return the name of the error, or nothing."""
    reading, writing = os.pipe()
    child = os.fork()  # without exec, because the user may not be allowed to read the Python installation
    if child == 0:
        try:
            os.setgroups([])
            os.setgid(user)
            os.setuid(user)
            how(address, port)
        except OSError as error:
            os.write(writing, type(error).__name__.encode())
        finally:
            os._exit(0)
    os.close(writing)
    with os.fdopen(reading) as said:
        found = said.read()
    os.waitpid(child, 0)
    return found


def api_of(cloud: EmbeddedEc2) -> tuple[str, int]:
    return str(urlsplit(cloud.endpoint_url).hostname), urlsplit(cloud.endpoint_url).port or 80


def rules() -> str:
    return subprocess.run(["nft", "--handle", "list", "ruleset"], capture_output=True, text=True, check=True).stdout


def table_of(cloud: EmbeddedEc2) -> str:
    """Return the first line of a cloud's table. Its handle differs from that of a later cloud with the same index."""
    (line,) = (line for line in rules().splitlines() if line.startswith(f"table ip {cloud._addresses.link} "))
    return line


def test_only_allowed_users_reach_the_api_and_the_hosts(guarded: EmbeddedEc2, debian: LocalImage) -> None:
    api = guarded.client("ec2")
    (group,) = api.describe_security_groups(GroupNames=["default"])["SecurityGroups"]
    api.authorize_security_group_ingress(
        GroupId=group["GroupId"], IpProtocol="tcp", FromPort=22, ToPort=22, CidrIp="0.0.0.0/0"
    )
    started = api.run_instances(ImageId=debian.image_id, MinCount=1, MaxCount=1)
    address = guarded.public_address(started["Instances"][0]["PrivateIpAddress"])
    ssh = (address, 22)
    eventually("SSH's port", lambda: reaches(0, *ssh), "".__eq__)
    for place in (api_of(guarded), ssh):
        assert [reaches(user, *place) for user in (0, GUEST, STRANGER)] == ["", "", "ConnectionRefusedError"]


def test_udp_is_refused_too(guarded: EmbeddedEc2) -> None:
    address, _ = api_of(guarded)
    # Nothing listens there, so root gets an answer from the cloud; the stranger's packet is not even sent.
    assert [reaches(user, address, 9, ask) for user in (0, STRANGER)] == ["ConnectionRefusedError", "PermissionError"]


def test_each_cloud_has_its_own_users(guarded: EmbeddedEc2) -> None:
    with EmbeddedEc2.start(region="us-east-1", images=[], users=[STRANGER]) as other:
        assert [reaches(user, *api_of(other)) for user in (STRANGER, GUEST)] == ["", "ConnectionRefusedError"]
        assert [reaches(user, *api_of(guarded)) for user in (STRANGER, GUEST)] == ["ConnectionRefusedError", ""]
    assert reaches(STRANGER, *api_of(guarded)) == "ConnectionRefusedError"


def test_the_user_behind_sudo_is_let_in(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SUDO_UID", str(STRANGER))
    with EmbeddedEc2.start(region="us-east-1", images=[]) as other:
        assert [reaches(user, *api_of(other)) for user in (STRANGER, GUEST)] == ["", "ConnectionRefusedError"]


def test_a_cloud_ends_with_its_filter(guarded: EmbeddedEc2) -> None:
    other = EmbeddedEc2.start(region="us-east-1", images=[])
    table = table_of(other)
    holders = subprocess.run(
        ["pgrep", "--parent", str(other.warden_pid), "nft"], capture_output=True, text=True, check=True
    )
    (holder,) = holders.stdout.split()
    os.kill(int(holder), signal.SIGKILL)
    await_end_of(other.warden_pid)
    assert table not in rules().splitlines()
    with lock_indices():  # another suite's cloud may have taken the folder's name
        assert claimed(other.state_dir) or not other.state_dir.exists()
    assert reaches(STRANGER, *api_of(guarded)) == "ConnectionRefusedError"
    other.close()


@pytest.mark.parametrize("isolation", [Isolation.FULL, Isolation.REDUCED])
def test_no_rule_outlives_a_cloud(isolation: Isolation) -> None:
    other = EmbeddedEc2.start(region="us-east-1", images=[], isolation=isolation)
    table = table_of(other)
    os.kill(other.warden_pid, signal.SIGKILL)
    other.close()
    eventually("the end of the rules", rules, lambda said: table not in said.splitlines())
