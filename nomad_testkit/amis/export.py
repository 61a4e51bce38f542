"""Store an AMI that was built in an embedded EC2 on this machine, so that it outlives that cloud."""

from collections.abc import Iterator
from contextlib import contextmanager

from nomad_testkit.runs.run import Run
from nomad_testkit.runs.substituted import store_substitutions, stored_substitutions
from nomad_testkit.runs.tags import EXPIRES_TAG, RUN_TAG
from nomad_testkit.targets.embedded import imported
lazy from nomad_testkit.events import Progress
lazy from nomad_testkit.targets.embedded.target import EmbeddedTarget

_ATTRIBUTES = ("Description", "CreationDate", "RootDeviceName", "ImdsSupport", "BootMode", "BlockDeviceMappings")


@contextmanager
def exported(target: EmbeddedTarget, ami_id: str, *, run_id: str, progress: Progress) -> Iterator[None]:
    """Store an AMI under its own id, and delete it again if the block fails. Raise Ec2Error or ImageError.

    Its layers are merged, so it depends neither on the cache nor on the AMI that it was built from.
    """
    (facts,) = target.client("ec2").describe_images(ImageIds=[ami_id])["Images"]
    # With the tags of its run, a sweep would take it for a leftover.
    tags = [tag for tag in facts.get("Tags", ()) if tag["Key"] not in (RUN_TAG, EXPIRES_TAG)]
    image = imported.ImportedImage(
        ami_id,
        facts["Name"],
        user=target.login_user(ami_id) or "",
        architecture=facts["Architecture"],
        run_id=run_id,
        attributes={"Tags": tags, **{name: facts[name] for name in _ATTRIBUTES if name in facts}},
    )
    progress(f"storing {ami_id} on this machine")
    try:
        with imported.new_folder() as folder:
            target.ec2.export_image(ami_id, folder / imported.ROOT)
            for device in facts["BlockDeviceMappings"]:
                snapshot = device.get("Ebs", {}).get("SnapshotId")
                if snapshot and device["DeviceName"] != facts["RootDeviceName"]:
                    target.ec2.export_snapshot(snapshot, folder / imported.SNAPSHOTS / snapshot)
            store_substitutions(folder, stored_substitutions(Run.find(run_id).folder))
            imported.store(image, folder, progress)
        yield
    except BaseException:
        if image.folder.exists():
            imported.delete_image(image)
        raise
