"""The image under test stands in for AMIs that only AWS has, for the requests of its run and for no others."""

import re
from collections.abc import Iterator
from typing import Any

import pytest
from botocore.config import Config
from support.labs.api_lab import AMI, DEBIAN, Lab, cloud_lab, refused
from support.labs.source_lab import target_of

from nomad_testkit.audit.facts import Cloud
from nomad_testkit.downloads.source_images.lookup import Lookup
from nomad_testkit.ec2.machines.layers import LocalImage
from nomad_testkit.ec2.stand_in import NAME_REGEX, REPLACED, StandIn

OTHER, FOREIGN = "ami-0fedcba9876543210", "ami-09730698a875f6abd"
UBUNTU = {"Owners": ["099720109477"], "Filters": [{"Name": "name", "Values": ["ubuntu/*"]}]}


@pytest.fixture
def lab() -> Iterator[Lab]:
    with cloud_lab(images=(DEBIAN, LocalImage(OTHER, "nomad-1", (), "Nomad"))) as served:
        served.machines.images.add(OTHER)
        yield served


def of_run(lab: Lab, image_id: str, service: str = "ec2") -> Any:
    product = StandIn(image_id, f"run-of-{image_id}").product
    return lab.client(service, config=Config(user_agent_extra=product, proxies={}, retries={"total_max_attempts": 1}))


def ids(client: Any, **lookup: Any) -> list[str]:
    return [image["ImageId"] for image in client.describe_images(**lookup)["Images"]]


def test_each_run_gets_its_own_image_for_a_lookup_that_finds_nothing(lab: Lab) -> None:
    assert [ids(client, **UBUNTU) for client in (of_run(lab, AMI), of_run(lab, OTHER), lab.ec2)] == [[AMI], [OTHER], []]
    (replaced,) = lab.ec2.describe_images(Filters=[{"Name": REPLACED, "Values": [f"run-of-{AMI}"]}])["Images"]
    assert replaced["ImageId"] == AMI
    assert replaced["Description"] == "the lookup of an AMI with name ubuntu/*; owners 099720109477"


def test_only_what_the_cloud_lacks_is_replaced(lab: Lab) -> None:
    run = of_run(lab, OTHER)
    lookups: list[tuple[dict[str, Any], list[str]]] = [
        ({"Filters": [{"Name": "name", "Values": ["debian-*"]}]}, [AMI]),
        ({"ExecutableUsers": [NAME_REGEX + r"^debian-\d+$"]}, [AMI]),
        ({"ExecutableUsers": [NAME_REGEX + "^fedora"]}, [OTHER]),
        ({"ExecutableUsers": [NAME_REGEX + r"^\pL[[:digit:]]"]}, [OTHER]),
        ({"Owners": ["amazon"], "Filters": [{"Name": "image-id", "Values": [AMI]}]}, [AMI]),
        ({"Filters": [{"Name": "image-id", "Values": [FOREIGN]}]}, [FOREIGN]),
        ({"ImageIds": [FOREIGN, AMI]}, [FOREIGN, AMI]),
    ]
    assert [ids(run, **lookup) for lookup, _ in lookups] == [found for _, found in lookups]
    refused("InvalidAMIID.NotFound", lab.ec2.describe_images, ImageIds=[FOREIGN])
    copy = run.copy_image(Name="copy", SourceImageId=FOREIGN, SourceRegion="eu-west-1")["ImageId"]
    assert lab.machines.has_image(copy)
    run.deregister_image(ImageId=copy)
    assert ids(run, ImageIds=[copy]) == []  # which Terraform waits for


