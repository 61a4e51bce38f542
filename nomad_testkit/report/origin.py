"""Find the commit, branch and CI job of a run."""

from collections.abc import Mapping
from pathlib import Path

from nomad_testkit.files.git.command import answer
from nomad_testkit.report.model import Origin


def origin(environ: Mapping[str, str], folder: Path) -> Origin:
    """Return the origin of a run in GitHub Actions, in GitLab CI or in a git repository.

    >>> origin({"GITLAB_CI": "true", "CI_COMMIT_SHA": "0a1b", "CI_COMMIT_REF_NAME": "main"}, Path())
    Origin(commit='0a1b', branch='main', job='')
    """
    if environ.get("GITHUB_ACTIONS") == "true":
        place = [environ.get(f"GITHUB_{name}", "") for name in ("SERVER_URL", "REPOSITORY", "RUN_ID")]
        job = "{}/{}/actions/runs/{}".format(*place) if all(place) else ""
        branch = environ.get("GITHUB_HEAD_REF") or environ.get("GITHUB_REF_NAME", "")
        return Origin(environ.get("GITHUB_SHA", ""), branch, _web(job))
    if environ.get("GITLAB_CI") == "true":
        commit, branch, job = (environ.get(f"CI_{name}", "") for name in ("COMMIT_SHA", "COMMIT_REF_NAME", "JOB_URL"))
        return Origin(commit, branch, _web(job))
    commit = answer(folder, "describe", "--always", "--abbrev=40", "--exclude=*")
    # Not its option --dirty, which would rewrite the index, under sudo as root's.
    if commit and answer(folder, "status", "--porcelain", "--untracked-files=no"):
        commit += "-dirty"
    return Origin(commit, answer(folder, "branch", "--show-current") if commit else "")


def _web(url: str) -> str:
    return url if url.startswith(("https://", "http://")) else ""
