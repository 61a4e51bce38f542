"""Let the image under test answer a run's lookups of AMIs, and boot for its ids of AMIs, where the cloud has none.

The lookups of a run that find no real image are recorded, so that its process can download one and make it the answer.
Those of a command, such as a Packer build, wait for their answer. An answer is for that run or command alone.
"""

import copy
import re
from collections import defaultdict
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict
from typing import Any

import flask
from moto.core.responses import ActionResult
from moto.core.utils import utcnow
from moto.ec2.exceptions import EC2ClientError

from nomad_testkit.downloads.source_images.catalogue import example_name, example_owner, launch_attributes
from nomad_testkit.downloads.source_images.lookup import ALIASES, AMAZON, Lookup, regex_matches
from nomad_testkit.ec2.api.held_lookups import HeldLookups
from nomad_testkit.ec2.api.parts import Ec2Part, Ec2Requests
from nomad_testkit.ec2.stand_in import BOOTS, NAME_REGEX, REPLACED, USER_AGENT, StandIn, command_of
from nomad_testkit.errors import WaitTimeout
from nomad_testkit.wait import Deadline, Ok, Pending, wait_until

_PENDING_SECONDS, _BOOT_SECONDS = 10.0, 5.0
_AMI_ID = re.compile(r"ami-\w+")
_LAUNCHES = ("RunInstances", "CreateLaunchTemplate", "CreateLaunchTemplateVersion", "RequestSpotInstances")


class ForeignImageId(str):
    """The id of an AMI that only AWS has. Templates and instances show it, and `stand_in` boots in its place.

    Each resource carries its own, so two runs can use the same id for different images. For an AMI that was looked up,
    it is the id of the stand-in itself.
    """

    __slots__ = ("attributes", "stand_in")
    stand_in: str
    attributes: Mapping[str, Any]
    """The launch attributes that replace those of the stand-in."""


def _foreign(image_id: str, stand_in: str, attributes: Mapping[str, Any]) -> ForeignImageId:
    foreign = ForeignImageId(image_id)
    foreign.stand_in, foreign.attributes = stand_in, attributes
    return foreign


def bootable(image_id: str) -> str:
    """Return the id of the image that boots for an id."""
    return image_id.stand_in if isinstance(image_id, ForeignImageId) else image_id


