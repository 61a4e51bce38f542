"""Read a night's results together with the changes of its jobs, so that one edit is one change or one failure."""

import difflib
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from nomad_testkit.baseline.difference import Difference
from nomad_testkit.baseline.record import JOB_SPECS, JOBS, NODE, REACH, SUITES, Facts, Record
from nomad_testkit.baseline.record_files import read_record
from nomad_testkit.baseline.settings.echoes import stands_for
from nomad_testkit.baseline.views.job_needs import asks_for
from nomad_testkit.baseline.views.job_services import SERVICES, Jobs, dependents, described, looked_up, unregistered
from nomad_testkit.baseline.views.jobs import ADDRESS, THE_JOB, is_edited, jobs_in, origin_of, section_of
from nomad_testkit.baseline.views.resources import RESOURCE
from nomad_testkit.events import JobEvent
from nomad_testkit.nightly.deleted_jobs import Deletions
from nomad_testkit.provision.terraform.config.job_resources import stand_in_address
from nomad_testkit.results.result import FAILED, INPUT, JOB, PASSED, Result, id_of
from nomad_testkit.scenarios.jobs.limits import MAX_KILL_TIMEOUT, OVER_LIMIT
from nomad_testkit.words import short_list

_TYPO = 0.9
"""How alike two descriptions have to be. Any two of one kind share their first words."""


@dataclass(frozen=True)
class JobChanges:
    """The jobs of a start and of tonight; None without a record of them."""

    old: Jobs | None
    new: Jobs | None
    nodes: Sequence[Facts] = ()
    """What the start's clients offered, for each group."""
    edited_files: Collection[str] = ()
    """The job files whose checksums are new. Only a declared cluster has those of parsed jobs."""

    @classmethod
    def between(cls, old: Path | None, new: Path) -> JobChanges:
        """Read two records. Raise UsageError."""
        before, now = (read_record(file) if file and file.exists() else Record({}) for file in (old, new))
        nodes = [group.sections.get(NODE, {}) for group in before.groups.values()]
        return cls(jobs_in(before), jobs_in(now), nodes, _edited_files(_checksums(before), _checksums(now)))

    def edited(self, rows: Sequence[JobEvent]) -> set[str]:
        """Name those of tonight's jobs that are new or changed. Without a record of the start, all are new."""

        def is_new_or_changed(row: JobEvent) -> bool:
            old, new = ((jobs or {}).get(section_of(row.job)) for jobs in (self.old, self.new))
            return old is None or row.file in self.edited_files or (new is not None and is_edited(old, new))

        return {row.job for row in rows if is_new_or_changed(row)}

    def new_inputs(self, rows: Sequence[JobEvent], unprovided_before: Collection[str] | None) -> list[Result]:
        """Return a failure for each key, variable, secret or service that is newly read, and that nothing provides."""
        if unprovided_before is None:
            return []
        # A service that was looked up already and is gone has its own failure.
        known = {*unprovided_before, *map(described, looked_up(self.old or {}))}
        readers: dict[str, list[str]] = {}
        for row in rows:
            for what in (what for what in row.unprovided if what not in known):
                readers.setdefault(what, []).append(f"job {row.job}")
        return [_new_input(what, jobs, known) for what, jobs in readers.items()]

    def deleted(self, commit: str, earlier: Sequence[Result], tonight: Sequence[Result]) -> list[str]:
        """Name the jobs that were deleted since a commit."""
        if self.new is None:
            return []
        old, jobs = self.old or {}, [one for one in tonight if one.kind == JOB]
        deletions = Deletions(commit, self.new, {section_of(one.subject) for one in jobs if one.outcome == PASSED})
        names = {one.subject for one in earlier if one.kind == JOB} | {section.partition(" ")[2] for section in old}
        gone = sorted(name for name in names if section_of(name) not in self.new)
        return [name for name in gone if deletions.has(name, old.get(section_of(name)))]

    def still_expected(self, earlier: Sequence[Result], deleted: Collection[str]) -> list[Result]:
        """Leave out the deleted jobs. A file that Nomad rejects fails under its own name, and only once."""
        names = {origin_of(facts): job.partition(" ")[2] for job, facts in (self.new or {}).items()}
        ids = {
            job: id_of(JOB, name) for job, facts in (self.old or {}).items() if (name := names.get(origin_of(facts)))
        }
        expected = [one for one in earlier if not (one.kind == JOB and one.subject in deleted)]
        return [replace(one, follows=(own,)) if (own := ids.get(section_of(one.subject))) else one for one in expected]

    def with_removals(self, results: Sequence[Result], deleted: Collection[str]) -> list[Result]:
        """List each deleted job. The pages, ports and resource of a deleted or new job are no further changes."""
        removed = [section_of(name) for name in deleted]
        added = {one.section for result in results for one in _differences(result) if one.key == THE_JOB}
        addresses = [(self.old or {}).get(section, {}).get(ADDRESS) for section in removed]
        resources = {f"{RESOURCE} {stand_in_address(str(address))}" for address in addresses if address}

        def is_implied(result: Result) -> bool:
            return any(_job_of(one) in (*removed, *added) or one.section in resources for one in _differences(result))

        kept = [one for one in results if one.outcome == FAILED or not is_implied(one)]
        changes = [Difference(JOB_SPECS, job, THE_JOB, True, None, False, sentence=f"{job} removed") for job in removed]
        return [*kept, *(one.result() for one in changes)]

    def with_causes(self, results: Sequence[Result], is_accepted: Callable[[Result], bool]) -> list[Result]:
        """Let each symptom follow its cause: a lost service, or a job that exceeds a limit."""
        failures = [one for one in results if one.outcome == FAILED]
        lost = [(result, one) for result in failures for one in _differences(result) if one.group == JOB_SPECS]
        users = [(result, dependents(one.key, self.new or {})) for result, one in lost if one.section == SERVICES]
        cuts = [one for one in failures if one.subject == OVER_LIMIT and not is_accepted(one)]

        def explained(result: Result) -> Result:
            differences = _differences(result)
            jobs = {section_of(result.subject)} if result.kind == JOB else set(map(_job_of, differences))
            causes = [loss for loss, needing in users if jobs & needing]
            if result.outcome == FAILED and not result.is_loss:  # it would fail the next night, without that cause
                causes = [loss for loss in causes if not is_accepted(loss)]
            if any(one.key == MAX_KILL_TIMEOUT for one in differences):
                causes += cuts
            follows = (*result.follows, *(one.id for one in causes))
            return replace(result, follows=follows, caused_by=self._lost_needs(jobs, failures))

        found = [one if one.outcome == PASSED else explained(one) for one in results]
        return [_with_symptoms(one, found) if any(one.id == loss.id for loss, _ in users) else one for one in found]

    def _lost_needs(self, jobs: Collection[str], failures: Sequence[Result]) -> tuple[str, ...]:
        """Return the ids of the losses of what some jobs ask of a client, such as its node pool."""
        specs = [facts for job, facts in (self.new or {}).items() if job in jobs]
        offered = [(key, value) for node in self.nodes for key, value in node.items()]
        needs = {f"{NODE}: {key}" for key, value in offered if any(asks_for(spec, key, value) for spec in specs)}
        losses = [(result.id, one) for result in failures for one in _differences(result)]
        return tuple(id for id, loss in losses if any(stands_for(loss, need) for need in needs))

    def worded(self, difference: Difference) -> Difference:
        """Give the changed status of a job's page a sentence, with its likely cause."""
        if difference.section != JOBS or difference.old is None or difference.new is None:
            return difference
        job, page = _job_of(difference), difference.key.partition(": ")[2]
        sentence = f"{job} now answers {difference.new} instead of {difference.old} to {page}"
        missing = unregistered(self.new or {}).get(job, set()) - unregistered(self.old or {}).get(job, set())
        if missing and difference.is_loss:
            names = short_list(sorted({one.name for one in missing}), 2)
            sentence = f"no job registers the service {names} that {job} looks up; {sentence}"
        return replace(difference, sentence=sentence)


