"""Find the commit that a review starts from."""

import os
import shutil
from dataclasses import dataclass
from pathlib import Path

from nomad_testkit.amis.inspection.difference import printable
from nomad_testkit.errors import UsageError
from nomad_testkit.files.git.command import answer, repository_of

_USUAL_BRANCHES = ("main", "master", "trunk")
_TARGET_IN_CI = ("GITHUB_BASE_REF", "CI_MERGE_REQUEST_TARGET_BRANCH_NAME", "CI_DEFAULT_BRANCH")
_DEEPEN = "run `git fetch --unshallow`, or check out with fetch-depth: 0 or GIT_DEPTH: 0"


@dataclass(frozen=True)
class MergeBase:
    """The last commit that the working tree shares with a branch."""

    top: Path
    ref: str
    commit: str

    def __str__(self) -> str:
        short = self.commit[:7]
        return short if self.ref.startswith(short) else printable(f"{self.ref} at {short}")


def merge_base(folder: Path, ref: str) -> MergeBase:
    """Return the merge base with `ref`, or else with the default branch. Raise UsageError, in one sentence."""
    if shutil.which("git") is None:
        raise UsageError("a review needs git, which is not in PATH; install it")
    top = repository_of(folder)
    if top is None:
        raise UsageError(f"{folder} is in no git repository; run `git init` and commit, or use `nomad-testkit nightly`")
    if not _commit(top, "HEAD"):
        raise UsageError(f"{top} has no commit to compare with; commit first, or use `nomad-testkit nightly`")

    is_shallow = answer(top, "rev-parse", "--is-shallow-repository") == "true"
    names = [ref, f"origin/{ref}"] if ref else _default_branches(top)
    name = next((name for name in names if _commit(top, name)), None)
    if name is None and is_shallow:
        remedy = "run `git fetch --unshallow origin '+refs/heads/*:refs/remotes/origin/*'`, or use fetch-depth: 0"
        raise UsageError(f"this shallow clone does not have {ref or 'the default branch'}; {remedy}")
    if name is None and ref:
        raise UsageError(f"--base: found no branch or commit {ref!r}; fetch it, or choose one of `git branch --all`")
    if name is None:
        raise UsageError("found no default branch, such as origin/HEAD or main; name the base with --base REF")

    commit = answer(top, "merge-base", "HEAD", _commit(top, name))
    if not commit and is_shallow:
        raise UsageError(f"this shallow clone does not reach the merge base with {name}; {_DEEPEN}")
    if not commit:
        raise UsageError(f"HEAD and {name} share no commit; name the branch that this one came from with --base REF")
    return MergeBase(top, name, commit)


def _default_branches(top: Path) -> list[str]:
    """List the candidates, the surest first. A local branch may be stale, or may be what is under review."""
    of_ci = [f"origin/{os.environ[name]}" for name in _TARGET_IN_CI if os.environ.get(name)]
    of_remote = answer(top, "symbolic-ref", "--quiet", "--short", "refs/remotes/origin/HEAD")
    usual = list(filter(None, [*_USUAL_BRANCHES, answer(top, "config", "init.defaultBranch")]))
    return list(filter(None, [*of_ci, of_remote, *(f"origin/{name}" for name in usual), *usual]))


def _commit(top: Path, ref: str) -> str:
    return answer(top, "rev-parse", "--verify", "--quiet", "--end-of-options", f"{ref}^{{commit}}")
