"""Compare the inputs of a working tree with those of a commit."""

from collections.abc import Sequence
from dataclasses import dataclass

from nomad_testkit.nightly.request import Request
from nomad_testkit.nightly.review.fingerprint import Fingerprint, fingerprint_of, needs_build, not_compared
from nomad_testkit.nightly.review.reach import ACCEPTANCES, BASELINE, TEMPLATE, TESTS, configuration_of
from nomad_testkit.nightly.review.tree import Repository, Tree
from nomad_testkit.results.acceptances import Accepted
from nomad_testkit.settings.ini_files import WAIVERS


@dataclass(frozen=True)
class Change:
    """How a working tree differs from its base."""

    of_base: Fingerprint
    of_branch: Fingerprint
    parts: set[str]
    """The parts of the project that differ."""
    files: Sequence[str]
    """The changed inputs, relative to the repository's top."""
    build_reasons: Sequence[str]
    """The files and settings that call for a build."""
    not_compared: Sequence[str]
    """A line for each kind of input whose earlier value git does not have."""
    added_acceptances: Sequence[Accepted]
    added_waivers: Sequence[str]
    base_has_settings: bool
    has_same_suites: bool = False
    """Whether the settings are the same, and of all that the tests read only jobs have changed."""
    has_same_job_setup: bool = False
    """Whether a job that has not changed would find the same declared cluster, and be judged in the same way."""

    @classmethod
    def since(cls, commit: str, repository: Repository, request: Request) -> Change:
        """Compare the working tree with a commit. Raise TestkitError and OSError."""
        new = repository.working_tree()
        old = repository.at(commit, new)
        before, now = fingerprint_of(repository, old, request), fingerprint_of(repository, new, request)
        parts = {part for part in now if before[part] != now[part]}
        accepted, waived = set(old.acceptances), _waivers(old) if old.has_own_settings else []
        if accepted <= set(new.acceptances):  # a further one cannot make anything fail
            parts.discard(ACCEPTANCES)
        project = repository.project
        if project.has_template and (project.settings.ami or project.settings.amis):
            parts.add(TEMPLATE)
        if BASELINE in parts:
            parts = parts - {BASELINE} | {TESTS}
        files = [(name, repository.parts_with(name, entry)) for name, entry in old.files.items() ^ new.files.items()]
        reasons = sorted({name for name, affected in files if TEMPLATE in affected})
        reasons.sort(key=lambda name: TEMPLATE not in repository.rule.readers_of(name))  # the template's own first
        keys = sorted(key for key in {*old.keys, *new.keys} if old.keys.get(key) != new.keys.get(key))
        of_tests = [name for name, affected in files if TESTS in affected]
        has_same_settings = not keys and old.has_own_settings == new.has_own_settings
        prepares_jobs = any(repository.rule.prepares_jobs(name) for name, affected in files if affected)
        return cls(
            of_base=before,
            of_branch=now,
            parts=parts,
            files=sorted({name for name, affected in files if affected}),
            build_reasons=[*reasons, *(f"the setting {key}" for key in keys if needs_build(key))],
            not_compared=list(not_compared(repository)),
            added_acceptances=[one for one in new.acceptances if one not in accepted],
            added_waivers=[line for line in _waivers(new) if line not in waived],
            base_has_settings=old.has_own_settings,
            has_same_suites=has_same_settings and all(map(repository.rule.is_only_a_job, of_tests)),
            has_same_job_setup=has_same_settings and not prepares_jobs and ACCEPTANCES not in parts,
        )

    @property
    def is_only_terraform(self) -> bool:
        """Whether a plan and a record can show all that hosts get new."""
        return self.parts.isdisjoint((TEMPLATE, TESTS, ACCEPTANCES))

    def touches(self, example_name: str) -> bool:
        """Return whether an example may behave differently."""
        return not self.is_only_terraform or configuration_of(example_name) in self.parts


def _waivers(tree: Tree) -> list[str]:
    value = tree.keys.get(WAIVERS, "")
    lines = value if isinstance(value, list) else str(value).splitlines()
    return [line.strip() for line in lines if line.strip()]
