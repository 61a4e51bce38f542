"""Each rule is silent on its sound look-alike, and fires on its defects, on the right hosts of a real cluster.

First all look-alikes are planted, then all defects: most by scripts, the others through the APIs.
audit_rows lists them.
"""

import shutil
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import partial
from typing import Any

import pytest
from support.cases.audit_rows import (
    FROM_THE_START,
    LEAVING,
    LOOK_ALIKES,
    PLANTED,
    SCRIPTS,
    SERVERS,
    Defect,
    plant,
    require_silent,
)
from support.eventually import eventually

from nomad_testkit import Cluster, Deadline, Example, Host, Settings, deployed, wait_until
from nomad_testkit.audit import HostFacts, Report
from nomad_testkit.audit.facts import Cloud
from nomad_testkit.audit.observe import AUTOPILOT
from nomad_testkit.checks import Leader, Ok, Pending
from nomad_testkit.errors import AgentApiError, UsageError
from nomad_testkit.targets import as_target

TOKEN = "5c1a7e0d-93b2-4f68-a1d4-7be02c9f3a56"
WITHIN = 180.0
Audit = Callable[[str, Cluster], Report]


@pytest.fixture(scope="module")
def cluster(nomad_settings: Settings, nomad_target: Any, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    folder = tmp_path_factory.mktemp("audit") / "defective"
    shutil.copytree(Example.load("nomad-consul-colocated-cluster").folder, folder)
    inputs = '[groups.servers.inputs]\navailability_zones = ["us-east-1a"]\nspot_price = 0.1\n'
    file, user_data = folder / "example.toml", folder / "user-data-server.sh"
    file.write_text(file.read_text().replace("[groups.servers.inputs]\n", inputs))
    user_data.write_text(f"{user_data.read_text()}\nVAULT_TOKEN={TOKEN}\n")
    ec2, images = nomad_target.client("ec2"), [nomad_target.own_image]
    for name in ("source", "to-be-deregistered"):
        images.append(ec2.copy_image(SourceImageId=images[-1], SourceRegion=nomad_target.region, Name=name)["ImageId"])
        ec2.get_waiter("image_available").wait(ImageIds=images[-1:], WaiterConfig={"Delay": 1, "MaxAttempts": 300})
    ec2.deregister_image(ImageId=images[1])
    settings = replace(nomad_settings, ami=images[2], servers=3, clients=5)
    with deployed(settings, Example.load(folder).with_settings(settings), target=nomad_target, progress=print) as one:
        yield one


@pytest.fixture(scope="module")
def hosts(cluster: Cluster) -> dict[str, Host]:
    return {cluster.names[host.instance_id]: host for host in cluster.hosts}


def plant_all(cluster: Cluster, hosts: dict[str, Host], folder: str) -> None:
    """Run the scripts of the clients at once, and those of the servers one after the other."""
    scripts = {file.stem: file.read_text() for file in sorted((SCRIPTS / folder).iterdir())}
    with ThreadPoolExecutor(len(scripts)) as pool:
        list(pool.map(lambda name: plant(hosts[name], scripts[name]), scripts.keys() - SERVERS.split()))
    for name in (name for name in scripts if name in SERVERS):
        plant(hosts[name], scripts[name])
        cluster.require(Leader(), within=WITHIN)


def set_eligibility(cluster: Cluster, host: Host, value: str) -> None:
    cluster.nomad.put(f"/v1/node/{host.agent('nomad').node_id}/eligibility", {"Eligibility": value})


@pytest.fixture(scope="module")
def before(cluster: Cluster, hosts: dict[str, Host], audit: Audit) -> Report:
    audit("sound", cluster)
    plant_all(cluster, hosts, "look_alikes")
    await_agents(cluster, hosts, {"clients-3": lambda node: node["HostNetworks"]})
    for value in ("ineligible", "eligible"):
        set_eligibility(cluster, hosts["clients-0"], value)
    cluster.consul.put(AUTOPILOT, {**cluster.consul.get(AUTOPILOT), "MaxTrailingLogs": 500})
    ec2, autoscaling = (as_target(cluster.target).client(name) for name in ("ec2", "autoscaling"))
    outputs = cluster.outputs
    autoscaling.suspend_processes(AutoScalingGroupName=outputs["asg_name_clients"], ScalingProcesses=["AZRebalance"])
    autoscaling.update_auto_scaling_group(AutoScalingGroupName=outputs["asg_name_servers"], MinSize=2)
    for port, block in ((443, "0.0.0.0/0"), (4646, "10.0.0.0/8")):
        admitted = {"IpProtocol": "tcp", "FromPort": port, "ToPort": port, "CidrIp": block}
        ec2.authorize_security_group_ingress(GroupId=outputs["security_group_id_servers"], **admitted)
    for name, host in hosts.items():
        options = (
            {"HttpTokens": "optional", "HttpEndpoint": "disabled"}
            if name == "servers-0"
            else {"HttpTokens": "required"}
        )
        ec2.modify_instance_metadata_options(InstanceId=host.instance_id, **options)
    return audit("look-alikes", cluster)


@pytest.fixture(scope="module")
def after(cluster: Cluster, hosts: dict[str, Host], before: Report, audit: Audit) -> Report:
    ec2, autoscaling = (as_target(cluster.target).client(name) for name in ("ec2", "autoscaling"))
    ec2.modify_instance_metadata_options(InstanceId=hosts["servers-0"].instance_id, HttpEndpoint="enabled")
    plant_all(cluster, hosts, "defects")
    shown: dict[str, Callable[[Any], object]] = {
        "clients-1": lambda node: (
            node["HostVolumes"] and not any(one["Detected"] for one in (node["Drivers"] or {}).values())
        ),
        "clients-4": lambda node: "root" in (node["Drivers"] or {}).get("exec", {}).get("HealthDescription", ""),
    }
    await_agents(cluster, hosts, shown, without_consul="clients-3")
    count = "journalctl -u consul --since -1min | grep -c 'UDP probes failed'"
    failed = partial(hosts["clients-0"].run, count, sudo=True, check=False)
    eventually("failed gossip probes", failed, lambda result: int(result.stdout) >= 3, seconds=WITHIN)
    hosts["clients-1"].run("rmdir /srv/volume", sudo=True)
    cluster.consul.put(AUTOPILOT, {**cluster.consul.get(AUTOPILOT), "CleanupDeadServers": False})
    set_eligibility(cluster, hosts["clients-0"], "ineligible")
    outputs = cluster.outputs
    autoscaling.suspend_processes(AutoScalingGroupName=outputs["asg_name_clients"], ScalingProcesses=["Launch"])
    autoscaling.update_auto_scaling_group(AutoScalingGroupName=outputs["asg_name_servers"], MinSize=1)
    world = {"IpProtocol": "tcp", "FromPort": 4646, "ToPort": 4647, "CidrIp": "0.0.0.0/0"}
    ec2.authorize_security_group_ingress(GroupId=outputs["security_group_id_servers"], **world)
    ec2.deregister_image(ImageId=hosts["servers-0"].instance.image_id)
    return audit("defects", cluster)


def await_agents(
    cluster: Cluster, hosts: dict[str, Host], shown: dict[str, Callable[[Any], object]], without_consul: str = ""
) -> None:
    """Wait until the agents respond, and the nodes of some hosts show their new configuration."""

    def look() -> Ok[None] | Pending:
        try:
            for name, host in hosts.items():
                for agent in ("nomad", "consul") if name != without_consul else ("nomad",):
                    host.connect_through_shell(agent).agent()
            nodes = {name: cluster.nomad.node(hosts[name].agent("nomad").node_id) for name in shown}
        except AgentApiError as error:
            return Pending(str(error))
        late = [f"{name}: {nodes[name]['Drivers']}" for name in shown if not shown[name](nodes[name])]
        return Pending(late[0]) if late else Ok(None)

    wait_until("the restarted agents", look, deadline=Deadline.after(WITHIN))


@pytest.mark.ci
@pytest.mark.parametrize("rule", LOOK_ALIKES)
def test_a_look_alike_is_no_finding(rule: str, before: Report) -> None:
    require_silent(rule, before)


@pytest.mark.ci
def test_every_rule_looks_at_a_sound_cluster(before: Report) -> None:
    assert before.not_checked == {}
    assert {finding.rule for finding in before.findings} == {defect.rule for defect in FROM_THE_START}


@pytest.mark.ci
@pytest.mark.parametrize("defect", FROM_THE_START, ids=str)
def test_a_defect_of_the_example_is_one_finding(defect: Defect, before: Report) -> None:
    defect.require(before)


@pytest.mark.ci
@pytest.mark.parametrize("defect", PLANTED, ids=str)
def test_a_planted_defect_is_one_finding(defect: Defect, after: Report) -> None:
    defect.require(after)


@pytest.mark.ci
def test_no_rule_fails_on_a_broken_cluster(after: Report) -> None:
    assert [finding for finding in after.findings if not finding.hosts] == []


@pytest.mark.ci
@pytest.mark.parametrize("command", ["swapoon --show", "swapoon | wc -l", "ls --shwo", "systemctl shwo", "if true"])
def test_a_mistyped_command_is_refused(command: str, hosts: dict[str, Host]) -> None:
    facts = HostFacts(hosts["servers-0"], "servers-0", frozenset(), Cloud())
    assert facts.run("ls /missing; grep missing /etc/hostname") == facts.run("command -v vector") == ""
    with pytest.raises(UsageError, match="was rejected"):
        facts.run(command)


@pytest.mark.ci
def test_no_finding_has_the_token(after: Report) -> None:
    assert TOKEN not in repr(after)


@pytest.mark.ci
def test_a_rule_that_cannot_ask_an_agent_does_not_pass(after: Report) -> None:
    assert "token-expires" in after.passed
    assert {"dev-mode", "remote-execution"} <= set(after.not_checked), "Consul is down on one host"


@pytest.mark.usefixtures("after")
def test_servers_that_leave_make_the_voters_even_and_then_single(cluster: Cluster, audit: Audit) -> None:
    for host in cluster.hosts:  # or each audit would wait for its probes
        host.run("nft flush ruleset", sudo=True)
    for host, name, voters in zip(cluster.servers[:0:-1], ("two-voters", "one-voter"), (2, 1), strict=True):
        host.run("consul leave", timeout=WITHIN)

        def look(voters: int = voters) -> Ok[None] | Pending:
            try:
                peers = cluster.servers[0].consul.peers()
            except AgentApiError as error:
                return Pending(str(error))
            return Ok(None) if len(peers) == voters else Pending(str(peers))

        wait_until("the smaller peer set", look, deadline=Deadline.after(WITHIN))
        LEAVING[name].require(audit(name, cluster))
