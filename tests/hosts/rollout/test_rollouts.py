"""Rollouts on one cluster of three servers and two clients, which starts with Nomad 1.9.7. The order matters."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from support.cases.team_jobs import job, written
from support.labs.rollout_images import changed, image_with

from nomad_testkit import Cluster, Example, Settings
from nomad_testkit.baseline.acceptance import Acceptance
from nomad_testkit.checks import RunsVersion, ServiceHealthy
from nomad_testkit.ec2.machines.layers import LocalImage
from nomad_testkit.errors import CheckFailed, DeployError, UsageError
from nomad_testkit.faults import writing
from nomad_testkit.faults.recovery import has_faults
from nomad_testkit.faults.scaling import scale_in
from nomad_testkit.jobs.job import prepare
from nomad_testkit.operations import rehearsal, require_healthy, roll
from nomad_testkit.operations.health import WITHIN
from nomad_testkit.plugin.night_request import SessionRequest
from nomad_testkit.scenarios.jobs.options import JobOptions
from nomad_testkit.scenarios.rollout.change import Change
from nomad_testkit.suite import test_rollout as bundled
from nomad_testkit.suite.own_clusters import own_cluster
from nomad_testkit.targets import as_target
from nomad_testkit.targets.aws.scaling_groups import scaling_groups
from nomad_testkit.targets.embedded.target import EmbeddedTarget

OLD, NEW = "1.9.7", "1.11.3"
CRASH = "Nomad was built for another libc"
BROKEN_NOMAD = f'#!/bin/sh\n[ "$1" != agent ] || {{ echo "{CRASH}" >&2; exit 1; }}\n'


def added(target: EmbeddedTarget, image: LocalImage) -> str:
    target.ec2.add_image(image)
    return image.image_id


@pytest.fixture(scope="module")
def old(nomad_target: EmbeddedTarget) -> str:
    return added(nomad_target, image_with(OLD))


@pytest.fixture(scope="module")
def new(nomad_target: EmbeddedTarget) -> str:
    return added(nomad_target, image_with(NEW))


@pytest.fixture(scope="module")
def nomad_cluster(
    nomad_settings: Settings, nomad_example: Example, nomad_target: EmbeddedTarget, old: str
) -> Iterator[Cluster]:
    with own_cluster(nomad_settings, nomad_example.replace(ami_id=old), nomad_target, servers=3, clients=2) as cluster:
        yield cluster


@pytest.fixture
def other(nomad_cluster: Cluster, old: str, new: str) -> str:
    """An AMI that the clients do not have: which one they have depends on the tier."""
    return new if nomad_cluster.clients[0].instance.image_id == old else old


def state(cluster: Cluster) -> dict[str, Any]:
    """Return all that a rollout changes for a while."""
    keys = ("MinSize", "MaxSize", "DesiredCapacity", "SuspendedProcesses", "LaunchTemplate")
    groups = {
        group["AutoScalingGroupName"]: {key: group[key] for key in keys}
        | {one["InstanceId"]: one["ProtectedFromScaleIn"] for one in group["Instances"]}
        for group in scaling_groups(as_target(cluster.target).client("autoscaling"), cluster.run_id)
    }
    templates = as_target(cluster.target).client("ec2").describe_launch_templates()["LaunchTemplates"]
    return groups | {
        "hosts": list(cluster.hosts),
        "templates": sorted(one["LaunchTemplateName"] for one in templates),
        "journal": has_faults(cluster.run_id),
    }


def test_bad_input_changes_nothing(nomad_cluster: Cluster, new: str) -> None:
    before = state(nomad_cluster)
    arguments: dict[str, Any]
    for arguments, message in (
        ({"ami": "ami-00000000000000000"}, "found no AMI ami-00000000000000000 in us-east-1"),
        ({"ami": new, "groups": ["client"]}, "did you mean clients"),
        ({"ami": new, "batch": 0}, "batch: expected"),
    ):
        with pytest.raises(UsageError, match=message):
            roll(nomad_cluster, **arguments)
    assert state(nomad_cluster) == before


def test_an_ami_whose_nomad_does_not_start_is_rolled_back(
    nomad_cluster: Cluster, nomad_target: EmbeddedTarget, tmp_path: Path
) -> None:
    broken = added(nomad_target, changed(image_with(OLD), tmp_path / "broken", {"/opt/nomad/bin/nomad": BROKEN_NOMAD}))
    before = state(nomad_cluster)
    with writing(nomad_cluster) as workload:
        with pytest.raises(DeployError, match=f"(?s)stopped at servers: .*{CRASH}.*rolled back servers") as caught:
            roll(nomad_cluster, ami=broken)
        workload.verify(WITHIN)
    assert "its journal ends" in str(caught.value), "the failure was not detected, but timed out"
    assert state(nomad_cluster) == before
    require_healthy(nomad_cluster)


def test_the_job_that_stops_a_rollout_fails_in_its_row(nomad_cluster: Cluster, new: str, tmp_path: Path) -> None:
    only_old = f'type = "system"\nconstraint {{\n attribute = "${{attr.nomad.version}}"\n value = "{OLD}"\n}}'
    folder = written(
        tmp_path, {"edge": job("edge", top=only_old), "bystander": job("bystander", top='type = "system"')}
    )
    rows = r"- the job edge fails: it stopped the rollout: .*attr.nomad.version.*\n- not judged, since .*: bystander"
    with pytest.raises(DeployError, match=rows), rehearsal(nomad_cluster, jobs=[folder], settle=2):
        roll(nomad_cluster, ami=new, groups=["clients"], batch=2)


def test_nomad_is_upgraded_without_a_lost_request(
    nomad_cluster: Cluster, nomad_settings: Settings, old: str, new: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    nomad_cluster.require(RunsVersion("nomad", OLD))
    seen: list[tuple[str, int, int]] = []

    def watched(cluster: Cluster, instance_id: str) -> None:
        (host,) = (host for host in cluster.hosts if host.instance_id == instance_id)
        voters = [peer["Voter"] for peer in cluster.nomad.get("/v1/operator/raft/configuration")["Servers"]]
        seen.append((host.instance.group, sum(voters), len(cluster.clients)))
        if host in cluster.nomad_servers:
            members = [member for server in cluster.nomad_servers for member in server.nomad.members()]
            leaving = {member["Name"] for member in members if member["Status"] == "leaving"}
            assert len(leaving) <= 1, "clients would know three terminated servers"
        scale_in(cluster, instance_id)

    monkeypatch.setattr("nomad_testkit.operations.rollout.replacement.scale_in", watched)
    monkeypatch.setattr(bundled, "request_of", lambda _: SessionRequest())
    assert nomad_cluster.example is not None
    change = Change(Settings(ami=old), nomad_cluster.example, Settings(ami=new), nomad_cluster.example)
    bundled.test_the_new_ami_replaces_the_old_one_and_nothing_is_lost(
        nomad_cluster, nomad_settings, change, [], JobOptions(), (), Acceptance(), change.upgrade(nomad_cluster), Mock()
    )
    assert seen == [("servers", 4, 2)] * 3 + [("clients", 3, 3)] * 2, "each successor was there first"
    nomad_cluster.require(RunsVersion("nomad", NEW))
    for group in scaling_groups(as_target(nomad_cluster.target).client("autoscaling"), nomad_cluster.run_id):
        assert (group["MaxSize"], group["SuspendedProcesses"]) == (len(group["Instances"]), [])


def test_an_interrupt_leaves_the_groups_as_they_were(
    nomad_cluster: Cluster, other: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    def interrupt(*_: object, **__: object) -> None:
        raise KeyboardInterrupt

    before = state(nomad_cluster)
    monkeypatch.setattr("nomad_testkit.operations.joining.HostsJoined", interrupt)  # once the new host has booted
    with pytest.raises(KeyboardInterrupt):
        roll(nomad_cluster, ami=other, groups=["clients"])
    assert state(nomad_cluster) == before


def test_a_rollout_without_a_drain_is_red_and_says_why(nomad_cluster: Cluster, other: str) -> None:
    for client in nomad_cluster.clients:  # the example's clients would drain themselves
        client.run("sed -i /^ExecStop=/d /etc/systemd/system/nomad.service && systemctl daemon-reload", sudo=True)
    # It ends with the cluster: stopping it would wait until Nomad has missed the terminated clients.
    job = prepare(nomad_cluster.nomad, "bundled:web", count=2)
    nomad_cluster.nomad.register(job)
    nomad_cluster.require(ServiceHealthy(job["Name"], 2), within=WITHIN)
    with (
        pytest.raises(CheckFailed, match=r"clients-\d \(i-\w+\) was terminated without a drain while it ran web"),
        rehearsal(nomad_cluster, ami=other, groups=["clients"], service=job["Name"]),
    ):
        roll(nomad_cluster, ami=other, groups=["clients"], batch=2, drain=False)
