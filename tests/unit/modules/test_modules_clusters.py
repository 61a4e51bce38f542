"""consul-cluster and nomad-cluster as plan steps; what AWS makes of their variables is tested on a cluster."""

import dataclasses
import json
import re
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

import pytest

from nomad_testkit.errors import TestkitError
from nomad_testkit.modules import bundle
from nomad_testkit.modules.bundle import examples_dir
from nomad_testkit.modules.cluster_tables import EbsBlockDevice, LifecycleHook, Tag
from nomad_testkit.modules.cluster_variables import ClusterModule
from nomad_testkit.modules.consul_cluster import ConsulCluster
from nomad_testkit.modules.extra_modules import ConsulClientRules, NomadRules
from nomad_testkit.modules.nomad_cluster import NomadCluster
from nomad_testkit.modules.ports import Port
from nomad_testkit.modules.security_group_rules import ConsulClientPorts, NomadPorts, fit_rule_quota, inbound_rules
from nomad_testkit.modules.steps import Ref, Step
from nomad_testkit.provision.modules.auto_scaling_group import Placement, cluster_outputs, cluster_steps
from nomad_testkit.runs.tags import RUN_TAG
from nomad_testkit.targets.network import Network, Subnet

NETWORK = Network(
    "vpc-1", (Subnet("subnet-a", "us-east-1a", "10.0.0.0/20"), Subnet("subnet-b", "us-east-1b", "10.0.16.0/20"))
)
PLACEMENT = Placement(
    run_id="nt-1", group="servers", network=NETWORK, image_id="ami-1", root_device="/dev/xvda", key_name="run-key"
)
GROUP = Ref("servers: security group")


def consul(**variables: Any) -> ConsulCluster:
    given = {"cluster_name": "web", "instance_type": "t2.micro", "allowed_inbound_cidr_blocks": ("10.0.0.0/16",)}
    return ConsulCluster(**{**given, **variables})


def nomad(**variables: Any) -> NomadCluster:
    given = {"cluster_name": "web", "instance_type": "t2.micro", "allowed_inbound_cidr_blocks": ("10.0.0.0/16",)}
    return NomadCluster(**{**given, "min_size": 1, "max_size": 3, "desired_capacity": 2, **variables})


def steps(module: ClusterModule, **more: Any) -> dict[str, Step]:
    return {step.action: step for step in cluster_steps(module, PLACEMENT, **more)}


def ingress(module: ClusterModule, **more: Any) -> list[Any]:
    return list(steps(module, **more)["authorize_security_group_ingress"].arguments["IpPermissions"])


def open_ports(module: ClusterModule, **more: Any) -> set[tuple[str, int]]:
    return {(rule["IpProtocol"], rule["FromPort"]) for rule in ingress(module, **more)}


def template(module: ClusterModule) -> Mapping[str, Any]:
    data: Mapping[str, Any] = steps(module)["create_launch_template"].arguments["LaunchTemplateData"]
    return data


def ports(tcp: Iterable[int], udp: Iterable[int]) -> set[tuple[str, int]]:
    return {*(("tcp", port) for port in tcp), *(("udp", port) for port in udp)}


CONSUL_SERVER = ports((8300, 8301, 8302, 8400, 8500, 8600), (8301, 8302, 8600))
NOMAD = ports((4646, 4647, 4648), (4648,))


def test_consul_servers_open_their_ports_and_no_other_and_nomad_hosts_the_gossip_of_their_clients_too() -> None:
    module = consul(allowed_inbound_security_group_ids=("sg-other",))
    assert open_ports(module) == CONSUL_SERVER
    for rule in ingress(module):
        assert [one["CidrIp"] for one in rule["IpRanges"]] == ["10.0.0.0/16"]
        assert [one["GroupId"] for one in rule["UserIdGroupPairs"]] == ["sg-other", GROUP]
        assert rule["FromPort"] == rule["ToPort"]
    assert open_ports(nomad()) == NOMAD | {("tcp", 8301), ("udp", 8301)}


