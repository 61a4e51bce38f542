"""Whether a project's jobs fit the cluster that it has declared, and which of them a night skips."""

import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from nomad_testkit.ec2.registry.reference import Reference
from nomad_testkit.ec2.registry.registries import can_stand_in
from nomad_testkit.errors import UsageError
from nomad_testkit.examples.declared import DeclaredCluster
from nomad_testkit.examples.declared_text import lines_to_append, replacing_lines
from nomad_testkit.examples.folders import FILE
from nomad_testkit.examples.settings import chosen_example
from nomad_testkit.jobs.declaring import declare, misfit_of, why_impossible
from nomad_testkit.jobs.files import Json, read_source
from nomad_testkit.jobs.fitting import constraints_left_to_nomad
from nomad_testkit.jobs.host_limits import HostCeilings, embedded_limits
from nomad_testkit.jobs.lookups import data_read_by
from nomad_testkit.jobs.search import files_among, job_configurations
from nomad_testkit.jobs.specifications import specifications
from nomad_testkit.jobs.task_configs import tasks_of, text_at
from nomad_testkit.jobs.templates import TERRAFORM, template_kind, unrendered
from nomad_testkit.onboarding.obstacles.review import Remedy, Review, safe
from nomad_testkit.onboarding.repository.parsed_jobs import find_nomad, parsed_jobs
from nomad_testkit.settings import Settings
from nomad_testkit.targets.embedded.job_images import ENVOY, named_images
from nomad_testkit.words import counted, cut_end

_WIDTH = 200
_PREAMBLE = re.compile(r"Error getting job struct:\s+Error parsing job file from -:\s+(<nil>: )?")


def check_declared_cluster(review: Review, settings: Settings) -> None:
    """List each job that a night skips or cannot run, with the lines that would make all others fit."""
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
    rendering = [folder for path in settings.jobs for folder in job_configurations(path.absolute())]
    every = {file: job for file, job in parsed_jobs(nomad, settings) if not _is_rendered(file, job, rendering)}
    jobs = {file: job for file, job in every.items() if not isinstance(job, str)}
    skipped = _check_unparsed(review, {file: job for file, job in every.items() if isinstance(job, str)})
    skipped |= {file: "; ".join(why) for file, job in jobs.items() if (why := _why_skipped(job, settings))}
    misfits = _check_fit(review, example.file, example.declared, jobs, settings.nomad_version)
    runnable = {file: job for file, job in jobs.items() if file not in skipped}
    fitting = len(runnable.keys() - misfits)
    if every:
        review.validated.append(f"{fitting} of {counted(len(every), 'job file')} fit the clients of {place}")
    if skipped:
        what = f"a night skips {counted(len(skipped), 'job')} that a test cannot run:{_listed(review, skipped)}"
        review.add("job-needs", what, Remedy("accept them after the first night, with `nomad-testkit accept --all`"))
    _note_doubts(review, example.declared, runnable)
    without_inputs = _check_artifacts(review, settings, runnable) | _without_data(review, settings, runnable)
    _check_any_runs(review, rendering, can_run=bool(runnable.keys() - without_inputs))


def _is_rendered(file: Path, job: Json | str, rendering: Sequence[Path]) -> bool:
    """Return whether a file is a template of one of the Terraform configurations among the jobs."""
    if not (isinstance(job, str) and any(map(file.absolute().is_relative_to, rendering))):
        return False
    with suppress(UsageError):  # the check of the jobs lists it
        return _template_kind(read_source(file).text, file) == TERRAFORM
    return False


def _template_kind(text: str, file: Path) -> str:
    return unrendered(text, file) or template_kind(text, file)


def _check_unparsed(review: Review, errors: Mapping[Path, str]) -> dict[Path, str]:
    """Add the files that fail a night, and return why it skips each template."""
    templates, invalid = {}, {}
    for file, error in errors.items():
        try:
            source = read_source(file)
            if not (kind := _template_kind(source.text, file)):
                source.json()
        except UsageError:  # the check of the jobs lists it
            continue
        if kind:
            templates[file] = f"it is a template of {kind}"
        elif "Unset variable" in error:  # the check of the jobs lists these
            review.note("nothing is declared for jobs with unset variables; run `init` again once these have values")
        else:
            invalid[file] = cut_end(" ".join(_PREAMBLE.sub("", error.removeprefix(f"{file}: ")).split()), _WIDTH)
    if invalid:
        what = f"a night fails {counted(len(invalid), 'job file')} that Nomad cannot parse:{_listed(review, invalid)}"
        review.add("job-invalid", what, Remedy("correct them, or name only the others in nomad_jobs"))
    return templates


