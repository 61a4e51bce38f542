"""What a verdict has to tell, in every format: changes, and what was not judged."""

from collections import Counter
from collections.abc import Iterable
from itertools import groupby

from nomad_testkit.baseline.difference import Difference
from nomad_testkit.baseline.record import CONFIGURATION, JOB_SPECS, THE_AMI
from nomad_testkit.bundled_suites import COMPARE
from nomad_testkit.events import JobEvent
from nomad_testkit.nightly.night import ExampleRun
from nomad_testkit.plugin.baseline_hooks import NOT_COMPARED
from nomad_testkit.report.jobs import job_tables
from nomad_testkit.report.model import RunReport
from nomad_testkit.results.result import Result
from nomad_testkit.results.verdict import Verdict


def all_change_lines(verdict: Verdict) -> list[str]:
    """List every difference that is no loss, by view and section."""
    found = []
    for title, some in by_view(changes(verdict)).items():
        found.append(f"{len(some)} in {title}")
        for (group, section), alike in groupby(sorted(some, key=_heading), _heading):
            found.append(f"  {section}" if group == title else f"  {section} on {group}")
            found += [f"    {line}" for one in alike for line in _whole_lines(one)]
    return found


def _whole_lines(change: Difference) -> list[str]:
    """Return its sentence, and below it the diff of a file, or the attributes of a new resource."""
    sentence = str(change)
    return [sentence, *(f"  {part}" for part in change.parts or [change.detail] if part not in sentence)]


def _heading(difference: Difference) -> tuple[str, str]:
    return difference.group, difference.section


def by_view(differences: Iterable[Difference]) -> dict[str, list[Difference]]:
    """Group differences by whether they are in an AMI, the cluster, the configuration or a job."""
    views: dict[str, list[Difference]] = {}
    for one in differences:
        is_view = one.group in (CONFIGURATION, JOB_SPECS) or one.group.startswith(THE_AMI)
        views.setdefault(one.group if is_view else "the cluster", []).append(one)
    return dict(sorted(views.items()))


def excused_lines(verdict: Verdict) -> list[str]:
    """Describe what only this machine could not judge."""
    return [
        f"{count} of the last good night's tests cannot run here, which is no regression: {excuse}"
        for excuse, count in Counter(one.excuse for one in verdict.excused).items()
    ]


def changes(verdict: Verdict) -> list[Difference]:
    """List the differences that are no losses."""
    return [one for one in differences_of(verdict.results) if not one.is_loss]


def not_compared(example: ExampleRun, report: RunReport) -> list[str]:
    """List the parts of the cluster that had no baseline, or could not be observed."""
    why = example.start.baseline.why_missing
    if why and any(test.bundled_module == COMPARE.name and not test.bad for test in report.tests):
        return [f"everything: {why}"]
    of_tests = [text for test in report.tests for name, text in test.properties if name == NOT_COMPARED]
    return [*of_tests, *example.not_compared]


def differences_of(results: Iterable[Result]) -> list[Difference]:
    """List each once: the comparison and the rollout may see the same one."""
    found = [Difference(**fields) for result in results for fields in result.differences]
    return list({(one.group, one.section, one.key, one.change, *one.hosts): one for one in found}.values())


def job_rows(report: RunReport) -> list[JobEvent]:
    """Return the rows of the project's jobs on tonight's cluster, or else those of a change."""
    tables = job_tables(report.jobs)
    return tables[0][1] if tables else []
