"""Decide for each resource of a plan whether it is the run's own, or adopts or changes something that exists.

AWS creates most named resources by a call that succeeds for an existing one. The others refuse, but too late:
a policy that names such a role or bucket may be written first.
"""

import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from nomad_testkit.provision.terraform.config.module_tree import Module
from nomad_testkit.provision.terraform.guards.later import Attribute, OneOf, Opaque
from nomad_testkit.provision.terraform.guards.resource_types import (
    GENERATED_IDS,
    IDENTITIES,
    NEEDS_ONE_PARENT,
    identities,
    is_any,
    parents_of,
)
from nomad_testkit.provision.terraform.guards.tracing import Trace, Tracer
from nomad_testkit.provision.terraform.planned import UNKNOWN, Planned, strings_in
from nomad_testkit.redaction import HIDDEN
from nomad_testkit.targets.aws.errors import (
    AWS_ERRORS,
    RETRY_SECONDS,
    code_of,
    describe_error,
    is_not_found,
    retry_transient,
)
from nomad_testkit.wait import Deadline

_RANDOM = {
    "random_bytes": ("length", 2),
    "random_id": ("byte_length", 2),
    "random_password": ("length", 4),
    "random_pet": ("length", 2),
    "random_string": ("length", 4),
    "random_uuid": ("", 0),
}
"""The random values that count as generated ids, each with the argument for its size, and the least size."""
_WITH_NAME = ("id", "arn", "name", "bucket", "function_name", "key_name", "url")
"""The attributes that contain the name of a resource."""
_MISSING = ("404", "NoSuchBucket", "AWS.SimpleQueueService.NonExistentQueue", "QueueDoesNotExist")


class Objection(NamedTuple):
    """Why something in a plan is refused, and what the user can do instead of allowing it."""

    reason: str
    remedy: str


