"""Clusters without Nomad: upstream's root example, also with encryption and a group role of the user's own."""

import re
import shutil
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest

from nomad_testkit import Example
from nomad_testkit.checks import ConsulAgents, Leader, RaftPeers
from nomad_testkit.checks.diagnosis import all_checks
from nomad_testkit.cli.check import wait_for_checks
from nomad_testkit.deployment.lifecycle import deployed
from nomad_testkit.onboarding.new_files import new_files
from nomad_testkit.onboarding.scaffolding import scaffold
from nomad_testkit.settings import Settings
from nomad_testkit.targets import Target

ROLE = "arn:aws:iam::123456789012:role/aws-service-role/autoscaling.amazonaws.com/AWSServiceRoleForAutoScaling_consul"
SECURITY = "[security]\ntls = true\ngossip_encryption = true\n\n"
WAIT = """
secrets=/etc/nomad-testkit
until [[ -d $secrets ]]; do sleep 0.2; done
install -d /opt/consul/tls/ca
install -m 0644 $secrets/ca.pem /opt/consul/tls/ca/ca.pem
"""
OPTIONS = """ \\
    --enable-gossip-encryption --gossip-encryption-key-file $secrets/consul-gossip.key \\
    --enable-rpc-encryption --ca-path /opt/consul/tls/ca --enable-https \\
    --cert-file-path /opt/consul/tls/agent.pem --key-file-path /opt/consul/tls/agent-key.pem"""


def encrypted(folder: Path) -> Example:
    """Copy the example, and encrypt the traffic of both groups."""
    shutil.copytree(Example.load("consul-cluster").folder, folder)
    file = folder / "example.toml"
    text = file.read_text().replace("[roles]", f"{SECURITY}[roles]")
    file.write_text(
        re.sub(
            r"(\[groups\.\w+\.inputs\]\n)", rf'\1service_linked_role_arn = "{ROLE}"\nenable_https_port = true\n', text
        )
    )
    certificate = "install -m 0644 $secrets/consul.pem /opt/consul/tls/agent.pem\n"
    key = "install -m 0600 -o consul $secrets/consul-key.pem /opt/consul/tls/agent-key.pem\n"
    for script in folder.glob("*.sh"):
        body = script.read_text().replace("  # CHECKPOINT", f"{WAIT}{certificate}{key}  # CHECKPOINT")
        script.write_text(body.replace("CHECKPOINT_DISABLE=1\n}", f"CHECKPOINT_DISABLE=1{OPTIONS}\n}}"))
    return Example.load(folder)


def test_the_tests_that_init_writes_need_no_nomad(tmp_path: Path) -> None:
    with new_files(tmp_path / "mine") as new:
        scaffold(new, "consul-cluster", "none")
    done = subprocess.run([sys.executable, "-m", "pytest", "mine"], cwd=tmp_path, capture_output=True, text=True)
    assert (done.returncode, "3 passed" in done.stdout) == (0, True), done.stdout


@pytest.mark.parametrize("secure", [False, True], ids=["plain", "encrypted"])
def test_a_cluster_without_nomad(secure: bool, nomad_settings: Settings, nomad_target: Target, tmp_path: Path) -> None:
    example = encrypted(tmp_path / "example") if secure else Example.load("consul-cluster")
    sized = example.with_settings(replace(nomad_settings, servers=3, clients=1))
    settings = replace(nomad_settings, artifacts=tmp_path / "artifacts")
    with deployed(settings, sized, target=nomad_target, progress=print) as cluster:
        assert (len(cluster.servers), len(cluster.clients)) == (3, 1)
        cluster.require(Leader(), RaftPeers(3), ConsulAgents())
        judged = wait_for_checks(cluster, all_checks(cluster), 60)
        assert [(one.name, one.seen) for one in judged if one.word != "ok"] == []
        if secure:
            groups = nomad_target.client("autoscaling").describe_auto_scaling_groups()["AutoScalingGroups"]
            own = [group for group in groups if cluster.run_id in group["AutoScalingGroupName"]]
            assert [group["ServiceLinkedRoleARN"] for group in own] == [ROLE, ROLE]
            for host in (cluster.servers[0], cluster.clients[0]):
                assert host.run("consul members -http-addr 127.0.0.1:8500", check=False).status != 0
                assert host.consul.agent()["Stats"]["serf_lan"]["encrypted"] == "true"
