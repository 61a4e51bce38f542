"""Authorize API calls by the IAM policies of their callers, with the errors of each AWS service.

A call needs permission for each resource that it names or creates and for each dependent action, such as iam:PassRole,
as listed in AWS's Service Authorization Reference.
"""

import time
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime
from http import HTTPStatus
from typing import Any

from nomad_testkit.ec2.api import ec2_permissions, iam_permissions
from nomad_testkit.ec2.api.errors import ApiError
from nomad_testkit.ec2.api.policies import ANY, UNKNOWN, AccessRequest, Decision, evaluate, evaluate_resource_policy
from nomad_testkit.ec2.api.principals import Principal
from nomad_testkit.ec2.api.s3 import listed_keys
from nomad_testkit.ec2.api.service_permissions import ServicePermissions

AUTHORIZE = "nomad_testkit.authorize"
"""The key of the function that authorizes a request, in the request's WSGI environment."""
SERVICE = "nomad_testkit.service"
"""The key of the service that a request is signed for; moto has other names for some."""
_WHO_AM_I = "sts:GetCallerIdentity"
"""This call needs no permission."""
_UNKEPT = frozenset(f"sts:{call}" for call in ("GetSessionToken", "GetFederationToken"))
"""moto returns credentials for these calls but does not store them, so nobody could use them."""
_UNPROVEN = frozenset(f"sts:{call}" for call in ("AssumeRoleWithSAML", "AssumeRoleWithWebIdentity"))
"""moto accepts any proof of identity for these calls."""
_PLAINLY_DENIED = ("autoscaling", "iam", "sts", "s3", "elasticloadbalancing", "route53", "sqs", "monitoring", "rds")
"""The services whose error is AccessDenied, without the suffix Exception."""
_S3_ACTIONS = {"HeadBucket": "ListBucket", "ListBuckets": "ListAllMyBuckets", "DeleteObjects": "DeleteObject"}
"""Calls to S3 whose permission has another name."""


def authorize_action(response: Any, _: str = ANY) -> None:
    """Authorize a request to any service but S3, in place of moto's own method. Raises ApiError."""
    environ = response.normalized_request.environ
    if (authorize := environ.get(AUTHORIZE)) is not None:
        authorize(response, f"{environ[SERVICE]}:{response._get_action()}", UNKNOWN)


def authorize_s3(response: Any, bucket_name: str | None = None, key_name: str | None = None) -> None:
    """Authorize a request to S3, in place of moto's own method. Raises ApiError."""
    if (authorize := response.normalized_request.environ.get(AUTHORIZE)) is not None:
        called = str(response.data.get("Action"))
        several = called == "DeleteObject" and not key_name
        for key in listed_keys(response.body) if several else [key_name]:
            path = f"{bucket_name}/{key}" if key else bucket_name
            resource = f"arn:{response.partition}:s3:::{path}" if path else ANY
            authorize(response, f"s3:{_S3_ACTIONS.get(called, called)}", resource)


