"""Find the culprit between any two stored AMIs, with a project's cluster and jobs."""

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from nomad_testkit.errors import TestkitError, UsageError, near_miss
from nomad_testkit.events import Progress
from nomad_testkit.nightly.culprit.inquiry import Inquiry
from nomad_testkit.nightly.culprit.investigation import Investigation
from nomad_testkit.nightly.culprit.of_night import DEFAULT_SECONDS
from nomad_testkit.nightly.culprit.session import Workspace, workspace
from nomad_testkit.nightly.culprit.sizes import smallest
from nomad_testkit.nightly.culprit.symptom import Gate, symptoms
from nomad_testkit.nightly.culprit.trials import Trials, Versions
from nomad_testkit.nightly.preflight import preflight, validated
from nomad_testkit.nightly.project import read_project
from nomad_testkit.nightly.request import Request
from nomad_testkit.nightly.session.suites import trial_options
from nomad_testkit.plugin.night_request import TrialRequest
from nomad_testkit.report.words import short
from nomad_testkit.targets.embedded.imported import imported_images
from nomad_testkit.targets.embedded.target import EmbeddedTarget
from nomad_testkit.wait import Deadline


def bisect_amis(request: Request, old: str, new: str, progress: Progress) -> Investigation:
    """Run a night's suites on `new` up to their first failure, and search for its cause. Raise TestkitError.

    The rollout runs only if the request names it. The time limit begins with the search.
    """
    stored = [image.ami_id for image in imported_images()]
    for ami in (old, new):
        if ami not in stored:
            raise UsageError(f"found no AMI {ami} that was built or imported on this machine; {near_miss(ami, stored)}")
    if old == new:
        raise UsageError(f"found {old} twice, expected two different AMIs")
    request = replace(
        request, settings={**request.settings, "ami": new, "from_ami": old, "target": EmbeddedTarget.name}
    )
    project = read_project(request)
    plan = validated(project, preflight(project, request.suites, progress), progress)
    if not request.suites:
        plan = replace(plan, suites=[suite for suite in plan.suites if suite != "rollout"])
    options, gate = trial_options(request, plan), Gate((), project.acceptances)

    with workspace(EmbeddedTarget.name, progress) as space:
        if "compare" in plan.suites:
            progress(f"recording how a cluster of {old} behaves")
            options.append(f"--nomad-baseline={_recorded(space, options, old)}")
        progress(f"testing {new} with the suites {', '.join(plan.suites)}")
        ended = space.run([*options, f"--nomad-ami={new}", "--exitfirst"], None, TrialRequest())
        if ended.report is None:
            raise TestkitError(f"{new} cannot be tested: {ended.why}")
        if not (failures := symptoms(ended.report, gate)):
            passed = ended.report.count("passed")
            return Investigation("not-reproducible", f"There is no failure to explain: {new} passes {passed} tests.")
        test = failures[0].test
        progress(f"{short(test.nodeid)} fails: {test.headline}")
        deadline = Deadline.after(request.culprit_seconds or DEFAULT_SECONDS)
        trials = Trials(
            space, Versions({"": old}, {"": new}, old, new), options, project.settings.timeout, deadline, gate
        )
        return Inquiry(trials, ended.report, smallest(plan.example, project.settings)).run()


def _recorded(space: Workspace, options: Sequence[str], ami: str) -> Path:
    """Deploy an AMI and return its record, so that a loss counts as a failure. Raise TestkitError."""
    file = space.folder / "baseline.json"
    own = [f"--nomad-ami={ami}", "-m", "compare", "-k", "", f"--nomad-new-baseline={file}"]
    ended = space.run([*options, *own], None, TrialRequest())
    if not file.exists():
        why = "; ".join(test.headline for test in ended.report.tests) if ended.report else ended.why
        raise TestkitError(f"the old AMI has to work, but a cluster of {ami} cannot be recorded: {why}")
    return file
