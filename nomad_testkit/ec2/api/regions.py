"""DescribeRegions. Only the cloud's own region is enabled, so a tool that picks one at random gets that."""

from typing import Any

from moto.core.responses import ActionResult
from moto.core.utils import get_service_model

from nomad_testkit.ec2.api.filters import matches
from nomad_testkit.ec2.api.parts import Ec2Requests


class RegionResponses(Ec2Requests):
    """Lists the other regions as AWS lists disabled ones: by name, or with AllRegions."""

    def describe_regions(self) -> ActionResult:
        regions = super().describe_regions().result["Regions"]
        if not (self._get_param("RegionNames") or self._get_param("AllRegions")):
            regions = [region for region in regions if region.name == self.region]
        shape: Any = get_service_model("ec2").shape_for("Region")
        filters = self._filters_from_querystring()
        described = [_describe(region, is_enabled=region.name == self.region) for region in regions]
        return ActionResult({"Regions": [one for one in described if matches(one, shape, filters)]})


def _describe(region: Any, *, is_enabled: bool) -> dict[str, str]:
    status = "not-opted-in"
    if is_enabled:
        status = "opted-in" if region.opt_in_status == status else region.opt_in_status
    return {"RegionName": region.name, "Endpoint": region.endpoint, "OptInStatus": status}
