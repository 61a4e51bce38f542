"""Remove a run's tags from a resource that is not the run's, so that no sweep takes it for a leftover."""

from collections.abc import Callable
from typing import Any

from botocore.exceptions import ClientError

from nomad_testkit.runs.tags import EXPIRES_TAG, RUN_TAG
from nomad_testkit.sweep.service_kinds import is_missing
from nomad_testkit.targets.aws.errors import AWS_ERRORS, retry_transient

_KEYS = [RUN_TAG, EXPIRES_TAG]


def untag(client: Callable[[str], Any], resource_id: str, arn: str) -> None:
    """Remove the tags, if the resource exists and has them; one without an ARN is EC2's. Raise boto3's errors."""
    try:
        retry_transient("removing tags", lambda: _untag(client, resource_id, arn))
    except AWS_ERRORS as error:
        if not is_missing(error):
            raise


def _untag(client: Callable[[str], Any], resource_id: str, arn: str) -> None:
    """Prefer the calls of the resource's own service, which Terraform needs too."""
    _, _, service, _, _, resource = arn.split(":", 5) if arn else ("", "", "ec2", "", "", "")
    kind, name = resource.partition("/")[0], resource.rpartition("/")[2]
    if service == "ec2":
        client("ec2").delete_tags(Resources=[resource_id], Tags=[{"Key": key} for key in _KEYS])
    elif service == "iam" and kind == "policy":
        client("iam").untag_policy(PolicyArn=arn, TagKeys=_KEYS)
    elif service == "iam" and kind in ("role", "user", "instance-profile"):
        call = getattr(client("iam"), f"untag_{kind.replace('-', '_')}")
        call(**{f"{kind.title().replace('-', '')}Name": name}, TagKeys=_KEYS)
    elif service == "ssm" and kind in ("parameter", "document"):
        client("ssm").remove_tags_from_resource(ResourceType=kind.title(), ResourceId=resource_id, TagKeys=_KEYS)
    elif service == "sqs":
        client("sqs").untag_queue(QueueUrl=resource_id, TagKeys=_KEYS)
    elif service == "elasticloadbalancing" and resource_id == arn:
        client("elbv2").remove_tags(ResourceArns=[arn], TagKeys=_KEYS)
    elif service == "elasticloadbalancing":
        client("elb").remove_tags(LoadBalancerNames=[resource_id], Tags=[{"Key": key} for key in _KEYS])
    else:
        answer = client("resourcegroupstaggingapi").untag_resources(ResourceARNList=[arn], TagKeys=_KEYS)
        for failure in answer.get("FailedResourcesMap", {}).values():
            error: Any = {"Error": {"Code": failure.get("ErrorCode"), "Message": failure.get("ErrorMessage")}}
            raise ClientError(error, "UntagResources")
