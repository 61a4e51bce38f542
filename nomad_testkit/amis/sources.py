"""Bring the source AMI of a Packer build into the embedded EC2.

No template is read for this. The cloud records the lookup that found nothing, Packer fails before it launches anything,
this process gets the image, and Packer starts again.
"""

from __future__ import annotations

import re
import secrets
from collections.abc import Callable
from typing import TYPE_CHECKING, TypeVar

from nomad_testkit import substitutions
from nomad_testkit.downloads import base_image
from nomad_testkit.downloads.architecture import ON_EC2, machine_architecture
from nomad_testkit.downloads.source_images import catalogue
from nomad_testkit.downloads.source_images.lookup import DEBIAN, Lookup
from nomad_testkit.downloads.source_images.transfer import SourceUnavailable
from nomad_testkit.ec2.stand_in import build_variables
from nomad_testkit.errors import PackerError
from nomad_testkit.targets.embedded import imported
from nomad_testkit.targets.embedded.source_images import BASE_SYSTEM, Answers, name_for
from nomad_testkit.targets.embedded.target import EmbeddedTarget
from nomad_testkit.targets.embedded.vendor_images import stored

if TYPE_CHECKING:
    from nomad_testkit.events import Progress
    from nomad_testkit.settings import Settings
    from nomad_testkit.targets.base import Target

T = TypeVar("T")

_NOT_FOUND = re.compile(r"No AMI was found matching|InvalidAMIID\.NotFound|ParameterNotFound")
"""Packer also looks for AMIs that it hopes not to find, such as one with the name of the new one."""


class SourceImages:
    """The source AMIs of one build.

    `bundled` is for the bundled template, which starts from the base image. `login` returns the template's
    `ssh_username`, or nothing if that is unknown.
    """

    def __init__(
        self,
        target: Target,
        settings: Settings,
        progress: Progress,
        *,
        bundled: bool = False,
        login: Callable[[], str] = str,
    ) -> None:
        self._answers: Answers | None = None
        if isinstance(target, EmbeddedTarget) and not bundled and target.ec2.records_lookups:
            self._answers = Answers(target.ec2, secrets.token_hex(8), settings, progress)
        self._login = login
        self._answered: set[Lookup] = set()

    @property
    def environment(self) -> dict[str, str]:
        """The variables by which the cloud recognizes Packer's requests."""
        return build_variables(self._answers.client) if self._answers else {}

    def supplied(self, run_packer: Callable[[], T]) -> T:
        """Call `run_packer`, and again with each source AMI that it lacked.

        Raise PackerError if one cannot be had, and SourceRefused if a download is not what its vendor published.
        """
        if (answers := self._answers) is None:
            return run_packer()
        while True:
            try:
                return run_packer()
            except PackerError as error:
                lookups = answers.cloud.take_lookups(answers.client)
                if not (lookups and _NOT_FOUND.search(str(error))):
                    raise
                lookup, own = lookups[-1]
                if lookup in self._answered:
                    raise
                if lookup.is_own_parameter and not answers.line(lookup):
                    error.add_note(f"If {lookup.parameter} holds an AMI, give it a line in nomad_sources.")
                    raise
            answer_source(answers, lookup, own, self._login)
            self._answered.add(lookup)


def answer_source(answers: Answers, lookup: Lookup, own: str, login: Callable[[], str]) -> None:
    """Answer one lookup; `own` is the base image's id, if the lookup finds that. Raise as `supplied`."""
    is_mapped = answers.line(lookup) is not None
    if not is_mapped and (image := imported_for(lookup)):
        answers.with_image(lookup, image.local())
        return
    try:
        answers.with_download(lookup, login())
    except SourceUnavailable as why:
        if own and not is_mapped:
            answers.cloud.answer_lookup(answers.client, lookup, own, "")
            if catalogue.find(lookup):
                line = f"the kit's minimal Debian 12 stands in for {lookup}: {why}"
                substitutions.state(substitutions.of_stand_in(line), answers.progress)
        elif answers.settings.source_stand_in:
            answers.with_debian(lookup, login(), str(why))
        else:
            remedy = answers.remedy(lookup, login(), why)
            raise PackerError(f"the embedded EC2 has no source AMI for {lookup}: {why}.\n{remedy}") from None


def is_known(lookup: Lookup) -> bool:
    """Return whether every machine of this architecture can answer a lookup without a setting."""
    wanted = catalogue.find(lookup)
    return _finds_base_image(lookup) or (wanted is not None and wanted.release.architecture == machine_architecture())


def needs_download(release: catalogue.Release) -> bool:
    """Return whether this machine needs the vendor's site for a release."""
    return release.system != BASE_SYSTEM and not stored(release)


def imported_for(lookup: Lookup) -> imported.ImportedImage | None:
    """Return the image that the user imported for a lookup; it cannot have the tags or volumes that filters name."""
    name, owner = name_for(lookup), catalogue.example_owner(lookup)
    for image in imported.imported_images():
        if image.ami_id == lookup.image_id:
            return image
        named = image.name == name or (lookup.is_by_name and lookup.accepts_name(image.name))
        if (
            named
            and not (image.run_id or image.build)
            and (image.owner_id == owner or lookup.accepts_owner(image.owner_id))
        ):
            return image
    return None


def _finds_base_image(lookup: Lookup) -> bool:
    if lookup.parameter:
        return lookup.parameter == f"/aws/service/debian/release/12/latest/{machine_architecture()}"
    fits = lookup.architecture in ("", ON_EC2[machine_architecture()])
    return fits and lookup.is_by_name and lookup.accepts_owner(DEBIAN) and lookup.accepts_name(base_image.NAME)
