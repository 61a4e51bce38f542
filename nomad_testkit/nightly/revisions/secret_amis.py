"""A night deletes its AMIs that have a baked secret, and the next one starts from their records alone."""

from dataclasses import replace

from nomad_testkit.amis.withholding import baked_secret, inspect_earlier_images, night_of, withhold
from nomad_testkit.nightly.night import Night
from nomad_testkit.nightly.revisions.revision import Revision
from nomad_testkit.targets.embedded.damage import why_withheld
from nomad_testkit.targets.embedded.imported import images_path, imported_images
from nomad_testkit.targets.embedded.target import EmbeddedTarget

_CANNOT = "cannot roll out from it, compare files with it, or search for a culprit"


def withhold_secret_amis(night: Night) -> None:
    """Add a warning for each AMI with a secret. Raise TestkitError and OSError."""
    request = night.first.request
    # Without a plan it may not hold the lock of its name. The base's AMIs are still needed by its review.
    if night.first.plan is None or request.as_base is not None:
        return
    if night.first.planned[0].settings.target != EmbeddedTarget.name:
        return
    names = {request.night_name(), request.kept_name()}
    inspect_earlier_images(names)
    for image in imported_images():
        if not (why := baked_secret(image)):
            continue
        if night_of(image) in names:
            warning = f"{image.ami_id} is deleted, since {why} and CI would cache it"
            if withhold(image, why):
                warning += f"; the next night has its record, but {_CANNOT}"
            night.warnings.append(warning)
        elif image.ami_id in night.first.candidate.amis.values():
            night.warnings.append(f"{image.ami_id} stays in {images_path()} although {why}; keep it out of CI's cache")


def without_withheld_amis(start: Revision) -> Revision:
    """Return a last good night without the AMIs of which only the record is kept."""
    reasons = {ami: why for ami in start.amis.values() if (why := why_withheld(images_path() / ami))}
    if not reasons:
        return start
    withheld = "; ".join(f"the last good {ami} was not kept, since {why}" for ami, why in reasons.items())
    amis = {role: ami for role, ami in start.amis.items() if ami not in reasons}
    return replace(start, amis=amis, withheld=withheld, notes=[*start.notes, f"{withheld}; this night {_CANNOT}"])
