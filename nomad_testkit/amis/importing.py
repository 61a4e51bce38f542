"""Import an image from a disk, an archive or a folder, for every embedded EC2 of this machine."""

from __future__ import annotations

import re
import secrets
from pathlib import Path
from typing import TYPE_CHECKING

from nomad_testkit.ec2.machines.unpack_root import unpack_root
from nomad_testkit.errors import ImageError, UsageError
from nomad_testkit.targets.embedded.imported import ROOT, ImportedImage, images_path, new_folder, require_free, store

if TYPE_CHECKING:
    from nomad_testkit.events import Progress

_NAME = re.compile(r"[A-Za-z0-9()\[\] ./'@_-]{3,128}")
"""EC2's rule for the name of an AMI."""
_USER = re.compile(r"[a-z_][a-z0-9_-]{0,31}")


def import_image(source: Path, *, name: str, owner: str = "", user: str = "admin", progress: Progress) -> ImportedImage:
    """Import an image completely; leave nothing behind on an error or interrupt.

    Raise UsageError if an argument or the image cannot be used, PreflightError or ImageError.
    """
    if not _NAME.fullmatch(name):
        raise UsageError(f"--name: expected 3 to 128 letters, digits and ()[] ./-'@_, found {name!r}")
    if owner and not re.fullmatch(r"[0-9]{12}", owner):
        raise UsageError(f"--owner: expected the 12 digits of an AWS account, found {owner!r}")
    if not _USER.fullmatch(user):
        raise UsageError(f"--user: expected the name of a user, found {user!r}")
    require_free(name, owner)
    with new_folder() as folder:
        progress(f"unpacking {source}")
        try:
            architecture = unpack_root(source, folder / ROOT)
        except OSError as error:
            raise ImageError(f"{source} cannot be unpacked in {images_path()}: {error.strerror or error}") from error
        # 17 hexadecimal digits, as AWS has them.
        ami = f"ami-{secrets.token_hex(9)[:17]}"
        image = ImportedImage(ami, name, owner, user, architecture, str(source))
        store(image, folder, progress)
        progress(f"imported {image.name} as {ami}")
    return image
