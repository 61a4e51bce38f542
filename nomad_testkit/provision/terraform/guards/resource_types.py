"""What the creation of each type of AWS resource does to things that exist already; types are without ``aws_``.

A type that is neither here nor in `ownership.LOOKUPS` is refused, such as the settings of a whole account.
"""

from collections.abc import Mapping
from fnmatch import fnmatchcase
from typing import Any

from nomad_testkit.provision.terraform.planned import values_at

_ALWAYS_NEW = """
    acm_certificate acm_certificate_validation ami ami_copy db_instance db_option_group db_parameter_group
    db_subnet_group dynamodb_table ebs_snapshot ebs_snapshot_copy ebs_volume ec2_capacity_reservation ec2_fleet
    ec2_instance_connect_endpoint ec2_managed_prefix_list ec2_transit_gateway efs_access_point efs_file_system
    elasticache_cluster elasticache_parameter_group elasticache_replication_group elasticache_subnet_group flow_log
    iam_instance_profile iam_openid_connect_provider iam_policy iam_server_certificate iam_service_linked_role key_pair
    kms_alias kms_ciphertext kms_key launch_configuration launch_template placement_group rds_cluster
    rds_cluster_parameter_group route53_health_check route_table security_group ssm_document subnet vpc
    vpc_dhcp_options vpc_endpoint_service wafv2_ip_set wafv2_regex_pattern_set wafv2_rule_group wafv2_web_acl
"""
"""AWS assigns an id, or refuses a name that is taken."""

