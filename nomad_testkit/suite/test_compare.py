"""The cluster has lost nothing that an earlier one had.

    pytest --pyargs nomad_testkit.suite -m compare --nomad-new-baseline baseline.json
    pytest --pyargs nomad_testkit.suite -m compare --nomad-baseline baseline.json

This test is the first on the session's cluster, so that no other has left its traces. It is collected only if -m
mentions `compare`, or if this module is an argument.
"""

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from nomad_testkit import Cluster, Settings
from nomad_testkit.baseline.comparison import Comparison, compare, compare_views
from nomad_testkit.baseline.difference import Difference, lines, require_no_loss
from nomad_testkit.baseline.host_news import LEFT, differences_reach_hosts
from nomad_testkit.baseline.observer import probed
from nomad_testkit.baseline.record import JOB_SPECS, Record, recorded_name
from nomad_testkit.baseline.record_files import write_record
from nomad_testkit.plugin.baseline_hooks import (
    NOT_COMPARED,
    STOPPED_WATCHING,
    baseline_of,
    loss_seconds,
    new_baseline_of,
    tell,
)
from nomad_testkit.plugin.judging import is_accepted
from nomad_testkit.plugin.night_request import request_of
from nomad_testkit.plugin.review_hooks import leave, may_leave
from nomad_testkit.plugin.session import note_results, usable_settings
from nomad_testkit.plugin.teardowns import spare_teardown
from nomad_testkit.provision.terraform.hosts.identities import identities_of
from nomad_testkit.scenarios.glance import Glance
from nomad_testkit.scenarios.jobs.misfits import declared_example
from nomad_testkit.scenarios.jobs.selection import SPECIFICATIONS, checksums_of, specifications_checksum
from nomad_testkit.scenarios.jobs.view import job_view, without_stand_ins
from nomad_testkit.scenarios.views import require_no_leak, standing_leaks, views_of
from nomad_testkit.suite.own_jobs import all_jobs
from nomad_testkit.suite.reviewed_jobs import record_of_base, with_changes

if TYPE_CHECKING:
    from nomad_testkit.audit.waivers import Waiver

pytestmark = [pytest.mark.compare, pytest.mark.nomad_needs("dedicated", "shell")]


@pytest.fixture(scope="session")
def earlier(nomad_settings: Settings, pytestconfig: pytest.Config) -> Record | None:
    """The baseline. Without one, the test only records; it fails before a deployment if it would do neither."""
    record = baseline_of(pytestconfig)
    if record is None and new_baseline_of(pytestconfig) is None:
        found = f"no file {nomad_settings.baseline}" if nomad_settings.baseline else "no --nomad-baseline"
        pytest.fail(f"-m compare: found {found}; write one with --nomad-new-baseline FILE", pytrace=False)
    return record


def test_nothing_is_lost(
    earlier: Record | None,
    nomad_cluster: Cluster,
    nomad_settings: Settings,
    _nomad_waivers: tuple[Waiver, ...],  # noqa: PT019
    request: pytest.FixtureRequest,
) -> None:
    def is_intended(loss: Difference) -> bool:
        return is_accepted(request.node, loss.result())

    if request_of(request.config).has_only_jobs:  # the hosts are ours
        record, found = (
            Record({}, nomad_cluster.target.name, recorded_name(declared_example(nomad_cluster))),
            Comparison(),
        )
    else:
        record, found = _of_hosts(request, nomad_cluster, _nomad_waivers, earlier, is_intended)
    # Only now: a job gives the hosts nothing new.
    record, found = _with_jobs(request, nomad_cluster, nomad_settings, earlier, record, found)
    if file := new_baseline_of(request.config):
        write_record(record, file)
    leaks = standing_leaks(record.views, found.differences)
    note_results(request.node, [*(one.result() for one in found.differences), *leaks])
    tell(request.node, "changed", lines(found.others))
    tell(request.node, NOT_COMPARED, found.not_compared)
    tell(request.node, "accepted loss", lines([loss for loss in found.losses if is_intended(loss)]))
    require_no_loss([loss for loss in found.losses if not is_intended(loss)], "the baseline")
    require_no_leak([leak for leak in leaks if not is_accepted(request.node, leak)])


def _of_hosts(
    request: pytest.FixtureRequest,
    cluster: Cluster,
    waivers: tuple[Waiver, ...],
    earlier: Record | None,
    is_intended: Callable[[Difference], bool],
) -> tuple[Record, Comparison]:
    """Record a cluster, and compare it."""
    glance = Glance(cluster, earlier if may_leave(request.config) else None)
    with probed(cluster, waivers, glance, identities_of(cluster, earlier)) as observer:
        if earlier and not glance.record:
            observer.compared_with(earlier, within=loss_seconds(request.config), is_intended=is_intended)
            if observer.has_stopped_watching:
                tell(request.node, STOPPED_WATCHING, ["a new error"])
        record = observer.record()
    if glance.record:
        record, found = glance.record, glance.found
        tell(request.node, LEFT, ["metrics"])
        spare_teardown(cluster, usable_settings(request.config), request.config)
    else:
        record = replace(record, views=glance.views or views_of(cluster, record))
        found = compare(earlier, record) if earlier else Comparison()
    if may_leave(request.config) and earlier and not differences_reach_hosts(earlier, record, found.differences):
        leave(request.config, "basics", "boot", "reboot")
    return record, found


def _with_jobs(
    request: pytest.FixtureRequest,
    cluster: Cluster,
    settings: Settings,
    earlier: Record | None,
    record: Record,
    found: Comparison,
) -> tuple[Record, Comparison]:
    """Add the project's jobs to a record, and their differences to its comparison."""
    files = all_jobs(cluster, settings) if cluster.has("nomad") else []
    jobs = job_view(cluster, files)
    # The checksum of a parsed job also changes with Nomad's defaults, and so with the team's AMI.
    summed = files if declared_example(cluster) else [job for job in files if not (job.spec or job.is_resource)]
    jobs = replace(jobs, definitions={**checksums_of(summed), SPECIFICATIONS: specifications_checksum(settings.jobs)})
    view = {JOB_SPECS: {JOB_SPECS: jobs}}
    if (base := request_of(request.config).base) and base.record:
        earlier = record_of_base(
            cluster, base, with_changes(request, cluster, settings, files), replace(record, views=view)
        )
        write_record(earlier, Path(base.record))
    if earlier and jobs.sections and not found.is_of_another_cluster:
        of_jobs = compare_views(earlier, Record({}, views=view))
        differences = without_stand_ins([*found.differences, *of_jobs.differences], jobs)
        found = replace(found, differences=differences, not_compared=[*found.not_compared, *of_jobs.not_compared])
    return replace(record, views={**record.views, **view}), found
