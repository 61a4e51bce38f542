"""Remove from the state directory the decrypted files that releases 0.6 and 0.7 have stored."""

from __future__ import annotations

import shutil
from pathlib import Path

from nomad_testkit.errors import TestkitError, headline
from nomad_testkit.nightly.revisions.store import Store
from nomad_testkit.redaction import redact
from nomad_testkit.settings import Settings


def remove_plain_text(store: Store, settings: Settings) -> list[str]:
    """Remove those in a store, and return a warning if there were any. Never raise TestkitError."""
    rows = ["", *(folder.name for folder in store.rows.glob("*"))]
    today = Path(settings.example or ".").resolve()
    try:
        removed = {file for row in rows for file in store.configurations(row).remove_plain_text(today)}
    except TestkitError as error:
        return [redact(f"the state directory cannot be searched for decrypted files: {headline(error)}")]
    if not removed:
        return []
    # Their records may have words of those files. They are only a cache.
    shutil.rmtree(store.versions.folder, ignore_errors=True)
    what = f"removed the decrypted {', '.join(sorted(removed))}, which an earlier release kept in the state directory"
    return [f"{what}; delete CI's earlier caches of it, and replace those secrets if forks could read them"]
