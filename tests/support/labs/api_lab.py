"""The API of an embedded EC2 on fake machines, with boto3 clients that call it over HTTP."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import cached_property
from pathlib import Path
from typing import Any, cast

import boto3
import pytest
from botocore.config import Config
from botocore.exceptions import ClientError

from nomad_testkit.ec2.access_key import AccessKey
from nomad_testkit.ec2.api.service import CloudApi
from nomad_testkit.ec2.imds.server import find
from nomad_testkit.ec2.machines.layers import LocalImage
from nomad_testkit.ec2.machines.spec import InstanceView, MachineSpec
from nomad_testkit.ec2.vpc.certificates import CertificateAuthority
from nomad_testkit.ec2.vpc.network import CloudAddresses
from nomad_testkit.ec2.vpc.security_groups import SecurityGroups
from nomad_testkit.ec2.vpc.subnets import Subnets
from nomad_testkit.errors import ImageError, MachineError, UsageError
from nomad_testkit.ssh import CommandResult
from support.fakes import quick_aws  # noqa: F401 (for its effect)

REGION = "us-east-1"
AMI = "ami-0123456789abcdef0"
DEBIAN = LocalImage(AMI, "debian-12", (), "Debian 12")
CREDENTIALS = AccessKey("AKIAIOSFODNN7EXAMPLE", "nobodys")
"""The administrator's access key; some tests put it into the environment."""
SESSION = boto3.Session()  # shared, because it caches the service models
PUBLIC_KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIJ6rM3bq5nT0kJvFQ0l2mIYy6XH1o1ZxRj0mYJ0bqkVb someone@somewhere"


class FakeMachines:
    """Machines that record what they are asked; the test triggers their events."""

    def __init__(self) -> None:
        self.specs: dict[str, MachineSpec] = {}
        self.asked: list[tuple[Any, ...]] = []
        self.images = {AMI}
        self.failing_snapshot = ""
        self.failing_launch = ""
        self.protected: list[SecurityGroups] = []
        self.separated: list[Subnets] = []
        self.translated: dict[str, str] = {}

    def launch(self, spec: MachineSpec) -> None:
        if self.failing_launch:
            raise MachineError(self.failing_launch)
        self.specs[spec.instance_id] = spec
        self.asked.append(("launch", spec.instance_id))

    def __getattr__(self, action: str) -> Callable[..., None]:
        """Only record what else is asked, such as ``("stop", "i-1", True)``, which ends with `force`."""
        return lambda *what, **how: self.asked.append((action, *what, *how.values()))

    def snapshot(self, instance_id: str, image_id: str) -> None:
        if self.failing_snapshot:
            raise ImageError(self.failing_snapshot)
        self.asked.append(("snapshot", instance_id))
        self.images.add(image_id)

    def run(self, instance_id: str, script: str, *, timeout: float) -> CommandResult:
        self.asked.append(("run", instance_id, script))
        return CommandResult(3 if "exit 3" in script else 0, "out", "err")

    def snapshot_volume(self, volume_id: str, snapshot_id: str) -> None:
        pass

    def include_image(self, image: object, snapshots: object) -> None:
        pass

    def delete_volume(self, name: str) -> None:
        pass

    def console(self, instance_id: str) -> str:
        return f"console of {instance_id}: ä\n"

    def has_image(self, image_id: str) -> bool:
        return image_id in self.images

    def is_trusted(self, image_id: str) -> bool:
        return True

    def copy_image(self, source_id: str, image_id: str) -> None:
        assert source_id in self.images
        self.images.add(image_id)

    def import_image(self, source: Path, image_id: str) -> str:
        if not source.read_bytes().startswith(b"root"):
            raise UsageError(f"{source} lacks systemd")
        self.images.add(image_id)
        return "arm64"

    def forget_image(self, image_id: str) -> None:
        self.images.discard(image_id)

    def protect(self, groups: SecurityGroups) -> None:
        self.protected.append(groups)

    def separate(self, subnets: Subnets) -> None:
        self.separated.append(subnets)

    def translate(self, addresses: Mapping[str, str]) -> None:
        self.translated = dict(addresses)


