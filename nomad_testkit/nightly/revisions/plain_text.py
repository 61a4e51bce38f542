"""Remove from the state directory the decrypted files that releases 0.6 and 0.7 have stored."""

from __future__ import annotations

import shutil
from pathlib import Path

from nomad_testkit.errors import TestkitError, headline
from nomad_testkit.nightly.project import Project
from nomad_testkit.nightly.revisions.configurations import Configurations
from nomad_testkit.nightly.revisions.versions import KnownVersions
from nomad_testkit.redaction import redact


def remove_plain_text(project: Project, name: str) -> list[str]:
    """Remove those of the nights of a name, and return a warning if there were any. Never raise TestkitError."""
    settings = project.settings
    first = Configurations.of(name, settings.target)
    rows = first.folder.with_name(f"{first.folder.name}-examples").glob("*/configurations")
    today = Path(settings.example or ".").resolve()
    try:
        removed = {file for one in (first, *map(Configurations, rows)) for file in one.remove_plain_text(today)}
    except TestkitError as error:
        return [redact(f"the state directory cannot be searched for decrypted files: {headline(error)}")]
    if not removed:
        return []
    # Their records may have words of those files. They are only a cache.
    shutil.rmtree(KnownVersions.of(name, settings.target).folder, ignore_errors=True)
    what = f"removed the decrypted {', '.join(sorted(removed))}, which an earlier release kept in the state directory"
    return [f"{what}; delete CI's earlier caches of it, and replace those secrets if forks could read them"]
