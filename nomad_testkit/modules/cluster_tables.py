"""The tables in list variables of the cluster modules; their keys have Terraform's names."""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from nomad_testkit.modules.steps import given

Fault = tuple[str, str, str]
"""An input, what was found in it, and what was expected."""

LAUNCHING, TERMINATING = "autoscaling:EC2_INSTANCE_LAUNCHING", "autoscaling:EC2_INSTANCE_TERMINATING"
VOLUME_TYPES = ("standard", "gp2", "gp3", "io1", "io2", "sc1", "st1")
"""https://docs.aws.amazon.com/AWSEC2/latest/APIReference/API_EbsBlockDevice.html"""


@dataclass(frozen=True, kw_only=True, slots=True)
class Tag:
    """A tag of the auto scaling group and, if propagated, of its instances and their volumes."""

    key: str
    value: str
    propagate_at_launch: bool = True

    def faults(self) -> Iterator[Fault]:
        """Yield the keys whose values AWS would refuse."""
        if not 0 < len(self.key) <= 128 or self.key.lower().startswith("aws:"):
            yield "key", repr(self.key), "1 to 128 characters that do not begin with aws:"
        if len(self.value) > 256:
            yield "value", f"{len(self.value)} characters", "at most 256"


@dataclass(frozen=True, kw_only=True, slots=True)
class LifecycleHook:
    """A hook for which an instance waits after its launch or before its termination.

    https://docs.aws.amazon.com/autoscaling/ec2/APIReference/API_LifecycleHookSpecification.html
    """

    name: str
    lifecycle_transition: str
    default_result: str = "ABANDON"
    """The result if nobody completes the hook in time: ABANDON or CONTINUE."""
    heartbeat_timeout: int = 3600
    """In seconds."""
    notification_metadata: str = ""
    notification_target_arn: str = ""
    role_arn: str = ""

    def faults(self) -> Iterator[Fault]:
        """Yield the keys whose values AWS would refuse."""
        if not 0 < len(self.name) <= 255:
            yield "name", repr(self.name), "1 to 255 characters"
        if self.lifecycle_transition not in (LAUNCHING, TERMINATING):
            yield "lifecycle_transition", repr(self.lifecycle_transition), f'"{LAUNCHING}" or "{TERMINATING}"'
        if self.default_result not in ("ABANDON", "CONTINUE"):
            yield "default_result", repr(self.default_result), '"ABANDON" or "CONTINUE"'
        if not 30 <= self.heartbeat_timeout <= 7200:
            yield "heartbeat_timeout", str(self.heartbeat_timeout), "30 to 7200 seconds"
        if bool(self.notification_target_arn) != bool(self.role_arn):
            expected = "a role that may write to notification_target_arn, or neither of the two"
            yield "role_arn", repr(self.role_arn), expected

    def specification(self) -> dict[str, Any]:
        """Return it in the format of the AWS API."""
        return {
            "LifecycleHookName": self.name,
            "LifecycleTransition": self.lifecycle_transition,
            "DefaultResult": self.default_result,
            "HeartbeatTimeout": self.heartbeat_timeout,
            **given(
                NotificationMetadata=self.notification_metadata,
                NotificationTargetARN=self.notification_target_arn,
                RoleARN=self.role_arn,
            ),
        }


@dataclass(frozen=True, kw_only=True, slots=True)
class EbsBlockDevice:
    """A volume besides the root volume; AWS chooses values that are 0 or empty.

    https://docs.aws.amazon.com/AWSEC2/latest/APIReference/API_EbsBlockDevice.html
    """

    device_name: str
    volume_type: str = ""
    volume_size: int = 0
    """In GiB."""
    snapshot_id: str = ""
    iops: int = 0
    throughput: int = 0
    """In MiB/s."""
    delete_on_termination: bool = True
    encrypted: bool = False

    def faults(self) -> Iterator[Fault]:
        """Yield the keys whose values AWS would refuse."""
        if not self.device_name.startswith("/dev/"):
            yield "device_name", repr(self.device_name), "a device such as /dev/sdf"
        if self.volume_type not in ("", *VOLUME_TYPES):
            yield "volume_type", repr(self.volume_type), f"one of {', '.join(VOLUME_TYPES)}"
        if self.volume_size < 0 or not (self.volume_size or self.snapshot_id):
            yield "volume_size", str(self.volume_size), "a size in GiB, or a snapshot_id that has one"
        if self.volume_type in ("io1", "io2") and self.iops <= 0:
            yield "iops", str(self.iops), f"a number for a volume of type {self.volume_type}"

    def mapping(self) -> dict[str, Any]:
        """Return it in the format of the AWS API."""
        volume = given(
            VolumeType=self.volume_type,
            VolumeSize=self.volume_size,
            SnapshotId=self.snapshot_id,
            Iops=self.iops,
            Throughput=self.throughput,
            Encrypted=self.encrypted,  # AWS refuses false for an encrypted snapshot
        )
        return {"DeviceName": self.device_name, "Ebs": {**volume, "DeleteOnTermination": self.delete_on_termination}}
