"""The resources of other services than EC2, by their ARNs: how to confirm that they exist, and to delete some."""

import re
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from nomad_testkit.runs.tags import INSTANCE_PROFILE, ROLE, RUN_TAG, tag_list, tag_value
from nomad_testkit.targets.aws.errors import AWS_ERRORS, code_of, is_not_found

Tags = Iterable[Mapping[str, Any]]
type Call[T] = Callable[[Any, str, str], T]
"""Takes the service's client, the ARN and the name."""

BUCKET = "S3 bucket"
_MISSING = re.compile(
    r".*(NotFoundFault|NonExistentQueue|\.Unknown)|QueueDoesNotExist|NoSuch\w+|InvalidResourceId|InvalidDocument"
)


@dataclass(frozen=True, slots=True)
class ServiceKind:
    """A kind, and the calls for one resource of it, which raise boto3's errors."""

    kind: str
    service: str
    pattern: str
    """Matches an ARN's service and resource, as in ``sqs:jobs``; its group is the name."""
    tags: Call[Tags] | None = None
    """Reads the current tags. A deletion needs them: another resource may have taken the name of a deleted one."""
    delete: Call[object] | None = None
    exists: Call[object] | None = None
    """For a kind without `tags`."""
    every: tuple[str, str] | None = None
    """The call that lists all, and the JMESPath of their ARNs and creation times in its response."""


def is_missing(error: Exception) -> bool:
    """Return whether a call to any service failed because its resource does not exist."""
    return is_not_found(error) or bool(_MISSING.fullmatch(code_of(error)))


def _balancer_tags(client: Any, arn: str, _: str) -> Tags:
    return [tag for one in client.describe_tags(ResourceArns=[arn])["TagDescriptions"] for tag in one.get("Tags", ())]


def _classic_tags(client: Any, _: str, name: str) -> Tags:
    descriptions = client.describe_tags(LoadBalancerNames=[name])["TagDescriptions"]
    return [tag for one in descriptions for tag in one.get("Tags", ())]


def _queue(client: Any, name: str) -> str:
    return str(client.get_queue_url(QueueName=name)["QueueUrl"])


def _parameter(client: Any, name: str) -> tuple[str, Tags]:
    """Return a parameter's name and tags; its ARN does not tell whether the name starts with a slash."""
    for spelling in (f"/{name}",) if "/" in name else (name, f"/{name}"):
        try:
            tags = client.list_tags_for_resource(ResourceType="Parameter", ResourceId=spelling)["TagList"]
        except AWS_ERRORS as error:
            if not is_missing(error):
                raise
        else:
            if tag_value(tags, RUN_TAG):
                return spelling, tags
    return name, ()


def _delete_policy(client: Any, arn: str, _: str) -> None:
    for version in client.list_policy_versions(PolicyArn=arn)["Versions"]:
        if not version["IsDefaultVersion"]:
            client.delete_policy_version(PolicyArn=arn, VersionId=version["VersionId"])
    client.delete_policy(PolicyArn=arn)


def _is_active(listed: Iterable[Mapping[str, Any]]) -> bool:
    return any(one.get("status") not in ("INACTIVE", "DELETE_IN_PROGRESS") for one in listed)


def bucket_created(s3: Any, name: str) -> datetime | None:
    """Return when a bucket was created; None if the caller may not list buckets."""
    with suppress(*AWS_ERRORS):
        return next((one["CreationDate"] for one in s3.list_buckets()["Buckets"] if one["Name"] == name), None)
    return None


