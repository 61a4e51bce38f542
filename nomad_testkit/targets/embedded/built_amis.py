"""The AMIs of `nomad-testkit ami build` that belong to a run: those on AWS, and those of releases up to 0.3.

These releases kept an embedded EC2 running for each AMI. Today's AMIs of the embedded target are stored on the machine.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from nomad_testkit.runs.run import Run
from nomad_testkit.runs.tags import IMAGE


def built_amis() -> dict[str, Run]:
    """Map the AMIs that this machine has built and kept to their runs."""
    return {
        entry.id: run
        for run, description in Run.described()
        if description.get("kept")
        for entry in run.journal.left()
        if entry.kind == IMAGE and entry.id
    }


def home_of(ami_id: str) -> Mapping[str, Any] | None:
    """Return the description of the embedded EC2 that holds an AMI, or None."""
    run = built_amis().get(ami_id)
    target: Mapping[str, Any] = {} if run is None else run.description()["target"]
    return {**target, "ami": ami_id} if target.get("name") == "embedded" else None
