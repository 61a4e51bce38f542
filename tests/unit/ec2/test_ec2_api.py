"""The API of the embedded EC2 on fake machines: instances, images, metadata and the server itself."""

import base64
import ipaddress
import json
import os
import re
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import moto.core.responses as core_responses
import pytest
from moto.core.serialize import EC2Serializer, XFormedAttributePicker
from support.eventually import eventually
from support.labs.api_lab import AMI, PUBLIC_KEY, SESSION, Lab, cloud_lab, refused
from werkzeug.test import Client
from werkzeug.wrappers import Response

from nomad_testkit.ec2.api import serialization
from nomad_testkit.ec2.api.resource_tags import ResourceTags
from nomad_testkit.ec2.api.sites import with_sites
from nomad_testkit.ec2.imds import metadata
from nomad_testkit.ec2.machines.layers import LocalImage
from nomad_testkit.errors import Ec2Error

pytestmark = pytest.mark.ci


def become(lab: Lab, image_id: str, state: str) -> dict[str, Any]:
    def look() -> dict[str, Any]:
        return dict(lab.ec2.describe_images(ImageIds=[image_id])["Images"][0])

    return eventually(f"the image to be {state}", look, lambda image: image["State"] == state)


def test_an_instance_follows_the_states_of_its_machine(lab: Lab) -> None:
    launched = lab.run()
    instance_id = launched["InstanceId"]
    assert launched["State"] == {"Code": 0, "Name": "pending"}
    assert lab.state(instance_id) == "pending"
    lab.api.running(instance_id)
    assert lab.instance(instance_id)["State"] == {"Code": 16, "Name": "running"}

    lab.ec2.stop_instances(InstanceIds=[instance_id])
    assert lab.state(instance_id) == "stopping"
    lab.api.stopped(instance_id, None)
    stopped = lab.instance(instance_id)
    assert stopped["State"]["Name"] == "stopped"
    assert stopped["StateReason"]["Code"] == "Client.UserInitiatedShutdown"
    assert stopped["StateTransitionReason"].startswith("User initiated (")
    assert "PublicIpAddress" not in stopped
    assert stopped["PrivateIpAddress"] == launched["PrivateIpAddress"]

    lab.ec2.start_instances(InstanceIds=[instance_id])
    assert lab.state(instance_id) == "pending"
    lab.api.running(instance_id)
    started = lab.instance(instance_id)
    assert started["State"]["Name"] == "running"
    assert started["PublicIpAddress"] == launched["PublicIpAddress"]
    assert "StateReason" not in started

    lab.ec2.reboot_instances(InstanceIds=[instance_id])
    assert lab.view(instance_id).instance_id == instance_id
    lab.ec2.terminate_instances(InstanceIds=[instance_id])
    assert lab.state(instance_id) == "shutting-down"
    lab.api.terminated(instance_id, None)
    ended = lab.instance(instance_id)
    assert ended["State"] == {"Code": 48, "Name": "terminated"}
    assert ended["StateReason"]["Code"] == "Client.UserInitiatedShutdown"
    assert "PrivateIpAddress" not in ended
    assert ended["NetworkInterfaces"] == []
    assert lab.ec2.describe_network_interfaces()["NetworkInterfaces"] == []
    assert lab.ec2.describe_volumes()["Volumes"] == []
    assert lab.api.instance(launched["PrivateIpAddress"]) is None
    assert [entry[0] for entry in lab.machines.asked] == ["launch", "stop", "start", "reboot", "terminate"]


def test_a_machine_that_cannot_be_launched_is_terminated_with_a_reason(lab: Lab) -> None:
    lab.machines.failing_launch = "no layers"
    ended = lab.instance(lab.run()["InstanceId"])
    assert (ended["State"]["Name"], ended["StateReason"]["Code"]) == ("terminated", "Server.InternalError")
    assert "no layers" in ended["StateReason"]["Message"]


def test_a_host_that_shuts_itself_down_can_be_terminated_by_that(lab: Lab) -> None:
    instance_id = lab.running(InstanceInitiatedShutdownBehavior="terminate")
    lab.api.stopped(instance_id, None)
    assert lab.state(instance_id) == "shutting-down"
    assert lab.machines.asked[-1] == ("terminate", instance_id, True)
    lab.api.terminated(instance_id, None)
    assert lab.instance(instance_id)["StateReason"]["Code"] == "Client.InstanceInitiatedShutdown"


