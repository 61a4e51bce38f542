"""Whether a project's jobs fit the cluster that it has declared."""

import re
from collections.abc import Mapping
from pathlib import Path

from nomad_testkit.examples.folders import FILE
from nomad_testkit.examples.settings import chosen_example
from nomad_testkit.jobs.declaring import misfit_of, why_impossible
from nomad_testkit.jobs.files import Json
from nomad_testkit.jobs.search import job_configurations
from nomad_testkit.onboarding.obstacles.review import Remedy, Review, safe
from nomad_testkit.onboarding.repository.parsed_jobs import find_nomad, parsed_jobs
from nomad_testkit.settings import Settings
from nomad_testkit.words import counted, cut_end

_WIDTH = 200
_PREAMBLE = re.compile(r"Error getting job struct:\s+Error parsing job file from -:\s+(<nil>: )?")


def check_declared_cluster(review: Review, settings: Settings) -> None:
    """List each job that fits no client, with the lines that would declare one, or with why none can."""
    if not (settings.example and settings.jobs and Path(settings.example, FILE).is_file()):
        return
    example = chosen_example(settings, "")
    if example.declared is None:
        return
    place = review.path(example.file)
    nomad = find_nomad(settings.nomad_version, settings.nomad_binary, review.progress)
    if isinstance(nomad, str):
        remedy = Remedy(
            "get Nomad; the next `init` then prints what to add to that file", ["nomad-testkit doctor --fix"]
        )
        review.add("job-parser", f"{place} may not fit the jobs, which only Nomad can read: {nomad}", remedy)
        return
    fitting, skipped, every = 0, [], list(parsed_jobs(nomad, settings))
    for file, job in every:
        if isinstance(job, str):
            why = cut_end(" ".join(_PREAMBLE.sub("", job.removeprefix(f"{file}: ")).split()), _WIDTH)
            review.note(f"nothing is declared for {review.path(file)}: {why}")
        elif impossible := why_impossible(job):
            skipped.append(f"\n- {review.path(file)}: {'; '.join(impossible)}")
        elif misfit := misfit_of(job, example.declared):
            remedy = Remedy(f"correct the job; or, if your cluster has that, set in {safe(place)}", misfit.lines)
            review.add("job-misfit", f"{review.path(file)}: {misfit}", remedy)
        else:
            fitting += 1
    review.validated.append(f"{fitting} of {counted(len(every), 'job file')} fit the clients of {place}")
    if skipped:
        what = f"a night skips {counted(len(skipped), 'job')} that no client of a test can take:{''.join(skipped)}"
        review.add("job-needs", what, Remedy("accept them after the first night, with `nomad-testkit accept --all`"))
    _check_artifacts(review, settings, {file: job for file, job in every if not isinstance(job, str)})
    for folder in (folder for path in settings.jobs for folder in job_configurations(path.absolute())):
        review.note(f"nothing is declared for the jobs that the Terraform in {review.path(folder)} renders")


def _check_artifacts(review: Review, settings: Settings, jobs: Mapping[Path, Json]) -> None:
    """Whether jobs may reach the internet is the team's decision: they would do their real work there."""
    files = [
        review.path(file)
        for file, job in jobs.items()
        if any(task.get("Artifacts") for group in job["TaskGroups"] for task in group["Tasks"])
    ]
    if files and settings.target == "embedded" and not settings.egress:
        what = f"a night skips {counted(len(files), 'job')} with artifacts to download: {', '.join(files)}"
        action = "if none of your jobs can do harm from a test, let all of them reach the internet; {}"
        review.add("job-needs", what, review.setting("nomad_egress", "true", action=action))
