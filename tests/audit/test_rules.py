"""Each rule fires on a real cluster with its defect, on the right hosts, and not before the defect is planted.

The defects are planted all at once: most by the scripts in defects/, the others through the APIs.
"""

import re
import shutil
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from nomad_testkit import Cluster, Deadline, Example, Host, Settings, deployed, wait_until
from nomad_testkit.audit import Report, audit, rules
from nomad_testkit.audit.observe import AUTOPILOT
from nomad_testkit.checks import Leader, Ok, Pending
from nomad_testkit.errors import AgentApiError
from nomad_testkit.targets import as_target

DEFECTS = Path(__file__).with_name("defects")
TOKEN = "5c1a7e0d-93b2-4f68-a1d4-7be02c9f3a56"
SERVERS = "servers-0 servers-1 servers-2"
CLIENTS = "clients-0 clients-1 clients-2 clients-3"
WITHIN = 180.0

FROM_THE_START = {
    "quorum-in-one-zone": (SERVERS, "3 of 3 nomad servers are in the zone us-east-1a"),
    "spot-servers": (SERVERS, "spot instance"),
    "secret-in-user-data": (SERVERS, "user data"),
    "acls-disabled": (f"{CLIENTS} {SERVERS}", "nomad: ACLs are disabled"),
    "tls-disabled": (f"{CLIENTS} {SERVERS}", "consul's RPC does not use TLS"),
    "gossip-unencrypted": (SERVERS, "nomad's gossip"),
    "jobs-get-root": (CLIENTS, "raw_exec"),
}
PLANTED = {
    "agent-not-running": ("clients-3", "`consul agent`; its unit is inactive"),
    "no-unit": ("clients-3", "nomad runs outside"),
    "dev-mode": ("clients-3", "nomad runs with -dev"),
    "unit-not-enabled": ("clients-0", "consul.service is disabled"),
    "no-restart": ("clients-0", "nomad.service has Restart=no"),
    "kill-mode": ("clients-0", "KillMode=control-group"),
    "abrupt-stop": ("clients-0", "consul.service has KillSignal=9"),
    "bound-to-consul": ("clients-0", "Requires=consul.service"),
    "config-invalid": ("clients-0", "prometheus_metric"),
    "file-missing": ("clients-1", "/srv/volume does not exist"),
    "change-pending": ("clients-0", "/opt/consul/bin/consul was replaced"),
    "data-not-durable": ("servers-0", "/opt/consul/data is on tmpfs"),
    "docker-not-enabled": ("clients-1", "is disabled"),
    "bootstrap-too-low": ("servers-1", "bootstrap_expect = 1 with 3 servers"),
    "dead-servers-stay": (SERVERS, "consul's autopilot"),
    "no-retry-join": ("clients-1", "nomad gives up joining after 30 attempts"),
    "fixed-join-addresses": ("clients-1", "consul's retry_join has only 172.*auto scaling group"),
    "join-tag-unmatched": ("clients-2", "tag_value=renamed"),
    "server-leaves": ("servers-1", "LeaveOnTerm = true"),
    "client-stays": ("clients-1", "LeaveOnTerm = false"),
    "no-drain": ("clients-0", "systemd kills nomad after 3s"),
    "not-replaced": (CLIENTS, "suspended Launch"),
    "may-shrink-below-quorum": (SERVERS, "min_size is 1 for 3 servers"),
    "image-gone": (f"{CLIENTS} {SERVERS}", "launches ami-.*deregistered"),
    "runtime-failed": ("clients-0", "docker.service"),
    "unit-failed": ("clients-0", "backup.service"),
    "driver-unhealthy": ("clients-1", "no task driver"),
    "cni-missing": ("clients-1", "/opt/cni/plugins has no bridge"),
    "clients-differ": ("clients-1", "drivers: none, where others of the group have .*exec"),
    "client-ineligible": ("clients-0", "ineligible"),
    "resources-implausible": ("clients-1", "cpu.totalcompute is 1000 MHz"),
    "job-address-local": ("clients-1", "127.0.0.1 on lo"),
    "agent-port-closed": ("servers-2", "servers cannot reach servers on tcp 4648"),
    "job-ports-closed": ("clients-0", "clients cannot reach clients on tcp 20000 .*a firewall on a host"),
    "dns-broken": ("clients-0", "amazonaws.com does not resolve"),
    "version-skew": ("clients-1", "nomad is v.*, and the oldest server v"),
    "open-files-limit": ("clients-0", "nomad may open 1024 files"),
    "process-limit": ("clients-0", "TasksMax=512"),
    "disk-space": ("servers-0", "/opt/consul/data is .* MiB free"),
    "logs-unbounded": ("clients-1", "/var/log/nomad.log"),
    "no-time-sync": ("clients-0", "systemd-timesyncd.service is disabled"),
    "certificate-expires": ("clients-2", "/opt/nomad/cert.pem expires on"),
    "automatic-upgrades": ("clients-0", "Automatic-Reboot"),
    "api-open-to-world": (SERVERS, r"nomad's API on port 4646 is public \(sg-\w+ admits 0.0.0.0/0\)"),
    "port-open-to-world": (SERVERS, "nomad's ports 4647$"),
    "tls-unverified": ("clients-2", "without VerifyServerHostname"),
    "remote-execution": ("clients-1", "enable_script_checks"),
    "consul-as-root": ("clients-1", "root"),
    "secret-readable": ("clients-0", "/etc/default/run-nomad"),
    "config-writable": ("clients-0", "/opt/nomad/config/typo.hcl"),
    "imdsv1": ("servers-0", "HttpTokens is optional"),
}
OTHERWISE = {"even-voters", "single-server", "consul-dns-not-forwarded", "anonymous-may-write", "token-expires"}
"""The first three have tests below; the last two need ACLs, and are in tests/encrypted."""