def test_an_example_adds_ports_and_ssh_where_it_is_allowed() -> None:
    module = consul(allowed_ssh_cidr_blocks=("192.0.2.7/32",), allowed_ssh_security_group_ids=("sg-9",))
    assert open_ports(module, rules=[NomadRules()]) == CONSUL_SERVER | NOMAD | {("tcp", 22)}
    ssh = ingress(module, rules=[NomadRules()])[-1]
    assert [one["CidrIp"] for one in ssh["IpRanges"]] == ["192.0.2.7/32"]
    assert [one["GroupId"] for one in ssh["UserIdGroupPairs"]] == ["sg-9"]


def test_extra_rules_may_admit_others_and_a_port_that_is_opened_twice_is_one_rule() -> None:
    rules = NomadRules(allowed_inbound_cidr_blocks=("192.0.2.0/24",))
    opened = ingress(consul(), rules=[rules, ConsulClientRules()])
    sources = {(one["IpProtocol"], one["FromPort"]): [block["CidrIp"] for block in one["IpRanges"]] for one in opened}
    assert len(sources) == len(opened)
    assert sources["tcp", 4647] == ["192.0.2.0/24"]
    assert sources["tcp", 8301] == ["10.0.0.0/16"]
    assert all([pair["GroupId"] for pair in one["UserIdGroupPairs"]] == [GROUP] for one in opened)


def test_ports_are_variables() -> None:
    module = consul(
        server_rpc_port=18300,
        cli_rpc_port=18400,
        serf_lan_port=18301,
        serf_wan_port=18302,
        http_api_port=18500,
        https_api_port=18501,
        enable_https_port=True,
        dns_port=18600,
    )
    tcp = (18300, 18301, 18302, 18400, 18500, 18501, 18600)
    assert open_ports(module) == ports(tcp, (18301, 18302, 18600))
    other = nomad(http_port=14646, rpc_port=14647, serf_port=14648, ssh_port=2222, allowed_ssh_cidr_blocks=("::/0",))
    assert open_ports(other) == ports((2222, 8301, 14646, 14647, 14648), (8301, 14648))


def test_ports_are_joined_only_where_there_would_be_too_many_rules() -> None:
    opened = (*NomadPorts().ports, *ConsulClientPorts().ports)
    single = inbound_rules(opened, cidr_blocks=["10.0.0.0/8"], security_groups=["sg-1"])
    assert fit_rule_quota(single) == single
    many = [f"10.{number}.0.0/16" for number in range(20)]
    rules = inbound_rules(opened, cidr_blocks=many, security_groups=[])
    ssh = inbound_rules([Port("tcp", 4649, "SSH")], cidr_blocks=["192.0.2.7/32"], security_groups=[])
    assert [(rule["IpProtocol"], rule["FromPort"], rule["ToPort"]) for rule in fit_rule_quota(rules + ssh)] == [
        ("tcp", 4646, 4648),
        ("tcp", 4649, 4649),  # for others
        ("tcp", 8301, 8301),
        ("udp", 4648, 4648),
        ("udp", 8301, 8301),
    ]
    (first, *_) = fit_rule_quota(rules)
    names = "Nomad HTTP API, Nomad RPC, Nomad Serf WAN"
    assert first["IpRanges"][19] == {"CidrIp": "10.19.0.0/16", "Description": names}


def test_the_launch_template() -> None:
    snapshot = EbsBlockDevice(device_name="/dev/sdg", snapshot_id="snap-1")
    data = template(consul(ebs_block_devices=(snapshot,), spot_price=0.0125, metadata_http_tokens="required"))
    assert data["BlockDeviceMappings"][1]["Ebs"]["SnapshotId"] == "snap-1"
    assert data["InstanceMarketOptions"]["SpotOptions"]["MaxPrice"] == "0.0125"
    assert data["MetadataOptions"]["HttpTokens"] == "required"
    assert data["MetadataOptions"]["HttpPutResponseHopLimit"] == 2


