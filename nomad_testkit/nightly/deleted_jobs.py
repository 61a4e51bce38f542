"""Decide whether the repository no longer has a job. One that is only no longer selected or parsed is not deleted."""

import os
import re
from collections.abc import Collection
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path

from nomad_testkit.baseline.record import Facts
from nomad_testkit.baseline.views.job_services import Jobs, unregistered
from nomad_testkit.baseline.views.jobs import ADDRESS, FILE, origin_of
from nomad_testkit.errors import TestkitError
from nomad_testkit.files.git.command import Clone, repository_of
from nomad_testkit.jobs.search import has_usual_suffix, job_configurations, job_files
from nomad_testkit.provision.terraform.config.job_resources import job_resources
from nomad_testkit.provision.terraform.config.module_tree import Module
from nomad_testkit.provision.terraform.planned import without_indices


@dataclass
class Deletions:
    """What has left the working tree since the start of a night or review."""

    commit: str
    """That of the start; it may be empty, or missing in the clone."""
    jobs: Jobs
    """Tonight's."""
    working: Collection[str]
    """The sections of those that work."""

    def has(self, name: str, earlier: Facts | None) -> bool:
        """Return whether a job is shown to be deleted; `earlier` is None if the start has not recorded its jobs."""
        job_id = name.partition(" in ")[0]
        try:
            if earlier is None:
                return self._is_deleted_in_git(job_id) and not self._has_moved(job_id)
            if successors := [job for job, facts in self.jobs.items() if origin_of(facts) == origin_of(earlier)]:
                return all(job in self.working for job in successors)  # it has another id now
            if ADDRESS in earlier:
                return self._is_resource_deleted(origin_of(earlier)) and not self._has_moved(job_id)
            return self._is_file_deleted(Path(str(earlier[FILE]))) and not self._has_moved(job_id)
        except TestkitError, OSError:
            return False

    @cached_property
    def _clone(self) -> Clone:
        return Clone(repository_of(Path.cwd()) or Path.cwd())

    @cached_property
    def _earlier_files(self) -> set[str]:
        """The paths at the start; none if git cannot tell."""
        if not re.fullmatch("[0-9a-f]{7,64}", self.commit):
            return set()
        return set(self._clone.answer("ls-tree", "-r", "-z", "--name-only", self.commit).split("\0")) - {""}

    def _is_file_deleted(self, file: Path) -> bool:
        if os.path.lexists(file) or not file.resolve().is_relative_to(self._clone.top):
            return False
        # A file that is generated, or in a submodule, may only be missing on this machine.
        name = str(file.resolve().relative_to(self._clone.top))
        is_in_submodule = any(name.startswith(f"{one}/") for one in self._clone.answer("ls-files", "-z").split("\0"))
        return not (is_in_submodule or self._clone.answer("check-ignore", "--no-index", "--", name))

    def _is_resource_deleted(self, address: str) -> bool:
        block = without_indices(address)
        if any(without_indices(str(facts.get(ADDRESS))) == block for facts in self.jobs.values()):
            return True  # its for_each has lost a key
        for root in map(Module.read, job_configurations(self._clone.top)):
            calls = {f"{one.prefix}module.{call.labels[0]}." for one in root.walk() for call in one.of_kind("module")}
            unread = calls - {one.prefix for one in root.walk()}
            if block in job_resources(root) or block.startswith(tuple(unread)):
                return False
        return True

    def _is_deleted_in_git(self, job_id: str) -> bool:
        """Without a record of its services, any word of its file may be one."""
        missing = {service.name for services in unregistered(self.jobs).values() for service in services}
        for name in sorted(self._earlier_files):
            if has_usual_suffix(Path(name)) and not os.path.lexists(self._clone.top / name):
                text = self._clone.git("cat-file", "blob", f"{self.commit}:{name}")
                if _defines(text, job_id):
                    words = set(re.findall(r"[\w-]+", text))
                    return not any(service in words or service.startswith(f"{job_id}-") for service in missing)
        return False

    def _has_moved(self, job_id: str) -> bool:
        """Return whether a new file has the job. An older one is its namesake, as for another environment."""
        return any(_defines(text, job_id) for text in self._new_job_texts)

    @cached_property
    def _new_job_texts(self) -> list[str]:
        top = self._clone.top
        new = [file for file in job_files([top]) if str(file.relative_to(top)) not in self._earlier_files]
        return [file.read_text(errors="replace") for file in new]


def _defines(text: str, job_id: str) -> bool:
    return bool(re.search(rf'(?m)(^\s*job\s+"?|"ID"\s*:\s*"){re.escape(job_id)}["\s{{]', text))
