"""Refuse the launches that EC2 refuses, whichever request asks for them."""

import re
from collections.abc import Iterable, Mapping
from typing import Any

from botocore import xform_name
from moto.core.responses import ActionResult
from moto.ec2.exceptions import EC2ClientError, InvalidParameterValue
from moto.ec2.models.instance_types import INSTANCE_TYPES

from nomad_testkit.ec2.api.instance_types import architectures, boot_mode
from nomad_testkit.ec2.api.parts import Ec2Requests
from nomad_testkit.ec2.api.refusals import Refusal

_METADATA_KEY = re.compile(r"[0-9a-zA-Z_+=,.@:-]{1,255}")
_RESERVED_KEYS = (".", "..", "_index")
_OPTIONS = ("HttpTokens", "HttpPutResponseHopLimit", "HttpEndpoint", "HttpProtocolIpv6", "InstanceMetadataTags")


class LaunchRefused(EC2ClientError):
    """An error of EC2 that knows its row of the table, because Auto Scaling reports some rows in its own way."""

    def __init__(self, refusal: Refusal, **values: object) -> None:
        super().__init__(*refusal.error(**values))
        self.refusal = refusal


def check_instance_type(instance_type: str, image: Any) -> None:
    """Raise EC2ClientError if an instance type does not exist, or cannot boot an AMI."""
    if instance_type not in INSTANCE_TYPES:
        raise InvalidParameterValue(f"Invalid value '{instance_type}' for InstanceType.")
    if image.launch_architecture is None:
        return
    supported = architectures(instance_type)
    if image.launch_architecture not in supported:
        raise LaunchRefused(Refusal.ARCHITECTURE, of_type=",".join(supported), of_image=image.launch_architecture)
    if image.boot_mode == "uefi" and boot_mode(image.boot_mode, instance_type) != "uefi":
        raise LaunchRefused(Refusal.BOOT_MODE, instance_type=instance_type)


def check_interfaces(*parts: Mapping[str, Any]) -> None:
    """Raise EC2ClientError if a request and its template have both interfaces and security groups outside them."""
    has_interfaces = any(part.get("NetworkInterfaces") for part in parts)
    if has_interfaces and any(part.get("SecurityGroupIds") or part.get("SecurityGroups") for part in parts):
        raise LaunchRefused(Refusal.INTERFACE_AND_GROUPS)


def check_ebs_optimized(instance_type: str, optimized: object) -> None:
    """Raise EC2ClientError if an instance type cannot be optimized for EBS, and is asked to be."""
    support = INSTANCE_TYPES.get(instance_type, {}).get("EbsInfo", {}).get("EbsOptimizedSupport")
    if str(optimized).lower() == "true" and support == "unsupported":  # moto stores text or a bool
        raise LaunchRefused(Refusal.EBS_OPTIMIZED)


def check_metadata_tags(setting: str | None, keys: Iterable[str]) -> None:
    """Raise EC2ClientError if InstanceMetadataTags is enabled, and a tag's key cannot be part of a path."""
    if setting != "enabled":
        return
    for key in keys:
        if key in _RESERVED_KEYS or not _METADATA_KEY.fullmatch(key):
            raise LaunchRefused(Refusal.TAG_KEY, key=key)


class CheckedInstanceRequests(Ec2Requests):
    """The requests by which an existing instance would get what a launch cannot."""

    def create_tags(self) -> ActionResult:
        keys = [tag["Key"] for tag in self._get_param("Tags", [])]
        for resource in self._get_param("Resources", []):
            if resource.startswith("i-"):
                options = self.ec2_backend.get_instance(resource).metadata_options
                check_metadata_tags(options.instance_metadata_tags, keys)
        return super().create_tags()

    def modify_instance_metadata_options(self) -> ActionResult:
        instance = self.ec2_backend.get_instance(self._get_param("InstanceId"))
        check_metadata_tags(self._get_param("InstanceMetadataTags"), [tag["key"] for tag in instance.get_tags()])
        # On AWS options that the request omits stay unchanged; moto resets them.
        for name in _OPTIONS:
            self.params.setdefault(name, getattr(instance.metadata_options, xform_name(name)))
        return super().modify_instance_metadata_options()
