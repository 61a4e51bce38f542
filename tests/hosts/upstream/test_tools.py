"""awscli, Ansible and Packer work with the embedded EC2 as they do with AWS."""

import json
from collections.abc import Callable
from pathlib import Path

import requests

from nomad_testkit.modules.iam_policies import CONSUL_AUTO_JOIN, ec2_trust
from nomad_testkit.ssh import SshConnection
from nomad_testkit.targets import Target
from nomad_testkit.wait import Deadline, Ok, Pending, wait_until

Run = Callable[..., str]
HERE = Path(__file__).parent
USER_DATA = """#!/bin/bash
/opt/consul/bin/run-consul --server --cluster-tag-key consul-servers --cluster-tag-value by-awscli
"""


def test_awscli_launches_consul_servers_from_a_launch_configuration(
    run: Run, ami: str, key: Path, nomad_target: Target, tmp_path: Path
) -> None:
    def aws(command: str, *options: str) -> str:
        return run("aws", *command.split(), *options, "--output", "text")

    (tmp_path / "user-data.sh").write_text(USER_DATA)
    aws("ec2 import-key-pair --key-name awscli --public-key-material", f"fileb://{key}.pub")
    group = aws("ec2 create-security-group --group-name awscli --query GroupId --description", "Consul servers")
    for source in ("--cidr", nomad_target.inbound_cidrs[0]), ("--source-group", group):
        aws(f"ec2 authorize-security-group-ingress --group-id {group} --protocol all", *source)
    aws("iam create-role --role-name awscli --assume-role-policy-document", ec2_trust())
    aws("iam put-role-policy --role-name awscli --policy-name join --policy-document", CONSUL_AUTO_JOIN)
    aws("iam create-instance-profile --instance-profile-name awscli")
    aws("iam add-role-to-instance-profile --instance-profile-name awscli --role-name awscli")
    aws(
        "autoscaling create-launch-configuration --launch-configuration-name awscli --instance-type t2.micro"
        f" --image-id {ami} --key-name awscli --security-groups {group} --iam-instance-profile awscli"
        f" --associate-public-ip-address --user-data file://{tmp_path}/user-data.sh"
    )
    subnets = aws("ec2 describe-subnets --filters Name=default-for-az,Values=true --query Subnets[].SubnetId")
    aws(
        "autoscaling create-auto-scaling-group --auto-scaling-group-name awscli --launch-configuration-name awscli"
        f" --min-size 3 --max-size 3 --vpc-zone-identifier {','.join(subnets.split())}"
        " --tags Key=consul-servers,Value=by-awscli,PropagateAtLaunch=true"
    )
    servers = ["--filters", "Name=tag:consul-servers,Values=by-awscli"]

    def launched() -> Ok[list[str]] | Pending:
        found = aws("ec2 describe-instances --query Reservations[].Instances[].InstanceId", *servers).split()
        return Ok(found) if len(found) == 3 else Pending(str(found))

    instances = wait_until("three instances", launched, deadline=Deadline.after(60))
    aws("ec2 wait instance-status-ok --instance-ids", *instances)
    address = aws("ec2 describe-instances --query Reservations[0].Instances[0].PublicIpAddress", *servers)

    def formed() -> Ok[None] | Pending:
        try:
            peers = requests.get(f"http://{address}:8500/v1/status/peers", timeout=5).json()
        except requests.RequestException as error:
            return Pending(str(error))
        return Ok(None) if len(peers) == 3 else Pending(str(peers))

    wait_until("three Raft peers", formed, deadline=Deadline.after(120), where=address)
    # The image forwards Consul's names.
    with SshConnection(address, "admin", key) as ssh:
        found = ssh.run("getent ahostsv4 consul.service.consul").stdout
    assert len({line.split()[0] for line in found.splitlines()}) == 3
    aws("autoscaling delete-auto-scaling-group --force-delete --auto-scaling-group-name awscli")


def test_a_playbook_launches_finds_and_configures_an_instance(run: Run, key: Path, nomad_target: Target) -> None:
    variables = {"key_file": str(key), "machine": nomad_target.inbound_cidrs[0]}
    options = ["--private-key", key, "--extra-vars", json.dumps(variables)]
    options += ["--ssh-common-args=-o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null"]
    said = run("ansible-playbook", "--inventory", HERE / "hosts.aws_ec2.yml", *options, HERE / "instances.yml")
    assert "failed=0" in said
