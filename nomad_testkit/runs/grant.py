"""The copy of a kept run that the user behind sudo gets, to use its cluster without root.

It is in /run, like the embedded EC2 that it leads to. The directories above it are root's, so the user can change what
is in it, but cannot move or replace it. Root never follows a link in it, and reads nothing from it but the sizes.
"""

import json
import os
import shutil
import stat
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path

from nomad_testkit.runs.record import RECORD

GRANTS = Path("/run/nomad-testkit-users")
"""It has a directory for each user id, and in that one for each run."""
_LARGEST_RECORD = 1 << 24


def granted_to_me() -> list[Path]:
    """List the copies that this user has got."""
    return sorted((GRANTS / str(os.geteuid())).glob("nt-*")) if hasattr(os, "geteuid") else []


def is_grant(folder: Path) -> bool:
    """Return whether a run's folder is such a copy."""
    return folder.is_relative_to(GRANTS)


def grant_of(run_id: str) -> Path | None:
    """Return the copy of one of root's runs, if a user has one."""
    return next(GRANTS.glob(f"*/{run_id}"), None)


@contextmanager
def new_grant(run_id: str, user: int) -> Iterator[Path]:
    """Yield a directory that only root can open; after the block, it is the user's. Raises OSError."""
    folder = GRANTS / str(user) / run_id
    try:
        for above in (GRANTS, folder.parent):
            above.mkdir(exist_ok=True)
            above.chmod(0o755)
        folder.mkdir(mode=0o700)
        yield folder
        for path in (*folder.rglob("*"), folder):  # the top last: from then on the user can put links into it
            os.lchown(path, user, -1)
    except BaseException:
        revoke(folder)
        raise


def revoke(folder: Path) -> None:
    """Remove a copy, and the directories above it once they are empty."""
    shutil.rmtree(folder, ignore_errors=True)
    with suppress(OSError):
        folder.parent.rmdir()
        GRANTS.rmdir()


def granted_sizes(folder: Path) -> dict[str, int]:
    """Return the sizes of the groups, which the user's tests may have scaled; empty if they cannot be read."""
    sizes = _record(folder).get("sizes")
    if not isinstance(sizes, dict):
        return {}
    return {group: count for group, count in sizes.items() if type(count) is int and count >= 0}


def store_sizes(folder: Path, sizes: Mapping[str, int]) -> None:
    """Tell the user of the sizes that root has scaled to. Raises OSError."""
    if not (record := _record(folder)):
        return
    with tempfile.NamedTemporaryFile("w", dir=folder.parent, delete=False) as part:
        json.dump({**record, "sizes": dict(sizes)}, part, indent=1)
        os.fchown(part.fileno(), int(folder.parent.name), -1)
    try:
        Path(part.name).replace(folder / RECORD)
    finally:
        Path(part.name).unlink(missing_ok=True)


def _record(folder: Path) -> dict[str, object]:
    """Read the user's record, if it is a file that they could read themselves."""
    with (
        suppress(OSError, ValueError, TypeError, RecursionError),
        os.fdopen(os.open(folder / RECORD, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK), "rb") as file,
    ):
        facts = os.fstat(file.fileno())
        if stat.S_ISREG(facts.st_mode) and str(facts.st_uid) == folder.parent.name:
            return dict(json.loads(file.read(_LARGEST_RECORD)))
    return {}
