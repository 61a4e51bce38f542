"""The jobs that have stopped a rollout, attached to its error."""

from collections.abc import Mapping

Key = tuple[str, str]
"""The namespace and id of a job."""
_BLAMED = "blamed_jobs"


def blame(error: BaseException, jobs: Mapping[Key, str]) -> None:
    """Attach the jobs that have caused an error to it, each with what was seen. A rollback removes that evidence."""
    vars(error)[_BLAMED] = jobs


def blamed(error: BaseException) -> Mapping[Key, str]:
    """Return the jobs that were blamed for an error, or for one that has led to it."""
    link: BaseException | None = error
    while link is not None and _BLAMED not in vars(link):
        link = link.__cause__ or link.__context__
    return vars(link)[_BLAMED] if link else {}
