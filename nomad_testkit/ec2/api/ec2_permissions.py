"""The permissions that calls to EC2 and Auto Scaling need: resources, condition keys and dependent actions."""

import re
from collections.abc import Iterator, Mapping
from typing import Any

from moto.ec2.utils import EC2_RESOURCE_TO_PREFIX

from nomad_testkit.ec2.api.iam_permissions import Context, IamPermissions, request_tags, resource_tags, tags_of
from nomad_testkit.ec2.api.policies import ANY, AccessRequest

_READING = ("Describe", "List", "GetConsole")
_KINDS = {prefix: kind for kind, prefix in EC2_RESOURCE_TO_PREFIX.items()}
"""The kinds of resources by the prefixes of their ids."""
_ID = re.compile(r"([a-z-]+)-[0-9a-f]{8,17}")
_CREATED: Mapping[str, tuple[str, ...]] = {
    "RunInstances": ("instance", "volume", "network-interface"),
    "CreateSecurityGroup": ("security-group",),
    "CreateLaunchTemplate": ("launch-template",),
    "CreateKeyPair": ("key-pair",),
    "ImportKeyPair": ("key-pair",),
    "CreateImage": ("image", "snapshot"),
    "CreateVolume": ("volume",),
    "CreateSnapshot": ("snapshot",),
    "CreatePlacementGroup": ("placement-group",),
    "CreateVpc": ("vpc",),
    "CreateSubnet": ("subnet",),
    "CreateNetworkInterface": ("network-interface",),
    "RegisterImage": ("image",),
    "CopyImage": ("image",),
    "ImportImage": ("image", "snapshot"),
    "ImportSnapshot": ("snapshot",),
}
"""What a call creates; it has no id yet."""
_WITHOUT_ACCOUNT = ("image", "snapshot")
_SERVICE_ROLE = "role/aws-service-role/autoscaling.amazonaws.com/AWSServiceRoleForAutoScaling"


