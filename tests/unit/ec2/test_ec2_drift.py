"""The API describes a resource as it was requested, so that a second plan of Terraform is empty."""

from collections.abc import Iterator
from typing import Any

import pytest
from support.labs.api_lab import AMI, Lab, cloud_lab, refused

TAGS = [{"Key": "team", "Value": "platform"}]


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    with cloud_lab() as served:
        yield served


def tagged(kind: str) -> list[dict[str, Any]]:
    return [{"ResourceType": kind, "Tags": TAGS}]


def within(asked: Any, found: Any) -> Any:
    """Return the parts of a description that a request has too."""
    return {key: within(asked[key], found.get(key)) for key in asked} if isinstance(asked, dict) and found else found


def test_options_of_an_instance(lab: Lab) -> None:
    lab.ec2.create_placement_group(GroupName="racks", Strategy="partition", PartitionCount=3)
    options = {
        "Placement": {"GroupName": "racks", "PartitionNumber": 2, "Tenancy": "dedicated"},
        "CpuOptions": {"CoreCount": 1, "ThreadsPerCore": 1},
        "EnclaveOptions": {"Enabled": True},
        "MaintenanceOptions": {"AutoRecovery": "disabled"},
        "CapacityReservationSpecification": {"CapacityReservationPreference": "none"},
        "PrivateDnsNameOptions": {"EnableResourceNameDnsARecord": True},
    }
    addresses = [{"PrivateIpAddress": "172.31.0.99", "Primary": False}]
    interface: dict[str, Any] = {"DeviceIndex": 0, "SubnetId": lab.three[0], "PrivateIpAddresses": addresses}
    interface["AssociatePublicIpAddress"] = False
    special = lab.running(**options, CreditSpecification={"CpuCredits": "standard"}, NetworkInterfaces=[interface])
    lab.ec2.monitor_instances(InstanceIds=[special])
    described = lab.instance(special)
    assert described["Monitoring"] == {"State": "enabled"}
    assert within(options, described) == options
    assert "Association" not in described["NetworkInterfaces"][0]
    assert within(addresses[0], described["NetworkInterfaces"][0]["PrivateIpAddresses"][1]) == addresses[0]
    credits = lab.ec2.describe_instance_credit_specifications(InstanceIds=[special, lab.running()])
    assert [one["CpuCredits"] for one in credits["InstanceCreditSpecifications"]] == ["standard", "unlimited"]


def test_a_placement_group_is_kept_while_it_has_instances(lab: Lab) -> None:
    asked = {"GroupName": "apart", "Strategy": "spread", "SpreadLevel": "host"}
    made = lab.ec2.create_placement_group(**asked)["PlacementGroup"]
    lab.ec2.create_tags(Resources=[made["GroupId"]], Tags=TAGS)
    (group,) = lab.ec2.describe_placement_groups(Filters=[{"Name": "tag:team", "Values": ["*"]}])["PlacementGroups"]
    assert within(asked, group) == asked
    refused("InvalidPlacementGroup.Duplicate", lab.ec2.create_placement_group, **asked)
    instance = lab.running(Placement={"GroupId": made["GroupId"]})
    refused("InvalidPlacementGroup.InUse", lab.ec2.delete_placement_group, GroupName="apart")
    lab.ended(instance)
    lab.ec2.delete_placement_group(GroupName="apart")
    refused("InvalidPlacementGroup.Unknown", lab.run, Placement={"GroupName": "apart"})


def test_spot_instances_and_their_requests(lab: Lab) -> None:
    instance = lab.run(InstanceMarketOptions={"MarketType": "spot", "SpotOptions": {"MaxPrice": "0.01"}})
    found = lab.ec2.describe_spot_instance_requests(SpotInstanceRequestIds=[instance["SpotInstanceRequestId"]])
    assert [(one["InstanceId"], one["SpotPrice"]) for one in found["SpotInstanceRequests"]] == [
        (instance["InstanceId"], "0.010000")
    ]
    launch = {
        "ImageId": AMI,
        "BlockDeviceMappings": [{"DeviceName": "/dev/sdf", "Ebs": {"VolumeSize": 1}}],
        "NetworkInterfaces": [{"DeviceIndex": 0, "SubnetId": lab.three[2]}],
    }
    (request,) = lab.ec2.request_spot_instances(LaunchSpecification=launch)["SpotInstanceRequests"]
    assert lab.instance(request["InstanceId"])["SubnetId"] == lab.three[2]
    assert list(lab.machines.specs[request["InstanceId"]].volumes) == ["/dev/sdf"]


