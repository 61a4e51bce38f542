"""The shared cluster survives a fault and a rollout; tests/hosts/faults and tests/hosts/rollout have more of both."""

from pathlib import Path

from support.eventually import SECONDS
from support.labs.rollout_images import changed, image_with

from nomad_testkit import Cluster, Settings
from nomad_testkit.checks import LeaderReelected, leader_of
from nomad_testkit.faults import Faults
from nomad_testkit.operations import rehearsal, roll
from nomad_testkit.targets.embedded.target import EmbeddedTarget


def test_clients_are_drained_and_replaced_without_a_lost_request(
    cluster: Cluster, nomad_target: EmbeddedTarget, nomad_settings: Settings, tmp_path: Path
) -> None:
    new = changed(image_with(nomad_settings.nomad_version), tmp_path / "new", {"/usr/local/bin/new": "#!/bin/sh\n"})
    nomad_target.ec2.add_image(new)
    old = set(cluster.clients)
    for client in old:  # the example's clients would drain themselves
        client.run("sed -i /^ExecStop=/d /etc/systemd/system/nomad.service && systemctl daemon-reload", sudo=True)
    with rehearsal(cluster, ami=new.image_id, groups=["clients"]):
        assert set(roll(cluster, ami=new.image_id, groups=["clients"], batch=2)) == old
    assert [host.run("new", check=False).status for host in cluster.clients] == [0, 0]


def test_a_frozen_leader_is_replaced(cluster: Cluster, nomad_faults: Faults) -> None:
    old = leader_of(cluster, "nomad")
    with nomad_faults.freeze("nomad", old):
        cluster.require(LeaderReelected("nomad", old), within=SECONDS)