def test_a_late_start_event_does_not_revive_an_instance(lab: Lab) -> None:
    instance_id = lab.run()["InstanceId"]
    lab.ec2.terminate_instances(InstanceIds=[instance_id])
    lab.api.running(instance_id)
    assert lab.state(instance_id) == "shutting-down"
    lab.api.running("i-unknown")
    lab.api.stopped("i-unknown", None)
    lab.api.terminated("i-unknown", None)
    lab.api.reachable("i-unknown", True)


def test_force_and_skip_os_shutdown_cut_the_power(lab: Lab) -> None:
    instance_id = lab.running()
    lab.ec2.stop_instances(InstanceIds=[instance_id], Force=True)
    lab.ec2.terminate_instances(InstanceIds=[instance_id])
    lab.ec2.terminate_instances(InstanceIds=[instance_id], SkipOsShutdown=True)
    assert [entry[2] for entry in lab.machines.asked if len(entry) == 3] == [True, False, True]


def test_status_checks_and_console_come_from_the_host(lab: Lab) -> None:
    instance_id = lab.run()["InstanceId"]

    def checks() -> list[str]:
        answer = lab.ec2.describe_instance_status(InstanceIds=[instance_id], IncludeAllInstances=True)
        (status,) = answer["InstanceStatuses"]
        return [status["InstanceState"]["Name"], status["InstanceStatus"]["Status"], status["SystemStatus"]["Status"]]

    assert checks() == ["pending", "not-applicable", "not-applicable"]
    lab.api.running(instance_id)
    assert checks() == ["running", "initializing", "initializing"]
    lab.api.reachable(instance_id, True)
    assert checks() == ["running", "ok", "ok"]
    lab.api.reachable(instance_id, False)
    assert checks() == ["running", "impaired", "ok"]
    lab.api.running(instance_id)  # a reboot
    assert checks() == ["running", "initializing", "initializing"]
    assert lab.ec2.get_console_output(InstanceId=instance_id)["Output"] == f"console of {instance_id}: ä\n"


def test_addresses_come_from_the_subnet_and_are_not_reused_at_once(lab: Lab) -> None:
    subnet = lab.three[1]
    network = ipaddress.IPv4Network(lab.subnets[subnet]["CidrBlock"])
    answer = lab.ec2.run_instances(ImageId=AMI, MinCount=1, MaxCount=3, SubnetId=subnet)
    assert [one["PrivateIpAddress"] for one in answer["Instances"]] == [str(network[4 + n]) for n in range(3)]
    lab.ended(answer["Instances"][0]["InstanceId"])
    assert lab.run(SubnetId=subnet)["PrivateIpAddress"] == str(network[7])