def test_tags_of_a_launch_template_are_not_those_of_its_instances(lab: Lab) -> None:
    data = {"TagSpecifications": tagged("volume")}
    made = lab.ec2.create_launch_template(
        LaunchTemplateName="tagged", LaunchTemplateData=data, TagSpecifications=tagged("launch-template")
    )["LaunchTemplate"]
    (version,) = lab.ec2.describe_launch_template_versions(LaunchTemplateName="tagged")["LaunchTemplateVersions"]
    assert within(data, version["LaunchTemplateData"]) == data
    later = {"Key": "later", "Value": "too"}
    lab.ec2.create_tags(Resources=[made["LaunchTemplateId"]], Tags=[later])
    (template,) = lab.ec2.describe_launch_templates(LaunchTemplateNames=["tagged"])["LaunchTemplates"]
    assert template["Tags"] == [*TAGS, later]


def test_empty_user_data_of_a_template_is_none(lab: Lab) -> None:
    instance = lab.running(template=lab.template(UserData=""))
    assert lab.ec2.describe_instance_attribute(InstanceId=instance, Attribute="userData")["UserData"] == {}


def test_tags_that_moto_forgets(lab: Lab) -> None:
    domain = [{"Key": "domain-name", "Values": ["service.consul"]}]
    made = lab.ec2.create_dhcp_options(DhcpConfigurations=domain, TagSpecifications=tagged("dhcp-options"))
    (options,) = lab.ec2.describe_dhcp_options(DhcpOptionsIds=[made["DhcpOptions"]["DhcpOptionsId"]])["DhcpOptions"]
    assert options["Tags"] == TAGS


def test_descriptions_of_rules(lab: Lab) -> None:
    group = lab.security_group("described")
    listed = lab.ec2.describe_managed_prefix_lists()["PrefixLists"][0]["PrefixListId"]
    peers = {
        "IpRanges": {"CidrIp": "10.0.0.0/8"},
        "UserIdGroupPairs": {"GroupId": group},
        "PrefixListIds": {"PrefixListId": listed},
    }

    def change(call: Any, **description: str) -> None:
        named = {kind: [{**peer, **description}] for kind, peer in peers.items()}
        call(GroupId=group, IpPermissions=[{"IpProtocol": "tcp", "FromPort": 22, "ToPort": 22, **named}])

    def descriptions() -> list[str]:
        rules = lab.ec2.describe_security_group_rules(Filters=[{"Name": "group-id", "Values": [group]}])
        permissions = lab.ec2.describe_security_groups(GroupIds=[group])["SecurityGroups"][0]["IpPermissions"]
        found = [rule for rule in rules["SecurityGroupRules"] if not rule["IsEgress"]]
        return [one["Description"] for one in (*found, *(each[kind][0] for each in permissions for kind in peers))]

    change(lab.ec2.authorize_security_group_ingress, Description="first")
    assert descriptions() == ["first"] * 6
    change(lab.ec2.update_security_group_rule_descriptions_ingress, Description="second")
    assert descriptions() == ["second"] * 6
    change(lab.ec2.revoke_security_group_ingress)
    assert descriptions() == []


def test_a_subnet_with_ipv6_is_found_by_a_filter_that_moto_lacks(lab: Lab) -> None:
    vpc = lab.ec2.create_vpc(CidrBlock="10.6.0.0/16", AmazonProvidedIpv6CidrBlock=True)["Vpc"]
    block = vpc["Ipv6CidrBlockAssociationSet"][0]["Ipv6CidrBlock"].replace("/56", "/64")
    made = lab.ec2.create_subnet(VpcId=vpc["VpcId"], CidrBlock="10.6.0.0/24", Ipv6CidrBlock=block)["Subnet"]
    lab.ec2.modify_subnet_attribute(SubnetId=made["SubnetId"], EnableDns64={"Value": True})
    lab.ec2.modify_subnet_attribute(SubnetId=made["SubnetId"], PrivateDnsHostnameTypeOnLaunch="resource-name")
    association = made["Ipv6CidrBlockAssociationSet"][0]["AssociationId"]
    by_id = {"Name": "ipv6-cidr-block-association.association-id", "Values": [association]}
    (subnet,) = lab.ec2.describe_subnets(Filters=[by_id])["Subnets"]
    assert subnet["Ipv6CidrBlockAssociationSet"][0]["Ipv6CidrBlockState"] == {"State": "associated"}
    assert subnet["EnableDns64"]
    assert subnet["PrivateDnsNameOptionsOnLaunch"]["HostnameType"] == "resource-name"


