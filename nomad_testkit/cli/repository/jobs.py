"""Find a repository's job files."""

from __future__ import annotations

import os
import re
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from nomad_testkit.cli.repository.files import folders, text_of
from nomad_testkit.jobs.files import is_template
from nomad_testkit.provision.terraform.config.module_tree import SUFFIXES
from nomad_testkit.settings.job_files import is_job_file

_JOB_VARIABLES = re.compile(r"(^|[._-])(vars?|variables)(\.hcl|\.json)?$")


@dataclass(frozen=True, slots=True)
class FoundJobs:
    """The job files of a repository."""

    paths: list[Path]
    """Directories that have only plain jobs, and else the files themselves."""
    var_files: list[Path]
    templates: list[Path]
    """Those that Levant, Nomad Pack or Terraform has to render first."""

    @classmethod
    def find(cls, root: Path) -> FoundJobs:
        """Search a repository; what cannot be read is left out."""
        files: list[Path] = []
        for folder in folders(root):
            with suppress(OSError):
                files += [path for path in sorted(folder.iterdir()) if path.is_file() and path.name[0] != "."]
        files = [path for path in files if os.access(path, os.R_OK) and str(path.relative_to(root)).isprintable()]
        every = list(filter(is_job_file, files))
        terraform = "\n".join(text_of(path) for path in files if path.name.endswith(SUFFIXES)) if every else ""
        rendered = {Path(path).name for path in re.findall(r'templatefile\(\s*"([^"\n]+)"', terraform)}
        templates = [path for path in every if path.name in rendered or is_template(text_of(path))]
        jobs = [path for path in every if path not in templates]

        def place(job: Path) -> Path:
            above = [folder for folder in reversed(job.parents) if folder.is_relative_to(root) and folder != root]
            plain = [folder for folder in above if not any(one.is_relative_to(folder) for one in templates)]
            return next((one for one in plain if one == job.parent or "jobs" in one.name.lower()), job)

        places = list(dict.fromkeys(map(place, jobs)))
        beside = [path for path in files if path not in every and path.parent in {job.parent for job in jobs}]
        return cls(
            [path for path in places if not any(folder in places for folder in path.parents)],
            [path for path in beside if _JOB_VARIABLES.search(path.name)],
            templates,
        )
