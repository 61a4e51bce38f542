"""Evidence from the embedded EC2's API: its server errors, dropped connections and retried requests."""

from __future__ import annotations

import contextlib
from pathlib import Path

from nomad_testkit.files.private import write_private
from nomad_testkit.redaction import redact
from nomad_testkit.targets.base import Target

API_FILE = "ec2-api.log"


def save_api_failures(target: Target | None, folder: Path) -> None:
    """Write the failures of a target's API into the evidence `folder`, if it had any; never raise."""
    with contextlib.suppress(Exception):  # must never hide the failure that it explains
        if target is not None and (failures := target.api_failures()):
            write_private(folder / API_FILE, redact("\n".join(failures)) + "\n", errors="replace")


def note_api_failures(error: BaseException, folder: Path) -> None:
    """Add a note to an error if the evidence in `folder` has failures of the API; never raise."""
    path = folder.absolute() / API_FILE
    with contextlib.suppress(OSError, IndexError):
        entries = [line for line in path.read_text(errors="replace").splitlines() if not line.startswith(" ")]
        error.add_note(
            f"requests to the embedded EC2 failed or were retried, which may be the cause: see {path}; "
            f"the last of {len(entries)}: {entries[-1]}"
        )