class Lab:
    """A cloud's API, its fake machines, and clients."""

    def __init__(self, api: CloudApi, machines: FakeMachines, ca: CertificateAuthority, region: str = REGION) -> None:
        self.api, self.machines, self.ca, self.region = api, machines, ca, region
        self.ec2 = self.client("ec2")
        subnets = self.ec2.describe_subnets()["Subnets"]
        self.subnets = {subnet["SubnetId"]: subnet for subnet in subnets}
        self.three = sorted(self.subnets, key=lambda name: str(self.subnets[name]["AvailabilityZone"]))[:3]

    @cached_property
    def autoscaling(self) -> Any:
        return self.client("autoscaling")

    @cached_property
    def iam(self) -> Any:
        return self.client("iam")

    def client(self, service: str, region: str | None = None, **options: Any) -> Any:
        return SESSION.client(  # type: ignore[call-overload]
            service,
            region_name=region or self.region,
            endpoint_url=f"http://127.0.0.1:{self.api.ports[0]}",
            **{
                "aws_access_key_id": CREDENTIALS.access_key_id,
                "aws_secret_access_key": CREDENTIALS.secret_access_key,
                "config": Config(retries={"total_max_attempts": 1}, proxies={}),
                **options,
            },
        )

    def user(self, *policies: str, name: str = "someone") -> dict[str, str]:
        """Create a user with policies; return the options for clients with the user's access key."""
        self.iam.create_user(UserName=name)
        for number, policy in enumerate(policies):
            self.iam.put_user_policy(UserName=name, PolicyName=f"policy-{number}", PolicyDocument=policy)
        key = self.iam.create_access_key(UserName=name)["AccessKey"]
        return {"aws_access_key_id": key["AccessKeyId"], "aws_secret_access_key": key["SecretAccessKey"]}

    def run(self, template: str = "", **request: Any) -> dict[str, Any]:
        """Launch an instance of a launch template, or of the cloud's image."""
        image = {"ImageId": AMI, "InstanceType": "t3.micro"}
        what = {"LaunchTemplate": {"LaunchTemplateId": template}} if template else image
        request = {**what, "MinCount": 1, "MaxCount": 1, **request}
        instance: dict[str, Any] = self.ec2.run_instances(**request)["Instances"][0]
        return instance

    def running(self, **request: Any) -> str:
        instance_id = str(self.run(**request)["InstanceId"])
        self.api.running(instance_id)
        return instance_id

    def halted(self, instance_id: str, reason: str | None = None) -> None:
        """Stop an instance and its machine."""
        self.ec2.stop_instances(InstanceIds=[instance_id])
        self.api.stopped(instance_id, reason)

    def ended(self, instance_id: str) -> None:
        """Terminate an instance and its machine."""
        self.ec2.terminate_instances(InstanceIds=[instance_id])
        self.api.terminated(instance_id, None)

    def subnet(self, cidr: str, vpc: str | None = None) -> str:
        """Create a subnet, by default in the default VPC."""
        vpc = vpc or self.subnets[self.three[0]]["VpcId"]
        return str(self.ec2.create_subnet(VpcId=vpc, CidrBlock=cidr)["Subnet"]["SubnetId"])

    def security_group(self, name: str) -> str:
        """Create a security group."""
        return str(self.ec2.create_security_group(GroupName=name, Description=name)["GroupId"])

    def instance(self, instance_id: str) -> dict[str, Any]:
        answer = self.ec2.describe_instances(InstanceIds=[instance_id])
        instance: dict[str, Any] = answer["Reservations"][0]["Instances"][0]
        return instance

    def state(self, instance_id: str) -> str:
        return str(self.instance(instance_id)["State"]["Name"])

    def view(self, instance_id: str) -> InstanceView:
        view = self.api.instance(self.machines.specs[instance_id].link.private_ip)
        assert view is not None
        return view

    def metadata(self, instance_id: str, path: str) -> str | None:
        """Return what an instance finds at a path of its metadata service."""
        found = find(self.view(instance_id).tree, path.strip("/").split("/"))
        return None if found is None else found.decode(errors="surrogateescape")

    def template(self, **data: Any) -> str:
        made = self.ec2.create_launch_template(
            LaunchTemplateName=f"template-{len(self.ec2.describe_launch_templates()['LaunchTemplates'])}",
            LaunchTemplateData={"ImageId": AMI, "InstanceType": "t3.micro", **data},
        )
        return str(made["LaunchTemplate"]["LaunchTemplateId"])

    def group(self, template: str, size: int, **request: Any) -> dict[str, Any]:
        self.autoscaling.create_auto_scaling_group(
            **{
                "AutoScalingGroupName": "group",
                "LaunchTemplate": {"LaunchTemplateId": template},
                "MinSize": 0,
                "MaxSize": 20,
                "DesiredCapacity": size,
                "VPCZoneIdentifier": ",".join(self.three),
                **request,
            }
        )
        return self.described_group()

    def resize(self, size: int) -> None:
        """Set the size of the group."""
        self.autoscaling.set_desired_capacity(AutoScalingGroupName="group", DesiredCapacity=size)

    @property
    def members(self) -> list[dict[str, Any]]:
        """The instances of the group, as described by the API."""
        return list(self.described_group()["Instances"])

    def described_group(self) -> dict[str, Any]:
        (group,) = self.autoscaling.describe_auto_scaling_groups(AutoScalingGroupNames=["group"])["AutoScalingGroups"]
        return dict(group)

    def profile(self) -> None:
        """Create the instance profile `profile`, with the role `role`."""
        self.iam.create_role(RoleName="role", AssumeRolePolicyDocument="{}")
        self.iam.create_instance_profile(InstanceProfileName="profile")
        self.iam.add_role_to_instance_profile(InstanceProfileName="profile", RoleName="role")


@contextmanager
def cloud_lab(region: str = REGION, index: int = 0, images: Sequence[LocalImage] = (DEBIAN,)) -> Iterator[Lab]:
    """Serve the API of the cloud with this index on fake machines."""
    machines = FakeMachines()
    api = CloudApi(
        region=region,
        addresses=CloudAddresses(index),
        machines=cast("Any", machines),
        images=images,
        credentials=CREDENTIALS,
    )
    ca = CertificateAuthority("cloud")
    api.serve("127.0.0.1", 0, 0, ca)
    try:
        yield Lab(api, machines, ca, region)
    finally:
        api.close()


def refused(code: str, call: Callable[..., object], **arguments: Any) -> str:
    """Make a call that must fail with an error code; return the message."""
    with pytest.raises(ClientError) as caught:
        call(**arguments)
    error = caught.value.response["Error"]
    assert error["Code"] == code, error
    return error["Message"]
