"""A cluster follows what its source says of its hosts."""

from dataclasses import replace
from types import SimpleNamespace
from typing import Any

from support.fakes.recording_host import RecordingHost
from support.labs.fault_lab import cluster_of

from nomad_testkit import Cluster


def test_a_host_that_changes_stays_the_same_host() -> None:
    """On a connected host Nomad may begin to run; an instance of AWS gets another address when it starts again."""
    host, gone = RecordingHost(1, "consul-clients"), RecordingHost(2, "clients")
    changed = replace(host.instance, group="clients", public_ip="203.0.113.7")
    source = SimpleNamespace(instances=lambda run_id: [changed], address=lambda instance: instance.public_ip)
    cluster = cluster_of([host, gone], source)
    cluster.refresh()
    assert cluster.hosts == [host]
    assert (host.instance.group, host.address) == ("clients", "203.0.113.7")


def test_each_host_has_the_login_of_its_ami_also_in_another_process() -> None:
    first = RecordingHost(1, "servers")
    instances = [first.instance, replace(first.instance, instance_id="i-2", group="clients", image_id="ami-2")]
    target: Any = SimpleNamespace(
        instances=lambda run_id: instances,
        address=lambda instance: instance.public_ip,
        access=lambda instance: None,
        describe=dict,
        client=None,
        login_user={"ami-2": "ops"}.get,
    )
    cluster = cluster_of([first], target)
    cluster.refresh()
    attached = Cluster.from_description(cluster.describe(), target=target)
    assert [host.ssh.user for host in attached.hosts] == ["admin", "ops"]
