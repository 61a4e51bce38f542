import shutil
from pathlib import Path
from typing import Any

import pytest

from nomad_testkit.examples.example import Example
from nomad_testkit.modules.bundle import examples_dir
from nomad_testkit.modules.security_group_rules import MOST_RULES
from nomad_testkit.modules.steps import Ref
from nomad_testkit.provision.apply import DiscoveryTag, Plan, key_pair_step
from nomad_testkit.provision.modules.auto_scaling_group import Placement
from nomad_testkit.provision.modules.plan import plan
from nomad_testkit.targets.network import Network, Subnet

RUN = "nt-20260314-ab12cd"


def site(zones: str) -> Placement:
    """A place in these zones, with the addresses that AWS gives a default VPC there."""
    subnets = (Subnet(f"subnet-{zone}", f"us-east-1{zone}", f"172.31.{16 * n}.0/20") for n, zone in enumerate(zones))
    return Placement(Network("vpc-0a", tuple(subnets)), "ami-1", "/dev/xvda")


SITE = site("abc")
MACHINE, SUBNETS = "169.254.9.0/30", ["172.31.0.0/19", "172.31.32.0/20"]


def make(
    run_id: str = RUN,
    servers: Placement = SITE,
    clients: Placement = SITE,
    example: str = "colocated",
    **variables: Any,
) -> Plan:
    groups = ("consul_servers", "nomad_servers", "nomad_clients")
    return plan(
        Example.load(f"nomad-consul-{example}-cluster").replace(**variables),
        run_id=run_id,
        region="us-east-1",
        placements={"servers": servers, "clients": clients, **dict.fromkeys(groups, SITE)},
        public_key="ssh-ed25519 AAAA",
        inbound_cidrs=[MACHINE],
    )


def test_the_servers_boot_first_and_soon() -> None:
    names = [step.name for step in make().steps]
    assert names[0] == "key pair"
    assert names.index("servers: auto scaling group") <= 20
    before = names[: names.index("servers: auto scaling group")]
    assert [name for name in before if "clients" in name] == ["clients: security group"]
    assert names[-1] == "clients: auto scaling group"
    assert len(set(names)) == len(names)


def job_rules(made: Plan) -> list[tuple[Any, ...]]:
    """List each source of each rule for a range of ports, after the security group that has the rule."""
    return [
        (step.arguments["GroupId"], rule["IpProtocol"], rule["FromPort"], rule["ToPort"], source)
        for step in made.steps
        for rule in step.arguments.get("IpPermissions", ())
        if rule["FromPort"] != rule["ToPort"]
        for source in [
            one.get("CidrIp") or one["GroupId"] for one in (*rule.get("IpRanges", ()), *rule["UserIdGroupPairs"])
        ]
    ]


@pytest.mark.parametrize("example", ["colocated", "separate", "encrypted"])
def test_the_ports_of_jobs_are_open_to_the_clusters_hosts_alone(example: str) -> None:
    made = make(example=example)
    groups = [Ref(step.name) for step in made.steps if step.action == "create_security_group"]
    assert job_rules(made) == [(groups[-1], kind, 20000, 32000, group) for kind in ("tcp", "udp") for group in groups]


def test_the_ports_of_jobs_are_opt_in_and_open_to_later_groups(tmp_path: Path) -> None:
    folder = shutil.copytree(Example.load("nomad-consul-colocated-cluster").folder, tmp_path / "mine")
    without = (folder / "example.toml").read_text().replace('"nomad-job-security-group-rules",', "")

    def planned(text: str) -> Plan:
        (folder / "example.toml").write_text(text)
        sites = {"servers": SITE, "clients": SITE}
        return plan(Example.load(folder), run_id=RUN, region="us-east-1", placements=sites, public_key="ssh-ed25519 A")

    assert (job_rules(planned(without)), "job_ports_clients" in planned(without).outputs) == ([], False)
    inputs = '{ max_dynamic_port = 21000, allowed_inbound_cidr_blocks = ["10.1.0.0/16"] }'
    made = planned(
        without.replace('["nomad-security-group-rules"]', f"{{ nomad-job-security-group-rules = {inputs} }}")
    )
    servers, clients = Ref("servers: security group"), Ref("clients: security group")
    assert set(job_rules(made)) == {
        (servers, kind, 20000, 21000, source) for kind in ("tcp", "udp") for source in ("10.1.0.0/16", servers, clients)
    }
    assert made.outputs["job_ports_servers"] == "20000-21000"


def test_no_security_group_has_more_rules_than_aws_allows() -> None:
    six = site("abcdef")
    for step in make(servers=six, clients=six).steps:
        if step.action == "authorize_security_group_ingress":
            sources = ("IpRanges", "Ipv6Ranges", "UserIdGroupPairs")
            rules = [one for rule in step.arguments["IpPermissions"] for key in sources for one in rule.get(key, ())]
            assert len(rules) <= 60


