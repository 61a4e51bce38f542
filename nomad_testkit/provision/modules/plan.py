"""The plan of a deployment: which resources to create, in which order. Pure data, made without an API call."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from nomad_testkit.examples.example import Example
from nomad_testkit.modules.cluster_variables import ANYWHERE, ClusterModule
from nomad_testkit.modules.extra_modules import NomadJobRules
from nomad_testkit.modules.ports import Port
from nomad_testkit.modules.security_group_rules import CLUSTER_GROUPS, inbound_rules
from nomad_testkit.modules.steps import Creates, Ref, Step
from nomad_testkit.provision.apply import DiscoveryTag, Plan, key_pair_step
from nomad_testkit.provision.modules.auto_scaling_group import Placement, cluster_outputs, cluster_steps, launch_options
from nomad_testkit.runs.tags import (
    GROUP_TAG,
    INSTANCE,
    KEY_PAIR,
    RUN_TAG,
    SECURITY_GROUP,
    checked_run_id,
    tag_specification,
)
from nomad_testkit.targets.base import LaunchRequest
from nomad_testkit.targets.network import Network, address_blocks

_MOST_NAMED_GROUPS = 3
"""Each group that a port admits counts as a rule, of which AWS allows 60; the hosts of more groups share one."""


def plan(
    example: Example,
    *,
    run_id: str,
    region: str,
    placements: Mapping[str, Placement],
    public_key: str,
    inbound_cidrs: Sequence[str] = (),
    tags: Mapping[str, str] | None = None,
    has_jump_host: bool = False,
) -> Plan:
    """Plan the deployment of an example: group by group, in the example's order, so that the first boots early.

    `inbound_cidrs` are the blocks of this machine. A jump host's address is unknown, so with one, the hosts admit SSH
    from their subnets. Everything also bears `tags`.
    `public_key` is in OpenSSH format; `placements` come from `survey`.

    Raise UsageError if the run id cannot be part of a resource's name.
    """
    checked_run_id(run_id)
    subnets = [subnet for placement in placements.values() for subnet in placement.network.subnets]
    inbound = tuple(dict.fromkeys((*address_blocks(subnets), *inbound_cidrs)))
    groups = example.render(run_id=run_id, inbound_cidr_blocks=inbound, machine_cidr_blocks=inbound_cidrs)
    steps: list[Step] = []
    key_name: str | Ref = ""
    if not all(group.module.ssh_key_name for group in groups):
        steps.append(key_pair_step(run_id, public_key, tags))
        key_name = f"nomad-testkit-{run_id}"
    shared = None
    admits_cluster = any(CLUSTER_GROUPS in group.module.allowed_inbound_security_group_ids for group in groups)
    if admits_cluster and len(groups) > _MOST_NAMED_GROUPS:
        shared = Ref(SECURITY_GROUP)
        steps += _shared_group(run_id, placements[groups[0].name].network, tags or {})
    jump_blocks = address_blocks(subnets) if has_jump_host else ()
    outputs: dict[str, Any] = {"aws_region": region}
    discovery_tags: list[DiscoveryTag] = []
    launches: list[LaunchRequest] = []
    for group in groups:
        placement = replace(placements[group.name], run_id=run_id, group=group.name, key_name=key_name, tags=tags or {})
        placement = replace(placement, cluster=example.groups, shared_group=shared, jump_blocks=jump_blocks)
        own = [*cluster_steps(group.module, placement, rules=tuple(group.rules.values()), policies=group.policies)]
        steps += own
        launches.append(_launch_request(group.name, group.module, placement, launch_options(own)))
        outputs |= _named(group.name, cluster_outputs(group.module, placement))
        for rules in group.rules.values():
            if isinstance(rules, NomadJobRules):
                outputs[f"job_ports_{group.name}"] = f"{rules.min_dynamic_port}-{rules.max_dynamic_port}"
        for role, names in (("consul", example.roles.consul_servers), ("nomad", example.roles.nomad_servers)):
            if group.name in names:
                tag = DiscoveryTag(group.module.cluster_tag_key, group.module.cluster_tag_value)
                outputs[f"{role}_servers_cluster_tag_key"] = tag.key
                outputs[f"{role}_servers_cluster_tag_value"] = tag.value
                discovery_tags.append(tag)
    outputs |= {"num_consul_servers": example.sizes.consul_servers, "num_nomad_servers": example.sizes.nomad_servers}
    # A rule can name only a security group that exists.
    steps.sort(key=lambda step: step.action not in ("import_key_pair", "create_security_group"))
    return Plan(run_id, tuple(steps), outputs, tuple(launches), tuple(dict.fromkeys(discovery_tags)))


def _shared_group(run_id: str, network: Network, tags: Mapping[str, str]) -> list[Step]:
    """Plan a security group without any rule, which only marks the cluster's hosts."""
    name = f"nomad-testkit-{run_id}"
    arguments = {
        "GroupName": name,
        "Description": "All hosts of the cluster",
        "VpcId": network.vpc_id,
        "TagSpecifications": [tag_specification("security-group", {"Name": name, RUN_TAG: run_id, **tags})],
    }
    everything = {"IpProtocol": "-1", "IpRanges": [{"CidrIp": ANYWHERE[0]}]}
    return [
        Step(SECURITY_GROUP, "ec2", "create_security_group", arguments, Creates(SECURITY_GROUP, name, id="GroupId")),
        Step(
            "no outbound rule",
            "ec2",
            "revoke_security_group_egress",
            {"GroupId": Ref(SECURITY_GROUP), "IpPermissions": [everything]},
            transient=(("InvalidGroup.NotFound", ""),),
        ),
    ]


