"""The requests that list what an account has of each type of resource; types are without ``aws_``.

They do not depend on what `resource_types` believes of a type, so they show an adoption that it has missed.
"""

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import Any

lazy import jmespath

from nomad_testkit.sweep.service_kinds import is_missing
from nomad_testkit.targets.aws.errors import AWS_ERRORS, RETRY_SECONDS, retry_transient
from nomad_testkit.targets.base import pages_of
from nomad_testkit.wait import Deadline


@dataclass(frozen=True, slots=True)
class Listing:
    """One request, and how its response and Terraform's state name the same resource."""

    service: str
    operation: str
    path: str
    """The JMESPath of the names in a response; ``{type}`` stands for that attribute."""
    key: str = "id"
    """The attribute that has that name; empty for a setting of which its parent has at most one."""
    by: Mapping[str, str] = field(default_factory=dict)
    """The parameters that name a parent, each with its attribute."""
    request: Mapping[str, Any] = field(default_factory=dict)
    prefix: str = ""
    """A parameter that takes the key, where the whole list may be huge."""

    @property
    def scope(self) -> tuple[str, ...]:
        """The attributes that a request needs."""
        return (*self.by.values(), *re.findall(r"\{(\w+)\}", self.path), *([self.key] if self.prefix else []))

    def name_of(self, values: Mapping[str, Any]) -> str:
        """Return the name of a resource in the state, as `names` has it."""
        return _plain(values.get(self.key)) if self.key else "*"

    def names(self, client: Callable[[str], Any], values: Mapping[str, Any]) -> set[str]:
        """List the names; `values` has the attributes of `scope`. Raise boto3's errors."""
        request = {**self.request, **{parameter: values[name] for parameter, name in self.by.items()}}
        if self.prefix:
            request[self.prefix] = values[self.key]
        ask = partial(self._ask, client(self.service), request, self.path.format(**values))
        try:
            found = retry_transient(self.operation, ask, deadline=Deadline.after(RETRY_SECONDS))
        except AWS_ERRORS as error:
            if self.by and is_missing(error):
                return set()
            raise
        return {_plain(name) if self.key else "*" for name in found if name}

    def _ask(self, client: Any, request: Mapping[str, Any], path: str) -> list[Any]:

        pages = pages_of(client, self.operation, **request)
        return [name for page in pages for name in jmespath.search(path, page) or ()]


def _plain(name: object) -> str:
    """Spell a name in one way: SQS lists URLs, and Route 53 adds a prefix, a final dot or an escape."""
    text = re.sub(r"^https?://.*/|^/hostedzone/", "", str(name))
    return text.replace("\\052", "*").removesuffix(".")


def _ec2(noun: str, name: str, plural: str = "", **more: Any) -> Listing:
    plural = plural or f"{noun.title().replace('_', '')}s"
    return Listing("ec2", f"describe_{noun}s", f"{plural}[].{name}", **more)


def _policies(owner: str) -> dict[str, Listing]:
    by = {f"{owner.title()}Name": owner}
    attached = Listing("iam", f"list_attached_{owner}_policies", "AttachedPolicies[].PolicyArn", "policy_arn", by)
    inline = Listing("iam", f"list_{owner}_policies", "PolicyNames", "name", by)
    return {f"iam_{owner}_policy": inline, f"iam_{owner}_policy_attachment": attached}


def _of_bucket(operation: str, member: str) -> Listing:
    return Listing("s3", f"get_{operation}", f"[{member}]", "", {"Bucket": "bucket"})


def _waf(kind: str, member: str) -> Listing:
    return Listing("wafv2", f"list_{kind}", f"{member}[].Id", by={"Scope": "scope"})


