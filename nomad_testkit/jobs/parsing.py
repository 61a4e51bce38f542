"""Convert a job file to JSON, with Nomad's own parser."""

import json
import os
import shutil
import subprocess
import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from nomad_testkit.errors import AgentApiError, AgentSourceError, Cause, TestkitError, UsageError, errors_as, stable
from nomad_testkit.jobs.files import (
    JobSource,
    Json,
    Text,
    canonical,
    declared_variables,
    explain_files,
    inline_files,
    literal,
    needs_program,
    read_source,
    refuse_unknown,
    variables_of,
)
from nomad_testkit.programs import complete
lazy from nomad_testkit.agents.clients.nomad import NomadClient
lazy from nomad_testkit.downloads.agents.sources import cached_agent
lazy from nomad_testkit.downloads.cache import Cache

UNPARSABLE, IN_HCL1 = "job-unparsable", "job-in-hcl1"
"""The kinds of causes of a job that Nomad cannot parse."""
_SECONDS = 60.0


def parse(
    nomad: NomadClient,
    source: str | Path,
    with_defaults: bool = True,
    /,
    *,
    var_files: Sequence[str | Path] = (),
    **variables: Any,
) -> Json:
    """Let Nomad convert a job to JSON, with its own id. Raises UsageError and AgentApiError, as `submitted`.

    Only a server fills in defaults, and only `with_defaults`.
    """
    return parse_with(nomad, source, variables, var_files, with_defaults=with_defaults)


def parse_with(
    nomad: NomadClient,
    source: str | Path,
    variables: Mapping[str, Any],
    var_files: Sequence[str | Path],
    *,
    with_defaults: bool = True,
) -> Json:
    """Do as `parse`, with variables of any name."""
    job_source = read_source(source)
    if (job := job_source.json()) is not None:
        if given := [*variables, *map(str, var_files)]:
            raise UsageError(f"{job_source.label}: a job in JSON takes no variables, found {', '.join(given)}")
        return job
    if needs_program(job_source, variables, var_files, os.environ) and (program := find_program(nomad)):
        return convert(program, job_source, variables, var_files)
    text = variables_of(job_source, variables, var_files, os.environ)
    try:
        job = nomad.parse(inline_files(job_source), variables=text, canonicalize=with_defaults)
    except AgentApiError as error:
        if error.status != 400:
            raise
        message = explain_files(error.message.strip())
        raise _unparsable(job_source, message, is_hcl1=_is_hcl1(nomad, job_source.text)) from error
    if not with_defaults:
        return canonical(job_source.label, job)
    return job | {"TaskGroups": canonical(job_source.label, job)["TaskGroups"]}  # without groups or tasks, it has null


def _unparsable(source: JobSource, message: str, *, is_hcl1: bool = False) -> UsageError:
    """Return the error for a job that Nomad cannot parse; one in HCL1 gets a remedy, as from Nomad's command line."""
    text, subject = f"{source.label}: Nomad cannot parse this job: {message}", stable(source.label)
    if not is_hcl1:
        return UsageError(text).with_causes([Cause(UNPARSABLE, subject)])
    remedy = "convert it with `nomad job run -hcl1 -output`, and use the JSON"
    return UsageError(f"{text} (it is written in HCL1: {remedy})").with_causes([Cause(IN_HCL1, subject, remedy=remedy)])


def _is_hcl1(nomad: NomadClient, text: str) -> bool:
    """Return whether Nomad parses a job only as HCL1."""

    def parses(*, hcl1: bool) -> bool:
        try:
            nomad.parse(text, hcl1=hcl1)
        except AgentApiError:
            return False
        return True

    # Since 1.9 Nomad reads both as HCL2, and accepts a job whose only fault was the value of a variable.
    return parses(hcl1=True) and not parses(hcl1=False)


def find_program(nomad: NomadClient) -> Path | None:
    """Return the Nomad that this machine's hosts run, from the cache, or else the one in PATH."""
    try:
        if agent := cached_agent("nomad", nomad.version(), cache=Cache()):
            return agent.path
    except AgentApiError, AgentSourceError, OSError:
        pass  # no such cache, or another kind of machine
    program = shutil.which("nomad")
    return Path(program) if program else None


def convert(program: Path, source: JobSource, variables: Mapping[str, Any], var_files: Sequence[str | Path]) -> Json:
    """Convert a job with `nomad job run -output`, which asks no server. Raises UsageError with Nomad's own message.

    Relative paths in the job start in the current folder, as for Nomad; if one does not exist there, all start in the
    job file's folder.
    """
    texts = {name: value for name, value in variables.items() if isinstance(value, Text)}
    with tempfile.TemporaryDirectory(prefix="nomad-testkit-") as folder:
        values = Path(folder) / "values.hcl"
        given = (f"{name} = {literal(value, name)}\n" for name, value in variables.items() if name not in texts)
        values.write_text("".join(given))
        command = [str(program), "job", "run", "-output"]
        command += [f"-var-file={Path(file).absolute()}" for file in (*var_files, values)]
        command += [f"-var={name}={value}" for name, value in texts.items()]
        ended = _run([*command, "-"], source, Path())
        if ended.returncode != 0 and "no file exists" in ended.stderr and source.folder.absolute() != Path.cwd():
            beside = _run([*command, "-"], source, source.folder)
            ended = beside if beside.returncode == 0 else ended
    if ended.returncode != 0:
        refuse_unknown(source.label, variables, declared_variables(source))
        raise _unparsable(source, ended.stderr.strip())
    return canonical(source.label, json.loads(ended.stdout)["Job"])


def convert_with_values(program: Path, source: JobSource, values: str) -> Json:
    """Convert a job in HCL without a cluster; `values` is the text of a var file. Raises as `convert`."""
    with tempfile.NamedTemporaryFile("w", prefix="nomad-testkit-", suffix=".hcl") as file:
        print(values, file=file, flush=True)
        return convert(program, source, {}, [file.name])


def _run(command: Sequence[str], source: JobSource, folder: Path) -> subprocess.CompletedProcess[str]:
    # The user's other variables are for another cluster; before 1.10 Nomad would copy Consul's token into the job.
    foreign = ("NOMAD_", "CONSUL_")
    kept = {name: value for name, value in os.environ.items() if not name.startswith(foreign) or "_VAR_" in name}
    with errors_as(UsageError, f"{source.label}: {command[0]} cannot convert this job", TestkitError):
        env = kept | {"CHECKPOINT_DISABLE": "1"}
        return complete(*command, stdin=source.text, cwd=folder, env=env, seconds=_SECONDS)
