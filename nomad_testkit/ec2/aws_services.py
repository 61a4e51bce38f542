"""The AWS services of the embedded cloud: which of them act, and which only record what they are given.

Every service of moto is offered, unless it is in `REFUSED`. One that `SERVICES` does not list only records.
This module does not import moto, so that other processes than the cloud's can read it.
"""

import re
from dataclasses import dataclass
from fnmatch import fnmatchcase

ZONE_WITH_ID = "nomad-testkit-zone:"
"""Begins the caller reference of a hosted zone that gets the id which follows, instead of a new one."""


@dataclass(frozen=True, slots=True)
class AwsService:
    """A row of the table in the reference's page on AWS services."""

    title: str
    acts: str = ""
    """What has an effect; empty if nothing has."""
    records: str = ""
    """What is stored and described, but has no effect."""
    acting_types: str = ""
    """The types of Terraform's resources that have an effect: patterns without ``aws_``, separated by spaces."""
    modules: tuple[str, ...] = ()
    """The modules in `api/` that extend moto's service. They are imported at its first request, not at the start."""


SERVICES = {
    "ec2": AwsService(
        "EC2",
        "instances, images, volumes, key pairs, launch templates, VPCs, subnets, security groups, network ACLs, "
        "prefix lists, addresses, routes to internet and NAT gateways",
        "placement groups, VPC endpoints, peering connections, transit gateways, VPNs, DHCP options, flow logs",
        "instance spot_instance_request spot_fleet_request ec2_fleet ec2_instance_state ec2_tag ami ami_copy "
        "ami_from_instance ebs_volume ebs_snapshot volume_attachment key_pair launch_template vpc subnet default_vpc "
        "default_subnet vpc_ipv4_cidr_block_association security_group* default_security_group "
        "vpc_security_group_*_rule network_acl* default_network_acl network_interface network_interface_*attachment "
        "eip eip_association route route_table* default_route_table main_route_table_association internet_gateway* "
        "nat_gateway ec2_managed_prefix_list*",
    ),
    "autoscaling": AwsService(
        "Auto Scaling",
        "groups, launch configurations, lifecycle hooks, scheduled actions, instance refreshes",
        "scaling policies, notifications",
        "autoscaling_group autoscaling_group_tag autoscaling_lifecycle_hook autoscaling_schedule launch_configuration "
        "autoscaling_attachment autoscaling_traffic_source_attachment",
    ),
    "iam": AwsService(
        "IAM",
        "users, groups, roles, instance profiles, access keys, policies, also those that AWS manages",
        "identity providers, service-linked roles, password policies",
        "iam_user iam_user_group_membership iam_user_polic* iam_group* iam_role* iam_instance_profile iam_access_key "
        "iam_policy*",
    ),
    "sts": AwsService("STS", "AssumeRole, GetCallerIdentity"),
    "s3": AwsService(
        "S3",
        "buckets, their policies, objects, versions",
        "ACLs, lifecycle rules, encryption, replication, public access blocks, access points",
        "s3_bucket s3_bucket_object s3_bucket_policy s3_bucket_versioning s3_object*",
    ),
    "ssm": AwsService(
        "Systems Manager",
        "parameters, commands of the document `AWS-RunShellScript`",
        "other documents, maintenance windows, patch baselines",
        "ssm_parameter",
        modules=("ssm",),
    ),
    "ec2-instance-connect": AwsService("EC2 Instance Connect", "SendSSHPublicKey", modules=("ec2_instance_connect",)),
    "elasticloadbalancing": AwsService(
        "Elastic Load Balancing",
        "[classic, network and application load balancers](../how-to/load-balancers.md): listeners, rules, target "
        "groups, health checks",
        "UDP listeners, gateway load balancers, functions as targets, TLS policies, trust stores, access logs",
        "elb elb_attachment lb alb lb_listener* alb_listener* lb_target_group* alb_target_group* proxy_protocol_policy "
        "lb_cookie_stickiness_policy",
        modules=("elb",),
    ),
    "route53": AwsService(
        "Route 53",
        "zones and records resolve on hosts",
        "health checks, routing policies, DNSSEC",
        "route53_zone route53_zone_association route53_record",
        modules=("route53",),
    ),
    "secretsmanager": AwsService(
        "Secrets Manager",
        "secrets, their versions and policies",
        "rotation, replicas",
        "secretsmanager_secret secretsmanager_secret_version secretsmanager_secret_policy",
    ),
    "kms": AwsService(
        "KMS",
        "keys, which encrypt, decrypt and sign; their aliases and policies",
        "grants, rotation, the keys of volumes and buckets",
        "kms_key kms_key_policy kms_alias kms_ciphertext",
    ),
    "acm": AwsService(
        "Certificate Manager",
        "certificates, which the listeners of load balancers present",
        "validation: a requested certificate is issued at once",
        "acm_certificate",
    ),
    "logs": AwsService(
        "CloudWatch Logs",
        "groups and streams store events",
        "retention, metric filters, resource policies",
        "cloudwatch_log_group cloudwatch_log_stream",
    ),
    "monitoring": AwsService("CloudWatch", records="metrics that callers put, dashboards, alarms, which never fire"),
    "events": AwsService(
        "EventBridge",
        "events that callers put reach SQS queues and log groups",
        "other targets, schedules, rules for the events of EC2 and Auto Scaling, which send none",
    ),
    "sns": AwsService(
        "SNS",
        "topics deliver to SQS queues",
        "subscriptions of other protocols, topic policies",
        "sns_topic",
    ),
    "sqs": AwsService(
        "SQS",
        "queues, their policies, dead-letter queues",
        "encryption",
        "sqs_queue sqs_queue_policy sqs_queue_redrive_policy",
        modules=("sqs",),
    ),
    "dynamodb": AwsService(
        "DynamoDB", "tables, items", "time to live, backups, replicas", "dynamodb_table dynamodb_table_item"
    ),
    "elasticfilesystem": AwsService(
        "EFS", records="file systems, mount targets, access points; no host can mount one", modules=("efs",)
    ),
    "ecr": AwsService("ECR", records="repositories and their policies; there is no registry to push to or pull from"),
    "lambda": AwsService("Lambda", records="functions, permissions, event sources; no function runs"),
    "elasticache": AwsService(
        "ElastiCache",
        records="clusters, replication groups, subnet and parameter groups; no cache runs",
        modules=("elasticache",),
    ),
    "glue": AwsService("Glue", records="databases and tables of the catalog"),
    "athena": AwsService("Athena", records="work groups, named queries; no query runs", modules=("athena",)),
    "tagging": AwsService(
        "Resource Groups Tagging API", "GetResources, which as on AWS omits auto scaling groups, IAM roles and users"
    ),
}
"""The services by the names in their signatures."""

REFUSED = {
    "batch": "Batch",
    "cloudformation": "CloudFormation",
    "elasticmapreduce": "EMR",
    "apigateway": "API Gateway",
    "es": "OpenSearch",
    "workspaces-web": "WorkSpaces Secure Browser",
    "servicequotas": "Service Quotas",
}
"""Services in which moto runs containers, forwards requests, skips authorization, or reports made-up limits."""


REFUSED_TYPES = re.compile(
    r"aws_(batch|cloudformation|emr|api_gateway|apigatewayv2|elasticsearch|opensearch|workspacesweb|servicequotas)_\w+"
)
"""Their resources and data sources in Terraform's AWS provider."""


def only_recorded(resource_type: str) -> bool:
    """Whether the embedded cloud stores a resource of Terraform's AWS provider without acting on it.

    >>> [only_recorded(name) for name in ("aws_efs_file_system", "aws_instance", "tls_private_key")]
    [True, False, False]
    """
    patterns = (f"aws_{pattern}" for service in SERVICES.values() for pattern in service.acting_types.split())
    return resource_type.startswith("aws_") and not any(fnmatchcase(resource_type, pattern) for pattern in patterns)