def test_invalid_requests_get_the_errors_of_aws(lab: Lab) -> None:
    pending, running = lab.run()["InstanceId"], lab.running(UserData="x" * 16384)
    taken, full = lab.instance(running)["PrivateIpAddress"], lab.subnet("172.31.250.0/28")
    lab.run(SubnetId=full, MinCount=11, MaxCount=11)
    unknown, needed = "i-0123456789abcdef0", "The request must contain the parameter"
    small = [{"DeviceName": "/dev/xvda", "Ebs": {"VolumeSize": 1}}]
    rules = {"GroupId": lab.security_group("web"), "SecurityGroupRules": [{"SecurityGroupRuleId": "sgr-1"}]}
    large = base64.b64encode(b"x" * 16385).decode()
    version, associate = lab.ec2.create_launch_template_version, lab.ec2.associate_iam_instance_profile
    set_health = lab.autoscaling.set_instance_health
    for code, call, arguments, message in (
        ("IncorrectInstanceState", lab.ec2.stop_instances, {"InstanceIds": [pending]}, "from which it can be stopped."),
        ("IncorrectInstanceState", lab.ec2.create_image, {"InstanceId": pending, "Name": "early"}, pending),
        ("InvalidInstanceID.NotFound", lab.ec2.terminate_instances, {"InstanceIds": [unknown]}, unknown),
        ("InvalidAMIID.NotFound", lab.run, {"ImageId": "ami-0"}, "The image id '[ami-0]' does not exist"),
        ("InvalidAMIID.Malformed", lab.run, {"ImageId": "debian"}, "debian"),
        ("InvalidKeyPair.NotFound", lab.run, {"KeyName": "nobody's"}, "The key pair 'nobody's' does not exist"),
        ("InvalidParameterValue", lab.run, {"InstanceType": "t9.colossal"}, "t9.colossal"),
        ("InvalidParameterValue", lab.run, {"IamInstanceProfile": {"Name": "missing"}}, "missing"),
        ("InvalidParameterValue", lab.run, {"UserData": "x" * 16385}, "User data is limited to 16384 bytes"),
        ("InvalidParameterValue", lab.template, {"UserData": large}, "User data is limited to 16384 bytes"),
        ("InvalidBlockDeviceMapping", lab.run, {"BlockDeviceMappings": small}, "expect size >= 8GB"),
        ("InvalidIPAddress.InUse", lab.run, {"PrivateIpAddress": taken}, taken),
        ("InvalidParameterValue", lab.run, {"PrivateIpAddress": "10.0.0.9"}, "10.0.0.9"),
        ("InsufficientFreeAddressesInSubnet", lab.run, {"SubnetId": full}, full),
        ("MissingParameter", version, {"LaunchTemplateData": {}}, f"{needed} LaunchTemplateId or LaunchTemplateName"),
        ("MissingParameter", associate, {"IamInstanceProfile": {}, "InstanceId": running}, f"{needed} IamInstanceP"),
        ("MissingParameter", lab.ec2.modify_security_group_rules, rules, f"{needed} SecurityGroupRule"),
        ("ValidationError", set_health, {"InstanceId": running, "HealthStatus": "unhealthy"}, "found 'unhealthy'"),
        ("ValidationError", set_health, {"InstanceId": unknown, "HealthStatus": "Unhealthy"}, unknown),
    ):
        assert message in refused(code, call, **arguments)
    lab.machines.images.clear()
    refused("InvalidAMIID.Unavailable", lab.run)


def test_a_volume_can_outlive_its_instance(lab: Lab) -> None:
    kept = {"VolumeSize": 2, "VolumeType": "gp3", "Throughput": 200, "DeleteOnTermination": False}
    template = lab.template(BlockDeviceMappings=[{"DeviceName": "/dev/sdf", "Ebs": kept}])
    lab.ended(lab.run(template)["InstanceId"])
    (left,) = lab.ec2.describe_volumes()["Volumes"]
    assert (left["Size"], left["Throughput"], left["State"]) == (2, 200, "available")


def test_fleets_and_spot_requests_launch_what_they_say(lab: Lab) -> None:
    """Packer buys Spot Instances so."""
    lab.profile()
    launch = {"SecurityGroupIds": [lab.security_group("own")], "IamInstanceProfile": {"Name": "profile"}}
    specification = {"LaunchTemplateId": lab.template(**launch), "Version": "1"}
    config = {"LaunchTemplateSpecification": specification, "Overrides": [{"InstanceType": "m5.large"}]}
    tags = [{"ResourceType": "instance", "Tags": [{"Key": "of", "Value": "the fleet"}]}]
    bought = []
    for capacity in ("spot", "on-demand"):
        wanted = {"TotalTargetCapacity": 1, "DefaultTargetCapacityType": capacity}
        fleet = {"TargetCapacitySpecification": wanted, "LaunchTemplateConfigs": [config], "TagSpecifications": tags}
        (launched,) = lab.ec2.create_fleet(Type="instant", **fleet)["Instances"]
        instance = lab.instance(launched["InstanceIds"][0])
        assert (launched["Lifecycle"], instance.get("InstanceLifecycle", "on-demand")) == (capacity, capacity)
        assert (instance["InstanceType"], tags[0]["Tags"][0] in instance["Tags"]) == ("m5.large", True)
        bought.append(instance)
    lab.ec2.create_tags(Resources=[bought[0]["SpotInstanceRequestId"]], Tags=tags[0]["Tags"])
    requested = lab.ec2.request_spot_instances(LaunchSpecification={"ImageId": AMI, **launch})["SpotInstanceRequests"]
    bought.append(lab.instance(requested[0]["InstanceId"]))
    assert bought[2]["InstanceLifecycle"] == "spot"
    for instance in bought:
        assert [group["GroupId"] for group in instance["SecurityGroups"]] == launch["SecurityGroupIds"]
        assert instance["IamInstanceProfile"]["Arn"].endswith("/profile")


