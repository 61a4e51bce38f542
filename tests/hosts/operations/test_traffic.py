"""Traffic on real hosts, whose security groups close the ports of jobs to this machine."""

from collections.abc import Iterator
from contextlib import ExitStack

import pytest
from support.eventually import eventually

from nomad_testkit import Cluster, Example, Settings
from nomad_testkit.checks import ServiceHealthy
from nomad_testkit.errors import CheckFailed
from nomad_testkit.faults import Faults
from nomad_testkit.operations import drained, sample_service, traffic
from nomad_testkit.suite.own_clusters import own_cluster
from nomad_testkit.targets import Target, as_target

pytestmark = [
    pytest.mark.operations,
    pytest.mark.nomad_topology("colocated"),
    pytest.mark.usefixtures("nomad_topology"),
    pytest.mark.xdist_group("traffic"),
]
WITHIN = 300.0


@pytest.fixture(scope="module")
def cluster(nomad_settings: Settings, nomad_example: Example, nomad_target: Target) -> Iterator[Cluster]:
    with own_cluster(nomad_settings, nomad_example, nomad_target, servers=1, clients=2) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def services(cluster: Cluster) -> Iterator[list[str]]:
    """A service in Consul and one in Nomad, each on both clients."""
    with ExitStack() as stack:
        yield [stack.enter_context(sample_service(cluster, provider=provider)) for provider in ("consul", "nomad")]


def test_requests_come_from_each_instances_host_if_no_other_is_admitted(cluster: Cluster, services: list[str]) -> None:
    ec2, group = as_target(cluster.target).client("ec2"), cluster.outputs["security_group_id_clients"]
    rules = ec2.describe_security_groups(GroupIds=[group])["SecurityGroups"][0]["IpPermissions"]
    job_ports = {"GroupId": group, "IpPermissions": [rule for rule in rules if rule.get("FromPort") == 20000]}
    ec2.revoke_security_group_ingress(**job_ports)
    try:
        with traffic(cluster, services[0], within=WITHIN) as requests:
            requests.await_requests()
    finally:
        ec2.authorize_security_group_ingress(**job_ports)
    requests.require_no_loss()
    assert "sent from each instance's own host" in str(requests)


def test_losses_name_their_instance_and_fault(cluster: Cluster, services: list[str]) -> None:
    client = cluster.clients[0]
    instances = [row["Service"] for row in cluster.consul.health(services[0])]
    port = next(instance["Port"] for instance in instances if instance["Address"] == client.private_ip)
    with (
        traffic(cluster, services[0], timeout=5, within=WITHIN) as requests,
        Faults(cluster).block_port(port, client) as fault,
    ):
        wanted = (f"{client.private_ip}:{port} on {client.name}", fault.what)
        eventually(
            "a lost request",
            lambda: [(loss.instance, loss.step) for loss in requests.losses],
            lambda seen: wanted in seen,
        )


def test_a_drain_loses_nothing_and_a_termination_without_one_is_red(cluster: Cluster, services: list[str]) -> None:
    first, second = cluster.clients

    def await_instances() -> None:
        cluster.require(*(ServiceHealthy(name, 2) for name in services), within=WITHIN)

    with ExitStack() as stack:
        flows = [stack.enter_context(traffic(cluster, name, within=WITHIN)) for name in services]
        with drained(cluster, first, deadline=WITHIN):
            await_instances()
    for requests in flows:
        requests.require_no_loss()

    with ExitStack() as stack:
        flows = [stack.enter_context(traffic(cluster, name, within=WITHIN)) for name in services]
        # The traffic has to notice by itself: `cluster` is not refreshed.
        as_target(cluster.target).client("ec2").terminate_instances(InstanceIds=[second.instance_id])
    for requests in flows:
        with pytest.raises(CheckFailed, match=rf"{second.name} \({second.instance_id}\) was not drained: probe-http"):
            requests.require_no_loss()
    for host in (*cluster.servers, first):
        eventually("the senders' exit", lambda: host.run("pgrep -f 'nomad-testkit-[t]raffic'", check=False).status)  # noqa: B023