def _checksums(record: Record) -> Mapping[str, str]:
    group = record.views.get(JOB_SPECS, {}).get(JOB_SPECS)
    return group.definitions if group else {}


def _edited_files(old: Mapping[str, str], new: Mapping[str, str]) -> set[str]:
    """Return the files that are new or changed, and have not only moved; none if the start has no checksums."""
    if not old:
        return set()
    moved = {checksum for file, checksum in old.items() if file not in new}
    return {file for file, checksum in new.items() if checksum != old.get(file) and checksum not in moved}


def _new_input(what: str, readers: Sequence[str], known: Collection[str]) -> Result:
    verb = "reads" if len(readers) == 1 else "read"
    cause = f"{short_list(readers, 3)} newly {verb} {what}, which nothing provides"
    if close := difflib.get_close_matches(what, known, n=1, cutoff=_TYPO):
        cause += f"; did you mean {close[0]}?"
    remedy = "Correct the name. If production has it, accept this, or provide it with nomad_job_pre_script."
    return Result(INPUT, what, FAILED, cause, remedy, ("nothing provides it",))


def _differences(result: Result) -> list[Difference]:
    return [Difference(**fields) for fields in result.differences]


def _job_of(difference: Difference) -> str:
    """Return the section of the job that has a page or a port; their keys are a stored format."""
    if (difference.group, difference.section) == (SUITES, JOBS):
        return section_of(difference.key.partition(": ")[0])
    if (difference.group, difference.section) == (SUITES, REACH):
        return section_of(difference.key.rpartition(" in the job ")[2])
    return ""


def _with_symptoms(loss: Result, results: Sequence[Result]) -> Result:
    """Add to a lost service what it has done to the jobs, since their own failures are not shown."""
    symptoms, details = [], []
    for one in (one for one in results if loss.id in one.follows):
        pages = [page for page in _differences(one) if page.section == JOBS]
        symptoms += [f"{_job_of(page)} now answers {page.new}" for page in pages]
        if one.kind == JOB and (one.outcome == FAILED or one.as_regression):
            symptoms.append(f"job {one.subject} fails")
        if pages or one.kind == JOB:
            details.append(one.as_regression or one.cause)
    loss = replace(loss, remedy="Register the service again, or change the jobs that look it up in the same commit.")
    if not symptoms:
        return loss
    ending = f"; {short_list(list(dict.fromkeys(symptoms)), 2)}"
    differences = tuple({**fields, "sentence": fields["sentence"] + ending} for fields in loss.differences)
    return replace(loss, cause=loss.cause + ending, details="\n".join(dict.fromkeys(details)), differences=differences)