_ALARMS = {"AlarmTypes": ["MetricAlarm", "CompositeAlarm"]}
_OF_GROUP = {"AutoScalingGroupName": "autoscaling_group_name"}
_OF_LOGS = {"logGroupName": "log_group_name"}
_TYPES = {
    "acm_certificate": Listing("acm", "list_certificates", "CertificateSummaryList[].CertificateArn"),
    "alb lb": Listing("elbv2", "describe_load_balancers", "LoadBalancers[].LoadBalancerArn"),
    "alb_listener lb_listener": Listing(
        "elbv2", "describe_listeners", "Listeners[].ListenerArn", by={"LoadBalancerArn": "load_balancer_arn"}
    ),
    "alb_target_group lb_target_group": Listing("elbv2", "describe_target_groups", "TargetGroups[].TargetGroupArn"),
    "ami ami_copy ami_from_instance": _ec2("image", "ImageId", request={"Owners": ["self"]}),
    "autoscaling_group": Listing(
        "autoscaling", "describe_auto_scaling_groups", "AutoScalingGroups[].AutoScalingGroupName"
    ),
    "autoscaling_lifecycle_hook": Listing(
        "autoscaling", "describe_lifecycle_hooks", "LifecycleHooks[].LifecycleHookName", "name", _OF_GROUP
    ),
    "autoscaling_policy": Listing(
        "autoscaling", "describe_policies", "ScalingPolicies[].PolicyName", "name", _OF_GROUP
    ),
    "cloudwatch_composite_alarm cloudwatch_metric_alarm": Listing(
        "cloudwatch", "describe_alarms", "[MetricAlarms, CompositeAlarms][].AlarmName", request=_ALARMS
    ),
    "cloudwatch_dashboard": Listing("cloudwatch", "list_dashboards", "DashboardEntries[].DashboardName"),
    "cloudwatch_event_rule": Listing(
        "events", "list_rules", "Rules[].Name", "name", {"EventBusName": "event_bus_name"}
    ),
    "cloudwatch_log_group": Listing("logs", "describe_log_groups", "logGroups[].logGroupName"),
    "cloudwatch_log_metric_filter": Listing(
        "logs", "describe_metric_filters", "metricFilters[].filterName", "name", _OF_LOGS
    ),
    "cloudwatch_log_resource_policy": Listing(
        "logs", "describe_resource_policies", "resourcePolicies[].policyName", "policy_name"
    ),
    "cloudwatch_log_subscription_filter": Listing(
        "logs", "describe_subscription_filters", "subscriptionFilters[].filterName", "name", _OF_LOGS
    ),
    "db_instance rds_cluster_instance": Listing(
        "rds", "describe_db_instances", "DBInstances[].DBInstanceIdentifier", "identifier"
    ),
    "db_option_group": Listing("rds", "describe_option_groups", "OptionGroupsList[].OptionGroupName"),
    "db_parameter_group": Listing("rds", "describe_db_parameter_groups", "DBParameterGroups[].DBParameterGroupName"),
    "db_subnet_group": Listing("rds", "describe_db_subnet_groups", "DBSubnetGroups[].DBSubnetGroupName"),
    "dynamodb_table": Listing("dynamodb", "list_tables", "TableNames"),
    "ebs_snapshot ebs_snapshot_copy": _ec2("snapshot", "SnapshotId", request={"OwnerIds": ["self"]}),
    "ebs_volume": _ec2("volume", "VolumeId"),
    "ec2_capacity_reservation": _ec2("capacity_reservation", "CapacityReservationId"),
    "ec2_fleet": _ec2("fleet", "FleetId"),
    "ec2_instance_connect_endpoint": _ec2("instance_connect_endpoint", "InstanceConnectEndpointId"),
    "ec2_managed_prefix_list": _ec2("managed_prefix_list", "PrefixListId", "PrefixLists"),
    "ec2_transit_gateway": _ec2("transit_gateway", "TransitGatewayId"),
    "ecr_lifecycle_policy": Listing(
        "ecr", "get_lifecycle_policy", "[lifecyclePolicyText]", "", {"repositoryName": "repository"}
    ),
    "ecr_repository": Listing("ecr", "describe_repositories", "repositories[].repositoryName"),
    "ecr_repository_policy": Listing(
        "ecr", "get_repository_policy", "[policyText]", "", {"repositoryName": "repository"}
    ),
    "ecs_cluster": Listing("ecs", "list_clusters", "clusterArns", "arn"),
    "efs_access_point": Listing("efs", "describe_access_points", "AccessPoints[].AccessPointId"),
    "efs_file_system": Listing("efs", "describe_file_systems", "FileSystems[].FileSystemId"),
    "eip": Listing("ec2", "describe_addresses", "Addresses[].AllocationId"),
    "elasticache_cluster": Listing("elasticache", "describe_cache_clusters", "CacheClusters[].CacheClusterId"),
    "elasticache_parameter_group": Listing(
        "elasticache", "describe_cache_parameter_groups", "CacheParameterGroups[].CacheParameterGroupName"
    ),
    "elasticache_replication_group": Listing(
        "elasticache", "describe_replication_groups", "ReplicationGroups[].ReplicationGroupId"
    ),
    "elasticache_subnet_group": Listing(
        "elasticache", "describe_cache_subnet_groups", "CacheSubnetGroups[].CacheSubnetGroupName"
    ),
    "elb": Listing("elb", "describe_load_balancers", "LoadBalancerDescriptions[].LoadBalancerName"),
    "flow_log": _ec2("flow_log", "FlowLogId"),
    "iam_group": Listing("iam", "list_groups", "Groups[].GroupName"),
    "iam_instance_profile": Listing("iam", "list_instance_profiles", "InstanceProfiles[].InstanceProfileName"),
    "iam_openid_connect_provider": Listing("iam", "list_open_id_connect_providers", "OpenIDConnectProviderList[].Arn"),
    "iam_policy": Listing("iam", "list_policies", "Policies[].Arn", request={"Scope": "Local"}),
    "iam_role iam_service_linked_role": Listing("iam", "list_roles", "Roles[].RoleName", "name"),
    "iam_server_certificate": Listing(
        "iam", "list_server_certificates", "ServerCertificateMetadataList[].ServerCertificateName", "name"
    ),
    "iam_user": Listing("iam", "list_users", "Users[].UserName"),
    **_policies("group"),
    **_policies("role"),
    **_policies("user"),
    "instance": _ec2("instance", "Instances[].InstanceId", "Reservations"),
    "internet_gateway": _ec2("internet_gateway", "InternetGatewayId"),
    "key_pair": _ec2("key_pair", "KeyName"),
    "kms_alias": Listing("kms", "list_aliases", "Aliases[].AliasName"),
    "kms_key": Listing("kms", "list_keys", "Keys[].KeyId"),
    "lambda_function": Listing("lambda", "list_functions", "Functions[].FunctionName"),
    "launch_configuration": Listing(
        "autoscaling", "describe_launch_configurations", "LaunchConfigurations[].LaunchConfigurationName"
    ),
    "launch_template": _ec2("launch_template", "LaunchTemplateId"),
    "nat_gateway": _ec2("nat_gateway", "NatGatewayId"),
    "network_acl": _ec2("network_acl", "NetworkAclId"),
    "network_interface": _ec2("network_interface", "NetworkInterfaceId"),
    "placement_group": _ec2("placement_group", "GroupName"),
    "rds_cluster": Listing("rds", "describe_db_clusters", "DBClusters[].DBClusterIdentifier"),
    "rds_cluster_parameter_group": Listing(
        "rds", "describe_db_cluster_parameter_groups", "DBClusterParameterGroups[].DBClusterParameterGroupName"
    ),
    "route53_health_check": Listing("route53", "list_health_checks", "HealthChecks[].Id"),
    "route53_record": Listing(
        "route53",
        "list_resource_record_sets",
        "ResourceRecordSets[?Type == '{type}'].Name",
        "fqdn",
        {"HostedZoneId": "zone_id"},
    ),
    "route53_zone": Listing("route53", "list_hosted_zones", "HostedZones[].Id"),
    "route_table": _ec2("route_table", "RouteTableId"),
    "s3_bucket": Listing("s3", "list_buckets", "Buckets[].Name"),
    "s3_bucket_lifecycle_configuration": _of_bucket("bucket_lifecycle_configuration", "Rules"),
    "s3_bucket_object s3_object s3_object_copy": Listing(
        "s3", "list_objects_v2", "Contents[].Key", "key", {"Bucket": "bucket"}, prefix="Prefix"
    ),
    "s3_bucket_policy": _of_bucket("bucket_policy", "Policy"),
    "s3_bucket_public_access_block": _of_bucket("public_access_block", "PublicAccessBlockConfiguration"),
    "secretsmanager_secret": Listing("secretsmanager", "list_secrets", "SecretList[].ARN"),
    "security_group": _ec2("security_group", "GroupId"),
    "sns_topic": Listing("sns", "list_topics", "Topics[].TopicArn"),
    "sns_topic_subscription": Listing(
        "sns", "list_subscriptions_by_topic", "Subscriptions[].SubscriptionArn", by={"TopicArn": "topic_arn"}
    ),
    "spot_fleet_request": _ec2("spot_fleet_request", "SpotFleetRequestId", "SpotFleetRequestConfigs"),
    "spot_instance_request": _ec2("spot_instance_request", "SpotInstanceRequestId"),
    # Without MaxResults, SQS does not paginate.
    "sqs_queue": Listing("sqs", "list_queues", "QueueUrls", "name", request={"MaxResults": 1000}),
    "ssm_document": Listing(
        "ssm",
        "list_documents",
        "DocumentIdentifiers[].Name",
        request={"Filters": [{"Key": "Owner", "Values": ["Self"]}]},
    ),
    "ssm_parameter": Listing("ssm", "describe_parameters", "Parameters[].Name", request={"MaxResults": 50}),
    "subnet default_subnet": _ec2("subnet", "SubnetId"),
    "vpc default_vpc": _ec2("vpc", "VpcId"),
    "vpc_dhcp_options default_vpc_dhcp_options": _ec2("dhcp_option", "DhcpOptionsId"),
    "vpc_endpoint": _ec2("vpc_endpoint", "VpcEndpointId"),
    "vpc_endpoint_service": _ec2("vpc_endpoint_service_configuration", "ServiceId", "ServiceConfigurations"),
    "vpc_peering_connection": _ec2("vpc_peering_connection", "VpcPeeringConnectionId"),
    "wafv2_ip_set": _waf("ip_sets", "IPSets"),
    "wafv2_regex_pattern_set": _waf("regex_pattern_sets", "RegexPatternSets"),
    "wafv2_rule_group": _waf("rule_groups", "RuleGroups"),
    "wafv2_web_acl": _waf("web_acls", "WebACLs"),
}
LISTINGS = {f"aws_{name}": listing for names, listing in _TYPES.items() for name in names.split()}
ONLY_IN_STATE = ("aws_acm_certificate_validation", "aws_kms_ciphertext")
"""Their destruction changes nothing in the account."""
