"""What Terraform's provider leaves in an account when its runner is lost: default tags on everything but groups."""

import json
from typing import Any

from nomad_testkit.runs.tags import EXPIRES_TAG
from support.fakes.moto_account import Client, of_run, tag_list

POLICY = json.dumps({"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "s3:*", "Resource": "*"}]})


class Leftovers:
    """Creates resources of an expired run."""

    def __init__(self, client: Client, run_id: str, image: str) -> None:
        self.client, self.ec2, self.image, self.name = client, client("ec2"), image, f"web{run_id[-6:]}"
        self.plain = {**of_run(run_id), EXPIRES_TAG: "2020-01-01T00:00:00Z"}
        self.tags = tag_list(self.plain)

    def create(self, noun: str, kind: str = "", **request: Any) -> str:
        """Create a tagged resource of EC2, and return its id."""
        tags = [{"ResourceType": kind or noun.replace("_", "-"), "Tags": self.tags}]
        answer = getattr(self.ec2, f"create_{noun}")(TagSpecifications=tags, **request)
        key = noun.title().replace("_", "")
        return str(answer[key][f"{key}Id"] if key in answer else answer["GroupId"])

    def network(self) -> tuple[str, list[str], str]:
        """Create a VPC with two public subnets and a security group; return their ids."""
        vpc = self.create("vpc", CidrBlock="10.9.0.0/16")
        subnets = [
            self.create("subnet", VpcId=vpc, CidrBlock=f"10.9.{number}.0/24", AvailabilityZone=f"us-east-1{zone}")
            for number, zone in enumerate("ab")
        ]
        gateway, table = self.create("internet_gateway"), self.create("route_table", VpcId=vpc)
        self.ec2.attach_internet_gateway(InternetGatewayId=gateway, VpcId=vpc)
        self.ec2.create_route(RouteTableId=table, DestinationCidrBlock="0.0.0.0/0", GatewayId=gateway)
        self.ec2.associate_route_table(RouteTableId=table, SubnetId=subnets[0])
        return vpc, subnets, self.create("security_group", GroupName=self.name, Description="web", VpcId=vpc)

    def template(self, **data: Any) -> str:
        data = {"ImageId": self.image, "InstanceType": "t3.micro", **data}
        return self.create("launch_template", LaunchTemplateName=self.name, LaunchTemplateData=data)

    def group(self, name: str, subnet: str, **how: Any) -> None:
        """Create an auto scaling group of one host, without tags."""
        create = self.client("autoscaling").create_auto_scaling_group
        create(AutoScalingGroupName=name, MinSize=1, MaxSize=1, VPCZoneIdentifier=subnet, **how)

    def everything(self) -> None:
        """Create one of each kind that the sweep deletes."""
        ec2, client, name, tags = self.ec2, self.client, self.name, self.tags
        vpc, subnets, group = self.network()
        defaults = [
            one[key]
            for call, listed, key in (
                (ec2.describe_security_groups, "SecurityGroups", "GroupId"),
                (ec2.describe_route_tables, "RouteTables", "RouteTableId"),
                (ec2.describe_network_acls, "NetworkAcls", "NetworkAclId"),
            )
            for one in call(Filters=[{"Name": "vpc-id", "Values": [vpc]}])[listed]
        ]
        ec2.create_tags(Resources=defaults, Tags=tags)
        other = self.create("security_group", GroupName=f"{name}-db", Description="db", VpcId=vpc)
        rule = {"IpProtocol": "tcp", "FromPort": 1, "ToPort": 1, "UserIdGroupPairs": [{"GroupId": other}]}
        ec2.authorize_security_group_egress(GroupId=group, IpPermissions=[rule])
        address = ec2.allocate_address(TagSpecifications=[{"ResourceType": "elastic-ip", "Tags": tags}])
        self.create("nat_gateway", "natgateway", SubnetId=subnets[0], AllocationId=address["AllocationId"])
        self.create("vpc_endpoint", VpcId=vpc, ServiceName="com.amazonaws.us-east-1.s3", VpcEndpointType="Gateway")
        self.create("network_interface", SubnetId=subnets[0])
        self.create("network_acl", VpcId=vpc)
        self.create("egress_only_internet_gateway", VpcId=vpc)
        servers = [{"Key": "domain-name", "Values": ["internal"]}]
        options = self.create("dhcp_options", DhcpConfigurations=servers)
        ec2.create_tags(Resources=[options], Tags=tags)
        ec2.associate_dhcp_options(DhcpOptionsId=options, VpcId=vpc)
        self.group(name, subnets[0], LaunchTemplate={"LaunchTemplateId": self.template(SecurityGroupIds=[group])})

        elb, http = client("elbv2"), {"Protocol": "HTTP", "Port": 80, "Tags": tags}
        (made,) = elb.create_load_balancer(Name=name, Subnets=subnets, SecurityGroups=[group], Tags=tags)[
            "LoadBalancers"
        ]
        (targets,) = elb.create_target_group(Name=name, VpcId=vpc, **http)["TargetGroups"]
        forward = [{"Type": "forward", "TargetGroupArn": targets["TargetGroupArn"]}]
        elb.create_listener(LoadBalancerArn=made["LoadBalancerArn"], DefaultActions=forward, **http)
        listeners = [{"Protocol": "tcp", "LoadBalancerPort": 80, "InstancePort": 80}]
        client("elb").create_load_balancer(
            LoadBalancerName=f"{name}-old", Listeners=listeners, Subnets=subnets, SecurityGroups=[group], Tags=tags
        )

        client("sqs").create_queue(QueueName=name, tags=self.plain)
        client("sns").create_topic(Name=name, Tags=tags)
        client("logs").create_log_group(logGroupName=f"/nomad/{name}", tags=self.plain)
        for parameter in (name, f"/{name}-top", f"/nomad/{name}"):
            client("ssm").put_parameter(Name=parameter, Value="1", Type="String", Tags=tags)
        metric = {"MetricName": "load", "Namespace": "nomad", "Statistic": "Sum", "Period": 60, "EvaluationPeriods": 1}
        client("cloudwatch").put_metric_alarm(
            AlarmName=name, ComparisonOperator="LessThanThreshold", Threshold=1, Tags=tags, **metric
        )
        iam = client("iam")
        policy = iam.create_policy(PolicyName=name, PolicyDocument=POLICY, Tags=tags)["Policy"]["Arn"]
        iam.create_policy_version(PolicyArn=policy, PolicyDocument=POLICY)
        iam.create_role(RoleName=name, Path="/nomad/", AssumeRolePolicyDocument="{}", Tags=tags)
        iam.attach_role_policy(RoleName=name, PolicyArn=policy)
        iam.create_instance_profile(InstanceProfileName=name, Tags=tags)
        iam.add_role_to_instance_profile(InstanceProfileName=name, RoleName=name)


_LISTINGS = {
    "ec2": {
        "describe_instances": "Reservations[].Instances[?State.Name!='terminated'][].InstanceId",
        "describe_nat_gateways": "NatGateways[?State!='deleted'].NatGatewayId",
        "describe_vpc_endpoints": "VpcEndpoints[?State!='deleted'].VpcEndpointId",
        "describe_network_interfaces": "NetworkInterfaces[?TagSet].NetworkInterfaceId",
        "describe_launch_templates": "LaunchTemplates[].LaunchTemplateId",
        "describe_security_groups": "SecurityGroups[?GroupName!='default'].GroupId",
        "describe_subnets": "Subnets[].SubnetId",
        "describe_route_tables": "RouteTables[].RouteTableId",
        "describe_network_acls": "NetworkAcls[?!IsDefault].NetworkAclId",
        "describe_internet_gateways": "InternetGateways[].InternetGatewayId",
        "describe_egress_only_internet_gateways": "EgressOnlyInternetGateways[].EgressOnlyInternetGatewayId",
        "describe_dhcp_options": "DhcpOptions[].DhcpOptionsId",
        "describe_vpcs": "Vpcs[].VpcId",
    },
    "autoscaling": {"describe_auto_scaling_groups": "AutoScalingGroups[].AutoScalingGroupName"},
    "elb": {"describe_load_balancers": "LoadBalancerDescriptions[].LoadBalancerName"},
    "elbv2": {
        "describe_load_balancers": "LoadBalancers[].LoadBalancerArn",
        "describe_target_groups": "TargetGroups[].TargetGroupArn",
    },
    "sqs": {"list_queues": "QueueUrls"},
    "sns": {"list_topics": "Topics[].TopicArn"},
    "logs": {"describe_log_groups": "logGroups[].logGroupName"},
    "ssm": {"describe_parameters": "Parameters[].Name"},
    "cloudwatch": {"describe_alarms": "MetricAlarms[].AlarmName"},
    "iam": {"list_roles": "Roles[].Arn", "list_instance_profiles": "InstanceProfiles[].Arn"},
}


def contents(client: Client) -> set[str]:
    """List what `Leftovers.everything` creates, by other calls than the sweep's."""
    found = {
        f"{call} {name}"
        for service, calls in _LISTINGS.items()
        for call, path in calls.items()
        for name in client(service).get_paginator(call).paginate().search(path)
        if name
    }
    found |= {one["AllocationId"] for one in client("ec2").describe_addresses()["Addresses"]}
    return found | {one["Arn"] for one in client("iam").list_policies(Scope="Local")["Policies"]}
