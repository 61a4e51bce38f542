"""An instance as the API describes it and as its own processes see it: metadata, names, certificates, SSH."""

import json
import os
import shlex
import socket
from pathlib import Path
from typing import Any

import paramiko
import pytest
from botocore.exceptions import ClientError
from support.eventually import eventually
from support.labs.ec2_box import Box, Launch, metadata

from nomad_testkit.ec2.handle import EmbeddedEc2
from nomad_testkit.errors import HostError
from nomad_testkit.ssh import SshConnection
from nomad_testkit.wait import Deadline, Ok, Pending, wait_until


def test_it_runs_systemd_and_cloud_init(box: Box) -> None:
    assert box.run("ps -o comm= -p 1").strip() == "systemd"
    assert box.run("cat /run/user-data-ran").strip() == "user data ran"
    assert box.run("cloud-init status").strip() == "status: done"
    assert box.run("systemctl --failed --no-legend") == ""


def test_scripts_may_change_all_local_programs(box: Box) -> None:
    box.run("sudo touch /usr/local/bin/own")
    for command in ("chmod +x", "chmod -R 755", "chown root:root", "chown -R root:root"):
        box.run(f"sudo {command} /usr/local/bin/* /usr/local/sbin/*")
    box.run("sudo rm /usr/local/bin/own")


def test_a_stand_in_comes_and_goes_with_its_package(box: Box) -> None:
    look = "sudo dpkg --configure -a && find /usr/local/bin -name dracut"
    assert box.run(f"sudo mkdir /usr/lib/dracut && {look}") == "/usr/local/bin/dracut\n"
    assert box.run(f"sudo rmdir /usr/lib/dracut && {look}") == ""


def test_a_command_that_exits_before_the_end_of_its_input_keeps_the_connection(
    box: Box, monkeypatch: pytest.MonkeyPatch
) -> None:
    def overtaken(channel: Any) -> None:  # what a thread switch does on a busy machine
        with channel.lock:
            message = channel._send_eof()
        eventually("sshd to close the channel", lambda: channel.closed, bool)
        channel.transport.global_request("keepalive@openssh.com")  # returns after the reply to that close
        if message is not None:
            channel.transport._send_user_message(message)

    monkeypatch.setattr(paramiko.Channel, "shutdown_write", overtaken)
    assert len({box.ssh.run("sleep 0.1; echo $SSH_CONNECTION").stdout for _ in range(3)}) == 1


def test_cloud_init_knows_the_whole_metadata_over_few_connections(box: Box) -> None:
    known = json.loads(box.run("sudo cloud-init query ds.meta_data"))
    assert known["instance-id"] == box.describe()["InstanceId"]
    assert known["placement"]["availability-zone"] == box.describe()["Placement"]["AvailabilityZone"]
    (interface,) = known["network"]["interfaces"]["macs"].values()
    assert interface["local-ipv4s"] == box.describe()["PrivateIpAddress"]
    # One by one, cloud-init would log each of more than 60 requests.
    assert int(box.run("sudo grep -c 'Read from http://169' /var/log/cloud-init.log")) < 15


def test_its_addresses(box: Box, cloud: EmbeddedEc2) -> None:
    facts = box.describe()
    assert facts["PrivateIpAddress"].startswith("172.31.")
    assert facts["PublicIpAddress"] == cloud.public_address(facts["PrivateIpAddress"])
    assert box.run("hostname -I").split() == [facts["PrivateIpAddress"]]
    assert box.run("hostname").strip() == "ip-" + facts["PrivateIpAddress"].replace(".", "-")
    subnet = cloud.client("ec2").describe_subnets(SubnetIds=[facts["SubnetId"]])["Subnets"][0]
    assert subnet["AvailabilityZone"] == facts["Placement"]["AvailabilityZone"]


@pytest.mark.parametrize(
    ("path", "field"),
    [
        ("meta-data/instance-id", "InstanceId"),
        ("meta-data/ami-id", "ImageId"),
        ("meta-data/instance-type", "InstanceType"),
        ("meta-data/local-ipv4", "PrivateIpAddress"),
        ("meta-data/public-ipv4", "PublicIpAddress"),
        ("meta-data/local-hostname", "PrivateDnsName"),
        ("meta-data/hostname", "PrivateDnsName"),
    ],
)
def test_metadata_agrees_with_the_api(path: str, field: str, box: Box) -> None:
    assert metadata(box, path) == box.describe()[field]


def test_names_of_aws_resolve_to_the_cloud_with_a_valid_certificate(box: Box) -> None:
    for service in ("ec2", "autoscaling", "sts", "s3"):
        status = box.run(
            f"curl -s -o /dev/null -w '%{{http_code}} %{{ssl_verify_result}}' https://{service}.us-east-1.amazonaws.com/"
        )
        assert status.split()[1] == "0"
        assert status.split()[0] != "000"