class StandIns(Ec2Part):
    """Knows what the stand-in of each run has replaced."""

    def __init__(self, region_name: str, account_id: str) -> None:
        self.replaced: dict[str, dict[str, str]] = defaultdict(dict)
        """For each run, the id of the stand-in by the description of what it replaced."""
        self._lookups: dict[str, dict[Lookup, str]] = defaultdict(dict)
        self._answers: dict[tuple[str, Lookup], tuple[str, str]] = {}
        self._asked_for: dict[str, dict[Lookup, dict[str, Any]]] = defaultdict(dict)
        """For each client, the launch attributes of the lookups that its stand-in has answered."""
        self.held_lookups = HeldLookups()
        super().__init__(region_name, account_id)

    def client(self) -> str:
        """Return the run or command that the current request belongs to; empty for none.

        A run is named with its stand-in, so that its earlier answers do not hide a new image under test.
        """
        stand_in = self.requested_stand_in()
        return stand_in.product if stand_in else command_of(_user_agent())

    def take_lookups(self, client: str) -> list[tuple[dict[str, Any], str]]:
        """Return and forget the recorded lookups of a client, each with the id of the imitation that it matches."""
        return [(asdict(lookup), imitation) for lookup, imitation in self._lookups.pop(client, {}).items()]

    def answer_lookup(self, client: str, lookup: Mapping[str, Any], image_id: str, name: str) -> None:
        """Set the answer to a lookup of a client."""
        self._answers[client, Lookup.from_fields(lookup)] = image_id, name
        self._asked_for[client].pop(Lookup.from_fields(lookup), None)
        if stand_in := StandIn.of(client):
            self.replaced[stand_in.run_id].pop(str(Lookup.from_fields(lookup)), None)

    def answer(self, lookup: Lookup) -> Any:
        """Return the image that was chosen for a lookup of the current request's client, if any."""
        image_id, name = self._answers.get((self.client(), lookup), ("", ""))
        if image := copy.copy(self.amis.get(image_id)):
            image.name = name or image.name
        return image

    def in_place_of(self, lookup: Lookup, imitation: str = "") -> Any:
        """Record a lookup that has found no real image; return what the current request gets instead, if anything."""
        if answer := self._awaited(lookup, imitation):
            return answer
        self._record(lookup, imitation)
        if imitation:
            if stand_in := self.requested_stand_in():
                self.replaced[stand_in.run_id][str(lookup)] = imitation
            return self.amis[imitation]
        if (image_id := self.stand_in_for(str(lookup))) is None:
            return None
        image = _as_looked_up(self.amis[image_id], lookup)
        # An AMI under test keeps its own attributes: on AWS, it will replace the one that was looked up.
        if image_id in self.placeholders:
            image.inherit(launch_attributes(lookup))
        image.launch_architecture = lookup.named_architecture or image.launch_architecture
        self._asked_for[self.client()][lookup] = image.launch_attributes
        return image

    def as_asked_for(self, image_id: str) -> str:
        """Return an id from the current request; that of its stand-in gets the attributes of what was looked up.

        All lookups return the same id, so an attribute in which they differ stays that of the stand-in.
        """
        stand_in, lookups = self.requested_stand_in(), self._asked_for.get(self.client())
        if not (stand_in and lookups) or image_id != stand_in.image_id or isinstance(image_id, ForeignImageId):
            return image_id
        first, *others = lookups.values()
        common = {name: value for name, value in first.items() if all(other[name] == value for other in others)}
        return _foreign(image_id, image_id, {"Architecture": None, **common})

    def shown(self, image_id: str) -> Any:
        """Return a copy of the image that boots for an id, as the AMI of this id."""
        image = copy.copy(self.amis[bootable(image_id)])
        image.id = image_id
        if isinstance(image_id, ForeignImageId):
            image.inherit(image_id.attributes)
            if image_id != image_id.stand_in:
                image.image_location = BOOTS + image_id.stand_in
        return image

    def requested_stand_in(self) -> StandIn | None:
        """Return the stand-in that the current request asks for, if the cloud has that image."""
        stand_in = StandIn.of(_user_agent())
        return stand_in if stand_in and stand_in.image_id in self.amis else None

    def stand_in_for(self, what: str) -> str | None:
        """Return the id of the current request's stand-in, if any, and record that it replaces `what`."""
        if (stand_in := self.requested_stand_in()) is None:
            return None
        self.replaced[stand_in.run_id][what] = stand_in.image_id
        return stand_in.image_id

    def with_stand_in(self, image_id: str) -> str:
        """Return `resolved` for a launch, or for a template of launches. Raise EC2ClientError if it cannot boot here.

        An auto scaling group would replace such hosts until the deployment times out.
        """
        image_id = self.resolved(image_id)
        if why := self.unbootable.get(bootable(image_id)):
            raise EC2ClientError("UnsupportedOperation", why)
        return image_id

    def resolved(self, image_id: str) -> str:
        """Return an id from the current request; with its stand-in if the cloud has never had this AMI."""
        known = image_id in self.amis or image_id in self.deleted_amis
        if known or not _AMI_ID.fullmatch(image_id):
            return self.as_asked_for(image_id)
        answer = self.answer(lookup := Lookup(image_id=image_id)) or self._awaited(lookup)
        if stand_in := answer.id if answer else self.stand_in_for(image_id):
            return _foreign(image_id, stand_in, {"Architecture": None})
        return image_id if self.client() and not command_of(_user_agent()) else self._as_launched(image_id)

    def _as_launched(self, image_id: str) -> str:
        """Return an id with the stand-in that its newest instance has booted: audits and tests look that AMI up."""
        ids = [one.image_id for one in self.all_instances() if one.image_id == image_id and one.state != "terminated"]
        return next(reversed(ids), image_id)

    def own_parameter(self, name: str) -> str | None:
        """Return the AMI that was chosen for a parameter which the account lacks; record the lookup if none was."""
        if answer := self.answer(lookup := Lookup(parameter=name)) or self._awaited(lookup):
            return str(answer.id)
        self._record(lookup, "")
        return None

    def _awaited(self, lookup: Lookup, imitation: str = "") -> Any:
        """For the request of a command, wait until its process has decided on a lookup, and return the answer."""
        if not (command := command_of(_user_agent())):
            return None
        with self.hardware.lock.released():
            self.held_lookups.hold(command, lookup, imitation)
        return self.answer(lookup)

    def _record(self, lookup: Lookup, imitation: str) -> None:
        if (client := self.client()) and not command_of(_user_agent()):
            self._lookups[client].pop(lookup, None)
            self._lookups[client][lookup] = imitation