@pytest.mark.parametrize("way", ["instance", "template", "version", "configuration"])
def test_the_same_foreign_id_boots_the_image_of_each_run(lab: Lab, way: str) -> None:
    launch = {"ImageId": FOREIGN, "InstanceType": "t3.micro"}
    for name in (AMI, OTHER):
        ec2 = of_run(lab, name)
        if way == "instance":
            ec2.run_instances(**launch, MinCount=1, MaxCount=1)
        elif way == "configuration":
            of_run(lab, name, "autoscaling").create_launch_configuration(LaunchConfigurationName=name, **launch)
        elif way == "template":
            ec2.create_launch_template(LaunchTemplateName=name, LaunchTemplateData=launch)
        else:
            ec2.create_launch_template(LaunchTemplateName=name, LaunchTemplateData={"InstanceType": "t3.micro"})
            ec2.create_launch_template_version(LaunchTemplateName=name, LaunchTemplateData=launch)
    for name in (AMI, OTHER) if way != "instance" else ():
        template = {"LaunchTemplate": {"LaunchTemplateName": name, "Version": "$Latest"}}
        source = {"LaunchConfigurationName": name} if way == "configuration" else template
        lab.autoscaling.create_auto_scaling_group(
            AutoScalingGroupName=name, MinSize=1, MaxSize=1, VPCZoneIdentifier=lab.three[0], **source
        )
    assert [spec.image_id for spec in lab.machines.specs.values()] == [AMI, OTHER]
    assert {lab.instance(instance_id)["ImageId"] for instance_id in lab.machines.specs} == {FOREIGN}


def test_a_mapped_id_is_described_under_that_id(lab: Lab) -> None:
    product = StandIn(AMI, "run").product
    target_of(lab).ec2.answer_lookup(product, Lookup(image_id=FOREIGN), OTHER, "")
    ec2 = lab.client("ec2", config=Config(user_agent_extra=product, proxies={}))
    (image,) = ec2.describe_images(ImageIds=[FOREIGN])["Images"]
    assert (image["ImageId"], image["ImageLocation"].endswith(OTHER)) == (FOREIGN, True)


def test_a_mapped_parameter_exists_only_for_its_run(lab: Lab) -> None:
    product = StandIn(AMI, "run").product
    target_of(lab).ec2.answer_lookup(product, Lookup(parameter="/corp/base"), OTHER, "")
    ssm = lab.client("ssm", config=Config(user_agent_extra=product, proxies={}))
    assert ssm.get_parameter(Name="/corp/base")["Parameter"]["Value"] == OTHER
    refused("ParameterNotFound", lab.client("ssm").get_parameter, Name="/corp/base")


def test_a_foreign_id_exists_for_the_audit_while_a_host_has_it(lab: Lab) -> None:
    stand_in = Config(user_agent_extra=StandIn(AMI, "run").product, proxies={})
    assert not Cloud(lab.client).has_image(FOREIGN)
    refused("InvalidAMIID.NotFound", lab.run, ImageId=FOREIGN)
    lab.client("ec2", config=stand_in).run_instances(ImageId=FOREIGN, MinCount=1, MaxCount=1)
    assert Cloud(lab.client).has_image(FOREIGN)
    assert [target_of(lab).stand_in_for(one) for one in (FOREIGN, AMI)] == [AMI, ""]
    lab.run(ImageId=FOREIGN)  # as the boot suite does
    assert [spec.image_id for spec in lab.machines.specs.values()] == [AMI, AMI]


@pytest.mark.parametrize(
    ("lookup", "name", "owner"),
    [
        (UBUNTU, r"ubuntu/images/.*-server-0+", "099720109477"),
        ({"Owners": ["amazon"], "Filters": [{"Name": "name", "Values": ["amzn-*"]}]}, "amzn-0", "137112412989"),
        ({"Owners": ["self"], "ExecutableUsers": [NAME_REGEX + r"^base-\d{4}$"]}, "base-0000", "123456789012"),
        ({"Owners": ["111122223333"]}, "nomad-1", "111122223333"),
    ],
)
def test_a_stand_in_has_the_name_and_owner_of_the_lookup(
    lab: Lab, lookup: dict[str, Any], name: str, owner: str
) -> None:
    (image,) = of_run(lab, OTHER).describe_images(**lookup)["Images"]
    assert re.fullmatch(name, image["Name"])
    assert (image["ImageId"], image["OwnerId"]) == (OTHER, owner)
    assert lab.ec2.describe_images(ImageIds=[OTHER])["Images"][0]["Name"] == "nomad-1"