_GROUP, _BALANCER, _TARGETS = "autoscaling_group", "lb alb", "lb_target_group alb_target_group"
_INSTANCE, _INTERFACE = "instance spot_instance_request", "network_interface instance"
_ROUTES, _ACL = "route_table default_route_table vpc", "network_acl default_network_acl vpc"
_SECURITY_GROUP = "security_group default_security_group vpc"
_PARENTS = {
    "ami_from_instance": {"source_instance_id": _INSTANCE},
    "ami_launch_permission": {"image_id": "ami ami_copy ami_from_instance"},
    # Its hosts would get the traffic of another's load balancer.
    "autoscaling_group": {
        "target_group_arns": _TARGETS,
        "load_balancers": "elb",
        "traffic_source.identifier": f"{_TARGETS} elb",
    },
    "autoscaling_attachment": {
        "autoscaling_group_name": _GROUP,
        "lb_target_group_arn": _TARGETS,
        "alb_target_group_arn": _TARGETS,
        "elb": "elb",
    },
    "autoscaling_traffic_source_attachment": {
        "autoscaling_group_name": _GROUP,
        "traffic_source.identifier": f"{_TARGETS} elb",
    },
    "autoscaling_group_tag autoscaling_lifecycle_hook autoscaling_policy autoscaling_schedule": {
        "autoscaling_group_name": _GROUP
    },
    "autoscaling_notification": {"group_names": _GROUP},
    "cloudwatch_event_target": {"rule": "cloudwatch_event_rule"},
    "cloudwatch_log_metric_filter cloudwatch_log_stream cloudwatch_log_subscription_filter": {
        "log_group_name": "cloudwatch_log_group"
    },
    "default_network_acl": {"default_network_acl_id": "vpc"},
    "default_route_table": {"default_route_table_id": "vpc"},
    "default_security_group egress_only_internet_gateway internet_gateway* main_route_table_association vpc_endpoint "
    "vpc_dhcp_options_association vpc_ipv?_cidr_block_association": {"vpc_id": "vpc"},
    "dynamodb_table_item": {"table_name": "dynamodb_table"},
    "ec2_instance_state": {"instance_id": _INSTANCE},
    "ec2_managed_prefix_list_entry": {"prefix_list_id": "ec2_managed_prefix_list"},
    "ec2_tag": {"resource_id": "*"},
    "ec2_transit_gateway_vpc_attachment": {"transit_gateway_id": "ec2_transit_gateway", "vpc_id": "vpc"},
    "ecr_lifecycle_policy ecr_repository_policy": {"repository": "ecr_repository"},
    "efs_backup_policy efs_file_system_policy efs_mount_target": {"file_system_id": "efs_file_system"},
    "eip": {"instance": _INSTANCE, "network_interface": _INTERFACE},
    "eip_association": {
        "allocation_id": "eip",
        "public_ip": "eip",
        "instance_id": _INSTANCE,
        "network_interface_id": _INTERFACE,
    },
    "elb_attachment": {"elb": "elb"},
    "iam_access_key iam_user_login_profile iam_user_policy iam_user_policy_attachment iam_user_group_membership": {
        "user": "iam_user"
    },
    "iam_group_membership iam_group_policy iam_group_policy_attachment": {"group": "iam_group"},
    # It detaches the policy from everybody else in the account.
    "iam_policy_attachment": {
        "policy_arn": "iam_policy",
        "roles": "iam_role",
        "users": "iam_user",
        "groups": "iam_group",
    },
    "iam_role_policy iam_role_policy_attachment": {"role": "iam_role"},
    "iam_role_policies_exclusive iam_role_policy_attachments_exclusive": {"role_name": "iam_role"},
    "instance spot_instance_request": {
        "network_interface.network_interface_id": _INTERFACE,
        "primary_network_interface.network_interface_id": _INTERFACE,
    },
    "kms_grant kms_key_policy": {"key_id": "kms_key"},
    "lambda_alias lambda_function_event_invoke_config lambda_function_url lambda_permission": {
        "function_name": "lambda_function"
    },
    "lambda_event_source_mapping": {"function_name": "lambda_function", "event_source_arn": "sqs_queue dynamodb_table"},
    "lb_cookie_stickiness_policy lb_ssl_negotiation_policy proxy_protocol_policy": {"load_balancer": "elb"},
    "lb_listener alb_listener": {"load_balancer_arn": _BALANCER},
    "lb_listener_* alb_listener_*": {"listener_arn": "lb_listener alb_listener"},
    "lb_target_group_attachment alb_target_group_attachment": {"target_group_arn": _TARGETS},
    "load_balancer_*policy": {"load_balancer_name": "elb"},
    "nat_gateway": {"allocation_id": "eip"},
    "network_acl": {"subnet_ids": "subnet"},
    "network_acl_association": {"subnet_id": "subnet"},
    "network_acl_rule": {"network_acl_id": _ACL},
    "network_interface": {"attachment.instance": _INSTANCE},
    "network_interface_attachment": {"instance_id": _INSTANCE, "network_interface_id": _INTERFACE},
    "network_interface_sg_attachment": {"network_interface_id": _INTERFACE},
    "rds_cluster_instance": {"cluster_identifier": "rds_cluster"},
    "route": {"route_table_id": _ROUTES},
    "route_table_association": {"subnet_id": "subnet", "gateway_id": "internet_gateway"},
    "route53_record route53_records_exclusive": {"zone_id": "route53_zone"},
    # A private zone changes what every host in its VPC resolves.
    "route53_zone": {"vpc.vpc_id": "vpc"},
    "route53_zone_association": {"vpc_id": "vpc"},
    "s3_bucket_* s3_object s3_object_copy": {"bucket": "s3_bucket s3_bucket_*"},
    "secretsmanager_secret_policy": {"secret_arn": "secretsmanager_secret"},
    "secretsmanager_secret_rotation secretsmanager_secret_version": {"secret_id": "secretsmanager_secret"},
    "security_group_rule vpc_security_group_*gress_rule": {"security_group_id": _SECURITY_GROUP},
    "sns_topic_policy": {"arn": "sns_topic"},
    "sns_topic_subscription": {"topic_arn": "sns_topic"},
    "spot_fleet_request": {"target_group_arns": _TARGETS, "load_balancers": "elb"},
    "sqs_queue_*policy": {"queue_url": "sqs_queue"},
    "volume_attachment": {"instance_id": _INSTANCE, "volume_id": "ebs_volume"},
    "vpc_endpoint_*association vpc_endpoint_policy": {"vpc_endpoint_id": "vpc_endpoint"},
    # AWS returns the connection that two VPCs have already.
    "vpc_peering_connection": {"vpc_id": "vpc", "peer_vpc_id": "vpc"},
    "wafv2_web_acl_association": {"resource_arn": _BALANCER},
}
"""The arguments that name what a resource changes or becomes a part of, with the types that create such a parent."""
NEEDS_ONE_PARENT = ("aws_vpc_peering_connection",)
"""These are new as soon as one of their parents is."""

