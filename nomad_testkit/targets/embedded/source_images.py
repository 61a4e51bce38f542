"""Choose the image that answers a lookup of Packer or Terraform, and add it to an embedded EC2."""

from dataclasses import dataclass

from nomad_testkit import substitutions
from nomad_testkit.downloads.cache import Cache
from nomad_testkit.downloads.source_images import catalogue
from nomad_testkit.downloads.source_images.lookup import Lookup
from nomad_testkit.downloads.source_images.mapping import key_of, line_for, source_lines
from nomad_testkit.downloads.source_images.proposal import Clues, disk_line, propose
from nomad_testkit.downloads.source_images.transfer import SourceUnavailable
from nomad_testkit.ec2.machines import old_systemd
from nomad_testkit.ec2.machines.layers import LocalImage, image_id
from nomad_testkit.settings.source_lines import KEY, SourceLine
from nomad_testkit.targets.embedded import image_builder, imported, resolvers
from nomad_testkit.targets.embedded.stand_in_image import default_login, mapped_image, stand_in_image
from nomad_testkit.targets.embedded.vendor_images import disk_image, vendor_image
lazy from nomad_testkit.ec2.handle import EmbeddedEc2
lazy from nomad_testkit.events import Progress
lazy from nomad_testkit.settings import Settings

NOT_IN_CATALOGUE = f"it is none of the vendors' AMIs of {catalogue.SUMMARY}"
BASE_SYSTEM = "debian-12"
"""The system of the base image, which serves for it without the vendor's site."""
_SETTINGS = (
    "With nomad_source_stand_in = true (--nomad-source-stand-in), the kit's minimal Debian 12 stands in instead. "
    "nomad_source_mirror (--nomad-source-mirror) names a mirror of the vendors' sites."
)


class Unbootable(SourceUnavailable):
    """This machine cannot boot an image."""


@dataclass(frozen=True)
class Answers:
    """Answers the lookups of one build or run, which the cloud knows as `client`."""

    cloud: EmbeddedEc2
    client: str
    settings: Settings
    progress: Progress

    def line(self, lookup: Lookup) -> SourceLine | None:
        """Return the line of nomad_sources for a lookup. Raise SettingsError."""
        return line_for(lookup, source_lines(self.settings))

    def with_download(self, lookup: Lookup, login: str = "") -> None:
        """Answer with the image of nomad_sources, or else the vendor's. Raise SourceUnavailable and SourceRefused."""
        if line := self.line(lookup):
            try:
                self._with_line(lookup, line, login)
            except SourceUnavailable as error:
                if line.system != BASE_SYSTEM:
                    raise
                self.with_debian(lookup, login, str(error))
            return
        if (wanted := catalogue.find(lookup)) is None:
            raise SourceUnavailable(NOT_IN_CATALOGUE)
        if warning := ambiguous(lookup):
            self.progress(f"warning: {warning}")
        _require_bootable(wanted.release.title, wanted.release.old_systemd)
        found = vendor_image(wanted, self.settings.source_mirror, self.progress)
        self.with_image(lookup, found.image.local(), found.name)
        self.progress(f"{found.name} answers {lookup}")
        for text in found.substitutions:
            substitutions.state(text, self.progress)

    def with_debian(self, lookup: Lookup, login: str, why: str) -> None:
        """Answer with the base image, which has no agents."""
        cache, login = Cache(), _usable(login) or catalogue.usual_login(lookup) or "admin"
        below = image_builder.base(cache, self.progress)
        line = self.line(lookup)
        resolver = resolvers.of_system(line.system) if line and line.system else resolvers.of_lookup(lookup)
        image = stand_in_image(cache, below, lookup, name=name_for(lookup), login=login, resolver=resolver)
        self.with_image(lookup, image)
        mapped = f" ({cited(line)})" if line else ""
        text = f"the kit's minimal Debian 12, with the login {login}, stands in for {lookup}{mapped}: {why}"
        substitutions.state(substitutions.of_stand_in(text), self.progress)

    def with_image(self, lookup: Lookup, image: LocalImage, name: str = "") -> None:
        """Answer with an image of this machine, under another `name` if one is given."""
        self.cloud.add_image(image)
        self.cloud.answer_lookup(self.client, lookup, image.image_id, name)

    def remedy(self, lookup: Lookup, login: str, error: SourceUnavailable) -> str:
        """Return what to do about a lookup that `with_download` could not answer."""
        if line := self.line(lookup):
            return f"{KEY} maps it to {line.system or line.url}. {_SETTINGS}"
        if isinstance(error, Unbootable):
            return f"Its line would be: {key_of(lookup)} = SYSTEM"
        proposal = None if catalogue.find(lookup) else propose(lookup, Clues(login=login))
        lines = [f"Name its image in {KEY} (--nomad-sources), with a line like:"]
        if proposal:
            lines.append(f"    {proposal.line}")
        lines.append(f"    {disk_line(lookup)}")
        if others := [one.ami for one in source_lines(self.settings)]:
            lines.append(f"The lines for {', '.join(others)} do not match it.")
        return "\n".join([*lines, _SETTINGS])

    def _with_line(self, lookup: Lookup, line: SourceLine, login: str) -> None:
        if line.url:
            stored = disk_image(line, self.settings.source_mirror, self.progress)
            text = f"the disk {line.url} stands in for {lookup} ({cited(line)})"
        else:
            release = catalogue.systems()[line.system]
            _require_bootable(release.title, release.old_systemd)
            found = vendor_image(catalogue.Wanted(Lookup(), release), self.settings.source_mirror, self.progress)
            for difference in found.substitutions:
                substitutions.state(difference, self.progress)
            stored, guess = found.image, ", which is a guess," if line.is_guess else ""
            text = substitutions.of_stand_in(f"a plain {release.title}{guess} stands in for {lookup} ({cited(line)})")
        below = stored.local()
        _require_bootable(line.url or line.system, old_systemd.systemd_version(below.layers))
        login = _usable(login) or stored.user or default_login(below) or catalogue.usual_login(lookup) or "admin"
        self.with_image(lookup, mapped_image(Cache(), below, lookup, name=name_for(lookup), login=login))
        substitutions.state(text, self.progress)


def ambiguous(lookup: Lookup) -> str:
    """Return a warning if a lookup of a vendor's AMI leaves the architecture open; else nothing."""
    if not lookup.is_by_name or lookup.named_architecture:
        return ""
    return f"on AWS, {lookup} may find one of either architecture; add a filter for it, or put it into the name"


def cited(line: SourceLine) -> str:
    """Return how a substitution refers to the line that caused it."""
    return f"by the line {line.ami} of {KEY}"


def name_for(lookup: Lookup) -> str:
    """Return the name of an image for a lookup; an imported image also answers for the id or parameter in its name."""
    name = lookup.image_id or catalogue.example_name(lookup) or lookup.parameter
    return name if imported.NAME.fullmatch(name) else image_id({"lookup": str(lookup)}).replace("ami", "source")


def _usable(login: str) -> str:
    return login if imported.USER.fullmatch(login) else ""


def _require_bootable(title: str, systemd: int | None) -> None:
    if why := old_systemd.why_unbootable(title, systemd):
        raise Unbootable(f"{why}; {old_systemd.REMEDY}")