class Ownership:
    """Judges one plan; `exists` asks the account for a planned resource's name, and raises boto3's errors."""

    def __init__(
        self, plan: Mapping[str, Any], root: Module, run_id: str, exists: Callable[[Lookup, Planned], bool]
    ) -> None:
        self._tracer, self._run_id, self._exists = Tracer(plan, root), run_id, exists
        self.planned = self._tracer.planned
        self._objections: dict[Planned, list[Objection]] = {}

    def objections(self, resource: Planned) -> list[Objection]:
        """List the reasons why a managed resource may not be the run's own; empty if it is."""
        if resource not in self._objections:
            self._objections[resource] = []  # resources that name each other by text may form a cycle
            self._objections[resource] = list(self._judge(resource))
        return self._objections[resource]

    def _judge(self, resource: Planned) -> Iterator[Objection]:
        if resource.is_imported:
            yield Objection("it is imported, so the apply may change it", "remove the import block")
            return
        if not resource.type.startswith("aws_"):  # other providers need consent before the plan
            return
        lookup, parents = LOOKUPS.get(resource.type), parents_of(resource.type)
        if lookup is None and parents is None and not resource.keeps("id"):
            if resource.type.startswith("aws_default_"):
                yield Objection("it takes over a default of the account", "read it with a data source")
            else:
                yield Objection("this type is not known to leave existing resources alone", "leave it out of tests")
        if lookup is not None and not resource.keeps(lookup.attribute):
            yield from self._name(resource, lookup)
        changed = {path: types for path, types in (parents or {}).items() if not resource.keeps(path.partition(".")[0])}
        found = {path: list(self._parent(resource, path, types)) for path, types in changed.items()}
        if resource.type not in NEEDS_ONE_PARENT or all(found.values()):
            yield from (objection for objections in found.values() for objection in objections)

    def _name(self, resource: Planned, lookup: Lookup) -> Iterator[Objection]:
        name, remedy = lookup.attribute, "give it a name that only this run has, such as one with var.nomad_testkit_run"
        if UNKNOWN in resource.values(name):
            if not self._has_unique_name(resource, name):
                yield Objection(f"its {name} is known only after the apply, so it may be taken", remedy)
        elif resource.values(name):
            shown = f"{name} {self._shown(resource, name, resource.after[name])}"
            try:
                if self._exists(lookup, resource):
                    yield Objection(f"one with the {shown} exists already", remedy)
            except AWS_ERRORS as error:
                reason = f"AWS does not say whether the {shown} is taken ({describe_error(error)})"
                yield Objection(reason, f"allow these credentials {lookup.operation} in {lookup.service}")

    def _parent(self, resource: Planned, path: str, types: str) -> Iterator[Objection]:
        if not (values := resource.values(path)):
            return
        remedy = f"create the aws_{types.split()[0].replace('*', 'resource')} in this configuration"
        trace = self._tracer.trace(resource, path)
        for value in values:
            if value is not UNKNOWN and not self._names_own(value, types, resource, trace):
                shown = self._shown(resource, path.partition(".")[0], value)
                yield Objection(f"it changes the {path} {shown}, which this run does not create", remedy)
        if UNKNOWN not in values:
            return
        sources = _unknown_sources(trace)
        if None in sources and resource.type.startswith("aws_default_"):
            yield Objection(f"without a {path}, it takes over that of the default VPC", remedy)
        hidden = [one for one in sources if one is not None and one not in values]
        if not all(self._is_own(one, types, resource, trace) for one in hidden):
            yield Objection(f"its {path} is known only after the apply, and may not be this run's", remedy)

    def _is_own(self, source: Any, types: str, child: Planned, trace: Trace) -> bool:
        """Return whether one source of an unknown value can name nothing but a parent that the run creates."""
        if isinstance(source, Attribute):
            parent, attribute = source.resource, ".".join(key for key in source.path if isinstance(key, str))
            fits = parent.is_managed and is_any(parent.type, types) and attribute in IDENTITIES
            return fits and not self.objections(parent)
        if isinstance(source, Opaque):
            return self._is_unique(source)
        return self._names_own(source, types, child, trace)

    def _names_own(self, value: Any, types: str, child: Planned, trace: Trace) -> bool:
        """Return whether a known value names a parent that the run creates."""
        parents = [
            one
            for one in self.planned
            if one.is_managed and one is not child and is_any(one.type, types) and value in identities(one.after)
            # Otherwise the child may be written before AWS has refused the parent's name.
            if one in trace.resources or one.type in LOOKUPS or one.keeps("id")
        ]
        return bool(parents) and not any(map(self.objections, parents))

    def _has_unique_name(self, resource: Planned, attribute: str) -> bool:
        """Return whether a name is one that only this run has. The provider generates one that is not set."""
        if resource.knows(attribute):
            return self._is_unique(resource.after.get(attribute))
        sources = _unknown_sources(self._tracer.trace(resource, attribute))
        return all(one is None or self._is_unique(one) for one in sources)

    def _is_unique(self, value: Any) -> bool:
        """Return whether a value surely contains the run's id, or an id that is generated for the run."""
        if isinstance(value, OneOf):
            return bool(value.options) and all(map(self._is_unique, value.options))
        if isinstance(value, Opaque):
            return any(map(self._is_unique, value.parts))
        if isinstance(value, Attribute):
            return len(value.path) == 1 and self._is_generated(value.resource, value.path[0])
        return isinstance(value, str) and _letters(self._run_id) in _letters(value)

    def _is_generated(self, resource: Planned, attribute: str) -> bool:
        if not resource.is_managed or self.objections(resource):
            return False
        if resource.type in _RANDOM:
            argument, least = _RANDOM[resource.type]
            return bool((resource.after.get(argument) or 0) >= least)
        if attribute == "unique_id" or (attribute in ("id", "arn", "key_id") and is_any(resource.type, GENERATED_IDS)):
            return True
        # A type with a name_prefix has a name that the provider can generate.
        name = LOOKUPS[resource.type].attribute if resource.type in LOOKUPS else "name"
        is_named = resource.type in LOOKUPS or resource.after.get("name_prefix") or not resource.knows("name_prefix")
        return bool(is_named) and attribute in _WITH_NAME and self._has_unique_name(resource, name)

    @staticmethod
    def _shown(resource: Planned, attribute: str, value: object) -> str:
        return HIDDEN if resource.is_sensitive(attribute) else repr(value)


def _unknown_sources(trace: Trace) -> list[Any]:
    """List the sources of an argument that a plan does not know; None if the provider computes it."""
    if trace.waits:
        return trace.sources
    # Terraform knows a value that reads nothing of the apply. Since the plan does not show it, it is null.
    return [None if isinstance(one, Opaque) else one for one in trace.sources]


def _letters(text: str) -> str:
    """Return a text without what a name may spell in another way."""
    return re.sub(r"[^a-z0-9]", "", text.lower())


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