def test_interfaces_have_the_tags_of_template_and_request(lab: Lab) -> None:
    def tagged(key: str) -> list[dict[str, Any]]:
        return [{"ResourceType": "network-interface", "Tags": [{"Key": key, "Value": "x"}]}]

    template = lab.template(TagSpecifications=tagged("of-the-template"))
    for launched_by, keys in ((template, {"of-the-request", "of-the-template"}), ("", {"of-the-request"})):
        (interface,) = lab.run(launched_by, TagSpecifications=tagged("of-the-request"))["NetworkInterfaces"]
        described = lab.ec2.describe_network_interfaces(NetworkInterfaceIds=[interface["NetworkInterfaceId"]])
        assert {tag["Key"] for tag in described["NetworkInterfaces"][0]["TagSet"]} == keys


def test_an_image_of_a_running_instance_stops_and_starts_its_machine(lab: Lab) -> None:
    instance_id = lab.running()
    tags = [{"ResourceType": kind, "Tags": [{"Key": "a", "Value": kind}]} for kind in ("image", "snapshot")]
    image_id = lab.ec2.create_image(InstanceId=instance_id, Name="mine", TagSpecifications=tags)["ImageId"]
    assert lab.machines.asked[-1] == ("stop", instance_id, False)
    assert lab.ec2.describe_images(ImageIds=[image_id])["Images"][0]["State"] == "pending"
    refused("InvalidAMIName.Duplicate", lab.ec2.create_image, InstanceId=instance_id, Name="mine")
    refused("InvalidAMIID.Unavailable", lab.run, ImageId=image_id)
    lab.api.stopped(instance_id, None)
    image = become(lab, image_id, "available")
    assert image["RootDeviceType"] == "ebs"
    assert image["Tags"] == [{"Key": "a", "Value": "image"}]
    snapshots = [image["BlockDeviceMappings"][0]["Ebs"]["SnapshotId"]]
    (snapshot,) = lab.ec2.describe_snapshots(SnapshotIds=snapshots)["Snapshots"]
    assert snapshot["Tags"] == [{"Key": "a", "Value": "snapshot"}]
    eventually("the machine's start", lambda: lab.machines.asked[-1], lambda last: last == ("start", instance_id))
    assert lab.state(instance_id) == "running"
    assert lab.instance(lab.run(ImageId=image_id)["InstanceId"])["ImageId"] == image_id
    lab.ec2.deregister_image(ImageId=image_id)
    assert not lab.machines.has_image(image_id)
    refused("InvalidAMIID.NotFound", lab.run, ImageId=image_id)


def test_a_failed_image_has_a_reason(lab: Lab) -> None:
    instance_id = lab.running()
    lab.machines.failing_snapshot = "no space left"
    image_id = lab.ec2.create_image(InstanceId=instance_id, Name="first", NoReboot=True)["ImageId"]
    assert "no space left" in become(lab, image_id, "failed")["StateReason"]["Message"]
    waiting = lab.ec2.create_image(InstanceId=instance_id, Name="second")["ImageId"]
    lab.api.terminated(instance_id, "it crashed")
    assert "terminated" in become(lab, waiting, "failed")["StateReason"]["Message"]


