"""Give the command of `cloud run` the source AMIs that a night's build gets."""

from nomad_testkit import substitutions
from nomad_testkit.amis.held_requests import HeldRequests
from nomad_testkit.amis.sources import answer_source, imported_for
from nomad_testkit.downloads.cache import Cache
from nomad_testkit.downloads.source_images import catalogue
from nomad_testkit.downloads.source_images.lookup import Lookup
from nomad_testkit.ec2.machines.layers import LocalImage
from nomad_testkit.errors import TestkitError, full_message
from nomad_testkit.redaction import redact
from nomad_testkit.targets.embedded.source_images import Answers, name_for
from nomad_testkit.targets.embedded.stand_in_image import mapped_image
lazy from nomad_testkit.ec2.handle import EmbeddedEc2
lazy from nomad_testkit.events import Progress
lazy from nomad_testkit.settings import Settings

_UPSTREAM = "562637147889"
"""The owner of the public AMIs that the examples of terraform-aws-nomad and terraform-aws-consul look up."""


class CommandSources:
    """The source AMIs of one command."""

    def __init__(self, cloud: EmbeddedEc2, settings: Settings, progress: Progress) -> None:
        self._cloud, self._progress = cloud, progress
        self.requests = HeldRequests(cloud, progress, self._answer_or_warn)
        self._answers = Answers(cloud, self.requests.client, settings, progress)

    def _answer_or_warn(self, lookup: Lookup, imitation: str) -> None:
        """If the image cannot be had, report why, and let the lookup find nothing."""
        try:
            self._answer(lookup, imitation)
        except (TestkitError, OSError) as error:
            self._progress(f"warning: {redact(full_message(error))}")

    def _answer(self, lookup: Lookup, imitation: str) -> None:
        is_chosen = self._answers.line(lookup) or imported_for(lookup)
        if _UPSTREAM in lookup.owners and not is_chosen:
            self._with_agents(lookup)
        elif is_chosen or self._is_of_others(lookup):
            # No template names the login, so the command expects that of the AMI that it has asked for.
            answer_source(self._answers, lookup, imitation, lambda: catalogue.usual_login(lookup))

    def _is_of_others(self, lookup: Lookup) -> bool:
        """Tools also look for AMIs that they hope not to find, such as one with the name of the one that they build."""
        if lookup.image_id or lookup.is_of_vendor:
            return True
        if not lookup.owners:
            return catalogue.find(lookup) is not None
        return {"self", self._cloud.client("sts").get_caller_identity()["Account"]}.isdisjoint(lookup.owners)

    def _with_agents(self, lookup: Lookup) -> None:
        """Answer with the cloud's own image, which is the first that it was given."""
        (own,) = self._cloud.client("ec2").describe_images(ImageIds=self._cloud.given_images()[:1])["Images"]
        layers = tuple(self._cloud.layers(own["ImageId"]))
        below = LocalImage(own["ImageId"], own["Name"], layers, own["Description"], own["Architecture"])
        login = catalogue.usual_login(lookup) or "admin"
        self._answers.with_image(lookup, mapped_image(Cache(), below, lookup, name=name_for(lookup), login=login))
        substitutions.state(f"the kit's {own['Name']}, with the login {login}, stands in for {lookup}", self._progress)
