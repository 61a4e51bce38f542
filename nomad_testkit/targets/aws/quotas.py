"""Check an account's vCPU quotas and the zones that offer an instance type."""

import re
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from datetime import UTC, datetime
from itertools import batched
from typing import Any

from nomad_testkit.errors import Requirement
from nomad_testkit.targets.aws.account import partition_of
from nomad_testkit.targets.aws.errors import AWS_ERRORS, describe_error
from nomad_testkit.targets.base import LaunchRequest, find_instances, find_zones
lazy from nomad_testkit.events import Progress

# Each family's quotas of running vCPUs: on demand, and of spot instances
# (https://docs.aws.amazon.com/ec2/latest/instancetypes/ec2-instance-quotas.html).
_STANDARD = ("L-1216C47A", "L-34B43A08")
_FAMILIES: Mapping[str, tuple[str, str]] = {
    "f": ("L-74FC7D96", "L-88CF9481"),
    "g": ("L-DB2E81BA", "L-3819A6DF"),
    "vt": ("L-DB2E81BA", "L-3819A6DF"),
    "inf": ("L-1945791B", "L-B5D1601B"),
    "p": ("L-417A185B", "L-7212CCBC"),
    "x": ("L-7295265B", "L-E3A00192"),
}
_STANDARD_FAMILIES = frozenset([*"acdhimrtz", "im", "is"])
_COUNTED = ("pending", "running")
_ENDING = ("shutting-down", "stopping")
_FREED_SECONDS = 300.0
"""AWS counts an instance for some minutes after its end, and refuses launches in the meantime."""


def quota_code(instance_type: str, *, spot: bool = False) -> str | None:
    """Return the code of an instance type's quota; None for an unknown family.

    >>> quota_code("t3.micro"), quota_code("g4dn.xlarge", spot=True)
    ('L-1216C47A', 'L-3819A6DF')
    """
    letters = re.match(r"[a-z]+", instance_type)
    family = letters[0] if letters else ""
    codes = _FAMILIES.get(family) or (_STANDARD if family in _STANDARD_FAMILIES else None)
    return codes[spot] if codes else None


def lacking_vcpus(
    client: Callable[[str], Any], launches: Sequence[LaunchRequest], *, region: str, remark: Progress
) -> list[Requirement]:
    """List the quotas that the launches exceed; `remark` gets the use of each quota, or why it cannot be read."""
    wanted = Counter[str]()
    try:
        each = dict(_vcpus(client("ec2"), sorted({launch.instance_type for launch in launches})))
    except AWS_ERRORS as error:
        remark(f"the vCPUs of the instance types could not be read: {describe_error(error)}")
        return []
    for launch in launches:
        code = quota_code(launch.instance_type, spot=bool(launch.spot_price))
        if code is None or launch.instance_type not in each:
            remark(f"the quota of {launch.instance_type} is unknown")
        else:
            wanted[code] += launch.count * each[launch.instance_type]
    missing = []
    for code, needed in wanted.items():
        quota = _quota(client, code, remark)
        counted = _used(client("ec2"), code, remark) if quota is not None else None
        if quota is None or counted is None:
            continue
        (name, most), (used, ending) = quota, counted
        remark(f"quota {code} ({name}) in {region}: {used} of {most:g} vCPUs are in use, {needed} more needed")
        if used + needed > most:
            missing.append(
                Requirement(
                    f"{needed} vCPUs of the quota {code} ({name}) in {region}: {used} of {most:g} are in use",
                    "terminate other instances, deploy fewer or smaller ones, or request an increase"
                    f"{_console(region, code)}",
                )
            )
        elif used + ending + needed > most:
            remark(
                f"{ending} vCPUs of instances that have just ended still count: AWS may refuse launches for some "
                "minutes, and the groups try again until their time is up"
            )
    return missing


def _console(region: str, code: str) -> str:
    """Return the page of a quota for a message; other partitions have consoles at other addresses."""
    page = f"https://console.aws.amazon.com/servicequotas/home/services/ec2/quotas/{code}"
    return f" ({page})" if partition_of(region) == "aws" else f" of the quota {code}"


def types_not_in_zones(ec2: Any, launches: Sequence[LaunchRequest], *, remark: Progress) -> list[Requirement]:
    """List the instance types that are not offered in a zone of their group's subnets."""
    missing = []
    for launch in launches:
        try:
            offered = find_zones(ec2, launch.instance_type)
        except AWS_ERRORS as error:
            remark(f"the zones that offer {launch.instance_type} could not be read: {describe_error(error)}")
            continue
        lacking = [subnet for subnet in launch.subnets if subnet.availability_zone not in offered]
        if lacking:
            here = ", ".join(sorted(offered)) or "no zone"
            where = ", ".join(f"{subnet.availability_zone} ({subnet.subnet_id})" for subnet in lacking)
            missing.append(
                Requirement(
                    f"{launch.instance_type} ({launch.group}) in {where}: found it only in {here}",
                    "choose another instance type, or a VPC (--nomad-aws-vpc) with subnets in those zones only",
                )
            )
    return missing


def _vcpus(ec2: Any, types: Sequence[str]) -> Iterator[tuple[str, int]]:
    for batch in batched(types, 100, strict=False):  # the limit of DescribeInstanceTypes
        answer = ec2.describe_instance_types(InstanceTypes=list(batch))
        for kind in answer["InstanceTypes"]:
            yield kind["InstanceType"], int(kind["VCpuInfo"]["DefaultVCpus"])


def _quota(client: Callable[[str], Any], code: str, remark: Progress) -> tuple[str, float] | None:
    try:
        quota = client("service-quotas").get_service_quota(ServiceCode="ec2", QuotaCode=code)["Quota"]
    except AWS_ERRORS as error:
        remark(f"the quota {code} of vCPUs could not be read: {describe_error(error)}")
        return None
    return str(quota.get("QuotaName", "vCPUs")), float(quota["Value"])


def _used(ec2: Any, code: str, remark: Progress) -> tuple[int, int] | None:
    """Return the vCPUs of a quota that are in use, and those of instances that are ending or have just ended.

    None if they could not be counted.
    """
    types: dict[bool, list[str]] = {True: [], False: []}
    try:
        states = {"instance-state-name": (*_COUNTED, *_ENDING, "terminated")}
        for instance in find_instances(ec2, states).values():
            state = instance.get("State", {}).get("Name", "running")
            spot = instance.get("InstanceLifecycle") == "spot"
            counts = state != "terminated" or _just_ended(instance)
            if counts and quota_code(instance["InstanceType"], spot=spot) == code:
                types[state in _COUNTED].append(instance["InstanceType"])
        each = dict(_vcpus(ec2, sorted({*types[True], *types[False]})))
    except AWS_ERRORS as error:
        remark(f"the use of the quota {code} could not be counted: {describe_error(error)}")
        return None
    return sum(each.get(name, 0) for name in types[True]), sum(each.get(name, 0) for name in types[False])


def _just_ended(instance: Mapping[str, Any]) -> bool:
    """Return whether an instance has ended in the last minutes, by a reason like ``… (2026-03-14 15:09:26 GMT)``."""
    match = re.search(r"\((\d{4}-\d\d-\d\d \d\d:\d\d:\d\d) GMT\)", instance.get("StateTransitionReason", ""))
    if match is None:
        return False
    ended = datetime.strptime(match[1], "%Y-%m-%d %H:%M:%S").replace(tzinfo=UTC)
    return (datetime.now(UTC) - ended).total_seconds() < _FREED_SECONDS
