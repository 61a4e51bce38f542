"""Find the code of a project that could tell a shortcut from the plain run, which has one process and one cluster."""

import os
from collections.abc import Iterator
from pathlib import Path

from nomad_testkit.errors import TestkitError
from nomad_testkit.jobs import search
from nomad_testkit.jobs.confinement import is_confined
from nomad_testkit.nightly.preflight import Plan
from nomad_testkit.nightly.project import Project
from nomad_testkit.plugin.example_jobs import jobs_of_example
from nomad_testkit.provision.terraform.example import TerraformExample


def why_one_process(project: Project) -> str:
    """Return what may run twice at once if pytest has workers; empty if nothing does."""
    settings = project.settings
    nested = [file for path in settings.tests for file in _conftests_around(path.absolute())]
    scripts = [*filter(None, [settings.job_pre_script]), *settings.job_check.values()]
    code = [*project.conftests, *nested, *project.plugins, *scripts]
    return f"{os.path.relpath(code[0])} would run twice at once" if code else ""


def why_one_cluster(project: Project, plan: Plan) -> str:
    """Return what may leave a cluster changed for the suites that follow; empty if nothing can."""
    if reason := why_one_process(project):
        return reason
    if project.settings.tests:
        return "your own tests may change the cluster"
    try:
        return next((f"{what} may change its host" for what in _unconfined_jobs(project, plan)), "")
    except TestkitError, OSError:  # the suites report that
        return "the jobs cannot be read"


def _conftests_around(tests: Path) -> list[Path]:
    """List those that pytest imports only when it collects."""
    above = [folder / "conftest.py" for folder in tests.parents if folder.is_relative_to(Path.cwd())]
    return [*filter(Path.is_file, above), *sorted(tests.rglob("conftest.py"))]


def _unconfined_jobs(project: Project, plan: Plan) -> Iterator[str]:
    patterns, example = [path.absolute() for path in project.settings.jobs], plan.example
    files = search.job_files(patterns) if patterns else jobs_of_example(example)
    configurations = [folder for pattern in patterns for folder in search.job_configurations(pattern)]
    if isinstance(example, TerraformExample) and search.has_job_resources(example.folder):
        configurations.append(example.folder)
    yield from (f"the job {os.path.relpath(file)}" for file in files if not is_confined(file))
    yield from (f"a job of the Terraform in {os.path.relpath(folder)}" for folder in configurations)
