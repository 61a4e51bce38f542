"""An auto scaling group with everything that its instances need, as plan steps; both cluster modules consist of one."""

import base64
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from nomad_testkit.modules.cluster_variables import ANYWHERE, ClusterModule
from nomad_testkit.modules.extra_modules import ExtraRules, NomadJobRules
from nomad_testkit.modules.iam_policies import ec2_trust, iam_tags
from nomad_testkit.modules.ports import Port
from nomad_testkit.modules.security_group_rules import CLUSTER_GROUPS, fit_rule_quota, inbound_rules, outbound_rules
from nomad_testkit.modules.steps import Creates, Ref, Step, given
from nomad_testkit.runs.tags import (
    AUTO_SCALING_GROUP,
    GROUP_TAG,
    INSTANCE_PROFILE,
    LAUNCH_TEMPLATE,
    ROLE,
    RUN_TAG,
    SECURITY_GROUP,
    tag_list,
    tag_specification,
)
from nomad_testkit.targets.network import Network

_Sources = tuple[tuple[str, ...], tuple[str | Ref, ...]]
"""Address blocks and security groups."""


@dataclass(frozen=True, slots=True)
class Placement:
    """Where a module's resources are created, and for which run.

    The survey of the target finds the network and the image; the plan of a run adds the rest.
    """

    network: Network
    """The VPC, and the subnets of the instances."""
    image_id: str
    root_device: str
    """The image's RootDeviceName; another name would add a second volume."""
    needs_tokens: bool = False
    """Whether the image supports version 2 of the instance metadata service alone (ImdsSupport)."""
    partition: str = "aws"
    """AWS's name for the part of it where the network is, such as ``aws-cn``."""
    run_id: str = ""
    group: str = ""
    key_name: str | Ref = ""
    tags: Mapping[str, str] = field(default_factory=dict)
    """Tags of every resource, besides the run's and the user's."""
    cluster: Sequence[str] = ()
    """The names of all groups of the cluster."""
    shared_group: Ref | None = None
    """A security group of all their hosts, which rules then name in place of each group's own."""
    jump_blocks: Sequence[str] = ()
    """The blocks from which a jump host may use SSH."""


def cluster_steps(
    module: ClusterModule,
    placement: Placement,
    *,
    rules: Sequence[ExtraRules] = (),
    policies: Mapping[str, str] | None = None,
) -> Iterator[Step]:
    """Plan a module's resources in the order of their creation, with more `rules` and `policies` than its own."""
    make = _Maker(module, placement)
    if module.enable_iam_setup:
        yield from make.role({**module.policies, **(policies or {})})
    yield from make.security_group(rules)
    yield make.launch_template()
    yield make.auto_scaling_group()
    if module.enabled_metrics:
        yield make.metrics()


def cluster_outputs(module: ClusterModule, placement: Placement) -> dict[str, Any]:
    """Return the outputs of a module, named as upstream's; values that AWS chooses are Refs."""
    make = _Maker(module, placement)
    own_profile = bool(module.iam_instance_profile_name)
    return {
        "asg_name": make.asg_name,
        "cluster_size": module.sizes[2],
        # Upstream has a launch configuration, which the launch template replaces.
        "launch_config_name": make.name,
        "launch_template_name": make.name,
        "launch_template_id": Ref(make.step(LAUNCH_TEMPLATE)),
        "security_group_id": Ref(make.step(SECURITY_GROUP)),
        "cluster_tag_key": module.cluster_tag_key,
        "cluster_tag_value": module.cluster_tag_value,
        # As upstream, nothing about a role that the module did not create.
        "iam_role_arn": "" if own_profile else Ref(make.step(ROLE), "arn"),
        "iam_role_id": "" if own_profile else make.name,
        "iam_instance_profile_arn": "" if own_profile else Ref(make.step(INSTANCE_PROFILE), "arn"),
        "iam_instance_profile_id": "" if own_profile else Ref(make.step(INSTANCE_PROFILE), "unique_id"),
        "iam_instance_profile_name": module.iam_instance_profile_name or make.name,
    }