@pytest.mark.parametrize(("encrypted", "sent"), [(False, {}), (True, {"Encrypted": True})])
def test_only_a_volume_that_is_to_be_encrypted_says_so(encrypted: bool, sent: dict[str, bool]) -> None:
    """AWS refuses `false` for an AMI whose snapshot is encrypted."""
    (root,) = template(consul(root_volume_encrypted=encrypted))["BlockDeviceMappings"]
    assert {key: value for key, value in root["Ebs"].items() if key == "Encrypted"} == sent


@pytest.mark.parametrize(("key", "told"), [("team", "enabled"), ("kubernetes.io/name", "disabled")])
def test_tags_are_in_the_metadata_where_all_of_them_may_be(key: str, told: str) -> None:
    options = template(consul(tags=(Tag(key=key, value="x"),)))["MetadataOptions"]
    assert options["InstanceMetadataTags"] == told


@pytest.mark.parametrize("own", [True, False])
def test_only_a_profile_of_the_run_may_come_late(own: bool) -> None:
    module = consul() if own else consul(enable_iam_setup=False, iam_instance_profile_name="mine")
    assert any("Profile" in said for _, said in steps(module)["create_auto_scaling_group"].transient) == own


def test_outbound_rules_replace_the_open_one() -> None:
    limited = steps(consul(allow_outbound_cidr_blocks=("10.0.0.0/8", "2001:db8::/32")))
    (rule,) = limited["authorize_security_group_egress"].arguments["IpPermissions"]
    assert [one["CidrIp"] for one in rule["IpRanges"]] == ["10.0.0.0/8"]
    assert [one["CidrIpv6"] for one in rule["Ipv6Ranges"]] == ["2001:db8::/32"]
    none = steps(consul(allow_outbound_cidr_blocks=()))
    assert ("revoke_security_group_egress" in none, "authorize_security_group_egress" in none) == (True, False)


@pytest.mark.parametrize(("text", "seconds"), [("10m", 600), ("1h30m", 5400), ("1.5s", 1.5), ("0", None)])
def test_capacity_timeouts(text: str, seconds: float | None) -> None:
    module = consul(wait_for_capacity_timeout=text)
    assert (module.capacity_seconds, list(module.faults())) == (seconds, [])
    assert list(nomad().faults()) == []


LAUNCHED = LifecycleHook(name="x", lifecycle_transition="LAUNCHING")