@pytest.fixture(scope="session")
def allowed() -> None:
    """Some rules read more than the policy of a run allows."""


@pytest.fixture(scope="module")
def cluster(nomad_settings: Settings, nomad_target: Any, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    folder = tmp_path_factory.mktemp("audit") / "defective"
    shutil.copytree(Example.load("nomad-consul-colocated-cluster").folder, folder)
    inputs = '[groups.servers.inputs]\navailability_zones = ["us-east-1a"]\nspot_price = 0.1\n'
    file, user_data = folder / "example.toml", folder / "user-data-server.sh"
    file.write_text(file.read_text().replace("[groups.servers.inputs]\n", inputs))
    user_data.write_text(f"{user_data.read_text()}\nVAULT_TOKEN={TOKEN}\n")
    copy = {"SourceImageId": nomad_target.own_image, "SourceRegion": nomad_target.region, "Name": "to-be-deregistered"}
    ec2 = nomad_target.client("ec2")
    ami = ec2.copy_image(**copy)["ImageId"]
    ec2.get_waiter("image_available").wait(ImageIds=[ami], WaiterConfig={"Delay": 1, "MaxAttempts": 300})
    settings = replace(nomad_settings, ami=ami, servers=3, clients=4)
    with deployed(settings, Example.load(folder).with_settings(settings), target=nomad_target, progress=print) as one:
        yield one


@pytest.fixture(scope="module")
def before(cluster: Cluster) -> Report:
    for host in cluster.hosts:
        as_target(cluster.target).client("ec2").modify_instance_metadata_options(
            InstanceId=host.instance_id, HttpTokens="required"
        )
    return audit(cluster)


@pytest.fixture(scope="module")
def after(cluster: Cluster, before: Report) -> Report:
    hosts = {cluster.names[host.instance_id]: host for host in cluster.hosts}

    def plant(name: str) -> None:
        hosts[name].run(
            (DEFECTS / "common.sh").read_text() + (DEFECTS / f"{name}.sh").read_text(), sudo=True, timeout=300
        )

    with ThreadPoolExecutor() as pool:
        list(pool.map(plant, CLIENTS.split()))
    for name in SERVERS.split():
        plant(name)
        cluster.require(Leader(), within=WITHIN)
    await_agents(cluster, hosts)
    hosts["clients-1"].run("rmdir /srv/volume", sudo=True)
    cluster.consul.put(AUTOPILOT, {**cluster.consul.get(AUTOPILOT), "CleanupDeadServers": False})
    cluster.nomad.put(
        f"/v1/node/{hosts['clients-0'].agent('nomad').node_id}/eligibility", {"Eligibility": "ineligible"}
    )
    ec2, autoscaling, outputs = (
        as_target(cluster.target).client("ec2"),
        as_target(cluster.target).client("autoscaling"),
        cluster.outputs,
    )
    autoscaling.suspend_processes(AutoScalingGroupName=outputs["asg_name_clients"], ScalingProcesses=["Launch"])
    autoscaling.update_auto_scaling_group(AutoScalingGroupName=outputs["asg_name_servers"], MinSize=1)
    world = {"IpProtocol": "tcp", "FromPort": 4646, "ToPort": 4647, "CidrIp": "0.0.0.0/0"}
    ec2.authorize_security_group_ingress(GroupId=outputs["security_group_id_servers"], **world)
    ec2.modify_instance_metadata_options(InstanceId=hosts["servers-0"].instance_id, HttpTokens="optional")
    ec2.deregister_image(ImageId=hosts["servers-0"].instance.image_id)
    return audit(cluster)


def await_agents(cluster: Cluster, hosts: dict[str, Host]) -> None:
    def look() -> Ok[None] | Pending:
        try:
            for name, host in hosts.items():
                for agent in ("nomad", "consul") if name != "clients-3" else ("nomad",):
                    host.connect_through_shell(agent).agent()
            node = cluster.nomad.node(hosts["clients-1"].agent("nomad").node_id)
        except AgentApiError as error:
            return Pending(str(error))
        return (
            Ok(None)
            if node["HostVolumes"] and not any(node["Drivers"][name]["Detected"] for name in node["Drivers"] or ())
            else Pending(str(node["Drivers"]))
        )

    wait_until("the restarted agents", look, deadline=Deadline.after(WITHIN))


def hosts_with(report: Report, rule: str, pattern: str) -> list[str]:
    """List the hosts of each matching finding."""
    return [" ".join(one.hosts) for one in report.findings if one.rule == rule and re.search(pattern, one.found)]


def test_every_rule_has_a_defect() -> None:
    assert sorted(rule.id for rule in rules()) == sorted([*FROM_THE_START, *PLANTED, *OTHERWISE])


def test_before_the_planting_every_rule_looks_and_finds_no_other_defect(before: Report) -> None:
    assert before.not_checked == {}
    assert {finding.rule for finding in before.findings} - {"consul-dns-not-forwarded"} == set(FROM_THE_START)


@pytest.mark.parametrize("rule", FROM_THE_START)
def test_a_defect_of_the_example_is_one_finding(rule: str, before: Report) -> None:
    hosts, pattern = FROM_THE_START[rule]
    assert hosts_with(before, rule, pattern) == [hosts], before.findings


@pytest.mark.parametrize("rule", PLANTED)
def test_a_planted_defect_is_one_finding(rule: str, after: Report) -> None:
    hosts, pattern = PLANTED[rule]
    found = [one for one in after.findings if one.rule == rule]
    assert hosts_with(after, rule, pattern) == [hosts], (found, after.not_checked.get(rule))


def test_a_client_without_dns_does_not_resolve_consuls_names(after: Report) -> None:
    (hosts,) = hosts_with(after, "consul-dns-not-forwarded", "consul.service.consul")
    assert "clients-0" in hosts


def test_a_firewall_that_drops_gossip_is_quoted(after: Report) -> None:
    assert hosts_with(after, "agent-port-closed", "on udp 8301 .*udp dport 8301 drop") == ["clients-0"]


@pytest.mark.parametrize("file", ["gossip.sh", "aws.sh", "vault.key", "manual.sh"])
def test_a_readable_key_is_found_unless_it_is_a_sample(file: str, after: Report) -> None:
    assert set(hosts_with(after, "secret-readable", file)) == (set() if file == "manual.sh" else {"clients-0"})


def test_no_finding_has_the_token(after: Report) -> None:
    assert TOKEN not in repr(after)


def test_a_rule_that_cannot_ask_an_agent_does_not_pass(after: Report) -> None:
    assert "token-expires" in after.passed
    assert {"dev-mode", "remote-execution"} <= set(after.not_checked), "Consul is down on one host"


@pytest.mark.usefixtures("after")
def test_servers_that_leave_make_the_voters_even_and_then_single(cluster: Cluster) -> None:
    chosen = [rule for rule in rules() if rule.id in ("even-voters", "single-server")]
    for host, rule, voters in zip(cluster.servers[:0:-1], ("even-voters", "single-server"), (2, 1), strict=True):
        host.run("consul leave", timeout=WITHIN)

        def look(voters: int = voters) -> Ok[None] | Pending:
            try:
                peers = cluster.servers[0].consul.peers()
            except AgentApiError as error:
                return Pending(str(error))
            return Ok(None) if len(peers) == voters else Pending(str(peers))

        wait_until("the smaller peer set", look, deadline=Deadline.after(WITHIN))
        (finding,) = [one for one in audit(cluster, chosen).findings if one.found.startswith("consul")]
        assert (finding.rule, finding.found.startswith(f"consul has {voters} voter")) == (rule, True)