_DELETED = (
    ServiceKind(
        "load balancer",
        "elbv2",
        r"elasticloadbalancing:loadbalancer/\w+/([^/]+)/\w+",
        _balancer_tags,
        lambda client, arn, _: client.delete_load_balancer(LoadBalancerArn=arn),
        every=("describe_load_balancers", "LoadBalancers[].[LoadBalancerArn, CreatedTime]"),
    ),
    ServiceKind(
        "classic load balancer",
        "elb",
        r"elasticloadbalancing:loadbalancer/([^/]+)",
        _classic_tags,
        lambda client, _, name: client.delete_load_balancer(LoadBalancerName=name),
        every=("describe_load_balancers", "LoadBalancerDescriptions[].[LoadBalancerName, CreatedTime]"),
    ),
    ServiceKind(
        "listener",
        "elbv2",
        r"elasticloadbalancing:listener/(.+)",
        _balancer_tags,
        lambda client, arn, _: client.delete_listener(ListenerArn=arn),
    ),
    ServiceKind(
        "listener rule",
        "elbv2",
        r"elasticloadbalancing:listener-rule/(.+)",
        _balancer_tags,
        lambda client, arn, _: client.delete_rule(RuleArn=arn),
    ),
    ServiceKind(
        "target group",
        "elbv2",
        r"elasticloadbalancing:targetgroup/(.+)",
        _balancer_tags,
        lambda client, arn, _: client.delete_target_group(TargetGroupArn=arn),
    ),
    ServiceKind(
        "queue",
        "sqs",
        r"sqs:(.+)",
        lambda client, _, name: tag_list(client.list_queue_tags(QueueUrl=_queue(client, name)).get("Tags", {})),
        lambda client, _, name: client.delete_queue(QueueUrl=_queue(client, name)),
    ),
    ServiceKind(
        "topic",
        "sns",
        r"sns:([^:]+)",
        lambda client, arn, _: client.list_tags_for_resource(ResourceArn=arn).get("Tags", ()),
        lambda client, arn, _: client.delete_topic(TopicArn=arn),
    ),
    ServiceKind(
        "alarm",
        "cloudwatch",
        r"cloudwatch:alarm:(.+)",
        lambda client, arn, _: client.list_tags_for_resource(ResourceARN=arn).get("Tags", ()),
        lambda client, _, name: client.delete_alarms(AlarmNames=[name]),
    ),
    ServiceKind(
        "log group",
        "logs",
        r"logs:log-group:([^:]+)(?::\*)?",
        lambda client, arn, _: tag_list(client.list_tags_for_resource(resourceArn=arn.removesuffix(":*"))["tags"]),
        lambda client, _, name: client.delete_log_group(logGroupName=name),
    ),
    ServiceKind(
        "parameter",
        "ssm",
        r"ssm:parameter/(.+)",
        lambda client, _, name: _parameter(client, name)[1],
        lambda client, _, name: client.delete_parameter(Name=_parameter(client, name)[0]),
    ),
    ServiceKind(
        "IAM policy",
        "iam",
        r"iam:policy/(?:.*/)?(.+)",
        lambda client, arn, _: client.list_policy_tags(PolicyArn=arn)["Tags"],
        _delete_policy,
        every=("list_policies", "Policies[].[Arn, CreateDate]"),
    ),
)
_OF_MODULES = (  # `Deletions` deletes them by name
    ServiceKind(
        ROLE,
        "iam",
        r"iam:role/(?:.*/)?(.+)",
        lambda client, _, name: client.list_role_tags(RoleName=name)["Tags"],
        every=("list_roles", "Roles[].[Arn, CreateDate]"),
    ),
    ServiceKind(
        INSTANCE_PROFILE,
        "iam",
        r"iam:instance-profile/(?:.*/)?(.+)",
        lambda client, _, name: client.get_instance_profile(InstanceProfileName=name)["InstanceProfile"].get(
            "Tags", ()
        ),
        every=("list_instance_profiles", "InstanceProfiles[].[Arn, CreateDate]"),
    ),
)
_EXISTS: Mapping[tuple[str, str, str], Call[object]] = {
    ("KMS key", "kms", r"kms:key/(.+)"): lambda client, arn, _: (
        client.describe_key(KeyId=arn)["KeyMetadata"]["KeyState"] not in ("PendingDeletion", "PendingReplicaDeletion")
    ),
    ("secret", "secretsmanager", r"secretsmanager:secret:(.+)"): lambda client, arn, _: (
        not client.describe_secret(SecretId=arn).get("DeletedDate")
    ),
    ("hosted zone", "route53", r"route53:hostedzone/(.+)"): lambda client, _, name: client.get_hosted_zone(Id=name),
    ("health check", "route53", r"route53:healthcheck/(.+)"): lambda client, _, name: client.get_health_check(
        HealthCheckId=name
    ),
    ("certificate", "acm", r"acm:certificate/(.+)"): lambda client, arn, _: client.describe_certificate(
        CertificateArn=arn
    ),
    ("table", "dynamodb", r"dynamodb:table/([^/]+)"): lambda client, _, name: client.describe_table(TableName=name),
    ("file system", "efs", r"elasticfilesystem:file-system/(.+)"): lambda client, _, name: client.describe_file_systems(
        FileSystemId=name
    )["FileSystems"],
    ("access point", "efs", r"elasticfilesystem:access-point/(.+)"): lambda client, _, name: (
        client.describe_access_points(AccessPointId=name)["AccessPoints"]
    ),
    ("repository", "ecr", r"ecr:repository/(.+)"): lambda client, _, name: client.describe_repositories(
        repositoryNames=[name]
    ),
    ("function", "lambda", r"lambda:function:(.+)"): lambda client, arn, _: client.get_function_configuration(
        FunctionName=arn
    ),
    ("event rule", "events", r"events:rule/(.+)"): lambda client, _, name: client.describe_rule(
        Name=name.rpartition("/")[2], EventBusName=name.rpartition("/")[0] or "default"
    ),
    ("document", "ssm", r"ssm:document/(.+)"): lambda client, _, name: client.describe_document(Name=name),
    ("database", "rds", r"rds:db:(.+)"): lambda client, _, name: client.describe_db_instances(
        DBInstanceIdentifier=name
    ),
    ("database cluster", "rds", r"rds:cluster:(.+)"): lambda client, _, name: client.describe_db_clusters(
        DBClusterIdentifier=name
    ),
    ("database snapshot", "rds", r"rds:snapshot:(.+)"): lambda client, _, name: client.describe_db_snapshots(
        DBSnapshotIdentifier=name
    ),
    ("ECS cluster", "ecs", r"ecs:cluster/(.+)"): lambda client, arn, _: _is_active(
        client.describe_clusters(clusters=[arn])["clusters"]
    ),
    ("ECS service", "ecs", r"ecs:service/([^/]+)/.+"): lambda client, arn, cluster: _is_active(
        client.describe_services(cluster=cluster, services=[arn])["services"]
    ),
    ("ECS task definition", "ecs", r"ecs:task-definition/(.+)"): lambda client, arn, _: _is_active(
        [client.describe_task_definition(taskDefinition=arn)["taskDefinition"]]
    ),
}
SERVICE_KINDS = (
    *_DELETED,
    *_OF_MODULES,
    ServiceKind(BUCKET, "s3", r"s3:([^/]+)", lambda client, _, name: client.get_bucket_tagging(Bucket=name)["TagSet"]),
    ServiceKind(
        "IAM user",
        "iam",
        r"iam:user/(?:.*/)?(.+)",
        lambda client, _, name: client.list_user_tags(UserName=name)["Tags"],
        every=("list_users", "Users[].[Arn, CreateDate]"),
    ),
    *(ServiceKind(*names, exists=exists) for names, exists in _EXISTS.items()),
)
"""Those that can be deleted are in the order of deletion."""


def kind_of(arn: str) -> tuple[ServiceKind | None, str]:
    """Return the kind of an ARN, and its resource's name.

    >>> kind, name = kind_of("arn:aws:logs:us-east-1:123456789012:log-group:/nomad/servers:*")
    >>> kind.kind, name
    ('log group', '/nomad/servers')
    """
    _, _, service, _, _, resource = arn.split(":", 5)
    for kind in SERVICE_KINDS:
        if found := re.fullmatch(kind.pattern, f"{service}:{resource}"):
            return kind, found[1]
    return None, resource
