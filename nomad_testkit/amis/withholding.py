"""Keep baked secrets out of the state directory, which CI caches where every pull request can read it.

The suite `ami` notes beside a stored AMI what it has checked and found, before any waiver or acceptance applies. At its
end a night deletes its AMIs that have a secret. `sweep`, which precedes the packing of the cache, also deletes those
that were not inspected, however their night has ended.
"""

import re
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress

from nomad_testkit.amis.inspection.defects import Defect
from nomad_testkit.amis.inspection.stored_tree import secret_files
from nomad_testkit.amis.keep import NAME_TAG, PASSED_TAG
from nomad_testkit.amis.tag_text import unpacked
from nomad_testkit.ec2.machines.image_root import ImageRoot
from nomad_testkit.errors import ImageError, WaitTimeout, os_errors_as
from nomad_testkit.files.locks import FileLock
from nomad_testkit.runs.run import state_path
from nomad_testkit.runs.tags import tag_value
from nomad_testkit.targets.embedded import imported
from nomad_testkit.targets.embedded.imported import INSPECTED, ROOT, ImportedImage
from nomad_testkit.wait import Deadline, Ok, Pending, wait_until
from nomad_testkit.words import short_list

SECRET_RULES = ("ami-secret", "ami-agent-state", "ami-host-key")
SECRET_TAG_FILE = "has-baked-secret"  # noqa: S105 - the name of a file
"""Beside an image's root, with the paths. The bundled workflows tell tar to skip a directory that has it."""
NOT_INSPECTED = "it was not inspected for baked secrets"
_ACCEPTED_BEFORE = re.compile(r'"test_ami::(test_no_private_key|test_host_keys)[^"]*":"failed"')
_COMPARED_BYTES = 4 << 20


def note_inspection(ami_id: str, rule: str, defects: Sequence[Defect]) -> None:
    """Note what one of the rules has found in an AMI, if that is stored. Raise ImageError."""
    if (image := imported.imported_image(ami_id)) is None:
        return
    with os_errors_as(ImageError, f"the inspection of {ami_id} cannot be noted"):
        _note_secrets(image, [one.subject for one in defects if one.is_secret])
        if (image.folder / INSPECTED).exists():
            with (image.folder / INSPECTED).open("a") as file:
                file.write(f"{rule}\n")


def _note_secrets(image: ImportedImage, paths: Sequence[str]) -> None:
    """Mark an image, and each source image that has one of the same files."""
    sources = [one for one in imported.imported_images() if one != image and not night_of(one)]
    for other in (image, *sources):
        if shared := [path for path in paths if other == image or _have_the_same(image, other, path)]:
            with (other.folder / SECRET_TAG_FILE).open("a") as file:
                file.writelines(f"{path}\n" for path in shared)


def _have_the_same(image: ImportedImage, other: ImportedImage, path: str) -> bool:
    with suppress(OSError):  # one of them has no such file
        own, others = (ImageRoot(one.folder / ROOT).start(path.lstrip("/"), _COMPARED_BYTES) for one in (image, other))
        return bool(own) and own == others
    return False


def baked_secret(image: ImportedImage) -> str:
    """Return a clause that names the secrets which are known to be in an image; empty if none is."""
    file = image.folder / SECRET_TAG_FILE
    if not file.exists():
        return ""
    return f"it has a baked secret ({short_list(sorted(set(file.read_text().splitlines())), 3)})"


def night_of(image: ImportedImage) -> str:
    """Return the name of the nights or reviews that have built an image; empty for any other."""
    return tag_value(image.attributes.get("Tags", ()), NAME_TAG)


def inspect_earlier_images(names: Collection[str] | None = None) -> None:
    """Inspect what the nights of some names, or of all, have stored with a release up to 0.10. Raise ImageError."""
    for image in imported.imported_images():
        name = night_of(image)
        if name and (names is None or name in names) and not (image.folder / INSPECTED).exists():
            with os_errors_as(ImageError, f"{image.ami_id} cannot be searched for secrets"):
                paths = secret_files(image.folder / ROOT)
                if not paths and _ACCEPTED_BEFORE.search(unpacked(image.attributes["Tags"])):
                    paths = ["an accepted finding"]
                _note_secrets(image, paths)
                (image.folder / INSPECTED).write_text("".join(f"{rule}\n" for rule in SECRET_RULES))


def _unfit_for_a_cache() -> list[tuple[ImportedImage, str]]:
    """List the images that must not stay, each with the reason. The user's own builds and imports stay."""
    unfit = []
    for image in imported.imported_images():
        inspected = image.folder / INSPECTED
        if (night_of(image) or image.build) and (secret := baked_secret(image)):
            unfit.append((image, secret))
        elif night_of(image) and inspected.exists() and not set(SECRET_RULES) <= set(inspected.read_text().split()):
            unfit.append((image, NOT_INSPECTED))
    return unfit


def withhold(image: ImportedImage, why: str) -> bool:
    """Delete an image; of one that has passed, keep the record, and return True. Raise ImageError."""
    if not tag_value(image.attributes.get("Tags", ()), PASSED_TAG):
        imported.delete_image(image)
        return False
    imported.withhold_image(image, why)
    return True


def sweep_images(report: Callable[[str, str], None], seconds: float, *, dry_run: bool) -> str:
    """Delete all that is unfit for a cache, and `report` each image's run with a line. Raise ImageError.

    Wait so many seconds for what is in use, and return a sentence about what is left then.
    """
    inspect_earlier_images()
    if dry_run:
        for image, why in _unfit_for_a_cache():
            report(image.run_id, f"{image.ami_id} would be deleted, since {why}")
        return ""

    def probe() -> Ok[None] | Pending:
        with _without_nights() as is_idle:
            for image, why in _unfit_for_a_cache() if is_idle else ():
                withhold(image, why)
                report(image.run_id, f"{image.ami_id} is deleted, since {why}")
        imported.purge_deleted()
        return Pending(seen) if (seen := _left()) else Ok(None)

    with suppress(WaitTimeout):
        wait_until("the stored AMIs to be released", probe, deadline=Deadline.after(seconds), interval=1.0)
    return _left()


def _left() -> str:
    folders = [*(image.folder for image, _ in _unfit_for_a_cache()), *imported.unpurged()]
    return f"{short_list(list(map(str, folders)), 3)} may have a secret, and is in use" if folders else ""


@contextmanager
def _without_nights() -> Iterator[bool]:
    """Yield whether no night or review runs here, which may still have to inspect its AMIs."""
    with ExitStack() as held:
        locks = [FileLock(file) for file in (state_path() / "nights").glob("*.lock")]
        for lock in locks:
            held.callback(lock.release)
        yield all(lock.try_acquire() for lock in locks)