REFUSES_DUPLICATES = """
    alb_listener_rule ec2_transit_gateway_vpc_attachment efs_mount_target iam_access_key lambda_permission
    lb_listener_rule network_acl_rule network_interface_attachment route security_group_rule volume_attachment
    vpc_security_group_*gress_rule
"""
"""Parts whose creation fails if their parent has them already. That of other parts overwrites what is there."""
MEMBERS = {
    "aws_alb_target_group_attachment": {"target_id": f"{_INSTANCE} {_BALANCER} lambda_function"},
    "aws_elb_attachment": {"instance": _INSTANCE},
    "aws_lb_target_group_attachment": {"target_id": f"{_INSTANCE} {_BALANCER} lambda_function"},
    "aws_route53_zone_association": {"zone_id": "route53_zone"},
    "aws_route_table_association": {"route_table_id": _ROUTES},
}
"""What an attachment adds to its parent. If that is new, so is the attachment."""

IDENTITIES = (
    *("id", "arn", "name", "bucket", "function_name", "url", "key_id", "public_ip", "zone_id", "cluster_identifier"),
    *("default_network_acl_id", "default_route_table_id", "default_security_group_id", "main_route_table_id"),
    *("allocation_id", "primary_network_interface_id", "qualified_arn", "spot_instance_id", "stream_arn"),
    *("root_block_device.volume_id", "ebs_block_device.volume_id"),
)
"""The attributes by which one resource names another."""
GENERATED_IDS = """
    acm_certificate alb alb_listener alb_target_group ami ami_copy ami_from_instance ebs_snapshot ebs_volume ec2_fleet
    ec2_transit_gateway efs_access_point efs_file_system eip instance internet_gateway kms_key launch_template lb
    lb_listener lb_target_group nat_gateway network_acl network_interface route53_health_check route53_zone route_table
    secretsmanager_secret security_group spot_fleet_request spot_instance_request subnet vpc vpc_endpoint
"""
"""AWS generates the id of these, and it is part of their ARN. That of most others is their name."""

PROTECTIONS = (
    *("deletion_protection", "deletion_protection_enabled", "enable_deletion_protection", "disable_api_termination"),
    *("final_snapshot", "skip_destroy"),
)
"""Arguments with which `destroy` fails, or leaves the resource or its snapshot."""


def is_any(resource_type: str, patterns: str) -> bool:
    """Return whether a type, with ``aws_``, matches one of some patterns that are separated by spaces."""
    return any(fnmatchcase(resource_type, f"aws_{pattern}") for pattern in patterns.split())


def identities(values: Mapping[str, Any]) -> list[Any]:
    """List what others may call a resource that has these attributes."""
    return [value for path in IDENTITIES for value in values_at(values, path)]


def parents_of(resource_type: str) -> dict[str, str] | None:
    """Return the arguments that must name resources of the run, with their types; None for a type that is not listed.

    >>> parents_of("aws_iam_role_policy"), parents_of("aws_vpc"), parents_of("aws_ebs_encryption_by_default")
    ({'role': 'iam_role'}, {}, None)
    """
    if is_any(resource_type, _ALWAYS_NEW):
        return {}
    return next((dict(parents) for types, parents in _PARENTS.items() if is_any(resource_type, types)), None)
