"""List what keeps a project's workflows from running, as they are on disk now."""

import re
from collections.abc import Mapping

from nomad_testkit.onboarding.ci.documents import read_document
from nomad_testkit.onboarding.ci.existing import Existing
from nomad_testkit.onboarding.ci.fitting import scalar
from nomad_testkit.onboarding.ci.gitlab_pipeline import LAST_STAGE, MAIN, Pipeline
from nomad_testkit.onboarding.ci.gitlab_rules import starts, variables_of
from nomad_testkit.onboarding.ci.layout import Layout, Submodule
from nomad_testkit.onboarding.ci.requirements import check_requirements
from nomad_testkit.onboarding.obstacles.review import Remedy, Review

_OURS = r"nomad-testkit (nightly|review)|nomad_testkit\.(setup|suite)"
_SOURCES = {"nightly": ("schedule", "a schedule"), "review": ("merge_request_event", "a merge request")}
_HOSTED_RUNNER = re.compile(r"saas-linux-small-\w+")


def check_workflows(review: Review, layout: Layout) -> None:
    """Add the obstacles and notes of each CI system that runs the project."""
    with review.checking("ci", "requirements.txt"):
        check_requirements(review, layout)
    for ci in ("github", "gitlab"):
        with review.checking("ci", "the workflows"):
            existing = Existing(layout, ci)
            if not (workflows := existing.running(_OURS)):
                continue
            _check_submodules(review, existing, workflows)
            if ci == "github":
                _check_lfs(review, layout, workflows)
            else:
                _check_stages(review, existing, workflows)
                _check_rules(review, existing)
                _check_runner(review, layout, workflows)


def _check_submodules(review: Review, existing: Existing, workflows: Mapping[str, str]) -> None:
    layout, is_github = existing.layout, existing.ci == "github"
    if not layout.needed_submodules:
        if layout.submodules:
            review.note("the project seems to read no submodule, so its workflows need not check them out")
        return
    asks = r"submodules: *['\"]?(true|recursive)" if is_github else "GIT_SUBMODULE_STRATEGY"
    inherited = "GIT_SUBMODULE_STRATEGY" in (existing.pipeline.keys.get("variables") or ())
    without = [
        name
        for name, text in workflows.items()
        if not re.search(f"{asks}|git submodule", text) and (not inherited or "variables: false" in text)
    ]
    if without:
        remedy = Remedy("add to the job's variables", ["GIT_SUBMODULE_STRATEGY: recursive"])
        if is_github:
            remedy = Remedy("add to `with` of actions/checkout", ["submodules: recursive"])
        review.add("ci-checkout", f"the submodules are not checked out by {_listed(layout, without)}", remedy)
    if any(re.search("ssh-key:|ssh-agent|insteadOf", text) for text in workflows.values()):
        return
    if unreachable := [one for one in layout.submodules if not _can_fetch(existing, one)]:
        listed = "".join(
            f"\n- {one.path}: {f'SSH to {one.host}' if one.host else 'a local path'}" for one in unreachable
        )
        remedy = Remedy("give each an HTTPS URL in its .gitmodules, or a relative one if it is on the same server")
        review.add("ci-submodules", f"a job has no SSH key, and cannot fetch these submodules:{listed}", remedy)
    if is_github:
        review.note("a job's token reads only this repository; for private submodules, give actions/checkout a `token`")
    else:
        review.note("a private submodule must have this project on its allowlist for job tokens")


def _can_fetch(existing: Existing, submodule: Submodule) -> bool:
    """Both systems turn SSH into HTTPS, but only for their own server; GitHub only in the form git@HOST:PATH."""
    if not submodule.uses_ssh:
        return not submodule.is_local
    if existing.ci == "github" and not submodule.url.startswith("git@"):
        return False
    return submodule.host == (existing.layout.server or f"{existing.ci}.com")


def _check_lfs(review: Review, layout: Layout, workflows: Mapping[str, str]) -> None:
    without = [name for name, text in workflows.items() if not re.search(r"lfs: *['\"]?true|git lfs", text)]
    if without and layout.needs_lfs:
        remedy = Remedy("add to `with` of actions/checkout", ["lfs: true"])
        review.add("ci-checkout", f"the files in Git LFS are not fetched by {_listed(layout, without)}", remedy)
    elif without and layout.lfs_files:
        review.note("the project seems to read no file in Git LFS; if it does, give actions/checkout `lfs: true`")


def _check_stages(review: Review, existing: Existing, workflows: Mapping[str, str]) -> None:
    """Also check the files that are not included yet, since their include would make the pipeline invalid."""
    layout, pipeline, main = existing.layout, existing.pipeline, existing.layout.shown(MAIN)
    # A file that the pipeline names, but does not include, is a child pipeline with stages of its own.
    named = "".join(existing.texts[name] for name in pipeline.files)
    names = [name for name in workflows if pipeline.includes(name) or name not in named]
    whole = Pipeline.read(layout.top, *(name for name in names if not pipeline.includes(name)))
    for name in names:
        for job, definition in (read_document(layout.top / name) or {}).items():
            if job not in whole.jobs or not re.search(_OURS, str(definition)):
                continue
            stage, place = whole.value(job, "stage"), f"{job} in {layout.shown(name)}"
            if stage is None and not (whole.unread and whole.value(job, "extends")):
                stage = "test"
            if stage == LAST_STAGE and not pipeline.stages:
                what = f"no stage of {main} is certain, so {place} is in {stage}, which alone starts no pipeline"
                review.add("ci-stage", what, Remedy("give the job a stage that your pipeline always has"))
            elif pipeline.knows_stages and stage not in (*pipeline.stages, ".pre", LAST_STAGE, None):
                what = f"{place} is in the stage {stage}, which {main} does not have, so GitLab rejects the pipeline"
                line = f"stage: {scalar([LAST_STAGE, *pipeline.stages][-1])}"
                review.add("ci-stage", what, Remedy("write into the job, or into what it extends", [line]))


def _check_rules(review: Review, existing: Existing) -> None:
    pipeline, main = existing.pipeline, existing.layout.shown(MAIN)
    if (rules := pipeline.value("workflow", "rules")) is None:
        return
    for command, (source, event) in _SOURCES.items():
        if not existing.running(f"nomad-testkit {command}"):
            continue
        outcome = starts(pipeline.items(rules), variables_of(source, existing.layout.default_branch))
        if outcome is None:
            review.note(f"check that workflow:rules of {main} start a pipeline for {event}")
        elif not outcome:
            what = f"workflow:rules of {main} start no pipeline for {event}, so `nomad-testkit {command}` never runs"
            action = (
                "keep your other jobs out of such pipelines by their own rules, and put this first in workflow:rules"
            )
            review.add("ci-rules", what, Remedy(action, [f'- if: $CI_PIPELINE_SOURCE == "{source}"']))


def _check_runner(review: Review, layout: Layout, workflows: Mapping[str, str]) -> None:
    if layout.server not in ("", "gitlab.com") and (runner := _HOSTED_RUNNER.search("\n".join(workflows.values()))):
        review.note(
            f"only GitLab.com has the runner {runner[0]}; on {layout.server}, write your own runner's tag "
            "into the jobs, or their pipelines never finish"
        )


def _listed(layout: Layout, names: list[str]) -> str:
    return ", ".join(map(layout.shown, names))
