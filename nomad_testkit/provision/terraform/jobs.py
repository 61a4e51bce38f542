"""The jobspecs of `nomad_job` resources, as Terraform or OpenTofu has rendered them."""

import logging
import os
import tempfile
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from nomad_testkit import substitutions
from nomad_testkit.errors import TestkitError, UsageError
from nomad_testkit.provision.terraform.environment import variable_text
from nomad_testkit.redaction import redact
lazy from nomad_testkit.cluster.cluster import Cluster
lazy from nomad_testkit.jobs.files import JobSource, inline_files
lazy from nomad_testkit.jobs.search import job_configurations
lazy from nomad_testkit.provision.terraform.config.job_resources import PREFIX, STAND_IN, job_address, job_resources
lazy from nomad_testkit.provision.terraform.config.module_tree import DEFAULT_WORKSPACE, Module
lazy from nomad_testkit.provision.terraform.deploy import running_again
lazy from nomad_testkit.provision.terraform.job_plan import PlanValues, plan_jobs
lazy from nomad_testkit.provision.terraform.state import State
lazy from nomad_testkit.provision.terraform.tool import find_tool
lazy from nomad_testkit.provision.terraform.workspace import STATE, Workspace
lazy from nomad_testkit.runs.run import Run
lazy from nomad_testkit.targets.base import as_target

logger = logging.getLogger(__name__)


@dataclass(frozen=True)
class RenderedJob:
    """One instance of a `nomad_job`. Its text and its variables may contain secrets."""

    address: str
    """Such as ``module.api.nomad_job.api["a"]``."""
    text: str = field(repr=False)
    """The jobspec, in HCL or JSON; empty if there is an obstacle."""
    variables: Mapping[str, str] = field(repr=False)
    """Its ``hcl2.vars``, each as the text of ``nomad job run -var``."""
    template: Path | None
    """The user's own file that it was rendered from, if that is known."""
    obstacle: str
    """Why it could not be rendered, with the remedy; else empty."""


def rendered_jobs(cluster: Cluster, paths: Sequence[Path] = ()) -> list[RenderedJob]:
    """List the jobs of a cluster's own configuration, and then those of the root configurations in `paths`.

    The first come from the state of the last apply, in any process. The others are only planned, without providers.
    Raise TerraformError if the cluster's state cannot be read, and OSError for a path that cannot.
    """
    run = Run.by_id(cluster.run_id)
    own = Workspace.load(run.folder) if run else None
    jobs = []
    if own:
        for resource in _state(own, cluster).of_type(STAND_IN):
            if resource.name.startswith(PREFIX):
                # A state has the type beside each value that may have any.
                values = {name: one["value"] for name, one in resource.values.items() if isinstance(one, dict)}
                jobs.append(_rendered(job_address(resource.address), values, own))
    for folder in _other_roots(paths, own):
        planned = _planned(folder, run, PlanValues())
        jobs += planned
        if any(job.text for job in planned):
            line = f"a plan without providers stands in for the apply of {folder}"
            substitutions.state(f"{line}: it renders the jobs, and creates nothing", logger.info)
    return jobs


def planned_jobs(
    cluster: Cluster, paths: Sequence[Path], configuration: Path | None, var_files: Sequence[Path]
) -> list[RenderedJob]:
    """List the jobs of another version of the project, by plans without providers. Raise OSError.

    `configuration` is that version of the cluster's own, which gets `var_files` and the cluster's other values.
    """
    run = Run.by_id(cluster.run_id)
    own = Workspace.load(run.folder) if run else None
    jobs = []
    for folder in _other_roots([*paths, *filter(None, [configuration])], None):
        values = PlanValues()
        if own and configuration and folder == configuration.resolve():
            values = PlanValues(var_files, own.variables, own.given)
        jobs += _planned(folder, run, values)
    return jobs


def _state(workspace: Workspace, cluster: Cluster) -> State:

    try:
        return State.parse((workspace.directory / STATE).read_text())
    except OSError, ValueError, KeyError:  # encrypted: only the program can read it
        with running_again(workspace, cluster.run_id, as_target(cluster.target), {}) as runner:
            return workspace.state(runner)


def _other_roots(paths: Sequence[Path], own: Workspace | None) -> list[Path]:
    """List the configurations with jobs that are neither the cluster's, nor a module of it or of each other."""
    found = [folder.resolve() for path in paths for folder in job_configurations(Path(path).expanduser().absolute())]
    if not found:
        return []
    called = {module.folder for folder in found for module in Module.read(folder).walk() if module.parent}
    if own and own.origin.is_dir():
        called |= {module.folder for module in Module.read(own.origin.resolve()).walk()}
    return [folder for folder in dict.fromkeys(found) if folder not in called]


def _planned(folder: Path, run: Run | None, values: PlanValues) -> list[RenderedJob]:
    own = Workspace.load(run.folder) if run else None
    with tempfile.TemporaryDirectory(prefix="jobs-", dir=run.folder if run else None) as scratch:
        try:
            tool, selected = find_tool(own.tool if own else None, folder), own.selected if own else DEFAULT_WORKSPACE
            workspace, planned = plan_jobs(folder, tool, selected, Path(scratch), values)
        except TestkitError as error:
            obstacle = redact(f"it cannot be rendered: {' '.join(str(error).split())}")
            addresses = job_resources(Module.read(folder)) or [f"the jobs of {folder.name}"]
            return [RenderedJob(address, "", {}, None, obstacle) for address in addresses]
        return [_rendered(job.address, job.values, workspace, job.obstacle) for job in planned]


def _rendered(address: str, values: Mapping[str, Any], workspace: Workspace, obstacle: str = "") -> RenderedJob:
    """Return the job of a stand-in with these arguments."""
    given, variables = values.get("input") or {}, values.get("triggers_replace") or {}
    text, template = given.get("jobspec"), _users_file(given.get("file"), workspace)
    if not obstacle and not (isinstance(text, str) and text.strip()):
        obstacle = f"its jobspec in {workspace.origin} is empty or no string; expected the text of a job"
    if not obstacle and not isinstance(variables, dict):
        obstacle = f"its hcl2.vars in {workspace.origin} is no map; expected a map of strings"
    if obstacle:
        return RenderedJob(address, "", {}, template, obstacle)
    try:
        # The provider reads a job's files from where Terraform runs, which the caller does not know.
        text = inline_files(JobSource(address, str(text), workspace.directory))
    except UsageError as error:
        return RenderedJob(address, "", {}, template, redact(str(error)))
    texts = {name: variable_text(value) for name, value in variables.items() if value is not None}
    return RenderedJob(address, text, texts, template, "")


def _users_file(path: object, workspace: Workspace) -> Path | None:
    """Return the original of a file in a copy; None for one that a module's download or the apply has brought."""
    if not isinstance(path, str):
        return None
    directory = workspace.directory.resolve()
    file = (directory / path).resolve()
    if workspace.contains(file):
        file = (workspace.origin.resolve() / os.path.relpath(file, directory)).resolve()
    return file if file.is_file() and ".terraform" not in file.parts else None
