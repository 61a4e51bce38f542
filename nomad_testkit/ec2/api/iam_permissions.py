"""The permissions that calls to IAM need: resources, condition keys and dependent actions."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from nomad_testkit.ec2.api.policies import ANY, AccessRequest

Context = Mapping[str, Sequence[str]]

_KINDS = (
    ("InstanceProfileName", "instance-profile", "instance_profiles"),
    ("RoleName", "role", "roles"),
    ("GroupName", "group", "groups"),
    ("UserName", "user", "users"),
)
"""Parameters that name resources, with the kind and moto's attribute; the first that a call has names its resource."""
_OF_A_USER = ("AccessKey", "LoginProfile", "SSHPublicKey", "SigningCertificate", "GetUser")
"""Parts of the names of calls whose default user is the caller."""
_TAGGING = {
    "CreateRole": "TagRole",
    "CreateUser": "TagUser",
    "CreateInstanceProfile": "TagInstanceProfile",
    "CreatePolicy": "TagPolicy",
}


def request_tags(tags: Mapping[str, str]) -> dict[str, tuple[str, ...]]:
    """Return the condition keys for tags in a request."""
    keys: dict[str, tuple[str, ...]] = {f"aws:RequestTag/{key}": (value,) for key, value in tags.items()}
    return keys | ({"aws:TagKeys": tuple(tags)} if tags else {})


def resource_tags(service: str, tags: Mapping[str, str]) -> dict[str, tuple[str, ...]]:
    """Return the condition keys for the tags of a resource."""
    return {f"{prefix}:ResourceTag/{key}": (value,) for prefix in ("aws", service) for key, value in tags.items()}


def tags_of(listed: Any) -> dict[str, str]:
    """Convert tags to a dictionary from any form that AWS or moto uses."""
    if isinstance(listed, Mapping):
        return {key: tag["Value"] if isinstance(tag, Mapping) else str(tag) for key, tag in listed.items()}
    return {
        str(tag.get("Key", tag.get("key"))): str(tag.get("Value") or tag.get("value") or "") for tag in listed or ()
    }


class IamPermissions:
    """The permissions for calls to one account."""

    def __init__(self, account: str, iam: Any) -> None:
        self._account, self._iam = account, iam

    def for_iam(self, call: str, params: Mapping[str, Any], context: Context) -> Iterator[AccessRequest]:
        """Yield the permissions that a call needs."""
        resource, tags = self._resource(call, params, context)
        given = tags_of(params.get("Tags"))
        context = {**context, **resource_tags("iam", tags), **request_tags(given)}
        for key, name in (("iam:PermissionsBoundary", "PermissionsBoundary"), ("iam:PolicyARN", "PolicyArn")):
            if params.get(name):
                context[key] = (str(params[name]),)
        if call == "CreateServiceLinkedRole":
            context["iam:AWSServiceName"] = (str(params.get("AWSServiceName")),)
        yield AccessRequest(f"iam:{call}", resource, context)
        if given and (tagging := _TAGGING.get(call)):
            yield AccessRequest(f"iam:{tagging}", resource, context)
        if call == "AddRoleToInstanceProfile":
            yield self._passing(self._named("role", "roles", str(params.get("RoleName")))[0], context)

    def pass_roles(self, profile: Mapping[str, Any], context: Context) -> Iterator[AccessRequest]:
        """Yield the permissions to pass the roles of an instance profile, given by Name or Arn."""
        wanted = {profile.get("Name"), profile.get("Arn")} - {None}
        for known in self._iam.instance_profiles.values():
            if wanted & {known.name, known.arn}:
                for role in known.roles:
                    yield self._passing(role.arn, context)

    @staticmethod
    def _passing(role_arn: str, context: Context) -> AccessRequest:
        own = {key: value for key, value in context.items() if "Tag/" not in key and key != "aws:TagKeys"}
        return AccessRequest("iam:PassRole", role_arn, {**own, "iam:PassedToService": ("ec2.amazonaws.com",)})

    def _resource(self, call: str, params: Mapping[str, Any], context: Context) -> tuple[str, Mapping[str, str]]:
        if call == "CreateServiceLinkedRole":
            service = params.get("AWSServiceName")
            return f"arn:aws:iam::{self._account}:role/aws-service-role/{service}/*", {}
        for name, kind, place in _KINDS:
            if params.get(name):
                return self._named(kind, place, str(params[name]), str(params.get("Path") or "/"))
        if params.get("PolicyArn") or params.get("PolicySourceArn"):
            return str(params.get("PolicyArn") or params["PolicySourceArn"]), {}
        if call == "CreatePolicy":
            return f"arn:aws:iam::{self._account}:policy{params.get('Path') or '/'}{params.get('PolicyName')}", {}
        if any(part in call for part in _OF_A_USER):
            return str(context["aws:PrincipalArn"][0]), {}
        return ANY, {}

    def _named(self, kind: str, place: str, name: str, path: str = "/") -> tuple[str, Mapping[str, str]]:
        resources = getattr(self._iam, place)
        resource = resources.get(name) or next((each for each in resources.values() if each.name == name), None)
        if resource is None:
            return f"arn:aws:iam::{self._account}:{kind}{path}{name}", {}
        return str(resource.arn), tags_of(getattr(resource, "tags", None))
