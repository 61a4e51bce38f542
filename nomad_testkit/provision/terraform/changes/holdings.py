"""What is lost when a resource is destroyed. A type that is not listed here counts as holding data."""

from collections.abc import Collection, Mapping
from fnmatch import fnmatch
from typing import Any

from nomad_testkit.provision.terraform.planned import strings_in

_NOTHING = """
    null_resource terraform_data time_* local_* template_* cloudinit_* archive_* random_pet random_shuffle
    tls_cert_request tls_locally_signed_cert
    aws_launch_* aws_autoscaling* aws_appautoscaling_* aws_placement_group aws_key_pair aws_ec2_tag
    aws_*_attachment aws_*_association aws_*_policy aws_*_rule aws_*_exclusive aws_*_permission
    aws_security_group aws_default_* aws_network_acl aws_route aws_route_table aws_ec2_managed_prefix_list*
    aws_iam_role aws_iam_instance_profile aws_*lb_listener* aws_*lb_target_group aws_acm_certificate_validation
    aws_s3_bucket_* aws_s3_object aws_ssm_document aws_lambda_function aws_lambda_layer_version aws_flow_log
    aws_lambda_event_source_mapping aws_sns_topic_subscription aws_cloudwatch_*alarm aws_cloudwatch_dashboard
    aws_cloudwatch_event_target aws_cloudwatch_*_filter aws_scheduler_schedule aws_*_parameter_group
"""
"""Types that the configuration describes completely, so that a new one is as good as the old."""
_CONFIDENTIAL = "random_* tls_* aws_kms_key aws_secretsmanager_* aws_iam_access_key"
_ADDRESS = """
    aws_eip aws_elb aws_lb aws_alb aws_route53_* aws_network_interface aws_nat_gateway aws_vpc* aws_subnet aws_sns_topic
"""
_NAMED_BY_OTHERS = "aws_security_group aws_iam_role aws_iam_instance_profile aws_iam_policy aws_*lb_target_group"
"""Types without content whose id others may have from an output."""
_GROUP = "aws_autoscaling_group"


def holding(resource: Mapping[str, Any], outputs: Mapping[str, Any], in_use: Collection[str]) -> str:
    """Return what a plan's resource has that its successor will not; empty if nothing. Hosts use `in_use`."""
    kind, change = resource["type"], resource["change"]
    if kind == "aws_security_group" and change["before"]["id"] in in_use:
        # The apply would show this too, but only after the provider has retried for 15 minutes.
        return "the group of running hosts, so AWS refuses it"
    if _is_among(kind, _NAMED_BY_OTHERS) or (kind == _GROUP and not _is_named_after_its_hosts(change)):
        own = {change["before"].get(name) for name in ("id", "arn", "name")} - {None, ""}
        own -= {(change["after"] or {}).get("name")}
        if names := [name for name, value in outputs.items() if own.intersection(strings_in(value))]:
            return f"the id that others have from the output {names[0]}"
    if _is_among(kind, _NOTHING) or forcing(change) == ["keepers"]:  # keepers ask for a new value
        return ""
    if _is_among(kind, _CONFIDENTIAL):
        return "its secret"
    return "the address that others use" if _is_among(kind, _ADDRESS) else "its data"


def forcing(change: Mapping[str, Any]) -> list[str]:
    """List the attributes that force a replacement."""
    return sorted({str(path[0]) for path in change.get("replace_paths", ())})


def _is_named_after_its_hosts(change: Mapping[str, Any]) -> bool:
    """Return whether a group is meant to be replaced with each AMI or launch configuration."""
    if forcing(change) not in (["name"], ["name_prefix"]):
        return False
    name = change["after"].get(forcing(change)[0])
    return name is None or "ami-" in name


def _is_among(kind: str, patterns: str) -> bool:
    return any(fnmatch(kind, pattern) for pattern in patterns.split())