def test_a_view_is_cached_until_something_changes(lab: Lab) -> None:
    instance_id = lab.running(MetadataOptions={"InstanceMetadataTags": "enabled"})
    assert lab.view(instance_id) is lab.view(instance_id)
    lab.ec2.create_tags(Resources=[instance_id], Tags=[{"Key": "Name", "Value": "two"}])
    assert lab.metadata(instance_id, "meta-data/tags/instance/Name") == "two"
    other = lab.security_group("other")
    lab.ec2.modify_instance_attribute(InstanceId=instance_id, Groups=[other])
    assert lab.metadata(instance_id, "meta-data/security-groups") == "other"
    lab.profile()
    lab.ec2.associate_iam_instance_profile(IamInstanceProfile={"Name": "profile"}, InstanceId=instance_id)
    assert json.loads(str(lab.metadata(instance_id, "meta-data/iam/info")))["Code"] == "Success"
    assert "SecretAccessKey" not in repr(lab.view(instance_id))
    lab.halted(instance_id)
    for script in (b"#!/bin/sh\n", b"\x1f\x8b\x08\x00 compressed \xff"):  # boto3 encodes it
        lab.ec2.modify_instance_attribute(InstanceId=instance_id, UserData={"Value": script})
        assert lab.view(instance_id).tree["user-data"] == script


def test_a_cached_view_gets_new_credentials_before_they_expire(lab: Lab, monkeypatch: pytest.MonkeyPatch) -> None:
    lab.profile()
    instance_id = lab.running(IamInstanceProfile={"Name": "profile"})
    before = lab.metadata(instance_id, "meta-data/iam/security-credentials/role")
    monkeypatch.setattr(metadata, "_CREDENTIALS_RENEWED", timedelta(hours=7))  # as if the old ones were about to end
    assert lab.metadata(instance_id, "meta-data/iam/security-credentials/role") != before


ASKED = {
    "ec2": (
        *("describe_instances", "describe_instance_status", "describe_images", "describe_subnets", "describe_vpcs"),
        *("describe_security_groups", "describe_security_group_rules", "describe_volumes", "describe_key_pairs"),
        *("describe_network_interfaces", "describe_launch_templates", "describe_tags"),
        *("describe_iam_instance_profile_associations", "describe_availability_zones", "describe_route_tables"),
    ),
    "autoscaling": ("describe_auto_scaling_groups", "describe_auto_scaling_instances", "describe_scaling_activities"),
    "iam": ("list_roles", "list_instance_profiles", "list_users"),
    "sts": ("get_caller_identity",),
}


def test_responses_equal_those_of_unmodified_moto(lab: Lab, monkeypatch: pytest.MonkeyPatch) -> None:
    lab.profile()
    lab.ec2.import_key_pair(KeyName="key", PublicKeyMaterial=PUBLIC_KEY.encode())
    tags = [{"ResourceType": "instance", "Tags": [{"Key": "Name", "Value": "one"}]}]
    lab.ended(lab.running())
    tagged = lab.running(KeyName="key", IamInstanceProfile={"Name": "profile"}, TagSpecifications=tags)
    lab.group(lab.template(), 1)

    def answers() -> dict[str, Any]:
        found = {"own tags": lab.ec2.describe_tags(Filters=[{"Name": "resource-id", "Values": [tagged]}])["Tags"]}
        for client in (lab.ec2, lab.autoscaling, lab.iam, lab.client("sts")):
            for name in ASKED[client.meta.service_model.service_name]:
                found[name] = {**getattr(client, name)(), "ResponseMetadata": None}
        return found

    answers()
    ours = answers()
    monkeypatch.setattr(core_responses, "XFormedAttributePicker", XFormedAttributePicker)
    monkeypatch.setattr(EC2Serializer, "_serialize_body", serialization._MOTOS_XML)
    monkeypatch.delattr(ResourceTags, "describe_tags")
    assert ours == answers()


@pytest.mark.parametrize(
    "content",
    [
        {"@xmlns": "http://ec2/doc", "set": {"item": [{"n": 1, "f": 0.5, "text": "<ä> & 'b' \"c\""}, {"empty": ""}]}},
        {"@xmlns": "http://ec2/doc"},
        {"none": {"item": []}, "empty": {}, "texts": ["a", ""]},
        {"lines": "a\r\nb"},
        {"@id": "1", "#text": "a"},
        {"flag": True, "nothing": None},
    ],
)
def test_xml_equals_that_of_unmodified_moto(content: dict[str, Any]) -> None:
    serializer, body = Mock(pretty_print=False), {"Response": content}
    assert serialization.ec2_xml(serializer, body) == serialization._MOTOS_XML(serializer, body)


