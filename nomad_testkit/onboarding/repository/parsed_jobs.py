"""Let Nomad's own parser read a repository's jobs, without a cluster."""

import shutil
import sys
from collections.abc import Iterator
from contextlib import suppress
from functools import cache
from pathlib import Path

from nomad_testkit.downloads.agents.sources import cached_agent, get_agent
from nomad_testkit.downloads.cache import Cache
from nomad_testkit.errors import AgentSourceError, TestkitError, UsageError
from nomad_testkit.events import Progress
from nomad_testkit.jobs.files import JobSource, Json, read_source, shared_variables
from nomad_testkit.jobs.parsing import convert_with_values
from nomad_testkit.jobs.search import job_files
from nomad_testkit.jobs.templates import unrendered
from nomad_testkit.settings import Settings


@cache
def find_nomad(version: str, binary: Path | None, progress: Progress) -> Path | str:
    """Return a binary that runs on this machine, or else why there is none. The hosts' own is downloaded last."""
    is_linux = sys.platform == "linux"
    if binary and is_linux:
        return binary
    with suppress(AgentSourceError, OSError):
        if is_linux and (agent := cached_agent("nomad", version, cache=Cache())):
            return agent.path
    if in_path := shutil.which("nomad"):
        return Path(in_path)
    try:
        return get_agent("nomad", version, progress=progress).path if is_linux else "there is no `nomad` in PATH"
    except TestkitError as error:
        return str(error)


def parsed_jobs(nomad: Path, settings: Settings) -> Iterator[tuple[Path, Json | str]]:
    """Yield each job file with its job, or with why Nomad cannot parse it."""
    files = job_files(settings.jobs)
    for file in files:
        try:
            yield file, _parsed(nomad, read_source(file), shared_variables(file, settings.job_var_file, files))
        except UsageError as error:
            yield file, str(error)


@cache
def _parsed(nomad: Path, source: JobSource, variables: str) -> Json | str:
    if kind := unrendered(source.text, Path(source.label)):
        return f"it is a template of {kind}"
    try:
        return source.json() or convert_with_values(nomad, source, variables)
    except UsageError as error:
        return str(error)
