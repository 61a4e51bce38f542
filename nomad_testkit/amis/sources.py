"""Bring the source AMI of a Packer build into the embedded EC2.

No template is read for this. The cloud records the lookup that found nothing, Packer fails before it launches anything,
this process gets the image, and Packer starts again.
"""

from __future__ import annotations

import re
import secrets
import shlex
from collections.abc import Callable
from typing import TYPE_CHECKING, TypeVar

from nomad_testkit import substitutions
from nomad_testkit.downloads import base_image
from nomad_testkit.downloads.architecture import ON_EC2, machine_architecture
from nomad_testkit.downloads.cache import Cache
from nomad_testkit.downloads.source_images import catalogue
from nomad_testkit.downloads.source_images.lookup import DEBIAN, Lookup
from nomad_testkit.downloads.source_images.transfer import SourceUnavailable
from nomad_testkit.ec2.machines.layers import image_id
from nomad_testkit.ec2.stand_in import build_variables
from nomad_testkit.errors import PackerError
from nomad_testkit.targets.embedded import image_builder, imported
from nomad_testkit.targets.embedded.stand_in_image import stand_in_image
from nomad_testkit.targets.embedded.target import EmbeddedTarget
from nomad_testkit.targets.embedded.vendor_images import stored, vendor_image

if TYPE_CHECKING:
    from nomad_testkit.ec2.handle import EmbeddedEc2
    from nomad_testkit.events import Progress
    from nomad_testkit.settings import Settings
    from nomad_testkit.targets.base import Target

T = TypeVar("T")

_NOT_FOUND = re.compile(r"No AMI was found matching|InvalidAMIID\.NotFound|ParameterNotFound")
"""Packer also looks for AMIs that it hopes not to find, such as one with the name of the new one."""
_NOT_IN_CATALOGUE = f"the embedded EC2 downloads only the vendors' AMIs of {catalogue.SUMMARY}"
_SETTINGS = (
    "With nomad_source_stand_in = true (--nomad-source-stand-in), the build starts from Debian 12 under that name "
    "instead. nomad_source_mirror (--nomad-source-mirror) names a mirror of the vendors' sites."
)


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
        self._cloud = target.ec2 if isinstance(target, EmbeddedTarget) and not bundled else None
        if self._cloud and not self._cloud.records_lookups:
            self._cloud = None
        self._settings, self._progress, self._login = settings, progress, login
        self._client = secrets.token_hex(8)
        self._answered: set[Lookup] = set()

    @property
    def environment(self) -> dict[str, str]:
        """The variables by which the cloud recognizes Packer's requests."""
        return build_variables(self._client) if self._cloud else {}

    def supplied(self, run_packer: Callable[[], T]) -> T:
        """Call `run_packer`, and again with each source AMI that it lacked.

        Raise PackerError if one cannot be had, and SourceRefused if a download is not what its vendor published.
        """
        while True:
            try:
                return run_packer()
            except PackerError as error:
                lookups = self._cloud.take_lookups(self._client) if self._cloud else []
                if not (self._cloud and lookups and _NOT_FOUND.search(str(error))) or lookups[-1][0] in self._answered:
                    raise
            lookup, own = lookups[-1]
            self._cloud.answer_lookup(self._client, lookup, *self._image(self._cloud, lookup, own))
            self._answered.add(lookup)

    def _image(self, cloud: EmbeddedEc2, lookup: Lookup, own: str) -> tuple[str, str]:
        """Return the id of the image for a lookup, and its name if that is another; `own` is the base image's id."""
        if image := _imported(lookup):
            cloud.add_image(image.local())
            return image.ami_id, ""
        why = _NOT_IN_CATALOGUE
        if wanted := catalogue.find(lookup):
            try:
                found = vendor_image(wanted, self._settings.source_mirror, self._progress)
            except SourceUnavailable as error:
                why = str(error)
            else:
                cloud.add_image(found.image.local())
                self._progress(f"the source AMI is {found.name}")
                for line in found.substitutions:
                    substitutions.state(line, self._progress)
                return found.image.ami_id, found.name
        if own:
            if wanted:
                substitutions.state(f"the kit's minimal Debian 12 stands in for {lookup}: {why}", self._progress)
            return own, ""
        login = _login(lookup, self._login())
        if not self._settings.source_stand_in:
            raise PackerError(_missing(lookup, login, why))
        cache = Cache()
        below, name = image_builder.base(cache, self._progress), _import_name(lookup)
        stand_in = stand_in_image(cache, below, lookup, name=name, login=login)
        cloud.add_image(stand_in)
        substitutions.state(f"Debian 12, with the login {login}, stands in for {lookup}: {why}", self._progress)
        return stand_in.image_id, ""


def source_obstacle(lookup: Lookup, login: str = "") -> str:
    """Return why a build will not get its source AMI, and what to do; empty if it will. No site is asked."""
    if _imported(lookup) or _finds_base_image(lookup):
        return ""
    why = _NOT_IN_CATALOGUE
    if wanted := catalogue.find(lookup):
        if wanted.release.architecture == machine_architecture():
            return ""
        why = f"it is for {wanted.release.architecture}, and this machine runs {machine_architecture()}"
    return _missing(lookup, _login(lookup, login), why)


def source_note(lookup: Lookup, login: str = "") -> str:
    """Return what the first build downloads for a lookup, and how to do without; empty if it needs no download."""
    wanted = catalogue.find(lookup)
    if (
        not wanted
        or source_obstacle(lookup)
        or _imported(lookup)
        or _finds_base_image(lookup)
        or stored(wanted.release)
    ):
        return ""
    return (
        f"the first build downloads {wanted.release.title} from {catalogue.likely_url(lookup)}. Without access to that "
        f"site, set nomad_source_mirror or nomad_source_stand_in, or import the file:\n"
        f"    {import_command(lookup, _login(lookup, login))}"
    )


def import_command(lookup: Lookup, login: str) -> str:
    """Return the command that imports a disk so that a lookup finds it."""
    file = catalogue.likely_url(lookup).rpartition("/")[2] or "disk.raw"  # a shell expands its wildcards
    owner = catalogue.example_owner(lookup)
    options = ["--name", _import_name(lookup), *(["--owner", owner] if owner else []), "--user", login]
    return f"nomad-testkit ami import {file} {shlex.join(options)}"


def _missing(lookup: Lookup, login: str, why: str) -> str:
    if url := catalogue.likely_url(lookup):
        folder, _, file = url.rpartition("/")
        origin = f"Download {f'{file} from {folder}/' if '*' in file else url}"
    else:
        origin = (
            "Export the AMI as disk.raw with `aws ec2 export-image --disk-image-format RAW`, or get its vendor's disk"
        )
    return (
        f"the embedded EC2 has no source AMI for {lookup}: {why}.\n{origin}, and import it:\n"
        f"    {import_command(lookup, login)}\n{_SETTINGS}"
    )


def _login(lookup: Lookup, of_template: str) -> str:
    return of_template if imported.USER.fullmatch(of_template) else catalogue.usual_login(lookup) or "admin"


def _import_name(lookup: Lookup) -> str:
    """Return the name of an image for a lookup; an imported image also answers for the id or parameter in its name."""
    name = lookup.image_id or catalogue.example_name(lookup) or lookup.parameter
    return name if imported.NAME.fullmatch(name) else image_id({"lookup": str(lookup)}).replace("ami", "source")


def _imported(lookup: Lookup) -> imported.ImportedImage | None:
    """Return the image that the user imported for a lookup; it cannot have the tags or volumes that filters name."""
    name, owner = _import_name(lookup), catalogue.example_owner(lookup)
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
