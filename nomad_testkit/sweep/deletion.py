"""Delete one resource of each kind, with the calls that AWS requires before it."""

from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any

from nomad_testkit.runs.tags import (
    AUTO_SCALING_GROUP,
    IMAGE,
    INSTANCE_PROFILE,
    ROLE,
    RUN_TAG,
    SECURITY_GROUP,
    SNAPSHOT,
    tag_value,
)
from nomad_testkit.sweep import ec2_kinds
from nomad_testkit.sweep.resources import KINDS, Resource
from nomad_testkit.sweep.service_kinds import SERVICE_KINDS, kind_of
from nomad_testkit.targets.aws.errors import AWS_ERRORS, unless_missing
from nomad_testkit.targets.base import snapshots_of

if TYPE_CHECKING:
    from mypy_boto3_autoscaling import AutoScalingClient
    from mypy_boto3_ec2 import EC2Client
    from mypy_boto3_iam import IAMClient

_EC2 = {kind.kind: kind for kind in ec2_kinds.EC2_KINDS.values()}
_SUBNET = list(_EC2).index(ec2_kinds.SUBNET)
BEFORE_SECURITY_GROUPS = (*(kind.kind for kind in SERVICE_KINDS if kind.delete), *list(_EC2)[:_SUBNET])
AFTER_SECURITY_GROUPS = tuple(_EC2)[_SUBNET:]
ORDER = (
    *(kind for kind in KINDS if kind != SECURITY_GROUP),
    INSTANCE_PROFILE,
    ROLE,
    *BEFORE_SECURITY_GROUPS,
    SECURITY_GROUP,
    *AFTER_SECURITY_GROUPS,
)
"""Each kind may keep later ones in use."""


class Deletions:
    """Deletes resources of a run; `delete` raises boto3's errors unchanged."""

    def __init__(self, client: Callable[[str], Any], run_id: str) -> None:
        self.ec2: EC2Client = client("ec2")
        self.autoscaling: AutoScalingClient = client("autoscaling")
        self.iam: IAMClient = client("iam")
        self.client, self.run_id = client, run_id

    def delete(self, resource: Resource) -> Iterable[Resource]:
        """Delete a resource, and return those that it has kept from being deleted: an AMI has snapshots."""
        if resource.kind == IMAGE:
            return self._image(resource)
        if resource.kind == INSTANCE_PROFILE:
            self._profile(resource.name)
        elif resource.kind == ROLE:
            self._role(resource.name)
        elif resource.kind in _EC2:
            ec2_kinds.delete(self.ec2, _EC2[resource.kind], resource.id)
        elif resource.kind not in KINDS:
            other, name = kind_of(resource.id)
            assert other is not None
            assert other.delete is not None
            other.delete(self.client(other.service), resource.id, name)
        else:
            kind, more = KINDS[resource.kind], {}
            client: Any = self.ec2
            if resource.kind == AUTO_SCALING_GROUP:
                client, more = self.autoscaling, {"ForceDelete": True}
            getattr(client, f"delete_{kind.noun}")(**{kind.id or kind.name: resource.id}, **more)
        return ()

    def claim(self, group: Resource) -> None:
        """Tag an auto scaling group if that is allowed: the generated policy lets only tagged ones be deleted."""
        tag = {"Key": RUN_TAG, "Value": self.run_id, "PropagateAtLaunch": True}
        tags: Any = [{"ResourceId": group.id, "ResourceType": "auto-scaling-group", **tag}]
        with suppress(*AWS_ERRORS):
            self.autoscaling.create_or_update_tags(Tags=tags)

    def unlink(self, group: Resource, groups: Sequence[Resource]) -> None:
        """Revoke the rules that name another group of the run: AWS does not delete a group that a rule names."""
        others = {other.id for other in groups} - {group.id}
        if not others:
            return
        facts = self.ec2.describe_security_groups(GroupIds=[group.id])["SecurityGroups"][0]
        rules: list[tuple[Any, Any]] = [(self.ec2.revoke_security_group_ingress, one) for one in facts["IpPermissions"]]
        rules += [(self.ec2.revoke_security_group_egress, one) for one in facts.get("IpPermissionsEgress", ())]
        for revoke, permission in rules:
            pairs = [pair for pair in permission.get("UserIdGroupPairs", ()) if pair.get("GroupId") in others]
            if pairs:
                rule: Any = {key: permission[key] for key in ("IpProtocol", "FromPort", "ToPort") if key in permission}
                named = ("GroupId", "Description")  # the embedded EC2 finds a rule only with its description
                rule["UserIdGroupPairs"] = [{k: v for k, v in pair.items() if k in named} for pair in pairs]
                revoke(GroupId=group.id, IpPermissions=[rule])

    def _profile(self, name: str) -> None:
        answer = self.iam.get_instance_profile(InstanceProfileName=name)
        for role in answer["InstanceProfile"]["Roles"]:
            remove = partial(self.iam.remove_role_from_instance_profile, RoleName=role["RoleName"])
            unless_missing(partial(remove, InstanceProfileName=name))
        self.iam.delete_instance_profile(InstanceProfileName=name)

    def _role(self, name: str) -> None:
        for names in self.iam.get_paginator("list_role_policies").paginate(RoleName=name):
            for policy in names["PolicyNames"]:
                unless_missing(partial(self.iam.delete_role_policy, RoleName=name, PolicyName=policy))
        for policies in self.iam.get_paginator("list_attached_role_policies").paginate(RoleName=name):
            for attached in policies["AttachedPolicies"]:
                detach = partial(self.iam.detach_role_policy, RoleName=name)
                unless_missing(partial(detach, PolicyArn=attached["PolicyArn"]))
        self.iam.delete_role(RoleName=name)

    def _image(self, image: Resource) -> list[Resource]:
        """Deregister an AMI, and return its snapshots, even those without the tag."""
        # For an image deleted a moment ago AWS returns an empty list, or no list at all.
        described = self.ec2.describe_images(ImageIds=[image.id]).get("Images") or [{}]
        unless_missing(partial(self.ec2.deregister_image, ImageId=image.id))
        names = snapshots_of(described[0])
        return [Resource(SNAPSHOT, name, name) for name in names if self._made_for(image, name)]

    def _made_for(self, image: Resource, name: str) -> bool:
        """Return whether a snapshot bears the tag or names the AMI in its description, as AWS writes it."""
        answer: Any = unless_missing(partial(self.ec2.describe_snapshots, SnapshotIds=[name])) or {}
        (facts,) = answer.get("Snapshots") or [{}]
        tagged = tag_value(facts.get("Tags", ()), RUN_TAG) == self.run_id
        return tagged or image.id in facts.get("Description", "")
