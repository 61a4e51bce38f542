"""Ask an account whether a name is taken.

AWS creates most of these by a call that succeeds for an existing one. The others refuse, but too late: a policy that
names such a role or bucket may be written first.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any

from nomad_testkit.provision.terraform.planned import strings_in
from nomad_testkit.targets.aws.errors import AWS_ERRORS, RETRY_SECONDS, code_of, is_not_found, retry_transient
from nomad_testkit.wait import Deadline

_MISSING = ("404", "NoSuchBucket", "AWS.SimpleQueueService.NonExistentQueue", "QueueDoesNotExist")


@dataclass(frozen=True, slots=True)
class Lookup:
    """The request that finds a resource by its name."""

    attribute: str
    service: str
    operation: str
    parameter: str
    """Takes the name; in a list if it ends in ``s``."""
    lists: bool = False
    """Whether the response is a list, which may lack it; otherwise an error says that it is missing."""
    more: Mapping[str, Any] = field(default_factory=dict)

    def exists(self, client: Callable[[str], Any], values: Mapping[str, Any], arn_start: str) -> bool:
        """Return whether a resource with these planned values exists. Raise boto3's errors.

        `arn_start` is ``arn:PARTITION:{}:REGION:ACCOUNT:``.
        """
        name = values[self.attribute]
        key = arn_start.format(self.service) + name if self.parameter.endswith("Arn") else name
        request = {self.parameter: [key] if self.parameter.endswith("s") else key} if self.parameter else {}
        request |= {"EventBusName": values["event_bus_name"]} if values.get("event_bus_name") else {}
        call = getattr(client(self.service), self.operation)
        try:
            answer = retry_transient(name, lambda: call(**request, **self.more), deadline=Deadline.after(RETRY_SECONDS))
        except AWS_ERRORS as error:
            if is_not_found(error) or code_of(error) in _MISSING:
                return False
            raise
        found = [one for items in answer.values() if isinstance(items, list) for one in items]
        return not self.lists or any(name in strings_in(one) and one.get("status") != "INACTIVE" for one in found)


_ALARM = Lookup(
    "alarm_name",
    "cloudwatch",
    "describe_alarms",
    "AlarmNames",
    lists=True,
    more={"AlarmTypes": ["MetricAlarm", "CompositeAlarm"]},
)
_BALANCER = Lookup("name", "elbv2", "describe_load_balancers", "Names", lists=True)
_TARGET_GROUP = Lookup("name", "elbv2", "describe_target_groups", "Names", lists=True)
LOOKUPS = {
    "aws_alb": _BALANCER,
    "aws_alb_target_group": _TARGET_GROUP,
    "aws_autoscaling_group": Lookup(
        "name", "autoscaling", "describe_auto_scaling_groups", "AutoScalingGroupNames", lists=True
    ),
    "aws_cloudwatch_composite_alarm": _ALARM,
    "aws_cloudwatch_dashboard": Lookup("dashboard_name", "cloudwatch", "get_dashboard", "DashboardName"),
    "aws_cloudwatch_event_rule": Lookup("name", "events", "describe_rule", "Name"),
    "aws_cloudwatch_log_group": Lookup("name", "logs", "describe_log_groups", "logGroupNamePrefix", lists=True),
    "aws_cloudwatch_log_resource_policy": Lookup("policy_name", "logs", "describe_resource_policies", "", lists=True),
    "aws_cloudwatch_metric_alarm": _ALARM,
    "aws_ecr_repository": Lookup("name", "ecr", "describe_repositories", "repositoryNames"),
    "aws_ecs_cluster": Lookup("name", "ecs", "describe_clusters", "clusters", lists=True),
    "aws_elb": Lookup("name", "elb", "describe_load_balancers", "LoadBalancerNames", lists=True),
    "aws_iam_group": Lookup("name", "iam", "get_group", "GroupName"),
    "aws_iam_role": Lookup("name", "iam", "get_role", "RoleName"),
    "aws_iam_user": Lookup("name", "iam", "get_user", "UserName"),
    "aws_lambda_function": Lookup("function_name", "lambda", "get_function", "FunctionName"),
    "aws_lb": _BALANCER,
    "aws_lb_target_group": _TARGET_GROUP,
    "aws_s3_bucket": Lookup("bucket", "s3", "head_bucket", "Bucket"),
    "aws_secretsmanager_secret": Lookup("name", "secretsmanager", "describe_secret", "SecretId"),
    "aws_sns_topic": Lookup("name", "sns", "get_topic_attributes", "TopicArn"),
    "aws_sqs_queue": Lookup("name", "sqs", "get_queue_url", "QueueName"),
    "aws_ssm_parameter": Lookup("name", "ssm", "get_parameter", "Name"),
}