def test_a_security_group_in_use_cannot_be_deleted(lab: Lab) -> None:
    one, two = (lab.security_group(name) for name in ("one", "two"))
    pairs = [{"GroupId": one}, {"GroupId": two}]
    permission = {"IpProtocol": "tcp", "FromPort": 1, "ToPort": 1, "UserIdGroupPairs": pairs}
    lab.ec2.authorize_security_group_ingress(GroupId=two, IpPermissions=[permission])
    refused("DependencyViolation", lab.ec2.delete_security_group, GroupId=one)
    instance_id = lab.running(SecurityGroupIds=[two])
    refused("DependencyViolation", lab.ec2.delete_security_group, GroupId=two)
    lab.ec2.terminate_instances(InstanceIds=[instance_id])
    refused("DependencyViolation", lab.ec2.delete_security_group, GroupId=two)
    lab.api.terminated(instance_id, None)
    lab.ec2.delete_security_group(GroupId=two)
    lab.ec2.delete_security_group(GroupId=one)


def test_other_services_regions_and_unknown_filters_are_refused(lab: Lab) -> None:
    assert "batch" in refused("SubscriptionRequiredException", lab.client("batch").describe_job_queues)
    refused("SubscriptionRequiredException", lab.client("lightsail").get_instances)  # moto does not have it
    refused("OptInRequired", lab.client("cloudformation").list_stacks)
    refused("InvalidParameterValue", lab.ec2.describe_subnets, Filters=[{"Name": "colour", "Values": ["red"]}])
    assert refused("NotImplemented", lab.ec2.create_ipam).endswith("has not been implemented")
    message = refused("SignatureDoesNotMatch", lambda: lab.client("ec2", "eu-west-1").describe_instances())
    assert "'eu-west-1'" in message
    assert lab.client("s3").list_buckets()["Buckets"] == []
    lab.run()
    refused("InvalidParameterValue", lab.ec2.describe_instances, Filters=[{"Name": "colour", "Values": ["red"]}])
    assert lab.ec2.describe_placement_groups()["PlacementGroups"] == []


@pytest.mark.parametrize(
    ("call", "resources", "matching"),
    [
        (
            "describe_instances",
            "Reservations",
            {
                "hypervisor": "xen",
                "instance-type": "t3.*",
                "network-interface.addresses.private-ip-address": "172.31.*",
                "block-device-mapping.delete-on-termination": "true",
                "metadata-options.http-tokens": "optional",
                "availability-zone-id": "use1-az*",
                "hibernation-options.configured": "false",
                "platform-details": "Linux/UNIX",
                "network-interface.requester-managed": "false",
                "network-interface.association.public-dns-name": "ec2-127-31-*",
            },
        ),
        ("describe_instance_status", "InstanceStatuses", {"system-status.status": "initializing"}),
        ("describe_images", "Images", {"name": "debian-?2", "root-device-type": "ebs", "creation-date": "20*"}),
    ],
)
def test_all_filters_that_the_api_documents_work(lab: Lab, call: str, resources: str, matching: dict[str, str]) -> None:
    lab.running()
    operation = lab.ec2.meta.service_model.operation_model(lab.ec2.meta.method_to_api_mapping[call])
    words = operation.input_shape.members["Filters"].documentation
    severities = {"informational", "low", "medium", "high", "critical"}  # values in the same words
    documented = set(re.findall(r"<li> <p> <code>([a-z0-9.-]+)</code>", words)) - severities
    assert len(documented) > 10

    def found(name: str, value: str) -> int:
        return len(getattr(lab.ec2, call)(Filters=[{"Name": name, "Values": [value]}])[resources])

    assert {name: found(name, "no such value") for name in documented} == dict.fromkeys(documented, 0)
    assert {name: found(name, value) for name, value in matching.items()} == dict.fromkeys(matching, 1)


