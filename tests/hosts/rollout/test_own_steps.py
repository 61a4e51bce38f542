"""The steps of a rollout never cause its failure. One cluster of a server and two clients, whose clients are rolled."""

import secrets
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest
from support.labs.rollout_images import changed, image_with

from nomad_testkit import Cluster, Example, Settings
from nomad_testkit.checks import AllocationsRunning
from nomad_testkit.errors import DeployError
from nomad_testkit.faults.balancers import await_healthy_targets, balancers_of, target_states
from nomad_testkit.faults.recovery import recover
from nomad_testkit.faults.scaling import scaling_group
from nomad_testkit.operations import roll, scale, traffic
from nomad_testkit.operations.health import WITHIN
from nomad_testkit.operations.vault import Vault
from nomad_testkit.suite.own_clusters import own_cluster
from nomad_testkit.targets.embedded.target import EmbeddedTarget

INGRESS = Path(__file__).parents[2] / "journeys/soak/jobs/ingress.nomad.hcl"
AGENT = """
job "agent" {
  type = "system"
  group "g" {
    task "t" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "test ! -e /etc/broken || { sleep 3; exit 7; }; exec sleep 9999"]
      }
      resources {
        cpu    = 20
        memory = 16
      }
      %s
    }
  }
}
"""
SECRET = """
vault {}
template {
  data        = "{{ with secret \\"secret/data/default/agent\\" }}{{ .Data.data.word }}{{ end }}"
  destination = "secrets/word"
}
"""
NewAmi = Callable[..., str]


@pytest.fixture(scope="module")
def nomad_cluster(nomad_settings: Settings, nomad_example: Example, nomad_target: EmbeddedTarget) -> Iterator[Cluster]:
    with own_cluster(nomad_settings, nomad_example, nomad_target, servers=1, clients=2) as cluster:
        yield cluster


@pytest.fixture
def new_ami(nomad_target: EmbeddedTarget, tmp_path: Path) -> NewAmi:
    """Return a function that adds an AMI with some more files."""

    def add(*paths: str) -> str:
        name = secrets.token_hex(4)
        image = changed(image_with("1.11.3"), tmp_path / name, dict.fromkeys(("/etc/build-id", *paths), name))
        nomad_target.ec2.add_image(image)
        return image.image_id

    return add


def clients_group(cluster: Cluster) -> Any:
    return scaling_group(cluster, cluster.outputs["asg_name_clients"])


@pytest.fixture
def urls(nomad_cluster: Cluster, nomad_target: EmbeddedTarget, monkeypatch: pytest.MonkeyPatch) -> Iterator[list[str]]:
    """Those of an application and a classic load balancer in front of the clients' port 8080."""
    # The policy allows these calls by a balancer's tags, which the embedded EC2 does not evaluate.
    least = nomad_target.client
    monkeypatch.setattr(nomad_target, "client", lambda one: (nomad_target.ec2.client if "elb" in one else least)(one))
    ec2, elb, elbv2, scaling = map(nomad_target.ec2.client, ("ec2", "elb", "elbv2", "autoscaling"))
    group, name = clients_group(nomad_cluster), f"ingress-{secrets.token_hex(3)}"
    host = ec2.describe_instances(InstanceIds=[nomad_cluster.clients[0].instance_id])["Reservations"][0]["Instances"][0]
    own = host["SecurityGroups"][0]["GroupId"]
    where = {"Subnets": group["VPCZoneIdentifier"].split(","), "SecurityGroups": [own]}
    with ExitStack() as undo:
        rule = {"GroupId": own, "IpProtocol": "tcp", "FromPort": 8080, "ToPort": 8080, "CidrIp": "0.0.0.0/0"}
        ec2.authorize_security_group_ingress(**rule)
        undo.callback(ec2.revoke_security_group_ingress, **rule)
        check = {"HealthCheckIntervalSeconds": 5, "HealthCheckTimeoutSeconds": 4, "HealthyThresholdCount": 2}
        made = elbv2.create_target_group(Name=name, Protocol="HTTP", Port=8080, VpcId=host["VpcId"], **check)
        targets = made["TargetGroups"][0]["TargetGroupArn"]
        undo.callback(elbv2.delete_target_group, TargetGroupArn=targets)
        (current,) = elbv2.create_load_balancer(Name=name, **where)["LoadBalancers"]
        arn, forward = current["LoadBalancerArn"], [{"Type": "forward", "TargetGroupArn": targets}]
        undo.callback(elbv2.delete_load_balancer, LoadBalancerArn=arn)
        elbv2.create_listener(LoadBalancerArn=arn, Protocol="HTTP", Port=8080, DefaultActions=forward)
        listener = {"Protocol": "HTTP", "LoadBalancerPort": 8080, "InstancePort": 8080}
        classic = elb.create_load_balancer(LoadBalancerName=f"{name}-c", Listeners=[listener], **where)
        undo.callback(elb.delete_load_balancer, LoadBalancerName=f"{name}-c")
        health = {"Target": "HTTP:8080/", "Interval": 5, "Timeout": 4, "UnhealthyThreshold": 5, "HealthyThreshold": 2}
        elb.configure_health_check(LoadBalancerName=f"{name}-c", HealthCheck=health)
        attached = {"AutoScalingGroupName": group["AutoScalingGroupName"]}
        scaling.attach_load_balancer_target_groups(**attached, TargetGroupARNs=[targets])
        undo.callback(scaling.detach_load_balancer_target_groups, **attached, TargetGroupARNs=[targets])
        scaling.attach_load_balancers(**attached, LoadBalancerNames=[f"{name}-c"])
        undo.callback(scaling.detach_load_balancers, **attached, LoadBalancerNames=[f"{name}-c"])
        yield [f"http://{one['DNSName']}:8080/" for one in (current, classic)]


