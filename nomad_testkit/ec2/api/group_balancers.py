"""The requests of Auto Scaling that attach load balancers and target groups to a group."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from moto.autoscaling.exceptions import ValidationError
from moto.autoscaling.responses import AutoScalingResponse
from moto.core.responses import ActionResult, EmptyResult


class AttachmentRequests(AutoScalingResponse):
    """Only changes the lists of a group; `ec2.balancers` registers the members that follow from them."""

    @property
    def _group(self) -> Any:
        return self.autoscaling_backend.autoscaling_groups[self._get_param("AutoScalingGroupName")]

    def _sources(self) -> tuple[list[str], list[str]]:
        """Return the names of the classic load balancers and the ARNs of the target groups in a request."""
        sources = [source["Identifier"] for source in self._get_param("TrafficSources", [])]
        return (
            [*self._get_param("LoadBalancerNames", []), *(one for one in sources if not one.startswith("arn:"))],
            [*self._get_param("TargetGroupARNs", []), *(one for one in sources if one.startswith("arn:"))],
        )

    def _check_sources(self) -> None:
        backend, (names, arns) = self.autoscaling_backend, self._sources()
        _check("Load Balancers", [name for name in names if name not in backend.elb_backend.load_balancers])
        _check("Target Groups", [arn for arn in arns if arn not in backend.elbv2_backend.target_groups])

    def attach_traffic_sources(self) -> ActionResult:
        """Answer AttachTrafficSources, and the older requests for one kind of source."""
        self._check_sources()
        group, (names, arns) = self._group, self._sources()
        group.load_balancer_names = list(dict.fromkeys([*group.load_balancer_names, *names]))
        group.target_group_arns = list(dict.fromkeys([*group.target_group_arns, *arns]))
        if names or arns:
            self.autoscaling_backend.balancers()
        return EmptyResult()

    def detach_traffic_sources(self) -> ActionResult:
        """Answer DetachTrafficSources, and the older requests for one kind of source."""
        group, (names, arns) = self._group, self._sources()
        group.load_balancer_names = [name for name in group.load_balancer_names if name not in names]
        group.target_group_arns = [arn for arn in group.target_group_arns if arn not in arns]
        return EmptyResult()

    attach_load_balancers = attach_load_balancer_target_groups = attach_traffic_sources
    detach_load_balancers = detach_load_balancer_target_groups = detach_traffic_sources

    def describe_traffic_sources(self) -> ActionResult:
        """Answer DescribeTrafficSources."""
        kind = self._get_param("TrafficSourceType")
        sources = [one for one in self._group.traffic_sources if kind in (None, one["Type"])]
        return ActionResult({"TrafficSources": [{**one, "State": "Added"} for one in sources]})


def _check(kind: str, unknown: Sequence[str]) -> None:
    if unknown:
        raise ValidationError(
            f"Provided {kind} may not be valid. Please ensure they exist and try again. Found: {', '.join(unknown)}"
        )
