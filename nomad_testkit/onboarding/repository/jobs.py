"""Find a repository's job files."""

import math
import os
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from fnmatch import fnmatchcase
from pathlib import Path

from nomad_testkit.jobs.search import has_job_resources, is_job_file
from nomad_testkit.jobs.templates import TERRAFORM, rendered_files, template_kind
from nomad_testkit.onboarding.repository.clusters import is_without_hosts
from nomad_testkit.onboarding.repository.files import folders, text_of
from nomad_testkit.onboarding.repository.job_var_files import JobVarFiles
from nomad_testkit.onboarding.repository.stacks import root_modules
from nomad_testkit.provision.terraform.config.job_resources import job_resources
from nomad_testkit.provision.terraform.config.module_tree import SUFFIXES


@dataclass(frozen=True, slots=True)
class FoundJobs:
    """The job files of a repository."""

    paths: list[Path]
    """Directories that have only plain jobs, and else the files themselves; then configurations that have only jobs."""
    var_files: JobVarFiles
    templates: dict[Path, str]
    """Those that another program has to render first, each with its language."""
    in_cluster: list[str]
    """The addresses of the `nomad_job` resources in the cluster's configuration."""

    @classmethod
    def find(cls, root: Path, cluster: Path | None = None) -> FoundJobs:
        """Search a repository, whose cluster is the example in a directory; what cannot be read is left out."""
        files: list[Path] = []
        for folder in folders(root, math.inf):
            with suppress(OSError):
                files += [path for path in sorted(folder.iterdir()) if path.is_file() and path.name[0] != "."]
        files = [path for path in files if os.access(path, os.R_OK) and str(path.relative_to(root)).isprintable()]
        every = list(filter(is_job_file, files))
        terraform = [path for path in files if path.name.endswith(SUFFIXES)]
        rendered = [pattern for file in terraform for pattern in rendered_files(file)]
        templates = {path: kind for path in every if (kind := _kind(path, rendered))}
        jobs = [path for path in every if path not in templates]

        def place(job: Path) -> Path:
            above = [folder for folder in reversed(job.parents) if folder.is_relative_to(root) and folder != root]
            plain = [folder for folder in above if not any(one.is_relative_to(folder) for one in templates)]
            return next((one for one in plain if one == job.parent or "jobs" in one.name.lower()), job)

        roots = root_modules(filter(has_job_resources, sorted({file.parent for file in terraform})))
        own = roots.pop(cluster.resolve(), None) if cluster else None
        only_jobs = [folder for folder, module in roots.items() if is_without_hosts(module, root)]
        places = list(dict.fromkeys([*map(place, jobs), *only_jobs]))
        return cls(
            [path for path in places if not any(folder in places for folder in path.parents)],
            JobVarFiles.find(root, jobs, [path for path in files if path not in every]),
            templates,
            job_resources(own) if own else [],
        )


def _kind(job: Path, rendered: Sequence[str]) -> str:
    """Return the language of a template, and nothing for a plain job."""
    if any(fnmatchcase(str(job), pattern) for pattern in rendered):
        return TERRAFORM
    return template_kind(text_of(job), job)