def test_instances_are_found_by_their_elastic_addresses(lab: Lab) -> None:
    first, _ = lab.running(), lab.running()
    allocation = lab.ec2.allocate_address()["AllocationId"]
    association = lab.ec2.associate_address(AllocationId=allocation, InstanceId=first)["AssociationId"]
    for kind, value in (("allocation-id", allocation), ("association-id", association)):
        for of in ("", "addresses."):
            named = [{"Name": f"network-interface.{of}association.{kind}", "Values": [value]}]
            (found,) = lab.ec2.describe_instances(Filters=named)["Reservations"]
            assert found["Instances"][0]["InstanceId"] == first
    both = {"public-ip": "10.9.9.9", "allocation-id": allocation}
    filters = [{"Name": f"network-interface.association.{kind}", "Values": [value]} for kind, value in both.items()]
    assert lab.ec2.describe_instances(Filters=filters)["Reservations"] == []


def test_an_images_description_changes(lab: Lab) -> None:
    for text, change in (
        ("new", {"Description": {"Value": "new"}}),
        ("old", {"Attribute": "description", "Value": "old"}),
    ):
        lab.ec2.modify_image_attribute(ImageId=AMI, **change)
        assert lab.ec2.describe_images(ImageIds=[AMI])["Images"][0]["Description"] == text


def test_an_ami_is_found_by_its_public_parameter() -> None:
    older, latest = "debian-12-amd64-20240102-1", "debian-12-amd64-20250102-1"
    distributor = "136693071363"
    images = [LocalImage(f"ami-{name}", name, (), "", "x86_64", distributor) for name in (older, latest)]
    with cloud_lab(images=[*images, LocalImage(AMI, "debian-12-amd64-mine", ())]) as lab:
        ssm, name = lab.client("ssm"), "/aws/service/debian/release/12/latest/amd64"
        assert ssm.get_parameter(Name=name)["Parameter"]["Value"] == f"ami-{latest}"
        (listed,) = ssm.get_parameters_by_path(Path="/aws/service/debian", Recursive=True)["Parameters"]
        assert listed["Name"] == name
        refused("ParameterNotFound", ssm.get_parameter, Name=name.replace("12", "13"))
        lab.machines.images.add(f"ami-{latest}")
        for launched in (
            lab.run(ImageId=f"resolve:ssm:{name}"),
            lab.run(lab.template(ImageId=f"resolve:ssm:{name}")),
        ):
            assert launched["ImageId"] == f"ami-{latest}"
        refused("InvalidParameterValue", lambda: lab.run(ImageId="resolve:ssm:/mine"))
        ssm.put_parameter(Name="/mine", Value=AMI, Type="String")
        assert lab.run(ImageId="resolve:ssm:/mine")["ImageId"] == AMI


def test_commands_run_on_the_instances_that_they_name(lab: Lab) -> None:
    """tests/hosts/ec2/test_instance.py runs one on a host."""
    ssm, first, second = lab.client("ssm"), lab.running(), lab.running()
    shell = {"DocumentName": "AWS-RunShellScript"}

    def outcome(script: str, **where: Any) -> dict[str, Any]:
        command = ssm.send_command(**shell, **where, Parameters={"commands": [script]})["Command"]
        assert command["InstanceIds"] == [second]
        one = {"CommandId": command["CommandId"], "InstanceId": second}
        ended = eventually(
            "its end", lambda: ssm.get_command_invocation(**one), lambda it: it["Status"] != "InProgress"
        )
        return dict(ended)

    lab.ec2.create_tags(Resources=[second], Tags=[{"Key": "Name", "Value": "second"}])
    assert outcome("true", InstanceIds=[second])["StandardOutputContent"] == "out"
    failed = outcome("exit 3", Targets=[{"Key": "tag:Name", "Values": ["second"]}])
    assert (failed["Status"], failed["ResponseCode"]) == ("Failed", 3)
    assert {entry[1] for entry in lab.machines.asked if entry[0] == "run"} == {second}
    assert {one["Status"] for one in ssm.list_command_invocations()["CommandInvocations"]} == {"Success", "Failed"}
    lab.halted(first)
    assert [one["InstanceId"] for one in ssm.describe_instance_information()["InstanceInformationList"]] == [second]
    assert first in refused("InvalidInstanceId", ssm.send_command, **shell, InstanceIds=[first])
    stranger = lab.client("ssm", **lab.user())
    refused("AccessDeniedException", stranger.send_command, **shell, InstanceIds=[second])
    refused("InvalidDocument", ssm.send_command, DocumentName="AWS-RunAnsiblePlaybook", InstanceIds=[second])


