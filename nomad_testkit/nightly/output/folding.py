"""Make one entry of one cause. Failures are joined by what they are about, and never by their words."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace

from nomad_testkit.baseline.difference import Difference
from nomad_testkit.baseline.record import CONFIG, UNIT
from nomad_testkit.baseline.views.cloud import EGRESS, INGRESS
from nomad_testkit.baseline.views.network import closes
from nomad_testkit.bundled_suites import REBOOT
from nomad_testkit.nightly.output import news
from nomad_testkit.report.causes import Failure
from nomad_testkit.report.closing import Objection
from nomad_testkit.report.model import RunReport
from nomad_testkit.results.result import FACT, JOB, TEST, Result
from nomad_testkit.results.subject import Subject
from nomad_testkit.words import in_a_row


def with_symptoms(found: Sequence[Objection], report: RunReport) -> list[Objection]:
    """Move each failure below the one that has caused it, and put such causes first."""
    failures = [one.cause for one in found]
    of_reboots = {test.nodeid for test in report.tests if test.bundled_module == REBOOT.name}
    parents: dict[int, int] = {}
    alongside: set[int] = set()
    for at, failure in enumerate(failures):
        causes = _named_by(failure, failures) or _edits_behind(failure, failures)
        causes = causes or _lost_host_behind(failure, failures, of_reboots)
        roots = list(dict.fromkeys(_root(one, parents) for one in causes))
        if roots and at not in roots:
            parents |= dict.fromkeys([at, *roots[1:]], roots[0])
            alongside.update(roots[1:])
    symptoms: dict[int, list[Objection]] = {at: [] for at in range(len(found)) if at not in parents}
    for at in sorted(parents, key=lambda at: (at not in alongside, at)):
        symptoms[_root(at, parents)].append(replace(found[at], is_alongside=at in alongside))
    causes_first = sorted(symptoms, key=lambda at: (not symptoms[at], at))
    return [replace(found[at], symptoms=symptoms[at]) for at in causes_first]


def _root(at: int, parents: Mapping[int, int]) -> int:
    while at in parents:
        at = parents[at]
    return at


def _named_by(failure: Failure, failures: Sequence[Failure]) -> list[int]:
    """Return the place of the one loss that all of a failure's results name as their cause."""
    places = {result.id: at for at, one in enumerate(failures) for result in one.results if not result.caused_by}
    causes = {next((places[id] for id in result.caused_by if id in places), None) for result in failure.results}
    return [at for at in causes if at is not None] if len(causes) == 1 else []


def _edits_behind(failure: Failure, failures: Sequence[Failure]) -> list[int]:
    """Return the places of the lost settings and rules that a finding is about, if they explain all of it."""
    if not all(result.about for result in failure.results):
        return []
    losses = [news.differences_of(one for one in other.results if one.kind == FACT) for other in failures]
    causes = []
    for subject in sorted({one for result in failure.results for one in _subjects(result)}):
        own = [at for at, some in enumerate(losses) if any(_is_about(subject, loss) for loss in some)]
        if not own:
            return []
        causes += own
    return sorted(causes)


def _is_about(subject: Subject, loss: Difference) -> bool:
    if subject.protocol:
        return loss.section in (INGRESS, EGRESS) and closes(loss.items, subject.protocol, subject.port)
    return loss.section in (f"{CONFIG} {subject.agent}", f"{UNIT} {subject.agent}") and loss.key == subject.setting


def _lost_host_behind(failure: Failure, failures: Sequence[Failure], of_reboots: Collection[str]) -> list[int]:
    """Return the place of the host that did not come back, for a job of its test or a later test that was skipped."""
    if not failure.results:
        return []
    tests = {test for result in failure.results for test in result.tests}
    if all(one.kind == TEST and one.is_loss and one.subject.startswith(f"{REBOOT.name}::") for one in failure.results):
        tests = set(of_reboots)
    elif not (all(one.kind == JOB for one in failure.results) and tests.issubset(of_reboots)):
        return []
    for at, other in enumerate(failures):
        if any(_is_of_a_lost_host(one) and tests.intersection(one.tests) for one in other.results):
            return [at]
    return []


def _is_of_a_lost_host(result: Result) -> bool:
    """A reboot's test ends at such a host. Its only other failures are those of jobs, and of units that work."""
    return result.stops_test and result.kind != JOB and not result.subject.startswith("changed-at-boot: ")


def _subjects(result: Result) -> set[Subject]:
    return set(map(Subject.from_description, result.about))


def once_for_all_groups(results: Sequence[Result]) -> list[Result]:
    """Keep the first of the findings that differ only in their groups, and name the others' groups in its cause."""
    alike: dict[object, list[Result]] = {}
    for number, one in enumerate(results):
        subjects = frozenset(replace(subject, sender="", receiver="") for subject in _subjects(one))
        alike.setdefault((one.id, subjects) if subjects else number, []).append(one)
    return [_with_other_groups(first, others) for first, *others in alike.values()]


def _with_other_groups(first: Result, others: Sequence[Result]) -> Result:
    # The audit names hosts, and the comparison says the same again of their groups.
    own = [one for one in others if one.is_loss == first.is_loss]
    places = [place for one in own for place in _places(one) if place not in _places(first)]
    if not places:
        return first
    return replace(first, cause=f"{first.cause}; likewise {in_a_row(list(dict.fromkeys(places)))}")


def _places(finding: Result) -> list[str]:
    connections = sorted({f"from {one.sender} to {one.receiver}" for one in _subjects(finding) if one.sender})
    return connections or [f"on {host}" for host in finding.hosts]