_REFUSABLE = ("BlockDeviceMappings", "EbsOptimized", "MetadataOptions", "Placement")


def launch_options(steps: Sequence[Step]) -> dict[str, Any]:
    """Return the arguments of RunInstances that an account can refuse, from the steps of a module."""
    arguments = {step.action: step.arguments for step in steps}
    data = arguments["create_launch_template"]["LaunchTemplateData"]
    tags = [tag for tag in arguments["create_auto_scaling_group"]["Tags"] if tag["PropagateAtLaunch"]]
    own = tag_specification("instance", {tag["Key"]: tag["Value"] for tag in tags})
    options = {key: data[key] for key in _REFUSABLE if key in data}
    return {**options, "TagSpecifications": [own, *data["TagSpecifications"]]}


def _group(name: str) -> Ref:
    """Return the id of the security group of one of the cluster's groups."""
    return Ref(f"{name}: {SECURITY_GROUP}")


class _Maker:
    """Makes the steps of a module for a placement."""

    def __init__(self, module: ClusterModule, placement: Placement) -> None:
        self.module, self.placement = module, placement
        self.name = f"{module.cluster_name}-{placement.run_id}"
        self.asg_name = f"{module.asg_name or module.cluster_name}-{placement.run_id}"
        # The run's tags come last, so that the user's cannot replace them: they are how a run's resources are found.
        own = {"Name": module.cluster_name, RUN_TAG: placement.run_id, GROUP_TAG: placement.group, **placement.tags}
        self.tags = {**{tag.key: tag.value for tag in module.tags}, **own}
        self.shared = [placement.shared_group] if placement.shared_group else []
        self.kept_back = {tag.key for tag in module.tags if not tag.propagate_at_launch} - own.keys()
        self.propagated = {key: value for key, value in self.tags.items() if key not in self.kept_back}

    def step(self, kind: str) -> str:
        return f"{self.placement.group}: {kind}"

    def role(self, policies: Mapping[str, str]) -> Iterator[Step]:
        module, name = self.module, self.name
        common = {"Path": module.instance_profile_path, "Tags": tag_list(iam_tags(self.tags))}
        trust = ec2_trust(self.placement.partition)
        boundary = given(PermissionsBoundary=module.iam_permissions_boundary)
        arguments = {"RoleName": name, "AssumeRolePolicyDocument": trust, **common, **boundary}
        values = {"arn": "Role.Arn"}
        yield Step(self.step(ROLE), "iam", "create_role", arguments, Creates(ROLE, name), values)
        not_yet = (("NoSuchEntity", ""),)
        for policy, document in policies.items():
            arguments = {"RoleName": name, "PolicyName": policy, "PolicyDocument": document}
            yield Step(self.step(f"policy {policy}"), "iam", "put_role_policy", arguments, transient=not_yet)
        arguments = {"InstanceProfileName": name, **common}
        created = Creates(INSTANCE_PROFILE, name)
        values = {"arn": "InstanceProfile.Arn", "unique_id": "InstanceProfile.InstanceProfileId"}
        yield Step(self.step(INSTANCE_PROFILE), "iam", "create_instance_profile", arguments, created, values)
        arguments = {"InstanceProfileName": name, "RoleName": name}
        joined = self.step("role in its instance profile")
        yield Step(joined, "iam", "add_role_to_instance_profile", arguments, transient=not_yet)

    def security_group(self, extra: Sequence[ExtraRules]) -> Iterator[Step]:
        module, group = self.module, Ref(self.step(SECURITY_GROUP))
        arguments = {
            "GroupName": self.name,
            "Description": f"Hosts of {self.name}",
            "VpcId": self.placement.network.vpc_id,
            "TagSpecifications": [tag_specification("security-group", {**module.security_group_tags, **self.tags})],
        }
        created = Creates(SECURITY_GROUP, self.name, "GroupId")
        yield Step(group.step, "ec2", "create_security_group", arguments, created)

        def rules(name: str, action: str, permissions: Sequence[Mapping[str, Any]]) -> Step:
            arguments = {"GroupId": group, "IpPermissions": permissions}
            return Step(self.step(name), "ec2", action, arguments, transient=(("InvalidGroup.NotFound", ""),))

        yield rules("inbound rules", "authorize_security_group_ingress", fit_rule_quota(self.inbound(group, extra)))
        outbound = module.allow_outbound_cidr_blocks
        if outbound != ANYWHERE:  # a new group allows all outbound traffic
            everything = {"IpProtocol": "-1", "IpRanges": [{"CidrIp": ANYWHERE[0]}]}
            yield rules("no outbound rule", "revoke_security_group_egress", [everything])
            if outbound:
                yield rules("outbound rules", "authorize_security_group_egress", outbound_rules(outbound))

    def inbound(self, group: Ref, extra: Sequence[ExtraRules]) -> list[dict[str, Any]]:
        """Open each port to all of its sources by one rule, because AWS refuses duplicates."""
        module = self.module
        own: _Sources = module.allowed_inbound_cidr_blocks, (*module.allowed_inbound_security_group_ids, group)
        opened = [(module.ports, own)]
        for rules in extra:
            blocks, ids = rules.allowed_inbound_cidr_blocks, rules.allowed_inbound_security_group_ids
            if isinstance(rules, NomadJobRules):
                opened.append((rules.ports, (blocks, (*ids, CLUSTER_GROUPS, group))))
            else:
                opened.append((rules.ports, (blocks, (*ids, group)) if blocks or ids else own))
        ssh = Port("tcp", module.ssh_port, "SSH")
        ssh_blocks = (*module.allowed_ssh_cidr_blocks, *self.placement.jump_blocks)
        opened.append(((ssh,), (ssh_blocks, module.allowed_ssh_security_group_ids)))
        sources: dict[Port, tuple[list[str], list[str | Ref]]] = {}
        for ports, (from_blocks, from_groups) in opened:
            for port in ports:
                known = sources.setdefault(port, ([], []))
                known[0].extend(from_blocks)
                known[1].extend(self.security_groups(from_groups))
        return [
            rule
            for port, (blocks, groups) in sources.items()
            for rule in inbound_rules([port], cidr_blocks=blocks, security_groups=groups)
        ]

    def security_groups(self, named: Sequence[str | Ref]) -> Iterator[str | Ref]:
        """Yield the groups that a rule names, with each of the cluster's in place of CLUSTER_GROUPS."""
        for name in named:
            if name == CLUSTER_GROUPS:
                yield from self.shared or map(_group, self.placement.cluster)
            else:
                yield name

    def launch_template(self) -> Step:
        return Step(
            self.step(LAUNCH_TEMPLATE),
            "ec2",
            "create_launch_template",
            {
                "LaunchTemplateName": self.name,
                "LaunchTemplateData": self.launch_template_data(),
                "TagSpecifications": [tag_specification("launch-template", self.tags)],
            },
            Creates(LAUNCH_TEMPLATE, self.name, "LaunchTemplate.LaunchTemplateId"),
        )

    def launch_template_data(self) -> dict[str, Any]:
        module = self.module
        spot = {"MaxPrice": f"{module.spot_price:.6f}".rstrip("0").rstrip("."), "SpotInstanceType": "one-time"}
        return {
            "ImageId": self.placement.image_id,
            "InstanceType": module.instance_type,
            "EbsOptimized": module.root_volume_ebs_optimized,
            "IamInstanceProfile": {"Name": module.iam_instance_profile_name or self.name},
            # Only an interface can request a public address; the security groups then belong there too.
            "NetworkInterfaces": [
                {
                    "DeviceIndex": 0,
                    "AssociatePublicIpAddress": module.associate_public_ip_address,
                    "DeleteOnTermination": True,
                    "Groups": [Ref(self.step(SECURITY_GROUP)), *self.shared, *module.more_security_groups],
                }
            ],
            "BlockDeviceMappings": [self.root_volume(), *(device.mapping() for device in module.ebs_block_devices)],
            "MetadataOptions": self.metadata_options(),
            # An auto scaling group's tags reach its instances, but neither their volumes nor their interfaces.
            "TagSpecifications": [tag_specification(kind, self.propagated) for kind in ("volume", "network-interface")],
            **given(
                Placement=given(Tenancy=module.tenancy),
                InstanceMarketOptions={"MarketType": "spot", "SpotOptions": spot} if module.spot_price else None,
                KeyName=module.ssh_key_name or self.placement.key_name,
                UserData=base64.b64encode(module.user_data).decode(),
            ),
        }

    def metadata_options(self) -> dict[str, Any]:
        """Return the options of the instance metadata service, without those that the account may decide."""
        options: dict[str, Any] = {
            "HttpEndpoint": "enabled",
            "InstanceMetadataTags": "enabled" if self.tags_in_metadata() else "disabled",
        }
        # An account can refuse "optional".
        if tokens := self.module.metadata_http_tokens or ("required" if self.placement.needs_tokens else ""):
            options["HttpTokens"] = tokens
        if tokens == "required":
            options["HttpPutResponseHopLimit"] = 2  # a token for a container takes one hop more
        return options

    def root_volume(self) -> dict[str, Any]:
        module = self.module
        root = {
            "VolumeType": module.root_volume_type,
            "VolumeSize": module.root_volume_size,
            "DeleteOnTermination": module.root_volume_delete_on_termination,
            # AWS refuses false for an encrypted snapshot.
            **given(Encrypted=module.root_volume_encrypted, Iops=module.root_volume_iops),
        }
        return {"DeviceName": self.placement.root_device, "Ebs": root}

    def tags_in_metadata(self) -> bool:
        # With tags in its metadata, an instance can have no others
        # (https://docs.aws.amazon.com/AWSEC2/latest/UserGuide/work-with-tags-in-IMDS.html).
        keys = (*self.propagated, self.module.cluster_tag_key)
        return all(re.fullmatch(r"[\w+=.,:@-]+", key, re.ASCII) for key in keys)

    def auto_scaling_group(self) -> Step:
        module, (smallest, greatest, desired) = self.module, self.module.sizes
        tags = {**self.tags, module.cluster_tag_key: module.cluster_tag_value}
        arguments: dict[str, Any] = {
            "AutoScalingGroupName": self.asg_name,
            "LaunchTemplate": {"LaunchTemplateId": Ref(self.step(LAUNCH_TEMPLATE)), "Version": "1"},
            "MinSize": smallest,
            "MaxSize": greatest,
            "DesiredCapacity": desired,
            "VPCZoneIdentifier": ",".join(subnet.subnet_id for subnet in self.placement.network.subnets),
            "TerminationPolicies": list(module.chosen_termination_policies),
            "NewInstancesProtectedFromScaleIn": module.protect_from_scale_in,
            "HealthCheckType": module.health_check_type,
            "HealthCheckGracePeriod": module.health_check_grace_period,
            "Tags": [
                {
                    "ResourceId": self.asg_name,
                    "ResourceType": "auto-scaling-group",
                    "Key": key,
                    "Value": value,
                    "PropagateAtLaunch": key not in self.kept_back,
                }
                for key, value in tags.items()
            ],
            **given(
                ServiceLinkedRoleARN=module.service_linked_role_arn,
                # Hooks that are added later would miss the first instances.
                LifecycleHookSpecificationList=[hook.specification() for hook in module.lifecycle_hooks],
            ),
        }
        return Step(
            self.step(AUTO_SCALING_GROUP),
            "autoscaling",
            "create_auto_scaling_group",
            arguments,
            Creates(AUTO_SCALING_GROUP, self.asg_name),
            # AWS may not know the new template yet, nor the new resources that it names.
            transient=(
                ("ValidationError", "The specified launch template"),
                ("ValidationError", "The security group"),
                ("ValidationError", "The key pair"),
                *((("ValidationError", "Invalid IAM Instance Profile"),) if module.enable_iam_setup else ()),
            ),
        )

    def metrics(self) -> Step:
        return Step(
            self.step("metrics"),
            "autoscaling",
            "enable_metrics_collection",
            {
                "AutoScalingGroupName": self.asg_name,
                "Metrics": list(self.module.enabled_metrics),
                "Granularity": "1Minute",  # the only value that AWS accepts
            },
            transient=(("ValidationError", "not found"),),
        )
