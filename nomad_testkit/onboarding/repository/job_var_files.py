"""Choose the var files of one environment for a repository's jobs."""

import os
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path

from nomad_testkit.errors import UsageError
from nomad_testkit.jobs.files import check_var_files, jobs_of_var_file, read_source, unset_variables
from nomad_testkit.jobs.var_files import declared_by, job_variables_in
from nomad_testkit.onboarding.repository.environments import Environment, environment_name, environment_of
from nomad_testkit.onboarding.repository.var_files import COMMON, is_example, is_ignored
from nomad_testkit.provision.terraform.ami_sets.words import words_of

JOB_VAR_FILE = "nomad_job_var_file"
_PLAIN = frozenset({"var", "vars", "variables", "values", "nomad", "job", "jobs", "hcl", "json", "tfvars"})
"""The words of a name that tells neither an environment nor a job."""

type JobVariable = tuple[Path, str]


@dataclass(frozen=True)
class JobVarFiles:
    """The var files of some jobs."""

    root: Path
    jobs: Sequence[Path]
    sets: dict[Path, set[JobVariable]]
    """Each file, with the variables that it sets."""

    @classmethod
    def find(cls, root: Path, jobs: Sequence[Path], files: Sequence[Path]) -> JobVarFiles:
        """Search some files of a repository."""
        declared = {job: declared_by([job]) for job in jobs}
        every = {name for names in declared.values() for name in names}
        sets = {
            file: {(job, name) for job in jobs_of_var_file(file, jobs) for name in keys & declared[job]}
            for file in files
            if (keys := job_variables_in(file, every))
        }
        return cls(root, jobs, sets)

    @cached_property
    def unusable(self) -> dict[Path, str]:
        """The files that a night should not use, each with the reason."""
        return {file: why for file in self.sets if (why := self._why_unusable(file))}

    def choose(self, *, any_environment: bool) -> list[Path]:
        """List the shared files, and then those of the environment that leaves the fewest variables without a value.

        Among equals it is a small one. Without `any_environment`, no file is chosen that may be production's.
        """
        usable = [file for file in self.sets if file not in self.unusable]
        unnamed = [file for file in usable if self._environment(file) == Environment.UNKNOWN]
        common = self._without_rivals([file for file in unnamed if self._is_common(file)])
        specific = [file for file in usable if file not in common]
        alone = [file for file in specific if file in unnamed and not self._has_rival(file, specific)]
        environments: dict[str, list[Path]] = {}
        for file in sorted(specific, key=self._environment):
            if file not in alone and (any_environment or self._environment(file) == Environment.SMALL):
                environments.setdefault(environment_name(self._parts(file)), []).append(file)
        choices = [self._without_rivals(files) for files in environments.values()]
        unset = self._required().difference(*(self.sets[file] for file in (*common, *alone)))
        best = min(choices, key=lambda files: len(unset.difference(*(self.sets[file] for file in files))), default=[])
        return [*common, *alone, *best]

    def _why_unusable(self, file: Path) -> str:
        if is_example(file):
            return "it is an example"
        if is_ignored(file):
            return "git ignores it, so CI does not have it"
        try:
            check_var_files([file], self.jobs)
        except UsageError as error:
            return str(error).removeprefix(f"{file}: ")
        takers = {job for job, _ in self.sets[file]}
        named = [job for job in takers if (words := _own_words(job)) and words <= words_of(file.name)]
        if len(takers) > len(named) == 1:
            name = named[0].name.partition(".")[0]
            return f"other jobs would get its values too; if it is only for {name}, begin its name with `{name}.`"
        return ""

    def _required(self) -> set[JobVariable]:
        required: set[JobVariable] = set()
        for job in {job for variables in self.sets.values() for job, _ in variables}:
            with suppress(UsageError):
                required.update((job, one.name) for one in unset_variables(read_source(job), "", os.environ))
        return required

    def _is_common(self, file: Path) -> bool:
        """A file that is named only like `variables.hcl`, or after its job, has the values of all environments."""
        words = words_of(file.name) - _PLAIN
        return bool(words & COMMON) or any(words <= _own_words(job) for job, _ in self.sets[file])

    def _has_rival(self, file: Path, others: Sequence[Path]) -> bool:
        return any(self.sets[file] & self.sets[other] for other in others if other != file)

    def _without_rivals(self, files: Sequence[Path]) -> list[Path]:
        """Keep the first of the files that set the same variable of a job, such as those of two regions.

        A file for fewer jobs is no rival of one for more: it comes later, and overrides it.
        """
        kept: list[Path] = []
        scopes = {file: jobs_of_var_file(file, self.jobs) for file in files}
        for file in sorted(files, key=lambda file: -len(scopes[file])):
            if not self._has_rival(file, [other for other in kept if scopes[other] == scopes[file]]):
                kept.append(file)
        return kept

    def _environment(self, file: Path) -> Environment:
        return environment_of(self._parts(file))

    def _parts(self, file: Path) -> tuple[str, ...]:
        return file.relative_to(self.root).parts


def _own_words(job: Path) -> frozenset[str]:
    return words_of(job.name.partition(".")[0]) - _PLAIN