class Ec2Permissions:
    """The permissions for calls to one account and region."""

    def __init__(self, account: str, region: str, ec2: Any, autoscaling: Any, iam: IamPermissions) -> None:
        self._account, self._region = account, region
        self._ec2, self._autoscaling, self._iam = ec2, autoscaling, iam

    def for_ec2(self, call: str, params: Mapping[str, Any], context: Context) -> Iterator[AccessRequest]:
        """Yield the permissions that a call to EC2 needs."""
        action = f"ec2:{call}"
        if call.startswith(_READING):
            yield AccessRequest(action, ANY, context)
            return
        template = self._template(params.get("LaunchTemplate")) if call == "RunInstances" else None
        if template is not None:
            yield from self._launch(params, template, context)
            return
        given = _specified(params)
        if call in ("CreateTags", "DeleteTags"):
            context = {**context, **request_tags(tags_of(params.get("Tags")))}
        if call == "ModifyImageAttribute" and (description := params.get("Description")):
            context = {**context, "ec2:Attribute/Description": (str(description.get("Value", "")),)}
        created = _CREATED.get(call, ())
        existing = [(kind, name) for kind, name in self._existing(params) if kind not in created or call == "CopyImage"]
        if call == "CreateSecurityGroup" and not params.get("VpcId"):
            existing.append(("vpc", self._ec2.get_default_vpc().id))
        requests = [self._request(action, kind, name, context) for kind, name in existing]
        requests += [
            AccessRequest(action, self._new(kind, params), {**context, **request_tags(given.get(kind, {}))})
            for kind in created
        ]
        yield from requests or [AccessRequest(action, ANY, context)]
        yield from self._tagging(call, params, given, context)
        if profile := params.get("IamInstanceProfile"):
            yield from self._iam.pass_roles(profile, context)

    def for_autoscaling(self, call: str, params: Mapping[str, Any], context: Context) -> Iterator[AccessRequest]:
        """Yield the permissions that a call to Auto Scaling needs.

        A group launches instances on behalf of its creator, who therefore needs the permissions for that.
        """
        action = f"autoscaling:{call}"
        if call.startswith(_READING):
            yield AccessRequest(action, ANY, context)
            return
        tags = params.get("Tags") or ()
        new = {**context, **request_tags(tags_of(tags))}
        names = {params.get("AutoScalingGroupName"), *(tag.get("ResourceId") for tag in tags), self._group_of(params)}
        for name in sorted(str(name) for name in names if name):
            resource, had = self._group(name)
            yield AccessRequest(action, resource, {**new, **resource_tags("autoscaling", had)})
            if tags and call == "CreateAutoScalingGroup":
                yield AccessRequest("autoscaling:CreateOrUpdateTags", resource, new)
        if not any(names):
            yield AccessRequest(action, ANY, new)
        if call in ("CreateAutoScalingGroup", "UpdateAutoScalingGroup"):
            if template := self._template(params.get("LaunchTemplate")):
                subnets = {"SubnetIds": str(params.get("VPCZoneIdentifier") or "").split(",")}
                yield from self._launch(subnets, template, context)
            if call == "CreateAutoScalingGroup" and not params.get("ServiceLinkedRoleARN"):
                service = {**context, "iam:AWSServiceName": ("autoscaling.amazonaws.com",)}
                role = f"arn:aws:iam::{self._account}:{_SERVICE_ROLE}"
                yield AccessRequest("iam:CreateServiceLinkedRole", role, service)

    def _launch(self, params: Mapping[str, Any], template: Any, context: Context) -> Iterator[AccessRequest]:
        """Yield the permissions that a launch from a launch template needs."""
        version = str((params.get("LaunchTemplate") or {}).get("Version") or "$Default")
        data = template.get_version(version).data
        own = self._arn("launch-template", template.id)
        context = {**context, "ec2:LaunchTemplate": (own,), "ec2:IsLaunchTemplateResource": ("true",)}
        yield self._request("ec2:RunInstances", "launch-template", template.id, context)
        named = dict.fromkeys([*self._existing(data), *self._existing(params)])
        named |= {("subnet", subnet.strip()): None for subnet in params.get("SubnetIds", ()) if subnet.strip()}
        for kind, name in named:
            if kind != "launch-template":
                yield self._request("ec2:RunInstances", kind, name, context)
        given = {
            kind: {**_specified(data).get(kind, {}), **_specified(params).get(kind, {})} for kind in _KINDS.values()
        }
        for kind in _CREATED["RunInstances"]:
            yield AccessRequest("ec2:RunInstances", self._arn(kind, ANY), {**context, **request_tags(given[kind])})
        yield from self._tagging("RunInstances", params, given, context)
        if profile := params.get("IamInstanceProfile") or data.get("IamInstanceProfile"):
            yield from self._iam.pass_roles(profile, context)

    def _tagging(
        self, call: str, params: Mapping[str, Any], given: Mapping[str, Mapping[str, str]], context: Context
    ) -> Iterator[AccessRequest]:
        """Yield the permissions to tag resources on creation, which AWS checks separately."""
        for kind, tags in given.items():
            if tags:
                new = {**context, **request_tags(tags), "ec2:CreateAction": (call,)}
                yield AccessRequest("ec2:CreateTags", self._new(kind, params), new)

    def _existing(self, params: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
        """Yield the kind and id of each resource that parameters name; for a key pair, its name."""
        for value in params.values():
            for name in value if isinstance(value, list) else [value]:
                match = _ID.fullmatch(name) if isinstance(name, str) else None
                if match and match[1] in _KINDS:
                    yield _KINDS[match[1]], name
        for interface in params.get("NetworkInterfaces") or ():
            yield from self._existing(interface)
        if name := params.get("KeyName"):
            yield "key-pair", str(name)
        for name in [params.get("GroupName"), *(params.get("SecurityGroups") or ())]:
            if name and (group := self._ec2.get_security_group_by_name_or_id(str(name))):
                yield "security-group", group.id
        if (name := params.get("LaunchTemplateName")) and not params.get("LaunchTemplateData"):
            yield "launch-template", self._ec2.launch_template_name_to_ids.get(str(name), str(name))

    def _request(self, action: str, kind: str, name: str, context: Context) -> AccessRequest:
        """Build the request for an existing resource, with its tags."""
        tags = dict(self._ec2.tags.get(name, {}))
        if kind == "key-pair":
            pair = next((key for key in self._ec2.key_pairs.values() if name in (key.key_name, key.id)), None)
            tags = tags_of(pair.get_tags()) if pair is not None else {}
            name = pair.key_name if pair is not None else name
        return AccessRequest(action, self._arn(kind, name), {**context, **resource_tags("ec2", tags)})

    def _new(self, kind: str, params: Mapping[str, Any]) -> str:
        return self._arn(kind, str(params["KeyName"]) if kind == "key-pair" and params.get("KeyName") else ANY)

    def _arn(self, kind: str, name: str) -> str:
        account = "" if kind in _WITHOUT_ACCOUNT else self._account
        return f"arn:aws:ec2:{self._region}:{account}:{kind}/{name}"

    def _template(self, named: Mapping[str, Any] | None) -> Any:
        named = named or {}
        templates = self._ec2.launch_templates
        name = named.get("LaunchTemplateName")
        return templates.get(named.get("LaunchTemplateId") or self._ec2.launch_template_name_to_ids.get(name))

    def _group(self, name: str) -> tuple[str, dict[str, str]]:
        group = dict(self._autoscaling.autoscaling_groups).get(name)
        if group is None:
            prefix = f"arn:aws:autoscaling:{self._region}:{self._account}:autoScalingGroup"
            return f"{prefix}:{ANY}:autoScalingGroupName/{name}", {}
        return group.arn, tags_of(group.tags)

    def _group_of(self, params: Mapping[str, Any]) -> str | None:
        for group in self._autoscaling.autoscaling_groups.values():
            if any(state.instance.id == params.get("InstanceId") for state in group.instance_states):
                return str(group.name)
        return None


def _specified(params: Mapping[str, Any]) -> dict[str, dict[str, str]]:
    """Return the tags for new resources, by kind."""
    tags: dict[str, dict[str, str]] = {}
    for spec in params.get("TagSpecifications") or ():
        tags.setdefault(str(spec.get("ResourceType")), {}).update(tags_of(spec.get("Tags")))
    return tags
