"""What a branch changes, and what is known of its base."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from nomad_testkit.nightly.request import Request
from nomad_testkit.nightly.review.fingerprint import ACCEPTANCES, Fingerprint, fingerprint
from nomad_testkit.nightly.review.merge_base import MergeBase
from nomad_testkit.nightly.review.reach import TEMPLATE, TESTS, configuration_of
from nomad_testkit.nightly.review.tree import Repository, Tree
from nomad_testkit.nightly.revisions.versions import Version
from nomad_testkit.results.acceptances import Accepted, inherited
from nomad_testkit.settings.ini_files import WAIVERS


@dataclass
class Review:
    """What a review has beyond a night."""

    base: MergeBase
    repository: Repository
    old: Tree
    new: Tree
    of_base: Fingerprint
    changed: set[str]
    """The parts of the project that differ."""
    scratch: Path
    """A directory that lasts as long as the review."""
    version: Version | None = None
    """The base with its findings, once a night or a review has tested it."""
    no_version: str = ""
    """Why it has none."""
    is_base_broken: bool = False
    """Whether the base was seen to give no AMI or no cluster."""

    @classmethod
    def of(cls, base: MergeBase, repository: Repository, request: Request, scratch: Path) -> Review:
        """Compare the working tree with its base. Raise TestkitError and OSError."""
        old, new = repository.at(base.commit), repository.working_tree()
        before, now = fingerprint(repository, old, request), fingerprint(repository, new, request)
        changed = {part for part in now if before[part] != now[part]}
        if set(old.acceptances) <= set(new.acceptances):  # a further one cannot make anything fail
            changed.discard(ACCEPTANCES)
        project = repository.project
        if project.has_template and (project.settings.ami or project.settings.amis):
            changed.add(TEMPLATE)
        return cls(base, repository, old, new, before, changed, scratch)

    @property
    def changes_only_terraform(self) -> bool:
        """Whether a plan and a record can show all that hosts get new."""
        return self.changed.isdisjoint((TEMPLATE, TESTS, ACCEPTANCES))

    def touches(self, example: str) -> bool:
        """Return whether an example may behave differently."""
        return not self.changes_only_terraform or configuration_of(example) in self.changed

    @property
    def added_acceptances(self) -> list[Accepted]:
        """Those that the base does not have."""
        return [one for one in self.new.acceptances if one not in self.old.acceptances]

    @property
    def added_waivers(self) -> list[str]:
        """The lines of the audit's waivers that the base does not have."""
        earlier = _waivers(self.old) if self.old.has_own_settings else []
        return [line for line in _waivers(self.new) if line not in earlier]

    def inherited(self, example: str) -> list[Accepted]:
        """Return an acceptance for each failure that an example has in the base."""
        findings = self.version.examples.get(example) if self.version else None
        return inherited(findings.failures) if findings else []


def _waivers(tree: Tree) -> list[str]:
    value = tree.keys.get(WAIVERS, "")
    lines = value if isinstance(value, list) else str(value).splitlines()
    return [line.strip() for line in lines if line.strip()]