class Authorizer:
    """Authorizes the calls to one account and region."""

    def __init__(self, account: str, region: str, ec2: Any, autoscaling: Any, iam: Any) -> None:
        self._region = region
        self._iam = iam
        self._service_permissions = ServicePermissions(account, region)
        self._iam_permissions = iam_permissions.IamPermissions(account, iam)
        self._ec2_permissions = ec2_permissions.Ec2Permissions(account, region, ec2, autoscaling, self._iam_permissions)

    def authorize(self, principal: Principal, response: Any, action: str, resource: str = ANY) -> None:
        """Raise ApiError unless the caller's policies allow everything that a call needs."""
        if action in _UNKEPT | _UNPROVEN:
            raise NotImplementedError(f"{action.partition(':')[2]}; use AssumeRole")
        if action == _WHO_AM_I:
            return
        service = action.partition(":")[0]
        context = self._context(principal, response.normalized_request.environ)
        if action == "sts:AssumeRole":
            self._assume(principal, response.params, context)
        elif not principal.unrestricted:
            for request in self._requests(action, resource, response, context):
                require_allowed(service, principal, request)

    def _requests(
        self, action: str, resource: str, response: Any, context: Mapping[str, tuple[str, ...]]
    ) -> Iterator[AccessRequest]:
        service, _, call = action.partition(":")
        if service == "ec2":
            yield from self._ec2_permissions.for_ec2(call, response.params, context)
        elif service == "autoscaling":
            yield from self._ec2_permissions.for_autoscaling(call, response.params, context)
        elif service == "iam":
            yield from self._iam_permissions.for_iam(call, response.params, context)
        elif service == "sts":
            yield AccessRequest(action, ANY, context)
        elif resource != UNKNOWN:
            yield self._service_permissions.for_s3(action, resource, response, context)
        else:
            yield from self._service_permissions.for_call(service, call, response, context)

    def _context(self, principal: Principal, environ: Mapping[str, Any]) -> dict[str, tuple[str, ...]]:
        """Return the values of the global condition keys.

        https://docs.aws.amazon.com/IAM/latest/UserGuide/reference_policies_condition-keys.html
        """
        context = {
            "aws:PrincipalArn": principal.role_arn or principal.arn,
            "aws:PrincipalAccount": principal.arn.split(":")[4],
            "aws:PrincipalType": "AssumedRole" if principal.role_arn else "User",
            "aws:RequestedRegion": self._region,
            "aws:SecureTransport": "true" if environ.get("wsgi.url_scheme") == "https" else "false",
            "aws:SourceIp": str(environ.get("REMOTE_ADDR", "")),
            "aws:CurrentTime": datetime.now(UTC).isoformat(),
            "aws:EpochTime": str(int(time.time())),
            "ec2:Region": self._region,
        }
        if principal.role_arn is None:
            context["aws:username"] = principal.arn.rpartition("/")[2]
        return {key: (value,) for key, value in context.items()}

    def _assume(self, principal: Principal, params: Mapping[str, Any], context: Mapping[str, tuple[str, ...]]) -> None:
        """Authorize AssumeRole.

        The role must trust the caller, who also needs permission unless the trust policy names that very caller.
        """
        if params.get("PolicyArns"):
            raise NotImplementedError("AssumeRole with PolicyArns; use Policy")
        arn = str(params.get("RoleArn"))
        keys = {"sts:ExternalId": params.get("ExternalId"), "sts:RoleSessionName": params.get("RoleSessionName")}
        context = {**context, **{key: (str(value),) for key, value in keys.items() if value is not None}}
        request = AccessRequest("sts:AssumeRole", arn, context)
        callers = [principal.arn, *([principal.role_arn] if principal.role_arn else [])]
        role = next((one for one in self._iam.roles.values() if one.arn == arn), None)
        trust = str(role.assume_role_policy_document) if role is not None else "{}"
        trusted = [evaluate([trust], request, caller) for caller in callers]
        if Decision.ALLOWED not in trusted or Decision.EXPLICIT_DENY in trusted:
            why = "with an explicit deny" if Decision.EXPLICIT_DENY in trusted else "because the role does not trust it"
            raise _access_denied("sts", principal, request, why)
        if not any(caller in trust for caller in callers):
            require_allowed("sts", principal, request)


def require_allowed(service: str, principal: Principal, request: AccessRequest) -> None:
    """Raise AWS's error unless every kind of policy that applies to the caller allows the request."""
    limits = [("permissions boundary", principal.boundary), ("session policy", principal.session_policy)]
    kinds = [("identity-based policy", principal.documents), *((kind, (limit,)) for kind, limit in limits if limit)]
    answers = [(kind, evaluate(documents, request)) for kind, documents in kinds]
    own = evaluate_resource_policy(request, [principal.arn, *filter(None, [principal.role_arn])])
    for kind, said in [*answers, ("resource-based policy", own)]:
        if said is Decision.EXPLICIT_DENY:
            an = "an" if kind.startswith("identity") else "a"
            raise _access_denied(service, principal, request, f"with an explicit deny in {an} {kind}")
    # The resource's policy can stand in for the identity-based ones, but not for their limits.
    for kind, said in answers[1:] if own is Decision.ALLOWED else answers:
        if said is Decision.IMPLICIT_DENY:
            raise _access_denied(service, principal, request, f"because no {kind} allows the {request.action} action")


def _access_denied(service: str, principal: Principal, request: AccessRequest, why: str) -> ApiError:
    resource = "" if request.resource in (ANY, UNKNOWN) else f" on resource: {request.resource}"
    said = f"User: {principal.arn} is not authorized to perform: {request.action}{resource} {why}"
    if service == "ec2":
        said = f"You are not authorized to perform this operation. {said}"
        return ApiError(service, HTTPStatus.FORBIDDEN, "UnauthorizedOperation", said)
    code = "AccessDenied" if service in _PLAINLY_DENIED else "AccessDeniedException"
    return ApiError(service, HTTPStatus.FORBIDDEN, code, said)
