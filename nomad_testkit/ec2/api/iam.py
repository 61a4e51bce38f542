"""What moto's IAM lacks: the policy simulator, permissions boundaries of users, AWS's policies on demand."""

import functools
import json
from collections.abc import Iterable
from types import SimpleNamespace
from typing import Any

from moto.core.responses import ActionResult, EmptyResult
from moto.iam.aws_managed_policies import aws_managed_policies_data
from moto.iam.exceptions import NotFoundException
from moto.iam.models import AWSManagedPolicy, IAMBackend, Role, User
from moto.iam.responses import IamResponse

from nomad_testkit.ec2.api.policies import ANY, AccessRequest, Decision, evaluate, missing_keys
from nomad_testkit.ec2.api.principals import policies_of

_STRICTEST = (Decision.EXPLICIT_DENY, Decision.IMPLICIT_DENY, Decision.ALLOWED)
_OF_AWS = ":iam::aws:policy/"


@functools.cache
def _aws_policies() -> dict[str, Any]:
    """Parse moto's copy of the policies that AWS manages; it has 5 MB, which most clouds never need."""
    return dict(json.loads(aws_managed_policies_data))


class CloudUser(User):
    """A user who can have a permissions boundary, as moto's roles can."""

    permissions_boundary_arn: str | None = None
    permissions_boundary = Role.permissions_boundary


class CloudIamResponse(IamResponse):
    """Requests to IAM that moto does not implement."""

    def call_action(self) -> Any:
        """Add the policies of AWS that a request names or lists, and answer it."""
        named = [str(self._get_param(name)) for name in ("PolicyArn", "PermissionsBoundary")]
        self.backend.add_aws_policies(arn.rpartition("/")[2] for arn in named if _OF_AWS in arn)
        if self._get_action() == "ListPolicies" and self._get_param("Scope") != "Local":
            self.backend.add_aws_policies(_aws_policies())
        return super().call_action()

    def create_user(self) -> ActionResult:
        answer = super().create_user()
        self.put_user_permissions_boundary()
        return answer

    def put_user_permissions_boundary(self) -> ActionResult:
        """Answer PutUserPermissionsBoundary."""
        user = self.backend.get_user(self._get_param("UserName"))
        user.permissions_boundary_arn = self._get_param("PermissionsBoundary")
        return EmptyResult()

    delete_user_permissions_boundary = put_user_permissions_boundary  # its request has no PermissionsBoundary

    def simulate_principal_policy(self) -> ActionResult:
        """Answer SimulatePrincipalPolicy; the permissions boundary counts too."""
        source = str(self._get_param("PolicySourceArn"))
        policies = policies_of(self.backend, source)
        if policies is None:
            raise NotFoundException(f"Cannot find entity with ARN {source}")
        return self._simulate(*policies)

    def simulate_custom_policy(self) -> ActionResult:
        """Answer SimulateCustomPolicy, which knows only the policies in the request."""
        return self._simulate((), None)

    def _simulate(self, documents: Iterable[str], boundary: str | None) -> ActionResult:
        documents = (*documents, *(self._get_param("PolicyInputList") or ()))
        boundary = next(iter(self._get_param("PermissionsBoundaryPolicyInputList") or ()), boundary)
        context = {
            entry["ContextKeyName"]: tuple(map(str, entry.get("ContextKeyValues") or ()))
            for entry in self._get_param("ContextEntries") or ()
        }
        results = []
        for action in self._get_param("ActionNames") or ():
            for resource in self._get_param("ResourceArns") or (ANY,):
                request = AccessRequest(str(action), str(resource), context)
                answers = [evaluate(documents, request), *([evaluate([boundary], request)] if boundary else [])]
                decision = min(answers, key=_STRICTEST.index)
                results.append(
                    {
                        "EvalActionName": action,
                        "EvalResourceName": resource,
                        "EvalDecision": decision.value,
                        "MatchedStatements": [],
                        "MissingContextValues": missing_keys([*documents, boundary or "{}"], request),
                    }
                )
        return ActionResult({"EvaluationResults": results, "IsTruncated": False})


class CloudIamBackend(IAMBackend):
    """moto's IAM with the requests above."""

    _url_module = SimpleNamespace(url_paths={"{0}/": CloudIamResponse.dispatch})

    def add_aws_policies(self, names: Iterable[str]) -> None:
        """Add the policies with these names that AWS manages, unless the account has them already."""
        known = {policy.name for policy in self.aws_managed_policies}
        for name in names:
            if name not in known and (data := _aws_policies().get(name)):
                policy = AWSManagedPolicy.from_data(name, self.account_id, self.region_name, data)
                self.aws_managed_policies.append(policy)
                self.managed_policies[policy.arn] = policy

    def remove_role_from_instance_profile(self, profile_name: str, role_name: str) -> None:
        """Remove a role from an instance profile; for a role that is not in it, moto fails with an internal error."""
        if self.get_role(role_name) not in self.get_instance_profile(profile_name).roles:
            raise NotFoundException(f"The role with name {role_name} cannot be found in {profile_name}.")
        super().remove_role_from_instance_profile(profile_name, role_name)
