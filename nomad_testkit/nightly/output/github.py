"""Give GitHub Actions a verdict: annotations, the summary of the job, and its outputs."""

import os
from pathlib import Path

from nomad_testkit.events import Progress
from nomad_testkit.nightly.output.closing import closing_of
from nomad_testkit.nightly.output.release import released_amis
from nomad_testkit.nightly.output.remarks import audit_warnings
from nomad_testkit.nightly.output.summary import Summary
from nomad_testkit.report import github
from nomad_testkit.report.closing import Objection
from nomad_testkit.report.markdown import Links, markdown_of


def tell_github(summary: Summary, progress: Progress) -> None:
    """Annotate each failure and each new warning of the audit, and write the job's summary."""
    if os.environ.get("GITHUB_ACTIONS") != "true":
        return
    night, closing = summary.night, closing_of(summary)
    for failure in closing.every_failure:
        progress(_annotation(failure))
    new = [entry for one in night.examples for entry in audit_warnings(one) if not entry.get("known")]
    for line in dict.fromkeys(map(github.warning, new)):
        progress(line)
    _append("GITHUB_STEP_SUMMARY", markdown_of(closing, _links(summary.first.report.origin.commit)))


def _links(commit: str) -> Links:
    server, repository, run = (os.environ.get(f"GITHUB_{name}") for name in ("SERVER_URL", "REPOSITORY", "RUN_ID"))
    if not (server and repository):
        return Links()
    commit = commit.removesuffix("-dirty") or os.environ.get("GITHUB_SHA", "")
    files = f"{server}/{repository}/blob/{commit}" if commit else ""
    return Links(files, f"{server}/{repository}/actions/runs/{run}#artifacts" if run else "")


def _annotation(failure: Objection) -> str:
    file, line = next(((one.file, one.line) for one in failure.culprits if one.file), ("", 0))
    lines = [failure.cause.sentence, *(f"culprit: {one.title}" for one in failure.culprits)]
    advice = {"remedy": failure.remedy, f"to accept {failure.what_is_accepted}": failure.accept}
    lines += [f"{name}: {text}" for name, text in advice.items() if text]
    text = "\n".join(lines)
    return github.annotation(github.Failure(f"{failure.label}: {failure.topic}", file, line, text))


def write_job_outputs(summary: Summary) -> None:
    """Give later jobs the verdict, and the AMIs that may ship."""
    if os.environ.get("GITHUB_ACTIONS") == "true":
        outputs = {"passed": "true" if summary.night.passed else "false", **released_amis(summary.night)}
        _append("GITHUB_OUTPUT", "".join(f"{name}={value}\n" for name, value in outputs.items()))


def _append(variable: str, text: str) -> None:
    if place := os.environ.get(variable):
        with Path(place).open("a", errors="replace") as file:
            file.write(text)