def test_the_tags_by_which_each_kind_of_server_is_found() -> None:
    made = make(example="separate")
    tags = [("consul-servers", f"auto-join-{RUN}"), ("nomad-servers", f"auto-join-{RUN}")]
    assert made.discovery_tags == tuple(DiscoveryTag(*tag) for tag in tags)
    assert tags == [
        (made.outputs[f"{role}_servers_cluster_tag_key"], made.outputs[f"{role}_servers_cluster_tag_value"])
        for role in ("consul", "nomad")
    ]


def test_each_group_has_a_site_of_its_own() -> None:
    elsewhere = Network("vpc-0b", (Subnet("subnet-x", "us-east-1d", "10.9.0.0/24"),))
    made = make(clients=Placement(elsewhere, "ami-2", "/dev/sda1"))
    by_name = {step.name: step.arguments for step in made.steps}
    assert by_name["servers: auto scaling group"]["VPCZoneIdentifier"] == "subnet-a,subnet-b,subnet-c"
    assert by_name["clients: auto scaling group"]["VPCZoneIdentifier"] == "subnet-x"
    assert by_name["clients: security group"]["VpcId"] == "vpc-0b"
    data = by_name["clients: launch template"]["LaunchTemplateData"]
    assert (data["ImageId"], data["BlockDeviceMappings"][0]["DeviceName"]) == ("ami-2", "/dev/sda1")


def planned(example: Example, **more: Any) -> Plan:
    placements = dict.fromkeys(example.groups, SITE)
    return plan(
        example, run_id=RUN, region="us-east-1", placements=placements, public_key="", inbound_cidrs=[MACHINE], **more
    )


def rules_of(made: Plan) -> list[dict[str, Any]]:
    steps = [step for step in made.steps if step.action == "authorize_security_group_ingress"]
    return [rule for step in steps for rule in step.arguments["IpPermissions"]]


def blocks_of(made: Plan) -> set[str]:
    return {peer["CidrIp"] for rule in rules_of(made) for peer in rule.get("IpRanges", ())}


@pytest.mark.parametrize("file", sorted(examples_dir().glob("*/example.toml")), ids=lambda file: file.parent.name)
def test_a_bundled_example_admits_only_its_groups_and_this_machine(file: Path) -> None:
    example = Example.load(file.parent)
    made = planned(example)
    assert blocks_of(made) == {MACHINE}
    for rule in rules_of(made):
        admitted = {pair["GroupId"] for pair in rule["UserIdGroupPairs"]}
        assert admitted == {Ref(f"{group}: security group") for group in example.groups}


def test_an_example_of_an_earlier_release_keeps_its_subnets() -> None:
    example = Example.load(Path(__file__).parents[2] / "releases/0.9/examples/nomad-consul-separate-cluster")
    assert blocks_of(planned(example)) == {MACHINE, *SUBNETS}


def test_a_jump_host_in_the_subnets_may_use_only_ssh() -> None:
    made = planned(Example.load("nomad-consul-colocated-cluster"), has_jump_host=True)
    assert {rule["FromPort"] for rule in rules_of(made) if SUBNETS[0] in str(rule)} == {22}


def test_the_rules_of_many_groups_fit_into_the_quota(tmp_path: Path) -> None:
    (tmp_path / "example.toml").write_text(
        "".join(f'[clients.pool{number}]\ndrivers = ["exec"]\n' for number in range(12))
    )
    made = planned(Example.load(tmp_path))
    shared = Ref("security group")
    for step in made.steps:
        if step.action == "authorize_security_group_ingress":
            rules = step.arguments["IpPermissions"]
            assert sum(len(rule.get("IpRanges", ())) + len(rule["UserIdGroupPairs"]) for rule in rules) <= MOST_RULES
            assert all(shared in [pair["GroupId"] for pair in rule["UserIdGroupPairs"]] for rule in rules)
        elif step.action == "create_launch_template":
            assert shared in step.arguments["LaunchTemplateData"]["NetworkInterfaces"][0]["Groups"]


def test_the_longest_names_fit_everywhere() -> None:
    for step in make("r" * 20, cluster_name="n" * 36).steps:
        if step.creates is not None:
            assert len(step.creates.name) <= 64


def test_a_key_pair_bears_the_runs_tag_by_which_it_is_swept() -> None:
    step = key_pair_step("nt-1", "ssh-ed25519 AAAA", {"nomad-testkit-expires": "never"})
    tags = {one["Key"]: one["Value"] for spec in step.arguments["TagSpecifications"] for one in spec["Tags"]}
    assert tags["nomad-testkit-run"] == "nt-1"
    assert tags["nomad-testkit-expires"] == "never"