def test_endpoints_have_their_routes_and_interfaces(lab: Lab) -> None:
    filters = {"service-name": "com.amazonaws.us-east-1.s3", "service-type": "Gateway"}
    found = lab.ec2.describe_vpc_endpoint_services(Filters=[{"Name": k, "Values": [v]} for k, v in filters.items()])
    (service,) = found["ServiceNames"]
    vpc = lab.subnets[lab.three[0]]["VpcId"]
    table = lab.ec2.create_route_table(VpcId=vpc)["RouteTable"]["RouteTableId"]
    gateway = lab.ec2.create_vpc_endpoint(VpcId=vpc, ServiceName=service)["VpcEndpoint"]["VpcEndpointId"]
    lab.ec2.modify_vpc_endpoint(VpcEndpointId=gateway, AddRouteTableIds=[table])
    routes = lab.ec2.describe_route_tables(RouteTableIds=[table])["RouteTables"][0]["Routes"]
    assert gateway in [route.get("GatewayId") for route in routes]
    endpoint = lab.ec2.create_vpc_endpoint(
        VpcId=vpc, ServiceName=service, VpcEndpointType="Interface", SubnetIds=lab.three[1:2]
    )["VpcEndpoint"]
    (interface,) = lab.ec2.describe_network_interfaces(NetworkInterfaceIds=endpoint["NetworkInterfaceIds"])[
        "NetworkInterfaces"
    ]
    assert interface["PrivateIpAddress"].startswith("172.31.16.")
    assert not lab.ec2.delete_vpc_endpoints(VpcEndpointIds=[gateway, endpoint["VpcEndpointId"]])["Unsuccessful"]


def test_an_endpoint_of_instance_connect(lab: Lab) -> None:
    asked = {"SubnetId": lab.three[0], "PreserveClientIp": True}
    made = lab.ec2.create_instance_connect_endpoint(**asked)["InstanceConnectEndpoint"]["InstanceConnectEndpointId"]
    describe = lab.ec2.describe_instance_connect_endpoints
    (found,) = describe(Filters=[{"Name": "subnet-id", "Values": lab.three[:1]}])["InstanceConnectEndpoints"]
    assert within(asked, found) == asked
    lab.ec2.delete_instance_connect_endpoint(InstanceConnectEndpointId=made)
    refused("InvalidInstanceConnectEndpointId.NotFound", describe, InstanceConnectEndpointIds=[made])


def test_an_interface_is_available_after_its_instance(lab: Lab) -> None:
    made = lab.ec2.create_network_interface(SubnetId=lab.three[0])["NetworkInterface"]["NetworkInterfaceId"]
    lab.ended(lab.running(NetworkInterfaces=[{"NetworkInterfaceId": made, "DeviceIndex": 0}]))
    (interface,) = lab.ec2.describe_network_interfaces(NetworkInterfaceIds=[made])["NetworkInterfaces"]
    assert (interface["Status"], interface.get("Attachment")) == ("available", None)


def test_scaling_policies_of_the_same_name_in_two_groups(lab: Lab) -> None:
    template, groups = {"LaunchTemplateId": lab.template()}, ("servers", "clients")
    policy = {"PolicyName": "out", "AdjustmentType": "ChangeInCapacity", "ScalingAdjustment": 1}
    for group in groups:
        lab.autoscaling.create_auto_scaling_group(
            AutoScalingGroupName=group, LaunchTemplate=template, MinSize=0, MaxSize=1, VPCZoneIdentifier=lab.three[0]
        )
        lab.autoscaling.put_scaling_policy(AutoScalingGroupName=group, **policy)
    lab.autoscaling.delete_policy(AutoScalingGroupName="clients", PolicyName="out")
    (left,) = lab.autoscaling.describe_policies()["ScalingPolicies"]
    assert (left["AutoScalingGroupName"], left["Enabled"]) == ("servers", True)
    assert "PredictiveScalingConfiguration" not in left
    lab.autoscaling.execute_policy(PolicyName=left["PolicyARN"])
    (servers,) = lab.autoscaling.describe_auto_scaling_groups(AutoScalingGroupNames=["servers"])["AutoScalingGroups"]
    assert servers["DesiredCapacity"] == 1


def test_a_changed_attribute_leaves_the_others(lab: Lab) -> None:
    group = lab.security_group("kept")
    instance = lab.running(SecurityGroupIds=[group], MetadataOptions={"HttpEndpoint": ""})  # as provider 4 sends it
    lab.ec2.modify_instance_attribute(InstanceId=instance, InstanceInitiatedShutdownBehavior={"Value": "terminate"})
    described = lab.instance(instance)
    assert [one["GroupId"] for one in described["SecurityGroups"]] == [group]
    assert described["MetadataOptions"]["HttpEndpoint"] == "enabled"
    found = lab.ec2.describe_instance_attribute(InstanceId=instance, Attribute="instanceInitiatedShutdownBehavior")
    assert found["InstanceInitiatedShutdownBehavior"] == {"Value": "terminate"}
