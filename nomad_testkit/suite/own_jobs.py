"""The project's jobs in the bundled suites: which they are, and the fixtures that provide their images and Vault."""

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

import pytest

from nomad_testkit import Cluster, Settings
from nomad_testkit.baseline.record import Record
from nomad_testkit.downloads.agents.versions import is_newer
from nomad_testkit.jobs.search import SUFFIXES
from nomad_testkit.plugin.baseline_hooks import baseline_of
from nomad_testkit.plugin.example_jobs import jobs_of_example
from nomad_testkit.plugin.session import is_night
from nomad_testkit.provision.terraform.jobs import RenderedJob, rendered_jobs
from nomad_testkit.results.result import JOB
from nomad_testkit.scenarios.jobs.options import JobOptions
from nomad_testkit.scenarios.jobs.outcome import NOT_JUDGED, Outcome
from nomad_testkit.scenarios.jobs.sources import JobFile, read_jobs, with_spec
from nomad_testkit.targets.embedded.registry import job_images
lazy from nomad_testkit.operations.vault import Vault

_FIRST_WITH_IDENTITIES = "1.7.0"
_VAULT: pytest.StashKey[Vault] = pytest.StashKey()
_UNASKED = "a connected cluster runs it only with the option --nomad-jobs, since it gets the real secrets of its id"


def example_job_files(cluster: Cluster) -> list[Path]:
    """List the jobs at the top of a cluster's example that are named as such."""
    return [file for file in jobs_of_example(cluster.example) if file.name.endswith(SUFFIXES)]


def all_jobs(cluster: Cluster, settings: Settings) -> list[JobFile]:
    """Read what Terraform has rendered, and then the files that are not its templates."""
    rendered = rendered_jobs(cluster, settings.jobs)
    jobs = [job_of_resource(cluster, one) for one in rendered]
    templates = {one.template for one in rendered}
    files = read_jobs(cluster, settings.jobs or jobs_of_example(cluster.example), settings.job_var_file)
    return jobs + [job for job in files if job.file.resolve() not in templates]


def job_of_resource(cluster: Cluster, rendered: RenderedJob) -> JobFile:
    """Parse a job that Terraform has rendered."""
    job = JobFile(
        Path(rendered.address),
        rendered=rendered.text,
        rendered_variables=rendered.variables,
        is_resource=True,
        template=rendered.template,
    )
    if rendered.obstacle:
        return replace(job, obstacle=Outcome(NOT_JUDGED, rendered.obstacle))
    return with_spec(cluster, job)


def provided_jobs(request: pytest.FixtureRequest, cluster: Cluster, settings: Settings) -> list[JobFile]:
    """Read Terraform's jobs and those of the settings, or else the example's, and set up their fixtures.

    A project provides images and secrets by overriding `nomad_registry` and `nomad_vault`.
    """
    if not cluster.has("nomad"):
        return []
    jobs = all_jobs(cluster, settings)
    if not cluster.has("dedicated") and not _is_option(settings, "jobs"):
        return [replace(job, spec=None, obstacle=Outcome(NOT_JUDGED, _UNASKED), is_asked_for=False) for job in jobs]
    provide_for(request, cluster, jobs)
    return jobs


def provide_for(request: pytest.FixtureRequest, cluster: Cluster, jobs: Sequence[JobFile]) -> None:
    """Set up the fixtures that some jobs need."""
    specs = [job.spec for job in jobs if job.spec]
    if specs and cluster.has("embedded"):
        if any(map(job_images, specs)):
            request.getfixturevalue("nomad_registry")
        tasks = [task for spec in specs for group in spec["TaskGroups"] for task in group["Tasks"]]
        if any(task.get("Vault") for task in tasks) and _can_get_vault(cluster):
            request.node.stash[_VAULT] = request.getfixturevalue("nomad_vault")


def wants_proof(request: pytest.FixtureRequest, settings: Settings) -> bool:
    """Return whether this is a night, or the project says which jobs it has or what they need."""
    needs = (settings.job_pre_script, settings.job_placeholders, settings.job_check, settings.job_once)
    return is_night(request.config) or bool(settings.jobs) or any(needs)


def job_options(request: pytest.FixtureRequest, settings: Settings, jobs: Sequence[JobFile]) -> JobOptions:
    """Return how the `provided_jobs` of a test are run."""
    checks, once = dict(settings.job_check), settings.job_once
    if _is_option(settings, "jobs") or not jobs:
        # The option selects some of the project's jobs, and the ini file's lines are about all of them.
        ids = {job.written_id() for job in jobs}
        checks = {job: checks[job] for job in checks if job in ids or _is_option(settings, f"job_check {job}")}
        once = tuple(job for job in once if job in ids or _is_option(settings, "job_once"))
    earlier = baseline_of(request.config) or Record({})
    return JobOptions(
        paths=settings.jobs,
        pre_script=settings.job_pre_script,
        checks=checks,
        once=once,
        placeholders=settings.job_placeholders,
        min_judged=settings.job_min_judged or 0.0,
        vault=request.node.stash.get(_VAULT, None),
        judged_before={one.subject for one in earlier.results if one.kind == JOB},
        unprovided_before=earlier.unprovided or (),
    )


def _is_option(settings: Settings, name: str) -> bool:
    return settings.source(name).startswith("option")


def _can_get_vault(cluster: Cluster) -> bool:
    """Return whether the servers are new enough for the fixture, and have no Vault of their own."""
    config = cluster.nomad.agent()["config"]
    has_vault = any(vault.get("Enabled") for vault in config.get("Vaults") or ())
    return not has_vault and not is_newer(_FIRST_WITH_IDENTITIES, cluster.nomad.version().partition("+")[0])