@pytest.mark.parametrize("drain", [True, False])
def test_ingress_loses_no_request(nomad_cluster: Cluster, new_ami: NewAmi, urls: list[str], drain: bool) -> None:
    ami, zones = new_ami(), sorted(host.instance.availability_zone for host in nomad_cluster.clients)
    with nomad_cluster.submitted(INGRESS, stop_within=60):
        for balancer in balancers_of(clients_group(nomad_cluster)):
            await_healthy_targets(nomad_cluster, balancer, 2, [], WITHIN)
        with traffic(nomad_cluster, urls[0]) as current, traffic(nomad_cluster, urls[1]) as classic:
            roll(nomad_cluster, ami=ami, groups=["clients"], drain=drain, batch=1 if drain else 2)
        current.require_no_loss()
        classic.require_no_loss()
    assert sorted(host.instance.availability_zone for host in nomad_cluster.clients) == zones


def test_system_job_that_fails_stops_the_rollout(nomad_cluster: Cluster, new_ami: NewAmi) -> None:
    before = list(nomad_cluster.clients)
    with nomad_cluster.submitted(AGENT % "") as job:
        nomad_cluster.require(AllocationsRunning(job), within=WITHIN)
        with pytest.raises(
            DeployError, match=rf"(?s)stopped at clients: .*{job.id}.*Exit Code: 7.*rolled back clients"
        ):
            roll(nomad_cluster, ami=new_ami("/etc/broken"), groups=["clients"], within=45)
        assert list(nomad_cluster.clients) == before
        nomad_cluster.require(AllocationsRunning(job), within=WITHIN)


def test_new_hosts_read_from_vault(nomad_cluster: Cluster, new_ami: NewAmi, nomad_vault: Vault) -> None:
    nomad_vault.write("secret/data/default/agent", word="pineapple")
    with nomad_cluster.submitted(AGENT % SECRET, keep_id=True) as job:
        nomad_cluster.require(AllocationsRunning(job), within=WITHIN)
        nomad_cluster.nomad.put("/v1/operator/keyring/rotate", None)
        roll(nomad_cluster, ami=new_ami(), groups=["clients"], batch=2, within=120)
        scale(nomad_cluster, "clients", 3)
        nomad_cluster.require(AllocationsRunning(job), within=WITHIN)
        assert sum(alloc["ClientStatus"] == "running" for alloc in job.allocations()) == 3
        scale(nomad_cluster, "clients", 2)


def test_second_interrupt_lists_what_is_left(
    nomad_cluster: Cluster, new_ami: NewAmi, urls: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    def interrupt(*_: object, **__: object) -> None:
        raise KeyboardInterrupt

    def state() -> object:
        group = clients_group(nomad_cluster)
        keys = ("MaxSize", "DesiredCapacity", "SuspendedProcesses", "LaunchTemplate", "VPCZoneIdentifier")
        targets = [target_states(nomad_cluster, one).keys() & ids for one in balancers_of(group)]
        nodes = {node["Name"]: node["SchedulingEligibility"] for node in nomad_cluster.nomad.nodes()}
        return [group[key] for key in keys], targets, [nodes[host.instance_id] for host in nomad_cluster.clients]

    ids = {host.instance_id for host in nomad_cluster.clients}
    before = state()
    with monkeypatch.context() as patch:
        patch.setattr("nomad_testkit.operations.drain._drain_state", interrupt)
        patch.setattr("nomad_testkit.faults.changes._end_drain", interrupt)
        with pytest.raises(KeyboardInterrupt) as caught:
            roll(nomad_cluster, ami=new_ami(), groups=["clients"])
    (note,) = caught.value.__notes__
    assert all(text in note for text in ("end the drain of", "back into ingress", "restore the size", "testkit check"))
    assert state() != before
    assert {fault.state for fault in recover(nomad_cluster)} == {"undone"}
    assert state() == before
