"""Only the region that the cloud serves is enabled."""

from typing import Any

import pytest
from support.labs.api_lab import REGION, Lab

OWN, OTHER = {REGION: "opt-in-not-required"}, {"sa-east-1": "not-opted-in"}
IN_SOUTH_AMERICA = [{"Name": "region-name", "Values": ["sa-east-*"]}]


@pytest.mark.parametrize(
    ("asked", "listed"),
    [
        ({}, OWN),
        ({"AllRegions": False}, OWN),
        ({"RegionNames": [REGION, "sa-east-1"]}, OWN | OTHER),
        ({"Filters": IN_SOUTH_AMERICA}, {}),
        ({"AllRegions": True, "Filters": IN_SOUTH_AMERICA}, OTHER),
        ({"AllRegions": True, "Filters": [{"Name": "opt-in-status", "Values": ["opt*"]}]}, OWN),
    ],
)
def test_other_regions_are_disabled(lab: Lab, asked: dict[str, Any], listed: dict[str, str]) -> None:
    assert {one["RegionName"]: one["OptInStatus"] for one in lab.ec2.describe_regions(**asked)["Regions"]} == listed