class StandInResponses(Ec2Requests):
    """The requests that name an AMI."""

    def call_action(self) -> Any:
        if self._get_action() in _LAUNCHES:
            self.ec2_backend.held_lookups.note_launch(command_of(_user_agent()))
            for part in (self.params, self.params.get("LaunchTemplateData"), self.params.get("LaunchSpecification")):
                if part and part.get("ImageId"):
                    try:
                        part["ImageId"] = self.ec2_backend.with_stand_in(part["ImageId"])
                    except EC2ClientError as error:  # outside an action, it would be a server error that clients retry
                        return self.serialized(ActionResult(error))
        return super().call_action()

    def copy_image(self) -> ActionResult:
        source = self.ec2_backend.resolved(self._get_param("SourceImageId"))
        if not isinstance(source, ForeignImageId):
            return super().copy_image()
        self.params |= {"SourceImageId": source.stand_in, "SourceRegion": self.region}
        answer = super().copy_image()
        self.ec2_backend.amis[answer.result["ImageId"]].inherit(source.attributes)
        return answer

    def describe_images(self) -> ActionResult:
        filters = self._filters_from_querystring()
        if self.ec2_backend.held_lookups.is_build(command_of(_user_agent())):
            self._await_available(self._get_param("ImageIds", []))
        images = self._replacements(filters[REPLACED]) if REPLACED in filters else self._looked_up(filters)
        return ActionResult({"Images": images})

    def describe_instances(self) -> ActionResult:
        if self.ec2_backend.held_lookups.is_build(command_of(_user_agent())):
            self._await_sshd(self._get_param("InstanceIds", []))
        return super().describe_instances()

    def _await_sshd(self, instance_ids: Sequence[str]) -> None:
        """Wait a little for a build's booting instance: after a refused connection, Packer pauses for 5 s."""
        backend = self.ec2_backend
        instances = [one for one in backend.all_instances() if one.id in instance_ids]

        def probe() -> Ok[None] | Pending:
            is_booting = any(one.state in ("pending", "running") and one.reachable is None for one in instances)
            return Pending("booting") if is_booting else Ok(None)

        with backend.hardware.lock.released(), suppress(WaitTimeout):
            wait_until("sshd", probe, deadline=Deadline.after(_BOOT_SECONDS), interval=0.05)

    def _await_available(self, image_ids: Sequence[str]) -> None:
        """Wait a little for pending AMIs: after seeing one, Packer's amazon plugin 1.8 pauses for 15 s."""
        backend = self.ec2_backend
        pending = [backend.amis[one] for one in image_ids if one in backend.amis]

        def probe() -> Ok[None] | Pending:
            return Pending("pending") if any(image.state == "pending" for image in pending) else Ok(None)

        with backend.hardware.lock.released(), suppress(WaitTimeout):
            wait_until("the AMI", probe, deadline=Deadline.after(_PENDING_SECONDS), interval=0.05)

    def _replacements(self, run_ids: Sequence[str]) -> list[Any]:
        """Describe what the stand-ins of some runs have replaced, in the form of images."""
        backend = self.ec2_backend
        return [
            {"ImageId": image, "Description": what, "CreationDate": utcnow(), "Public": image in backend.imitations}
            for run_id in run_ids
            for what, image in backend.replaced.get(run_id, {}).items()
        ]

    def _take_name_patterns(self) -> list[str]:
        """Remove the patterns of names from the request, where they pose as users, and return them."""
        users = self._get_param("ExecutableUsers", [])
        self.params["ExecutableUsers"] = [user for user in users if not user.startswith(NAME_REGEX)]
        return [user.removeprefix(NAME_REGEX) for user in users if user.startswith(NAME_REGEX)]

    def _looked_up(self, filters: dict[str, Any]) -> list[Any]:
        """Return the images for a lookup: the chosen one, those that boot for its ids, or those that match it."""
        backend, patterns, by_id = self.ec2_backend, self._take_name_patterns(), self._get_param("ImageIds", [])
        lookup = Lookup.of_request(self._get_param("Owners", []), filters, by_id, patterns)
        # Terraform's provider drops an image that has another id than it has asked for.
        if not by_id and (answer := backend.answer(lookup)):
            return [answer]
        named = [backend.resolved(image_id) for image_id in by_id or filters.get("image-id", ())]
        if any(isinstance(image_id, ForeignImageId) for image_id in named):
            return [backend.shown(one) for one in named if bootable(one) in backend.amis]
        found = self._matching_images(patterns, with_unlisted=bool(named))
        return found if by_id else self._real_or_stand_in(lookup, found, named)

    def _matching_images(self, patterns: Sequence[str], *, with_unlisted: bool) -> list[Any]:
        return [
            image
            for image in super().describe_images().result["Images"]
            if (with_unlisted or image.id not in self.ec2_backend.unlisted)
            and all(regex_matches(one, image.name or "") for one in patterns)
        ]

    def _real_or_stand_in(self, lookup: Lookup, found: list[Any], named: Sequence[str]) -> list[Any]:
        """Return the images that a search has found, or a stand-in if none is real; `named` are the ids in it."""
        backend = self.ec2_backend
        real = [image for image in found if named or image.id not in backend.imitations]
        if real or not backend.client() or any(image_id in backend.deleted_amis for image_id in named):
            return found
        # An id that the cloud has, such as that of the image under test, beats the owners that are expected on AWS.
        if existing := [backend.amis[image_id] for image_id in named if image_id in backend.amis]:
            return existing
        image = backend.in_place_of(lookup, found[0].id if found else "")
        return [image] if image else []


def _user_agent() -> str:
    return str(flask.request.environ.get(USER_AGENT, "")) if flask.has_request_context() else ""


def _as_looked_up(stand_in: Any, lookup: Lookup) -> Any:
    """Return a stand-in with a name and an owner that match a lookup: configurations check them."""
    image = copy.copy(stand_in)
    if not lookup.accepts_name(image.name or ""):
        image.name = example_name(lookup) or image.name
    if owner := example_owner(lookup):
        aliases = {**dict.fromkeys(AMAZON, "amazon"), **{account: alias for alias, account in ALIASES.items()}}
        image.owner_id, image.owner_alias = owner, aliases.get(owner)
    image.image_location = f"{image.owner_alias or image.owner_id}/{image.name}"
    return image
