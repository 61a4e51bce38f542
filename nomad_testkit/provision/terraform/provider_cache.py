"""Prune the kit's provider cache: each release of the AWS provider takes 750 MB, and a CI runner has 14 GB.

The cache and a workspace's ``.terraform/providers`` have the same layout: HOST/NAMESPACE/TYPE/VERSION. The time of a
version's directory in the cache is that of its last use.
"""

import hashlib
import logging
import os
import shutil
import time
from pathlib import Path

from nomad_testkit.downloads.cache import Cache
from nomad_testkit.events import Progress
from nomad_testkit.provision.terraform.secrets import FOLDER
from nomad_testkit.runs.run import Run

logger = logging.getLogger(__name__)

UNUSED_SECONDS = 3 * 86400.0
"""Projects that share a machine keep their different versions over a weekend."""
_INSTALLED = ".terraform/providers"
_VERSIONS = "*/*/*/*"


def prune_providers(plugins: Path, directory: Path, progress: Progress) -> None:
    """Note the providers that `init` has installed in a directory, and delete their other, unused versions.

    The caller holds the cache's lock. A user's own TF_PLUGIN_CACHE_DIR is not touched, and a failure is only a warning.
    """
    root = Cache().root
    if plugins != root / "terraform-plugins":
        return
    try:
        users = root / "terraform-plugin-users"
        _register(users, directory / _INSTALLED)
        unused = []
        for version in _versions(directory / _INSTALLED):
            if (cached := plugins / version).is_dir():
                os.utime(cached)
                unused += [one for one in cached.parent.iterdir() if time.time() - one.stat().st_mtime > UNUSED_SECONDS]
        needed = {plugins / version for version in _in_use(users)} if unused else set()
        for folder in sorted({*unused} - needed):
            # Renamed first: `init` would take what a killed process has left of it for the whole provider.
            shutil.rmtree(deleted := root / "terraform-plugin-deleted", ignore_errors=True)
            folder.rename(deleted)
            shutil.rmtree(deleted)
            progress(f"deleted the unused provider {folder.relative_to(plugins)} from the cache")
    except OSError as error:
        logger.warning("warning: the provider cache %s could not be pruned: %s", plugins, error)


def _register(users: Path, installed: Path) -> None:
    """Link to a workspace's providers, for the runs of other state folders, and forget workspaces that are gone."""
    users.mkdir(exist_ok=True)
    for link in users.iterdir():
        if not link.exists():
            link.unlink()
    link = users / hashlib.sha256(bytes(installed.absolute())).hexdigest()[:16]
    if not link.is_symlink():
        link.symlink_to(installed.absolute())


def _in_use(users: Path) -> set[Path]:
    """List the versions that workspaces link to: a cluster that was left up needs its providers for `destroy`."""
    # Earlier releases did not register their workspaces.
    of_runs = [installed for run in Run.every() for installed in (run.folder / FOLDER).rglob(_INSTALLED)]
    return {version for installed in (*users.iterdir(), *of_runs) for version in _versions(installed)}


def _versions(installed: Path) -> list[Path]:
    return [folder.relative_to(installed) for folder in installed.glob(_VERSIONS)]
