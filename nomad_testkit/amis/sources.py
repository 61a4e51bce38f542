"""Give a Packer build on the embedded EC2 its source AMI and its agents, at the moment when it asks for them."""

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field

from nomad_testkit import substitutions
from nomad_testkit.amis.cached_releases import CachedReleases
from nomad_testkit.amis.held_requests import HeldRequests
from nomad_testkit.downloads import base_image
from nomad_testkit.downloads.architecture import ON_EC2, machine_architecture
from nomad_testkit.downloads.source_images import catalogue
from nomad_testkit.downloads.source_images.lookup import DEBIAN, Lookup
from nomad_testkit.downloads.source_images.transfer import SourceUnavailable
from nomad_testkit.errors import PackerError
from nomad_testkit.targets.embedded import imported
from nomad_testkit.targets.embedded.source_images import BASE_SYSTEM, Answers, name_for
from nomad_testkit.targets.embedded.target import EmbeddedTarget
from nomad_testkit.targets.embedded.vendor_images import stored
lazy from nomad_testkit.events import Progress
lazy from nomad_testkit.settings import Settings
lazy from nomad_testkit.targets.base import Target


@dataclass(frozen=True)
class Attendance:
    """What one run of Packer needs in order to get answers."""

    variables: Mapping[str, str] = field(default_factory=dict)
    answer_next: Callable[[], None] = lambda: None
    """To be called again and again while Packer runs."""


@dataclass(frozen=True)
class SourceImages:
    """What the builds of one template ask for."""

    target: Target
    settings: Settings
    progress: Progress
    bundled: bool = False
    """Whether it is the bundled template, which starts from the base image and gets its agents as files."""
    login: Callable[[], str] = str
    """Returns the template's `ssh_username`, or nothing if that is unknown."""
    source_names: Callable[[], Sequence[str | None]] = list
    """Returns the names by which the template looks up source AMIs; None is one that only Packer can compute."""

    @contextmanager
    def attended(self) -> Iterator[Attendance]:
        """Answer the requests of one run of Packer.

        Its `answer_next` raises PackerError if a source AMI cannot be had, and SourceRefused if a download is not what
        its vendor published.
        """
        if self.bundled or not isinstance(self.target, EmbeddedTarget):
            yield Attendance()
            return
        releases = CachedReleases(self.settings, self.progress)
        hints: list[str] = []

        def answer(lookup: Lookup, imitation: str) -> None:
            if lookup.is_own_parameter and not answers.line(lookup):
                hints.append(f"If {lookup.parameter} holds an AMI, give it a line in nomad_sources.")
            elif self._is_for_source(lookup, answers):
                answer_source(answers, lookup, imitation, self.login)

        requests = HeldRequests(self.target.ec2, self.progress, answer, releases.folder_for)
        answers = Answers(self.target.ec2, requests.client, self.settings, self.progress)
        try:
            with requests.attended() as variables:
                yield Attendance(variables, requests.answer_next)
        except PackerError as error:
            for note in (*hints, *releases.refusals):
                error.add_note(note)
            raise

    def _is_for_source(self, lookup: Lookup, answers: Answers) -> bool:
        """Return whether Packer needs an image, and is not checking that the name of its new AMI is free.

        That check has only the name and, in newer plugins, the owner `self`. Packer allows no source without an owner.
        """
        name = next(iter(lookup.names), "")
        if lookup == Lookup(names=(name,)):
            return False
        if lookup != Lookup(owners=("self",), names=(name,)) or re.search(r"[*?]", name):
            return True
        names = self.source_names()
        return name in names or (None in names and bool(answers.line(lookup) or imported_for(lookup)))


def answer_source(answers: Answers, lookup: Lookup, own: str, login: Callable[[], str]) -> None:
    """Answer one lookup; `own` is the base image's id, if the lookup finds that. Raise as `attended`."""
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
