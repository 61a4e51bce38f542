"""Convert a job file to JSON, with Nomad's own parser."""

from __future__ import annotations

import os
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

from nomad_testkit.errors import AgentApiError, UsageError
from nomad_testkit.jobs import local_nomad
from nomad_testkit.jobs.files import (
    Json,
    canonical,
    explain_files,
    inline_files,
    needs_program,
    read_source,
    variables_of,
)

if TYPE_CHECKING:
    from nomad_testkit.agents.clients.nomad import NomadClient


def parse(nomad: NomadClient, source: str | Path, /, *, var_files: Sequence[str | Path] = (), **variables: Any) -> Json:
    """Let Nomad convert a job to JSON, with its own id. Raises UsageError and AgentApiError, as `submitted`."""
    job_source = read_source(source)
    if (job := job_source.json()) is not None:
        if given := [*variables, *map(str, var_files)]:
            raise UsageError(f"{job_source.label}: a job in JSON takes no variables, found {', '.join(given)}")
        return job
    if needs_program(job_source, variables, var_files, os.environ) and (program := local_nomad.find_program(nomad)):
        return local_nomad.convert(program, job_source, variables, var_files)
    text = variables_of(job_source, variables, var_files, os.environ)
    try:
        job = nomad.parse(inline_files(job_source), variables=text)
    except AgentApiError as error:
        if error.status != 400:
            raise
        message = explain_files(error.message.strip()) + _hcl1_hint(nomad, job_source.text)
        raise UsageError(f"{job_source.label}: Nomad cannot parse this job: {message}") from error
    return job | {"TaskGroups": canonical(job_source.label, job)["TaskGroups"]}  # without groups or tasks, it has null


def _hcl1_hint(nomad: NomadClient, text: str) -> str:
    """Say what to do with a job in HCL1, as Nomad's command line does; empty if it is none."""
    try:
        nomad.parse(text, hcl1=True)
    except AgentApiError:
        return ""
    return " (it is written in HCL1: convert it with `nomad job run -hcl1 -output`, and use the JSON)"
