"""How a project wants its jobs to be run and judged."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

from nomad_testkit.errors import UsageError, near_miss
from nomad_testkit.scenarios.jobs.sources import JobFile, job_paths, require_list
from nomad_testkit.settings import values
lazy from nomad_testkit.operations.vault import Vault


@dataclass(frozen=True)
class JobOptions:
    """The settings that begin with ``job_``; jobs are named by their ids."""

    paths: Sequence[Path] = ()
    """The files, directories and globs of the jobs, among which specifications may lie."""
    pre_script: Path | None = None
    checks: Mapping[str, Path] = field(default_factory=dict)
    once: Collection[str] = ()
    placeholders: bool = False
    min_judged: float = 0.0
    """In percent."""
    vault: Vault | None = None
    """The test's own Vault, which may get placeholders."""
    judged_before: Collection[str] = ()
    """The names of the jobs that the baseline has judged."""
    unprovided_before: Collection[str] = ()
    """What nothing but a placeholder provided then."""
    left_out: Sequence[JobFile] = field(default=(), compare=False)
    """The jobs that a review starts only if another one may need them."""

    def only_for(self, ids: Collection[str]) -> JobOptions:
        """Leave out what is about other jobs."""
        checks = {job: script for job, script in self.checks.items() if job in ids}
        return replace(self, checks=checks, once=tuple(job for job in self.once if job in ids))

    def require_known(self, ids: Collection[str]) -> None:
        """Raise UsageError for a job that is named and is none of `ids`: a mistyped check would never fail."""
        for setting, names in (("job_check", self.checks), ("job_once", self.once)):
            for name in names:
                if name not in ids:
                    raise UsageError(f"{setting}: there is no job {name!r}; {near_miss(name, ids)}")


def given_options(
    jobs: Iterable[str | Path],
    pre_script: str | Path | None,
    checks: Mapping[str, str | Path],
    once: Iterable[str],
    *,
    placeholders: bool,
) -> JobOptions:
    """Check the arguments of a function, as the settings are checked. Raises UsageError."""
    require_list("job_once", once)
    try:
        return JobOptions(
            paths=job_paths(jobs),
            pre_script=None if pre_script is None else values.file(str(pre_script)),
            checks={job: values.file(str(script)) for job, script in checks.items()},
            once=tuple(once),
            placeholders=placeholders,
        )
    except values.Wrong as expected:
        raise UsageError(f"job_pre_script and job_checks: expected {expected}") from None