def _launch_request(
    group: str, module: ClusterModule, placement: Placement, options: Mapping[str, Any]
) -> LaunchRequest:
    volumes = [(module.root_volume_type, module.root_volume_size)]
    volumes += [(device.volume_type or "gp2", device.volume_size) for device in module.ebs_block_devices]
    return LaunchRequest(
        group=group,
        count=module.sizes[2],
        instance_type=module.instance_type,
        image_id=placement.image_id,
        volumes=tuple(volumes),
        public_address=module.associate_public_ip_address,
        tenancy=module.tenancy,
        spot_price=module.spot_price,
        subnets=placement.network.subnets,
        ssh_port=module.ssh_port,
        capacity_seconds=module.capacity_seconds,
        options=options,
    )


def _named(group: str, outputs: Mapping[str, Any]) -> dict[str, Any]:
    """Rename outputs as upstream's examples do.

    >>> _named("servers", {"cluster_size": 3, "asg_name": "web"})
    {'num_servers': 3, 'asg_name_servers': 'web'}
    """
    return {f"num_{group}" if name == "cluster_size" else f"{name}_{group}": value for name, value in outputs.items()}


def instance_plan(
    *,
    run_id: str,
    network: Network,
    image_id: str,
    instance_type: str,
    public_key: str,
    inbound_cidrs: Sequence[str],
    more_tags: Mapping[str, str] | None = None,
) -> Plan:
    """Plan one instance without user data; its security group admits SSH from `inbound_cidrs` only.

    Every resource bears the tag nomad-testkit-run = `run_id`. Raise UsageError as `plan` does.
    """
    name = f"nomad-testkit-{checked_run_id(run_id)}"
    tags = {RUN_TAG: run_id, GROUP_TAG: "image", "Name": name, **(more_tags or {})}
    group = Step(
        SECURITY_GROUP,
        "ec2",
        "create_security_group",
        {
            "GroupName": name,
            "Description": "SSH to an instance that shows its image",
            "VpcId": network.vpc_id,
            "TagSpecifications": [tag_specification("security-group", tags)],
        },
        Creates(SECURITY_GROUP, name, id="GroupId"),
    )
    ssh = inbound_rules([Port("tcp", 22, "SSH")], cidr_blocks=inbound_cidrs, security_groups=[])
    ssh_rule = Step(
        "SSH rule",
        "ec2",
        "authorize_security_group_ingress",
        {"GroupId": Ref(SECURITY_GROUP), "IpPermissions": ssh},
        transient=(("InvalidGroup.NotFound", ""),),
    )
    instance = Step(
        INSTANCE,
        "ec2",
        "run_instances",
        {
            "ImageId": image_id,
            "InstanceType": instance_type,
            "MinCount": 1,
            "MaxCount": 1,
            "KeyName": Ref(KEY_PAIR),
            "MetadataOptions": {"HttpTokens": "required"},
            "NetworkInterfaces": [
                {
                    "DeviceIndex": 0,
                    "SubnetId": network.subnets[0].subnet_id,
                    "Groups": [Ref(SECURITY_GROUP)],
                    "AssociatePublicIpAddress": True,
                }
            ],
            "TagSpecifications": [
                tag_specification(kind, tags) for kind in ("instance", "volume", "network-interface")
            ],
        },
        Creates(INSTANCE, name, id="Instances.0.InstanceId"),
        transient=(("InvalidGroup.NotFound", ""), ("InvalidKeyPair.NotFound", "")),
    )
    return Plan(run_id, (key_pair_step(run_id, public_key, more_tags), group, ssh_rule, instance))
