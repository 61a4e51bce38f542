"""List the resources that the embedded cloud only recorded, so that nobody takes them for tested."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Sequence
from pathlib import Path

from nomad_testkit.ec2.aws_services import only_recorded
from nomad_testkit.errors import TestkitError
from nomad_testkit.events import Progress
from nomad_testkit.provision.terraform.state import State
from nomad_testkit.provision.terraform.workspace import STATE, Workspace
from nomad_testkit.targets.base import Target


def recorded(state: State) -> list[str]:
    """List the addresses of the resources that have no effect in the embedded cloud."""
    return [resource.address for resource in state.resources if only_recorded(resource.type)]


def recorded_in(run_folder: Path) -> list[str]:
    """Return `recorded` for a run on the embedded target; empty if it has no state, or an encrypted one."""
    try:
        workspace = Workspace.load(run_folder)
        return recorded(State.parse((workspace.directory / STATE).read_text())) if workspace else []
    except (OSError, ValueError, KeyError, TestkitError):
        return []


def summary(addresses: Sequence[str]) -> str:
    """Describe such resources in one line; those of one `count` or `for_each` are counted.

    >>> summary(["aws_efs_file_system.data", "aws_efs_mount_target.data[0]", "aws_efs_mount_target.data[1]"])
    'only recorded, not tested: aws_efs_file_system.data, aws_efs_mount_target.data (2)'
    """
    counts = Counter(re.sub(r'\[(\d+|"(\\.|[^"\\])*")\]', "", address) for address in addresses)
    names = (name if count == 1 else f"{name} ({count})" for name, count in counts.items())
    return f"only recorded, not tested: {', '.join(names)}"


def report_recorded(state: State, target: Target, progress: Progress) -> None:
    """Report the resources of an applied state that were only recorded; on AWS, all are real."""
    if target.name == "embedded" and (addresses := recorded(state)):
        progress(summary(addresses))
