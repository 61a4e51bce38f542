"""Decide for each resource of a plan whether it is the run's own, or adopts or changes something that exists.

AWS creates most named resources by a call that succeeds for an existing one. The others refuse, but too late:
a policy that names such a role or bucket may be written first.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from nomad_testkit.hcl.blocks import Block
from nomad_testkit.provision.terraform.config.module_tree import Module
from nomad_testkit.provision.terraform.config.origins import IMPURE, LITERAL, UNREADABLE, references
from nomad_testkit.provision.terraform.guards.resource_types import is_any, parents_of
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

_IDENTITIES = (
    *("id", "arn", "name", "bucket", "function_name", "url", "key_id", "public_ip", "zone_id", "cluster_identifier"),
    *("default_network_acl_id", "default_route_table_id", "default_security_group_id", "main_route_table_id"),
    "primary_network_interface_id",
)
"""The attributes by which one resource names another."""
_NAME_NO_RESOURCE = "iam_policy_document caller_identity partition region availability_zones default_tags arn"
"""Data sources whose result cannot be an existing resource."""
_MISSING = ("404", "NoSuchBucket", "AWS.SimpleQueueService.NonExistentQueue", "QueueDoesNotExist")


class Objection(NamedTuple):
    """Why something in a plan is refused, and what the user can do instead of allowing it."""

    reason: str
    remedy: str


class Ownership:
    """Judges one plan; `exists` asks the account for a planned resource's name, and raises boto3's errors."""

    def __init__(self, plan: Mapping[str, Any], root: Module, exists: Callable[[Lookup, Planned], bool]) -> None:
        self.planned, self._exists = Planned.every(plan), exists
        self._variables = plan.get("variables", {})
        self._modules = {module.prefix: module for module in root.walk()}
        self._objections: dict[Planned, list[Objection]] = {}

    def objections(self, resource: Planned) -> list[Objection]:
        """List the reasons why a managed resource may not be the run's own; empty if it is."""
        if resource not in self._objections:
            self._objections[resource] = []  # both branches of a condition count, so references may form a cycle
            self._objections[resource] = list(self._judge(resource))
        return self._objections[resource]

    def _judge(self, resource: Planned) -> Iterator[Objection]:
        if resource.is_imported:
            yield Objection("it is imported, so the teardown would destroy it", "remove the import block")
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
        for path, types in (parents or {}).items():
            if not resource.keeps(path.partition(".")[0]):
                yield from self._parent(resource, path, types)

    def _name(self, resource: Planned, lookup: Lookup) -> Iterator[Objection]:
        name, remedy = lookup.attribute, "give it a name that only this run has, such as one with var.nomad_testkit_run"
        if UNKNOWN in resource.values(name):
            behind = self._behind(resource, name)
            if behind is not None and not self._is_of_the_run(
                behind, lambda type_: type_.startswith(("aws_", "random_"))
            ):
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
        argument, values = path.partition(".")[0], resource.values(path)
        remedy = f"create the aws_{types.split()[0].replace('*', 'resource')} in this configuration"
        behind = self._behind(resource, argument) if values else None
        for value in (value for value in values if value is not UNKNOWN):
            parents = [
                one
                for one in self.planned
                if one.is_managed and is_any(one.type, types) and value in map(one.after.get, _IDENTITIES)
                # Otherwise the child may be written before AWS has refused the parent's name.
                if one.block in (behind or ()) or one.type in LOOKUPS or one.keeps("id")
                if one is not resource
            ]
            if not parents or any(map(self.objections, parents)):
                shown = self._shown(resource, argument, value)
                yield Objection(f"it changes the {path} {shown}, which this run does not create", remedy)
        if UNKNOWN in values and behind is None and resource.type.startswith("aws_default_"):
            yield Objection(f"without a {path}, it takes over that of the default VPC", remedy)
        if UNKNOWN in values and behind is not None:
            # Of a list that is unknown as a whole, the plan hides the known items too.
            hides = (
                argument.endswith(("s", "source"))
                and values == [UNKNOWN]
                and any(self._is_outside(one, types) for one in behind)
            )
            if hides or not self._is_of_the_run(behind, lambda type_: is_any(type_, types)):
                yield Objection(f"its {path} is known only after the apply, and may not be this run's", remedy)

    def _behind(self, resource: Planned, argument: str) -> set[str] | None:
        """Return what an argument refers to; None if it is not set or null, so that the provider computes it."""
        prefix, type_, name = f".{resource.block}".rsplit(".", 2)
        module = self._modules.get(f"{prefix}."[1:])
        if module is None or not module.of_kind("resource", type_, name):
            return {UNREADABLE}
        behind = references(module, Block("resource", (type_, name), module.merged("resource", type_, name)), argument)
        # Without one of these the configuration's own value is known, so only a null leaves the argument unknown.
        deferring = {IMPURE, UNREADABLE, *(one.block for one in self.planned)}
        return None if deferring.isdisjoint(behind or ()) else behind

    def _is_of_the_run(self, behind: set[str], fits: Callable[[str], bool]) -> bool:
        """Return whether an unknown value comes from a fitting resource of the run, and can come from nothing else.

        Only a resource of the plan, or a data source that is read during the apply, makes a value unknown.
        """
        sources = [one for one in self.planned if one.block in behind]
        fitting = [one for one in sources if one.is_managed and fits(one.type)]
        read_later = (one.type for one in sources if not one.is_managed and one.type.startswith(("aws_", "terraform_")))
        looks_up = any(not is_any(type_, _NAME_NO_RESOURCE) for type_ in read_later)
        adopted = any(one.type.startswith("aws_default_") and self.objections(one) for one in sources)
        return bool(fitting) and not (UNREADABLE in behind or looks_up or adopted or any(map(self.objections, fitting)))

    def _is_outside(self, address: str, types: str) -> bool:
        """Return whether a reference can name an existing parent: a literal, a variable or a data source."""
        if address in (IMPURE, LITERAL, UNREADABLE):
            return address != IMPURE
        *start, type_, name = address.split(".")
        if type_ == "var":
            value = self._variables.get(name, {}).get("value")
            names = list(strings_in(value))
            # Others than these have ids that can be told from ordinary values.
            by_name = isinstance(value, list) and types.startswith(("elb", "iam_", "autoscaling_"))
            return any(by_name or text.startswith(("arn:", "subnet-")) for text in names)
        return start[-1:] == ["data"] and is_any(type_, types)

    @staticmethod
    def _shown(resource: Planned, attribute: str, value: object) -> str:
        return HIDDEN if resource.is_sensitive(attribute) else repr(value)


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
