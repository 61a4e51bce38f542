"""Scaling policies by group and name; in moto, policies of the same name replace each other."""

from __future__ import annotations

from moto.autoscaling.responses import AutoScalingResponse
from moto.core.responses import ActionResult


class PolicyRequests(AutoScalingResponse):
    """No alarm triggers a policy here: only ExecutePolicy does."""

    def put_scaling_policy(self) -> ActionResult:
        answer = super().put_scaling_policy()
        policies = self.autoscaling_backend.policies
        policy = policies.pop(self._get_param("PolicyName"))
        policy.enabled = self._get_bool_param("Enabled", True)
        policy.predictive_scaling_configuration = policy.predictive_scaling_configuration or None
        policies[policy.arn] = policy
        return answer

    def delete_policy(self) -> ActionResult:
        self._name_by_arn()
        return super().delete_policy()

    def execute_policy(self) -> ActionResult:
        self._name_by_arn()
        return super().execute_policy()

    def _name_by_arn(self) -> None:
        group, name = self._get_param("AutoScalingGroupName"), self._get_param("PolicyName")
        for policy in self.autoscaling_backend.describe_policies(group, [name])[:1]:
            self.params["PolicyName"] = policy.arn
