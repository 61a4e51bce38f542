"""Let the user behind sudo use a cluster that is left up on the embedded EC2."""

import os
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

from nomad_testkit.cluster.secrets import LOGIN
from nomad_testkit.ec2.control import is_still_open
from nomad_testkit.ec2.vpc.callers import callers
from nomad_testkit.errors import Ec2Error
from nomad_testkit.events import Progress
from nomad_testkit.files.private import private_folder, write_private
from nomad_testkit.provision.base import provisioner_of
from nomad_testkit.runs import substituted
from nomad_testkit.runs.grant import GRANTS, grant_of, new_grant, revoke
from nomad_testkit.runs.record import write_record
from nomad_testkit.runs.run import NAME, Run
from nomad_testkit.targets.base import Target
from nomad_testkit.targets.embedded.target import EmbeddedTarget
from nomad_testkit.targets.login.description import Login

_CLOUD = "cloud"


def grant_to_sudo_user(run: Run, target: Target, progress: Progress) -> None:
    """Give that user a copy of a run. A failure is only reported, since root can still use the cluster."""
    users = [user for user in callers((), os.environ) if user != 0]
    if not users or not isinstance(target, EmbeddedTarget) or grant_of(run.run_id):
        return
    if not (description := run.description()).get("hosts"):
        return
    try:
        _revoke_dead()
        with new_grant(run.run_id, users[0]) as folder:
            _copy(run, description, folder)
            target.ec2.open_to_user(folder / _CLOUD)
    except (OSError, Ec2Error) as error:
        progress(f"only root can use {run}: {error}")


def _copy(run: Run, description: Mapping[str, Any], folder: Path) -> None:
    """Copy what a cluster's user needs. Terraform's state and the journal stay with root, who destroys the run."""

    def copied(path: str) -> str:
        """Only the run's own files are copied: any other key may be one of root's."""
        if not path or not Path(path).is_relative_to(run.folder) or not Path(path).is_file():
            return path
        if not Path(path).resolve().is_relative_to(run.folder.resolve()):
            return path
        copy = folder / Path(path).relative_to(run.folder)
        write_private(private_folder(copy.parent) / copy.name, Path(path).read_bytes())
        return str(copy)

    for name in (NAME, substituted.FILE):
        copied(str(run.folder / name))
    target = {**description["target"], "state_dir": str(folder / _CLOUD)}
    secrets = Run(run.run_id, folder).secrets_path
    for secret in run.secrets_path.glob("*"):
        copied(str(secret))
    if (secrets / LOGIN).exists():
        login = Login.from_json((secrets / LOGIN).read_text())
        keys = {name: copied(path) for name, path in login.keys.items()}
        write_private(
            secrets / LOGIN, replace(login, target=target, own_key=copied(login.own_key), keys=keys).to_json()
        )
    paths = {"key_path": copied(description["key_path"]), "secrets_path": str(secrets) if secrets.exists() else None}
    write_record(folder, {**description, **paths, "target": target})
    provisioner_of(run).add_to_grant(run, folder)


def _revoke_dead() -> None:
    """Remove the copies of runs that an earlier release has destroyed, or whose embedded EC2 was killed."""
    for folder in GRANTS.glob("*/nt-*"):
        with suppress(FileNotFoundError):  # another process has just removed it
            is_being_filled = folder.stat().st_uid == 0
            if not is_being_filled and not is_still_open(folder / _CLOUD):
                revoke(folder)