def _why_skipped(job: Json, settings: Settings) -> list[str]:
    why = why_impossible(job)
    if settings.target == "embedded":
        why += embedded_limits(job, HostCeilings.of_this_machine())
    if settings.target == "embedded" and not settings.egress:
        why += [f"an embedded host cannot reach the registry {name}" for name in _own_registries(job)]
    if job["TaskGroups"] and not any(group["Count"] for group in job["TaskGroups"]):
        why.append("its count is 0")
    if (job.get("Periodic") or {}).get("Enabled") is False:
        why.append("its periodic block is disabled")
    if job.get("Multiregion"):
        why.append("multiregion needs Nomad Enterprise")
    return why


def _own_registries(job: Json) -> list[str]:
    """List the registries of a job for which the embedded EC2 cannot stand in, such as a service in Consul."""
    found = set()
    for task in (task for group in job["TaskGroups"] if group["Count"] for task in tasks_of(group)):
        config = task.get("Config") or {}
        with suppress(UsageError):  # such as a registry that only the client knows
            image = Reference.parse(re.sub(r"\$\{[^}]*\}(?!.*/)", "1", text_at(config, "image")))
            if not (can_stand_in(image) or config.get("load")):
                found.add(image.registry)
    return sorted(found)


def _check_fit(
    review: Review, file: Path, declared: DeclaredCluster, jobs: Mapping[Path, Json], nomad_version: str
) -> set[Path]:
    """Add one obstacle for all jobs that do not fit, and return these. The file is the team's to change."""
    possible = {path: job for path, job in jobs.items() if not why_impossible(job)}
    misfits = {
        path: str(misfit) for path, job in possible.items() if (misfit := misfit_of(job, declared, nomad_version))
    }
    if not misfits:
        return set()
    text, place = file.read_text(encoding="utf-8-sig"), safe(review.path(file))
    mended = declare(list(jobs.values()), declared, nomad_version)
    if mended == declared:  # such as a namespace with an invalid name
        remedy = Remedy("correct the jobs")
    elif lines := lines_to_append(text, declared, mended):
        remedy = Remedy(f"correct the jobs; or, if your cluster has that, append to {place}", lines)
    else:
        action = f"correct the jobs; or, if your cluster has that, replace all of {place} with these lines"
        remedy = Remedy(f"{action}, which only add to it", replacing_lines(text, declared, mended))
    what = f"{place} is missing something for {counted(len(misfits), 'job')}:{_listed(review, misfits)}"
    review.add("job-misfit", what, remedy)
    return set(misfits)


def _note_doubts(review: Review, declared: DeclaredCluster, jobs: Mapping[Path, Json]) -> None:
    if any(client.host_paths for client in declared.clients.values()):
        review.note("the host_paths are empty directories, so a job that needs files of production in one fails")
    for file, job in jobs.items():
        if constraints := constraints_left_to_nomad(job):
            listed = " and ".join(map(str, constraints))
            review.note(f"a night skips {review.path(file)} unless the test's hosts meet {listed}")
        if any(image.pattern == ENVOY for image in named_images(job)):
            review.note(f"{review.path(file)}: a night skips it unless this machine can pull {ENVOY}, for Connect")


def _check_artifacts(review: Review, settings: Settings, jobs: Mapping[Path, Json]) -> set[Path]:
    """Whether jobs may reach the internet is the team's decision: they would do their real work there."""
    files = [
        file
        for file, job in jobs.items()
        if any(task.get("Artifacts") for group in job["TaskGroups"] for task in group["Tasks"])
    ]
    if not files or settings.target != "embedded" or settings.egress:
        return set()
    what = (
        f"a night skips {counted(len(files), 'job')} with artifacts to download: {', '.join(map(review.path, files))}"
    )
    action = "if none of your jobs can do harm from a test, let all of them reach the internet; {}"
    review.add("job-needs", what, review.setting("nomad_egress", "true", action=action))
    return set(files)


def _without_data(review: Review, settings: Settings, jobs: Mapping[Path, Json]) -> set[Path]:
    """Return the jobs whose templates wait for data, which the check of the jobs has listed."""
    if settings.job_pre_script or all(obstacle.kind != "job-data" for obstacle in review.obstacles):
        return set()
    provided = {(one.namespace, one.name) for one in specifications(files_among(settings.jobs)) if one.items}
    return {file for file, job in jobs.items() if {(one.namespace, one.path) for one in data_read_by(job)} - provided}


def _check_any_runs(review: Review, rendering: Sequence[Path], *, can_run: bool) -> None:
    for folder in rendering:
        review.note(f"nothing is declared for the jobs that the Terraform in {review.path(folder)} renders")
    if can_run:
        return
    if rendering:
        review.unvalidated.append("no job can run but those that Terraform renders, which only a night reads")
        return
    remedy = Remedy("provide what at least one job needs, or add a job that a test can run to nomad_jobs")
    review.add("no-job", "no job can run, so a night would test nothing and fail", remedy)


def _listed(review: Review, reasons: Mapping[Path, str]) -> str:
    return "".join(f"\n- {review.path(file)}: {why}" for file, why in reasons.items())
