"""Records of real clusters: two deployments of one AMI have no difference, and what a host loses is named.

BASELINE_DEPLOYMENTS sets the number of deployments of each example that are compared with its first (default 3),
and NOMAD_TESTKIT_SERVERS their servers.
"""

import os
from dataclasses import replace
from pathlib import Path

import pytest

from nomad_testkit import Cluster, Example, Settings, deployed
from nomad_testkit.baseline.comparison import compare
from nomad_testkit.baseline.difference import lines
from nomad_testkit.baseline.observer import probed
from nomad_testkit.baseline.record import Record
from nomad_testkit.baseline.record_files import write_record
from nomad_testkit.checks import NodesReady
from nomad_testkit.plugin.topologies import TOPOLOGIES
from nomad_testkit.targets import open_target

SETTINGS = replace(Settings.load(environ=os.environ), clients=1, timeout=900.0)
GOOD = r"""
printf 'telemetry {\n publish_allocation_metrics = true\n}\n' > /opt/nomad/config/telemetry.hcl
printf 'client {\n node_class = "web"\n meta {\n  db = "a-planted-password"\n }\n}\n' > /opt/nomad/config/meta.hcl
systemctl restart nomad
"""
BAD = r"""
rm /opt/nomad/config/telemetry.hcl /opt/nomad/config/meta.hcl
mkdir -p /opt/nomad/data/plugins /etc/systemd/system/nomad.service.d
install -m 755 /bin/true /opt/nomad/data/plugins/nomad-driver-podman
printf '[Service]\nLimitNOFILE=2048\n' > /etc/systemd/system/nomad.service.d/files.conf
printf '[Service]\nExecStart=/bin/ls --no-such\nRestart=always\nRestartSec=3\n' > /etc/systemd/system/sweep.service
systemctl daemon-reload; systemctl start sweep; systemctl restart nomad
"""


def record_of(cluster: Cluster, earlier: Record | None = None) -> Record:
    with probed(cluster) as observer:
        if earlier:
            observer.compared_with(earlier)
        return observer.record()


@pytest.mark.parametrize("name", [*TOPOLOGIES.values(), "nomad-consul-docker-cluster", "consul-cluster"])
def test_deployments_of_one_ami_have_no_difference(name: str, tmp_path: Path) -> None:
    example = Example.load(name).with_settings(SETTINGS)
    first, noise = None, []
    with open_target(SETTINGS, progress=print) as target:
        for number in range(1 + int(os.environ.get("BASELINE_DEPLOYMENTS", "3"))):
            with deployed(SETTINGS, example, target=target, progress=print) as cluster:
                record = record_of(cluster, first)
            write_record(record, tmp_path / f"{number}.json")
            first = first or record
            found = compare(first, record)
            for line in (*lines(found.differences), *found.not_compared):
                noise.append(f"deployment {number}: {line}")
                print(noise[-1])
    assert noise == []


def test_what_a_client_loses_is_named() -> None:
    settings = replace(SETTINGS, servers=1)
    example = Example.load(TOPOLOGIES["colocated"]).with_settings(settings)
    with (
        open_target(settings, progress=print) as target,
        deployed(settings, example, target=target, progress=print) as cluster,
    ):
        records: list[Record] = []
        for script in (GOOD, BAD):
            cluster.clients[0].run(script, sudo=True, timeout=300)
            cluster.require(NodesReady(), within=300)
            cluster.nomad.put(f"/v1/node/{cluster.nomad.nodes()[0]['ID']}/eligibility", {"Eligibility": "eligible"})
            records.append(record_of(cluster, *records))
    assert "a-planted-password" not in str(records[0].describe())
    lost = "\n".join(map(str, compare(*records).losses))
    for expected in (
        "node_class is no longer set (was web)",
        "meta.db is no longer set",
        "publish_allocation_metrics is no longer set",
        "2048",
        "sweep.service now fails",
        "loading skipped",
    ):
        assert expected in lost