def test_a_repeated_request_with_the_same_token_does_nothing(lab: Lab) -> None:
    first = lab.run(ClientToken="once")["InstanceId"]
    assert lab.run(ClientToken="once")["InstanceId"] == first
    assert lab.run(ClientToken="twice")["InstanceId"] != first
    refused("IdempotentParameterMismatch", lambda: lab.run(ClientToken="once", InstanceType="t3.large"))


def test_an_internal_error_is_readable_for_boto3(lab: Lab, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(*_: object) -> None:
        raise RuntimeError("a fault <inside>")

    for service, call in (("ec2", lab.ec2.describe_vpcs), ("iam", lab.iam.list_users)):
        monkeypatch.setitem(lab.api._application._applications, service, fail)
        assert refused("InternalError", call).startswith("RuntimeError: a fault <inside>")


def test_requests_and_events_at_once(lab: Lab) -> None:
    def work(_: int) -> None:
        for _ in range(3):
            lab.ended(lab.running())

    with ThreadPoolExecutor() as pool:
        assert list(pool.map(work, range(4))) == [None] * 4
    assert len(lab.machines.specs) == 12


def test_a_process_has_only_one_cloud_and_a_port_in_use_is_named(lab: Lab) -> None:
    with pytest.raises(Ec2Error, match="close it"), cloud_lab():
        pass
    with pytest.raises(Ec2Error, match=f"127.0.0.1 port {lab.api.ports[0]}"):
        lab.api.serve("127.0.0.1", lab.api.ports[0])


def test_the_users_aws_settings_change_nothing(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    broken = tmp_path / "config"
    broken.write_text("[profile broken\n")
    assert SESSION.available_profiles is not None  # the clients of these tests have read their own settings before
    monkeypatch.setenv("AWS_CONFIG_FILE", str(broken))
    monkeypatch.setenv("MOTO_ACCOUNT_ID", "999999999999")
    with cloud_lab("eu-west-1", 1) as lab:
        assert os.environ["AWS_CONFIG_FILE"] == str(broken)
        instance = lab.run()
        assert instance["PublicIpAddress"] == instance["PrivateIpAddress"].replace("172.31.", "127.32.", 1)
        assert instance["PrivateDnsName"].endswith(".eu-west-1.compute.internal")
        document = json.loads(str(lab.metadata(instance["InstanceId"], "dynamic/instance-identity/document")))
        assert (document["accountId"], document["region"]) == ("123456789012", "eu-west-1")


def test_omitted_metadata_options_stay_unchanged(lab: Lab) -> None:
    instance_id = lab.running(MetadataOptions={"HttpTokens": "required", "InstanceMetadataTags": "enabled"})
    lab.ec2.modify_instance_metadata_options(InstanceId=instance_id, HttpPutResponseHopLimit=3)
    view = lab.view(instance_id)
    assert (view.token_required, view.hop_limit) == (True, 3)
    assert lab.metadata(instance_id, "meta-data/tags/instance/") == ""
    lab.ec2.modify_instance_metadata_options(InstanceId=instance_id, HttpEndpoint="disabled")
    assert not lab.view(instance_id).metadata_enabled


def test_a_site_is_a_folder_and_names_what_it_has(tmp_path: Path) -> None:
    (tmp_path / "consul").mkdir()
    (tmp_path / "consul" / "SHA256SUMS").write_text("0a1b")
    client = Client(with_sites(Response("the API"), {"releases.example.com": str(tmp_path)}, lambda *_: []))

    def get(path: str, site: str = "releases.example.com") -> tuple[int, str]:
        with client.get(path, base_url=f"https://{site}") as answer:
            return answer.status_code, answer.get_data(as_text=True)

    assert get("/consul/SHA256SUMS") == (200, "0a1b")
    status, text = get("/nomad")
    assert (status, "releases.example.com has only consul/SHA256SUMS" in text) == (404, True)
    assert get("/consul/SHA256SUMS", "ec2.us-east-1.amazonaws.com") == (200, "the API")
