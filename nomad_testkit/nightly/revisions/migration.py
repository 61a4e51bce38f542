"""Bring what the nights of releases 0.6 and 0.7 have stored into today's form, before a night reads it."""

import shutil
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from nomad_testkit.baseline.record_files import read_file
from nomad_testkit.errors import TestkitError, headline, os_errors_as
from nomad_testkit.nightly.revisions.store import Records, Store
from nomad_testkit.redaction import redact
from nomad_testkit.settings import Settings


def migrate(store: Store, settings: Settings) -> list[str]:
    """Migrate a store whose lock the caller holds, and return warnings. Raise TestkitError."""
    rows = ["", *(folder.name for folder in store.rows.glob("*"))]
    with os_errors_as(TestkitError, f"the earlier nights of {store.name!r} cannot be migrated"):
        _name_record_by_subject(store.records())
        for row in rows:
            for commit in store.configurations(row).folder.glob("*-start"):  # 0.7 has checked whole commits out there
                shutil.rmtree(commit)
    return _remove_plain_text(store, rows, settings)


def _name_record_by_subject(records: Records) -> None:
    """Release 0.6 kept one record, under the name of the nights alone."""
    file = records.folder / f"{records.name}.json"
    with suppress(FileNotFoundError):  # nights that only read share the lock
        if file.exists() and not (today := records.file_of(str(read_file(file).get("subject", "")))).exists():
            file.rename(today)


def _remove_plain_text(store: Store, rows: Sequence[str], settings: Settings) -> list[str]:
    """Remove the decrypted files in the copies of configurations, and return a warning if there were any."""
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
