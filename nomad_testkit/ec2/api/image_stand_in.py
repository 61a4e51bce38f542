"""Let the image under test answer a run's lookups of AMIs, and boot for its ids of AMIs, where the cloud has none."""

from __future__ import annotations

import copy
import re
import warnings
from collections import defaultdict
from typing import Any

import flask
from moto.core.responses import ActionResult
from moto.core.utils import utcnow

from nomad_testkit.ec2.api.parts import Ec2Part, Ec2Requests
from nomad_testkit.ec2.stand_in import NAME_REGEX, REPLACED, USER_AGENT, StandIn

_AMI_ID = re.compile(r"ami-\w+")
_LAUNCHES = ("RunInstances", "CreateLaunchTemplate", "CreateLaunchTemplateVersion", "RequestSpotInstances")


class ForeignImageId(str):
    """The id of an AMI that only AWS has. Templates and instances show it, and `stand_in` boots in its place.

    Each resource carries its own, so two runs can use the same id for different images.
    """

    __slots__ = ("stand_in",)
    stand_in: str


def bootable(image_id: str) -> str:
    """Return the id of the image that boots for an id."""
    return image_id.stand_in if isinstance(image_id, ForeignImageId) else image_id


class StandIns(Ec2Part):
    """Knows what the stand-in of each run has replaced."""

    def __init__(self, region_name: str, account_id: str) -> None:
        self.replaced: dict[str, dict[str, str]] = defaultdict(dict)
        """For each run, the id of the stand-in by the description of what it replaced."""
        super().__init__(region_name, account_id)

    def requested_stand_in(self) -> StandIn | None:
        """Return the stand-in that the current request asks for, if the cloud has that image."""
        stand_in = StandIn.of(flask.request.environ.get(USER_AGENT, "")) if flask.has_request_context() else None
        return stand_in if stand_in and stand_in.image_id in self.amis else None

    def stand_in_for(self, what: str) -> str | None:
        """Return the id of the current request's stand-in, if any, and record that it replaces `what`."""
        if (stand_in := self.requested_stand_in()) is None:
            return None
        self.replaced[stand_in.run_id][what] = stand_in.image_id
        return stand_in.image_id

    def with_stand_in(self, image_id: str) -> str:
        """Return an id from the current request; with its stand-in if the cloud has never had this AMI."""
        known = image_id in self.amis or image_id in self.deleted_amis
        if known or not _AMI_ID.fullmatch(image_id) or (stand_in := self.stand_in_for(image_id)) is None:
            return image_id
        foreign = ForeignImageId(image_id)
        foreign.stand_in = stand_in
        return foreign


class StandInResponses(Ec2Requests):
    """The requests that name an AMI."""

    def call_action(self) -> Any:
        if self._get_action() in _LAUNCHES:
            for part in (self.params, self.params.get("LaunchTemplateData"), self.params.get("LaunchSpecification")):
                if part and part.get("ImageId"):
                    part["ImageId"] = self.ec2_backend.with_stand_in(part["ImageId"])
        return super().call_action()

    def copy_image(self) -> ActionResult:
        source = self.ec2_backend.with_stand_in(self._get_param("SourceImageId"))
        if isinstance(source, ForeignImageId):
            self.params |= {"SourceImageId": source.stand_in, "SourceRegion": self.region}
        return super().copy_image()

    def describe_images(self) -> ActionResult:
        backend, filters = self.ec2_backend, self._filters_from_querystring()
        if REPLACED in filters:
            replaced = [pair for run in filters[REPLACED] for pair in backend.replaced.get(run, {}).items()]
            images = [{"ImageId": image, "Description": what, "CreationDate": utcnow()} for what, image in replaced]
            return ActionResult({"Images": images})
        if backend.requested_stand_in() is None:
            return super().describe_images()
        users = self._get_param("ExecutableUsers", [])
        patterns = [user.removeprefix(NAME_REGEX) for user in users if user.startswith(NAME_REGEX)]
        self.params["ExecutableUsers"] = [user for user in users if not user.startswith(NAME_REGEX)]
        by_id = self._get_param("ImageIds", [])
        named = [backend.with_stand_in(image_id) for image_id in by_id or filters.get("image-id", ())]
        if any(isinstance(image_id, ForeignImageId) for image_id in named):
            return ActionResult({"Images": [self._shown(one) for one in named if bootable(one) in backend.amis]})
        found = super().describe_images().result["Images"]
        found = [image for image in found if all(_matches(pattern, image.name or "") for pattern in patterns)]
        if found or by_id or any(image_id in backend.deleted_amis for image_id in named):
            return ActionResult({"Images": found})
        # An id that the cloud has, such as that of the image under test, beats the owners that are expected on AWS.
        if existing := [backend.amis[image_id] for image_id in named if image_id in backend.amis]:
            return ActionResult({"Images": existing})
        asked = {"owners": self._get_param("Owners", []), **filters, "name_regex": patterns}
        words = "; ".join(f"{name} {', '.join(values)}" for name, values in sorted(asked.items()) if values)
        return ActionResult({"Images": [backend.amis[backend.stand_in_for(f"the lookup of an AMI with {words}")]]})

    def _shown(self, image_id: str) -> Any:
        """Return the image that boots for an id, under this id."""
        image = copy.copy(self.ec2_backend.amis[bootable(image_id)])
        image.id = image_id
        return image


def _matches(pattern: str, name: str) -> bool:
    """Whether a pattern of Go matches a name; one that Python cannot compile matches none."""
    try:
        with warnings.catch_warnings(action="ignore", category=FutureWarning):  # about classes such as [[:digit:]]
            return re.search(pattern, name) is not None
    except re.error:
        return False