@pytest.mark.parametrize(
    ("module", "fault"),
    [
        (consul(cluster_name="a b"), ("cluster_name", "'a b'")),
        (consul(cluster_name=""), ("cluster_name", "''")),
        (consul(user_data=b"#!" + b"x" * 16_383), ("user_data", "16385 bytes")),
        (consul(http_api_port=70_000), ("http_api_port", "70000")),
        (consul(allowed_ssh_security_group_count=1), ("allowed_ssh_security_group_count", "1")),
        (consul(metadata_http_tokens="maybe"), ("metadata_http_tokens", "'maybe'")),
        (consul(enable_iam_setup=False), ("iam_instance_profile_name", "'' with enable_iam_setup = false")),
        (consul(iam_instance_profile_name="x"), ("iam_instance_profile_name", "'x' with enable_iam_setup = true")),
        (nomad(desired_capacity=4), ("min_size", "1, 4 and 3")),
        (nomad(asg_name="a/b"), ("asg_name", "'a/b'")),
        (consul(tenancy="shared"), ("tenancy", "'shared'")),
        (consul(health_check_type="TCP"), ("health_check_type", "'TCP'")),
        (consul(health_check_grace_period=-1), ("health_check_grace_period", "-1")),
        (consul(termination_policies="Oldest"), ("termination_policies", "'Oldest'")),
        (consul(enabled_metrics=("CPUUtilization",)), ("enabled_metrics", "'CPUUtilization'")),
        (consul(enabled_metrics=("GroupMin\u0663",)), ("enabled_metrics", "'GroupMin\u0663'")),
        (consul(wait_for_capacity_timeout="ten"), ("wait_for_capacity_timeout", "'ten'")),
        (consul(spot_price=-1.0), ("spot_price", "-1.0")),
        (consul(root_volume_type="st1"), ("root_volume_type", "'st1'")),
        (consul(root_volume_size=0), ("root_volume_size", "0")),
        (consul(root_volume_type="io1"), ("root_volume_iops", "0 with root_volume_type = 'io1'")),
        (consul(instance_profile_path="x"), ("instance_profile_path", "'x'")),
        (consul(iam_permissions_boundary="edge"), ("iam_permissions_boundary", "'edge'")),
        (consul(tags=(Tag(key="aws:x", value=""),)), ("tags[0].key", "'aws:x'")),
        (consul(tags=(Tag(key="nomad-testkit-run", value="x"),)), ("tags[0].key", "'nomad-testkit-run'")),
        (consul(tags=(Tag(key="a", value="x"), Tag(key="a", value="y"))), ("tags[1].key", "'a'")),
        (consul(lifecycle_hooks=(LAUNCHED,)), ("lifecycle_hooks[0].lifecycle_transition", "'LAUNCHING'")),
        (
            consul(ebs_block_devices=(EbsBlockDevice(device_name="/dev/sdf"),)),
            ("ebs_block_devices[0].volume_size", "0"),
        ),
        (
            consul(ebs_block_devices=(EbsBlockDevice(device_name="sdf", volume_size=1),)),
            ("ebs_block_devices[0].device_name", "'sdf'"),
        ),
    ],
)
def test_faults(module: ClusterModule, fault: tuple[str, str]) -> None:
    assert [(key, found) for key, found, _ in module.faults()] == [fault]


def test_the_readme_tells_every_input_and_output() -> None:
    text = (examples_dir() / "README.md").read_text()
    rows = re.findall(r"^\| `(\w+)` \| (.+?) \| (.+?) \|", text, re.MULTILINE)
    told = {name: cells for name, *cells in rows}
    modules = (ConsulCluster, NomadCluster)
    fields = [{item.name: item for item in dataclasses.fields(module)} for module in modules]
    names = {name for one in fields for name in one} - {"user_data"}  # a key of the group, not an input
    assert {name: [in_toml(one[name]) if name in one else "-" for one in fields] for name in names} == told
    for name in cluster_outputs(consul(), PLACEMENT):
        shown = "num" if name == "cluster_size" else name
        assert f"`{shown}_" in text, name


def in_toml(item: dataclasses.Field[Any]) -> str:
    if item.default_factory is not dataclasses.MISSING:
        return "`{}`"
    if item.default is dataclasses.MISSING:
        return "required"
    return f"`{json.dumps(item.default)}`"


def test_a_tag_of_the_runs_own_reaches_its_instances_whatever_the_users_say() -> None:
    module = nomad(tags=(Tag(key=RUN_TAG, value="mine", propagate_at_launch=False),))
    given = steps(module)["create_auto_scaling_group"].arguments["Tags"]
    tags = {tag["Key"]: (tag["Value"], tag["PropagateAtLaunch"]) for tag in given}
    assert (tags[RUN_TAG], tags["Name"]) == (("nt-1", True), ("web", True))


def test_bundled_files_are_looked_for_in_the_package_first(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    package = tmp_path / "nomad_testkit"
    (package / "_bundled" / "examples").mkdir(parents=True)
    (tmp_path / "examples").mkdir()
    monkeypatch.setattr(bundle, "_PACKAGE", package)
    assert bundle.examples_dir() == package / "_bundled" / "examples"
    with pytest.raises(TestkitError, match="has no fixtures"):
        bundle.fixtures_dir()
