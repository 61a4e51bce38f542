"""Give the command of `cloud run` the source AMIs that a night's build gets.

The cloud holds each lookup that finds nothing, this process gets the image, and the request goes on.
"""

from __future__ import annotations

import queue
import secrets
import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING

from nomad_testkit import substitutions
from nomad_testkit.amis.sources import answer_source, imported_for
from nomad_testkit.downloads.cache import Cache
from nomad_testkit.downloads.source_images import catalogue
from nomad_testkit.downloads.source_images.lookup import Lookup
from nomad_testkit.ec2.machines.layers import LocalImage
from nomad_testkit.ec2.stand_in import command_client
from nomad_testkit.errors import Ec2Error, TestkitError, full_message
from nomad_testkit.redaction import redact
from nomad_testkit.targets.embedded.source_images import Answers, name_for
from nomad_testkit.targets.embedded.stand_in_image import mapped_image

if TYPE_CHECKING:
    from nomad_testkit.ec2.handle import EmbeddedEc2
    from nomad_testkit.events import Progress
    from nomad_testkit.settings import Settings

_UPSTREAM = "562637147889"
"""The owner of the public AMIs that the examples of terraform-aws-nomad and terraform-aws-consul look up."""
_POLL_SECONDS = 1.0


class CommandSources:
    """The source AMIs of one command."""

    def __init__(self, cloud: EmbeddedEc2, settings: Settings, progress: Progress) -> None:
        self._cloud, self._progress = cloud, progress
        self._answers = Answers(cloud, command_client(secrets.token_hex(8)), settings, progress)
        self._held: queue.SimpleQueue[tuple[Lookup, str]] = queue.SimpleQueue()

    @contextmanager
    def attended(self) -> Iterator[Mapping[str, str]]:
        """Yield the command's variables. Meanwhile its lookups wait for `answer_next`. Raise Ec2Error."""
        if not self._cloud.holds_lookups:
            self._progress("warning: an earlier release has started this embedded EC2, so it gets no source images")
            yield {}
            return
        ended = threading.Event()

        # In a thread, since the cloud takes silence for the end of this process, and a download takes minutes.
        def listen() -> None:
            with suppress(Ec2Error):  # the cloud has ended, which the command notices too
                while not ended.is_set():
                    for held in self._cloud.held_lookups(self._answers.client, _POLL_SECONDS):
                        self._held.put(held)

        self._cloud.held_lookups(self._answers.client, 0)  # before the command can ask
        threading.Thread(target=listen, name="held lookups", daemon=True).start()
        try:
            yield {"AWS_EXECUTION_ENV": self._answers.client}
        finally:
            ended.set()

    def answer_next(self, seconds: float) -> None:
        """Answer a lookup if one comes in time. If its image cannot be had, report why, and let it find nothing."""
        try:
            lookup, imitation = self._held.get(timeout=seconds)
        except queue.Empty:
            return
        try:
            self._answer(lookup, imitation)
        except (TestkitError, OSError) as error:
            self._progress(f"warning: {redact(full_message(error))}")
        finally:
            with suppress(Ec2Error):
                self._cloud.release_lookup(self._answers.client, lookup)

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