def test_a_whole_sysfs_is_visible(box: Box) -> None:
    """Only then does the kernel let Nomad's exec driver mount one for a task."""
    assert box.run("findmnt --types sysfs --noheadings --output FSROOT").split().count("/") == 1
    box.run("unshare --mount mount -t sysfs -o ro,nosuid,nodev,noexec sysfs /mnt")


def test_names_of_hosts_resolve_and_others_do_not(box: Box) -> None:
    own = box.describe()["PrivateDnsName"]
    assert box.run(f"getent hosts {own}").split()[0] == box.private_ip
    assert box.run("getent hosts example.com || echo none").strip() == "none"
    assert box.run("getent ahostsv4 ip-172-31-47-200.ec2.internal || echo none").strip() == "none"


LISTENER = """
import socket
listener = socket.create_server(("0.0.0.0", 12345))
while True:
    connection, _ = listener.accept()
    connection.sendall(b"here")
    connection.close()
"""


def test_every_port_is_reachable_from_this_machine(box: Box) -> None:
    box.run(f"systemd-run --quiet --unit=listener python3 -c {shlex.quote(LISTENER)}")
    box.run("until ss -Hltn | grep -q :12345; do :; done")
    with socket.create_connection((box.address, 12345), timeout=20) as connection:
        assert connection.recv(10) == b"here"


def test_root_cannot_log_in_and_wrong_keys_are_refused(box: Box, tmp_path: Path) -> None:
    key = tmp_path / "id"
    os.system(f"ssh-keygen -q -t ed25519 -N '' -f {shlex.quote(str(key))}")
    with SshConnection(box.address, "admin", key) as stranger, pytest.raises(HostError):
        stranger.ensure(Deadline.after(2))


def test_a_command_runs_without_ssh(box: Box, cloud: EmbeddedEc2) -> None:
    ssm = cloud.client("ssm")
    lines = {"commands": ["id -un; hostname", "echo trouble >&2", "exit 3"], "workingDirectory": ["/etc"]}
    sent = ssm.send_command(InstanceIds=[box.instance_id], DocumentName="AWS-RunShellScript", Parameters=lines)

    def probe() -> Ok[dict[str, Any]] | Pending:
        found = ssm.get_command_invocation(CommandId=sent["Command"]["CommandId"], InstanceId=box.instance_id)
        return Pending("it runs") if found["Status"] == "InProgress" else Ok(found)

    found = wait_until("the command", probe, deadline=Deadline.after(60))
    assert found["StandardOutputContent"] == f"root\n{box.run('hostname')}"
    assert (found["ResponseCode"], found["StandardErrorContent"]) == (3, "trouble\n")


def test_instance_connect_lets_a_key_in(box: Box, cloud: EmbeddedEc2, tmp_path: Path) -> None:
    key = tmp_path / "id"
    os.system(f"ssh-keygen -q -t ed25519 -N '' -f {shlex.quote(str(key))}")
    public = key.with_suffix(".pub").read_text()
    connect = cloud.client("ec2-instance-connect")
    with pytest.raises(ClientError, match="has no user 'nobody-here'"):
        connect.send_ssh_public_key(InstanceId=box.instance_id, InstanceOSUser="nobody-here", SSHPublicKey=public)
    connect.send_ssh_public_key(InstanceId=box.instance_id, InstanceOSUser="admin", SSHPublicKey=public)
    with SshConnection(box.address, "admin", key) as guest:
        guest.ensure(Deadline.after(30))
    assert "instance-connect-" in box.run("systemctl cat 'run-*.service'")  # which removes the key


def test_the_console_shows_the_boot(box: Box) -> None:
    output = box.api.get_console_output(InstanceId=box.instance_id, Latest=True)["Output"]
    assert "systemd" in output
    assert "cloud-init" in output.lower()


def test_a_second_interface(launch: Launch) -> None:
    with launch() as host, launch() as other:
        api, subnet = host.api, host.describe()["SubnetId"]
        created = api.create_network_interface(SubnetId=subnet)["NetworkInterface"]
        interface, address = created["NetworkInterfaceId"], created["PrivateIpAddress"]
        attached = api.attach_network_interface(
            NetworkInterfaceId=interface, InstanceId=host.instance_id, DeviceIndex=1
        )
        host.run("timeout 60 sh -c 'until ip -4 address show eth1 | grep -q inet; do sleep 0.1; done'")
        mac = host.run("cat /sys/class/net/eth1/address").strip()
        assert metadata(host, f"meta-data/network/interfaces/macs/{mac}/local-ipv4s") == address
        assert metadata(host, f"meta-data/network/interfaces/macs/{mac}/device-number") == "1"
        assert other.run(f"ping -c 1 -W 20 {address} > /dev/null && echo reached").strip() == "reached"
        api.detach_network_interface(AttachmentId=attached["AttachmentId"])
        host.run("timeout 60 sh -c 'while test -e /sys/class/net/eth1; do sleep 0.1; done'")
        api.delete_network_interface(NetworkInterfaceId=interface)
