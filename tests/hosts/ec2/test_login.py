"""The login to hosts without the run's key or an open port, on the embedded target and with the same cloud as AWS."""

import os
import shutil
import socket
import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from support.eventually import eventually
from support.labs.ec2_box import Launch

from nomad_testkit.cli.ssh import ssh_arguments
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.host_watch import sshd_answers
from nomad_testkit.cluster.secrets import RunSecrets
from nomad_testkit.ec2.handle import EmbeddedEc2
from nomad_testkit.errors import HostError
from nomad_testkit.examples.example import Example
from nomad_testkit.examples.login_key import public_line
from nomad_testkit.provision.apply import Context
from nomad_testkit.provision.terraform.hosts.login import with_login
from nomad_testkit.provision.terraform.state import Applied, Resource, State
from nomad_testkit.runs.run import Run
from nomad_testkit.runs.tags import GROUP_TAG, RUN_TAG
from nomad_testkit.settings import Settings
from nomad_testkit.ssh.keys import write_key_pair
from nomad_testkit.targets import open_target
from nomad_testkit.targets.embedded.target import EmbeddedTarget
from nomad_testkit.wait import Deadline, Ok

RUN = "nt-20300101-10c1a0"
SECONDS = 120
AS_UBUNTU = "#cloud-config\nbootcmd: [userdel admin]\nsystem_info: {default_user: {name: ubuntu}}\n"


@dataclass
class Hosts:
    """A bastion whose key is in the state, and behind it a host without a key pair, whose user is ubuntu."""

    cloud: EmbeddedEc2
    state: State
    bastion_key: Path


@pytest.fixture(scope="module")
def closed(cloud: EmbeddedEc2, launch: Launch) -> Iterator[Hosts]:
    api = cloud.client("ec2")
    group = api.create_security_group(GroupName="closed", Description="admits only the default group")["GroupId"]
    default = api.describe_security_groups(GroupNames=["default"])["SecurityGroups"][0]["GroupId"]
    rule = {"IpProtocol": "-1", "UserIdGroupPairs": [{"GroupId": default}]}
    api.authorize_security_group_ingress(GroupId=group, IpPermissions=[rule])

    def tagged(name: str) -> list[dict[str, Any]]:
        tags = [{"Key": RUN_TAG, "Value": RUN}, {"Key": GROUP_TAG, "Value": name}]
        return [{"ResourceType": "instance", "Tags": tags}]

    launch.key_path.chmod(0o600)  # or OpenSSH ignores it
    pair = {"key_name": "tests", "public_key": public_line(launch.key_path)}
    other = api.create_key_pair(KeyName="unrelated", KeyType="ed25519")["KeyMaterial"]
    resources = (
        Resource("", "aws_key_pair", "login", None, pair),
        Resource("", "local_file", "unrelated", None, {"content": other}),
        Resource("", "local_file", "login", None, {"content": launch.key_path.read_text()}),
    )
    with (
        launch(TagSpecifications=tagged("bastion")) as bastion,
        launch(TagSpecifications=tagged("servers"), KeyName="", SecurityGroupIds=[group], UserData=AS_UBUNTU) as server,
    ):
        bastion.await_status_ok()
        server.await_status_ok()
        yield Hosts(cloud, State(resources), launch.key_path)


Open = Callable[..., dict[str, Host]]


@pytest.fixture
def hosts_by(closed: Hosts, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Open]:
    """Return the hosts by group, as another process than the deploying one has them."""
    cloud = closed.cloud
    for name, value in {**cloud.credentials.environment(), "AWS_CONFIG_FILE": str(tmp_path / "none")}.items():
        monkeypatch.setenv(name, value)
    with ExitStack() as stack:

        def opened(kind: str, **options: Any) -> dict[str, Host]:
            if kind == "aws":
                options |= {"target": kind, "region": cloud.region, "aws_account": "123456789012"}
                options |= {"aws_endpoint_url": cloud.endpoint_url, "aws_source_cidr": f"{cloud.machine_address}/32"}
            settings = Settings.load(options={f"nomad_{name}": value for name, value in options.items()})
            target: Any = EmbeddedTarget(cloud, own_image="")
            if kind == "aws":
                target = stack.enter_context(open_target(settings, progress=print))
            run = Run(RUN, tmp_path)
            context = Context(run, write_key_pair(run.key_path), target, {}, settings, print)
            applied = Applied(
                Example.load("nomad-consul-colocated-cluster"), {}, {}, others=("bastion",), state=closed.state
            )
            with_login(applied, context)
            how: Any = {"ssh_user": "admin", "key_path": run.key_path, "secrets": RunSecrets.load(run.secrets_path)}
            found = [Host(one, address=target.address(one), **how) for one in target.instances(RUN)]
            return {host.instance.group: stack.enter_context(closing(host)) for host in found}

        yield opened


