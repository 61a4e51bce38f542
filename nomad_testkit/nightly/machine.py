"""The failures of this machine, which are not the project's: a full disk, and a damaged stored AMI."""

import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from nomad_testkit.errors import TestkitError
from nomad_testkit.files.disk_space import free_bytes, full_among
from nomad_testkit.nightly.night import ExampleRun
from nomad_testkit.runs.run import state_path
from nomad_testkit.targets.embedded.damage import require_whole
from nomad_testkit.targets.embedded.imported import ROOT, images_path
from nomad_testkit.targets.embedded.target import EmbeddedTarget

_LEAST_FOR_HOSTS = 128 * 2**20
"""The smallest cluster writes more."""


def require_room(example: ExampleRun) -> None:
    """Raise TestkitError if the state directory has no room for hosts."""
    free = free_bytes(state_path())
    if example.planned[0].settings.target == EmbeddedTarget.name and free < _LEAST_FOR_HOSTS:
        raise TestkitError(_too_full(state_path(), f"has only {free // 2**20} MiB free"))


@contextmanager
def room_watched(example: ExampleRun) -> Iterator[None]:
    """Raise one TestkitError in place of all failures of a block, if a disk was full meanwhile."""
    folders = [state_path(), Path(tempfile.gettempdir()), example.places.artifacts]
    with full_among(folders) as full:
        try:
            yield
        except TestkitError, OSError:
            if not full():
                raise
        else:
            if not (example.tested and example.tested.status and full()):
                return
    example.tested = None
    raise TestkitError(_too_full(full()[0], "was full during the run"))


def require_whole_amis(example: ExampleRun) -> None:
    """Raise ImageError if a stored AMI that an example boots is damaged."""
    new = {ami.ami_id for ami in example.candidate.built}
    for ami in {*example.start.amis.values(), *example.candidate.amis.values()} - new:
        require_whole(images_path() / ami / ROOT)


def _too_full(folder: Path, state: str) -> str:
    return f"the disk of {folder} {state}, which is no fault of your change; make room, and run the command again"
