"""An aged cluster with ACLs and TLS: its new servers load a snapshot, and the loss of its content is noticed."""

import base64
import json
import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.labs.rollout_images import changed, image_with

from nomad_testkit import Cluster, Example, Host, Settings
from nomad_testkit.checks.retries import once_started
from nomad_testkit.errors import CheckFailed
from nomad_testkit.operations import aged, roll
from nomad_testkit.operations.aging.snapshots import OLD_INDEX
from nomad_testkit.operations.health import WITHIN, await_leader
from nomad_testkit.suite.own_clusters import own_cluster
from nomad_testkit.targets.embedded.target import EmbeddedTarget
from nomad_testkit.wait import Deadline, Ok, Pending, wait_until

HEADER = b"\x80"
"""A snapshot of Nomad without any object: its empty header, in MessagePack."""


@pytest.fixture(scope="module")
def nomad_cluster(nomad_settings: Settings, nomad_target: EmbeddedTarget) -> Iterator[Cluster]:
    example = Example.load("nomad-consul-encrypted-cluster")
    with own_cluster(nomad_settings, example, nomad_target, servers=3, clients=1) as cluster:
        yield cluster


def lasting(cluster: Cluster) -> list[int]:
    """Count the objects of each kind that `aged` writes."""
    paths = ("acl/policies", "acl/roles", "acl/tokens")
    more = ("namespaces", "node/pools", "jobs?namespace=*", "vars?namespace=*")
    return [
        *(len(cluster.nomad.get(f"/v1/{path}")) for path in (*paths, *more)),
        *(len(cluster.consul.get(f"/v1/{path}")) for path in paths),
    ]


def test_new_servers_load_a_snapshot_instead_of_the_log(
    nomad_cluster: Cluster, nomad_target: EmbeddedTarget, tmp_path: Path
) -> None:
    image = changed(image_with(nomad_cluster.nomad.version()), tmp_path / "new", {"/usr/local/bin/new": ""})
    nomad_target.ec2.add_image(image)
    before = lasting(nomad_cluster)
    with aged(nomad_cluster):
        assert all(now > then for now, then in zip(lasting(nomad_cluster), before, strict=True))
        for server in nomad_cluster.servers:
            for agent in nomad_cluster.agents:
                dropped = re.search(r"compacting logs: from=1 to=(\d+)", server.journal(agent, 2000))
                assert dropped, f"{agent} on {server} can still send its first entries"
                assert int(dropped[1]) > OLD_INDEX / 2
        roll(nomad_cluster, ami=image.image_id, groups=["servers"])
    for server in nomad_cluster.servers:
        for agent in nomad_cluster.agents:
            assert "Installed remote snapshot" in server.journal(agent, 2000)
    assert lasting(nomad_cluster) == before


def crc64(data: bytes) -> bytes:
    """Return the checksum that Raft keeps of a snapshot: CRC-64 with ECMA's polynomial."""
    crc = ones = 2**64 - 1
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ 0xC96C5795D7870F42 * (crc & 1)
    return (crc ^ ones).to_bytes(8, "big")


def lose_snapshot(server: Host) -> None:
    """Restart Nomad as 1.9.2 started: it reports that it has loaded its snapshot, and has nothing of it."""
    server.run("systemctl stop nomad", sudo=True)
    newest = f"ls -dt {server.agent('nomad').data_dir}/server/raft/snapshots/* | head -1"
    folder = server.run(newest, sudo=True).stdout.strip()
    meta = json.loads(server.read(f"{folder}/meta.json", sudo=True))
    meta |= {"Size": len(HEADER), "CRC": base64.b64encode(crc64(HEADER)).decode()}
    server.put(HEADER, f"{folder}/state.bin", mode=0o644, sudo=True)
    server.put(json.dumps(meta).encode(), f"{folder}/meta.json", mode=0o644, sudo=True)
    server.run("systemctl start nomad", sudo=True)

    def follows() -> Ok[None] | Pending:
        return Ok(None) if once_started(server.nomad.leader) else Pending("it knows no leader")

    wait_until(f"{server} to follow", follows, deadline=Deadline.after(WITHIN))


def test_a_follower_that_loses_its_snapshot_is_named(nomad_cluster: Cluster) -> None:
    with aged(nomad_cluster, within=10) as old:
        leader = await_leader(nomad_cluster, "nomad")
        follower, other = (server for server in nomad_cluster.nomad_servers if server != leader)
        lose_snapshot(follower)
        with pytest.raises(CheckFailed) as caught:
            old.verify()
    for what in ("namespace", "job with its versions", "stopped job", "variable under the former key", "ACL token"):
        assert re.search(f"the {what} (is lost|cannot be read)[^;]*{follower.instance_id}", str(caught.value))
    assert not re.search(f"asked on [^;]*({leader.instance_id}|{other.instance_id})", str(caught.value))
