"""Import an image from a disk, an archive or a folder, for every embedded EC2 of this machine."""

import os
import re
from contextlib import suppress
from pathlib import Path

from nomad_testkit import setup
from nomad_testkit.downloads.source_images.catalogue import launch_attributes
from nomad_testkit.downloads.source_images.lookup import Lookup
from nomad_testkit.errors import NEEDS_ROOT, TestkitError, UsageError
from nomad_testkit.targets.embedded.imported import NAME, USER, ImportedImage, require_free, unpack_and_store
lazy from nomad_testkit.events import Progress


def import_image(source: Path, *, name: str, owner: str = "", user: str = "admin", progress: Progress) -> ImportedImage:
    """Import an image completely; leave nothing behind on an error or interrupt.

    Under the name of a vendor's AMI, it launches like that AMI.
    Raise UsageError if an argument or the image cannot be used, PreflightError or ImageError.
    """
    if not NAME.fullmatch(name):
        raise UsageError(f"--name: expected 3 to 128 letters, digits and ()[] ./-'@_, found {name!r}")
    if owner and not re.fullmatch(r"[0-9]{12}", owner):
        raise UsageError(f"--owner: expected the 12 digits of an AWS account, found {owner!r}")
    if not USER.fullmatch(user):
        raise UsageError(f"--user: expected the name of a user, found {user!r}")
    require_free(name, owner)
    if source.is_file():
        with suppress(TestkitError):  # without it, a disk's EFI partition is kept as it is, and builds do not see it
            setup.install_programs("mcopy")
    lookup = Lookup(parameter=name) if name.startswith("/aws/service/") else Lookup((owner,) if owner else (), (name,))
    image = ImportedImage("", name, owner, user, source=str(source), attributes=launch_attributes(lookup))
    try:
        return unpack_and_store(source, image, progress)
    except TestkitError as error:
        if os.geteuid() != 0:
            error.add_note(f"an image keeps the owners of its files, and {NEEDS_ROOT}")
        raise
