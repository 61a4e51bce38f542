"""Make results of what a test has done, and apply the project's acceptances to its failures."""

from collections.abc import Iterable, Sequence
from dataclasses import asdict, replace

import pytest

from nomad_testkit.baseline.record import REACH
from nomad_testkit.bundled_suites import ROLLOUT
from nomad_testkit.errors import causes_of, headline
from nomad_testkit.events import CheckEvent, Event, JobEvent
from nomad_testkit.plugin import topologies
from nomad_testkit.plugin.baseline_hooks import (
    acceptances_of,
    baseline_of,
    earlier_names,
    peers_of_new_groups,
    suite_losses,
)
from nomad_testkit.plugin.evidence_hooks import cluster_of
from nomad_testkit.plugin.failures import shared_failure
from nomad_testkit.plugin.night_request import request_of
from nomad_testkit.plugin.planning import subject_of
from nomad_testkit.plugin.session import JUDGED_ALL, RESULTS, is_night, note_results
from nomad_testkit.redaction import redact
from nomad_testkit.results.acceptances import Accepted, accepting, receipts_in, unspent, utc_today
from nomad_testkit.results.of_errors import failures_of, is_own_defect
from nomad_testkit.results.of_events import of_check, of_job
from nomad_testkit.results.result import DEFECT, ERROR, FACT, FAILED, FINDING, STEP, Result
from nomad_testkit.results.values import located, places_of

_NO_CLUSTER = ("test_it_forms", "test_it_boots_and_joins")
"""The bundled tests whose failure means that there is no cluster, or no host."""
_FAIL_AT_THEIR_END = ("test_ami", "test_audit", "test_compare", "test_terraform")
"""The bundled suites whose tests judge everything first, and then report all failures."""
_OF_THE_UPGRADE = "test_the_upgrade_destroys_nothing"


def is_accepted(item: pytest.Item, result: Result) -> bool:
    """Return whether the project accepts a failure that a test has found."""
    return bool(accepting(_completed(item, result), _in_force(item.config), utc_today()))


def tolerates(item: pytest.Item, result: Result) -> bool:
    """Return whether a test may go on after a failure. The verdict then lists it as accepted."""
    if not is_accepted(item, result):
        return False
    note_results(item, [result])
    return True


def judge_phase(
    item: pytest.Item, report: pytest.TestReport, raised: Sequence[Result], events: Iterable[Event]
) -> list[Result]:
    """Return the results of one phase of a test. If all its failures are accepted, the report becomes an xfail."""
    failures = raised if report.failed else []
    results = [*failures, *item.stash.get(RESULTS, [])]
    item.stash[RESULTS] = []
    for event in events:
        if isinstance(event, CheckEvent):
            results += of_check(event)
        elif isinstance(event, JobEvent) and (report.failed or not event.failed):  # a test may want a job to fail
            # A change that has stopped leaves its jobs unjudged.
            stops = [one.id for one in failures if event.change and not event.failed]
            results += [replace(one, follows=(*one.follows, *stops)) for one in of_job(event)]
            if event.reached and is_night(item.config):
                results += [loss.result() for loss in suite_losses(item.config, REACH, event.reached)]
    results = [_completed(item, one) for one in results]
    if failures and (topologies.bundled_module(item.path) or is_night(item.config)):
        _expect_if_accepted(report, [one for one in results if one.outcome == FAILED], _in_force(item.config))
    return results


def raised_in(item: pytest.Item, call: pytest.CallInfo[None]) -> list[Result]:
    """Return the failures that a phase's error stands for."""
    if call.excinfo is None:
        return []
    error, module = call.excinfo.value, topologies.bundled_module(item.path)
    # The report gives a failed deployment to all tests that needed it. That of a rollout is of the old version.
    if shared_failure(error) is not None and module != ROLLOUT.name:
        return []
    if module and is_own_defect(error):
        cause = f"nomad_testkit itself has failed in {item.name}, with {type(error).__name__}: {headline(error)}"
        remedy = "This is no fault of your change. Please report it, with the report's traceback."
        return [Result(STEP, "nomad_testkit", FAILED, cause, remedy, is_fatal=True)]
    place = "the teardown" if call.when == "teardown" else subject_of(item)
    failures = failures_of(error, place)
    # Any other error, such as a lost connection, has stopped these tests too.
    is_summary = all(one.kind in (FACT, FINDING) or one.is_of_plan for one in failures)
    judges_all_first = module in _FAIL_AT_THEIR_END or (module and item.name == _OF_THE_UPGRADE)
    has_judged_all = (judges_all_first and is_summary) or JUDGED_ALL in item.stash
    if call.when == "setup" or (call.when == "call" and not has_judged_all):
        failures = [replace(one, stops_test=True) for one in failures]
    if module and call.when == "call" and item.name.partition("[")[0] in _NO_CLUSTER:
        # Such servers have formed a cluster this time.
        is_fatal = not causes_of(error) or any(cause.kind != "bootstrap-expect" for cause in causes_of(error))
        return [replace(one, is_fatal=is_fatal) for one in failures]
    return failures


def _in_force(config: pytest.Config) -> list[Accepted]:
    spent = request_of(config).spent
    if spent is None and (start := baseline_of(config)):
        spent = receipts_in(start.results)
    return unspent(acceptances_of(config), spent or ())


def _completed(item: pytest.Item, result: Result) -> Result:
    """Add the test and the places, and mask secrets."""
    if result.hosts and result.values:
        result = _located(item, result)
    return replace(
        result,
        tests=(item.nodeid,),
        subject=redact(result.subject) if result.kind in (DEFECT, ERROR) else result.subject,
        cause=redact(result.cause),
        details=redact(result.details),
    )


def _located(item: pytest.Item, result: Result) -> Result:
    """Locate a result in the test's cluster; it may have a host by its name or its id."""
    from nomad_testkit.cluster.cluster import Cluster

    cluster = cluster_of(item)
    if not isinstance(cluster, Cluster):
        return result
    places = places_of(asdict(cluster.roles), earlier_names(item.config, cluster))
    for host in cluster.hosts:
        group = host.instance.group
        places[host.name] = places.setdefault(group, group)
    names = {host.instance_id: host.name for host in cluster.hosts}
    by_name = replace(result, hosts=tuple(names.get(host, host) for host in result.hosts))
    return replace(located(by_name, places, peers_of_new_groups(item.config, cluster)), hosts=result.hosts)


def _expect_if_accepted(report: pytest.TestReport, failures: Sequence[Result], acceptances: Sequence[Accepted]) -> None:
    covering = [accepting(one, acceptances, utc_today()) for one in failures]
    if all(covering):
        reasons = dict.fromkeys(one.reason for some in covering for one in some)
        report.outcome, report.wasxfail = "skipped", redact(f"accepted: {'; '.join(reasons)}")
