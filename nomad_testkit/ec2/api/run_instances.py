"""Merge the parameters of RunInstances with a launch template as AWS does; in both they have the same names."""

import base64
import copy
import ipaddress
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from typing import Any

from moto.ec2.exceptions import EC2ClientError, InvalidParameterCombination, InvalidParameterValue
from moto.ec2.utils import parse_user_data

_MOST_USER_DATA = 16_384  # bytes before base64 (EC2 User Guide, "Run commands at launch")
_GROUPS = ("SecurityGroupIds", "SecurityGroups")


@dataclass(frozen=True, slots=True)
class Launch:
    """The merged parameters of a launch, and moto's objects for what they name."""

    request: Mapping[str, Any]
    image: Any
    subnet: Any
    profile: Any
    placement_group: Any
    block_devices: list[dict[str, Any]]
    template_tags: Mapping[str, dict[str, str]]
    """By the kinds of what is created."""


def merged(request: Mapping[str, Any], template: Mapping[str, Any]) -> dict[str, Any]:
    """Return all parameters of a launch. An instance has the groups, subnet and address of its first interface."""
    asked = {name: value for name, value in request.items() if value not in (None, [], {})}
    params = copy.deepcopy({"InstanceType": "m1.small", **template, **asked})
    for name in ("MetadataOptions", "Placement"):
        pairs = (*template.get(name, {}).items(), *asked.get(name, {}).items())
        params[name] = {key: value for key, value in pairs if value != ""}
    devices = [*template.get("BlockDeviceMappings", ()), *asked.get("BlockDeviceMappings", ())]
    params["BlockDeviceMappings"] = list({device["DeviceName"]: device for device in devices}.values())
    interfaces = params.setdefault("NetworkInterfaces", [])
    for index, interface in enumerate(interfaces):
        interface.setdefault("DeviceIndex", index)
    first: dict[str, Any] = next((each for each in interfaces if int(each["DeviceIndex"]) == 0), {})
    if not asked.keys() & set(_GROUPS):
        asked = {**template, **({"SecurityGroupIds": groups} if (groups := first.pop("Groups", None)) else {})}
    params |= {name: list(asked.get(name) or ()) for name in _GROUPS}
    addresses = {ip["PrivateIpAddress"] for ip in first.get("PrivateIpAddresses", ()) if ip.get("Primary")}
    params.setdefault("PrivateIpAddress", first.get("PrivateIpAddress") or next(iter(addresses), None))
    params.setdefault("SubnetId", first.get("SubnetId"))
    params.setdefault("Ipv6AddressCount", first.get("Ipv6AddressCount"))
    params["NetworkInterfaceId"] = first.get("NetworkInterfaceId")
    # Depending on how a template was created, moto stores text or its own type.
    user_data = params.get("UserData")
    params["UserData"] = parse_user_data(user_data) if isinstance(user_data, str) else user_data
    check_user_data(params["UserData"])
    return params


def metadata_options(asked: Mapping[str, Any], image: Any) -> dict[str, Any]:
    """Return the options of a launch's metadata service, with the defaults of its AMI."""
    defaults = {"HttpTokens": "required", "HttpPutResponseHopLimit": 2} if image.imds_support == "v2.0" else {}
    return {**defaults, **asked}


def check_user_data(user_data: Any) -> None:
    """Raise EC2ClientError if user data is longer than AWS allows."""
    if user_data is not None and len(base64.b64decode(str(user_data))) > _MOST_USER_DATA:
        raise InvalidParameterValue(f"User data is limited to {_MOST_USER_DATA} bytes")


def check_address(address: str | None, subnet: Any, count: int, taken: Collection[str]) -> None:
    """Raise EC2ClientError if the requested private address is not available."""
    if address is None:
        return
    if count > 1:
        raise InvalidParameterCombination(
            "Network interfaces or a private address may not be specified for more than one instance."
        )
    if ipaddress.ip_address(address) not in subnet.cidr:
        raise InvalidParameterValue(f"Address {address} does not fall within the subnet's address range")
    if address in taken:
        raise EC2ClientError("InvalidIPAddress.InUse", f"Address {address} is in use.")


def block_devices(asked: list[dict[str, Any]], image: Any) -> list[dict[str, Any]]:
    """Return the block devices: the image's root volume with the requested changes, and further volumes."""
    root, *others = image.block_device_mappings
    ebs = {device["DeviceName"]: device["Ebs"] for device in others}
    for device in asked:
        given = {name: value for name, value in (device.get("Ebs") or {}).items() if value is not None}
        ebs[device["DeviceName"]] = ebs.get(device["DeviceName"], {}) | given
    removed = {device["DeviceName"] for device in asked if device.get("NoDevice") is not None}
    rooted = ebs.pop(root["DeviceName"], {})
    if rooted.get("VolumeSize", image.volume_size) < image.volume_size:
        raise EC2ClientError(
            "InvalidBlockDeviceMapping",
            f"Volume of size {rooted['VolumeSize']}GB is smaller than snapshot "
            f"'{image.ebs_snapshot.id}', expect size >= {image.volume_size}GB",
        )
    devices = [{"DeviceName": root["DeviceName"], "Ebs": {**root["Ebs"], **rooted}}]
    for name, volume in ebs.items():
        if volume and name not in removed:
            devices.append({"DeviceName": name, "Ebs": {"DeleteOnTermination": True, **volume}})
    return devices