def by_openssh(host: Host) -> str:
    done = subprocess.run(
        [*ssh_arguments(host), "whoami"], capture_output=True, text=True, timeout=SECONDS, check=False
    )
    return done.stdout.strip() or done.stderr


def source_of(host: Host) -> str:
    """Return the address from which a host sees the login come."""
    return host.run("echo $SSH_CLIENT", timeout=SECONDS).stdout.split()[0]


def test_the_embedded_target_needs_neither_a_key_nor_an_open_port_nor_the_user(hosts_by: Open) -> None:
    server = hosts_by("embedded")["servers"]
    assert server.run("whoami", timeout=SECONDS).stdout == "ubuntu\n"
    assert by_openssh(server) == "ubuntu"
    eventually("sshd to answer", lambda: sshd_answers(server), lambda answer: isinstance(answer, Ok))
    with pytest.raises(TimeoutError):  # the security group is still in force
        socket.create_connection((server.address, 22), timeout=1)


def test_the_key_comes_from_the_state(hosts_by: Open, closed: Hosts) -> None:
    bastion = hosts_by("embedded")["bastion"]
    assert bastion.run("whoami", timeout=SECONDS).stdout == "admin\n"
    assert bastion.ssh.key_path != closed.bastion_key
    assert bastion.ssh.key_path.read_text() == closed.bastion_key.read_text()
    assert bastion.ssh.key_path.stat().st_mode & 0o077 == 0


def test_a_user_that_the_settings_name_is_the_only_one(hosts_by: Open) -> None:
    server = hosts_by("embedded", var=["ssh_user=nobody-here"])["servers"]

    def refusal() -> str:
        with suppress(HostError):
            server.connect(Deadline.after(1))
        return server.ssh.refused

    said = eventually("a refusal", refusal, bool)
    assert said.startswith("it refuses the login as nobody-here; the run has no key of its key pair; EC2 Instance")


def test_on_aws_the_login_goes_through_the_bastion_with_instance_connect(hosts_by: Open) -> None:
    hosts = hosts_by("aws")
    assert source_of(hosts["servers"]) == hosts["bastion"].private_ip
    assert by_openssh(hosts["servers"]) == "ubuntu"


def test_the_jump_host_of_the_settings_is_reached_by_the_users_own_ssh(
    hosts_by: Open, closed: Hosts, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    hosts = hosts_by("aws", aws_jump_host="admin@gate")
    # OpenSSH finds the user's configuration by the password database, so a wrapper has to name another.
    config, wrapper = tmp_path / "config", tmp_path / "bin" / "ssh"
    own = f"HostName {hosts['bastion'].address}\nIdentityFile {closed.bastion_key}\n"
    config.write_text(f"Host gate\n{own}StrictHostKeyChecking no\nUserKnownHostsFile /dev/null\n")
    wrapper.parent.mkdir()
    wrapper.write_text(f'#!/bin/sh\nexec {shutil.which("ssh")} -F {config} "$@"\n')
    wrapper.chmod(0o755)
    monkeypatch.setenv("PATH", f"{wrapper.parent}:{os.environ['PATH']}")
    assert source_of(hosts["servers"]) == hosts["bastion"].private_ip
    assert by_openssh(hosts["servers"]) == "ubuntu"
    assert "admin@gate" in " ".join(ssh_arguments(hosts["servers"]))
