"""A running cluster gets a new AMI, host by host and under traffic, and loses nothing.

    pytest --pyargs nomad_testkit.suite -m rollout --nomad-from-ami OLD --nomad-ami NEW --nomad-jobs jobs/

The tests have their own cluster. Without --nomad-ami the new AMI is the example's, or else the target's own.
--nomad-from-amis and --nomad-amis roll an AMI for each role.
--nomad-from-infrastructure starts from an earlier configuration.
"""

import json
import logging
import re
from collections.abc import Iterator
from contextlib import ExitStack, closing, suppress
from functools import partial
from typing import TYPE_CHECKING, Any

import pytest

from nomad_testkit import Cluster, Example, Settings, diff_amis
from nomad_testkit.baseline.acceptance import Acceptance
from nomad_testkit.errors import AgentApiError, CheckFailed, TestkitError, UsageError
from nomad_testkit.operations import aged
from nomad_testkit.plugin.baseline_hooks import REPLACED, baseline_of, tell
from nomad_testkit.plugin.judging import tolerates
from nomad_testkit.plugin.night_request import request_of
from nomad_testkit.plugin.review_hooks import leave, may_leave
from nomad_testkit.plugin.session import JUDGED_ALL, Excused, is_night, note_results
from nomad_testkit.plugin.teardowns import spare_teardown
from nomad_testkit.results.of_errors import failures_of
from nomad_testkit.results.result import FAILED, Result
from nomad_testkit.scenarios.rollout.change import Change, Impossible, Undeployable, starting_settings, undeployable
from nomad_testkit.scenarios.rollout.rehearsal import as_one, prepared_rehearsal
from nomad_testkit.scenarios.rollout.upgrade import ROUTE, Upgrade, require_none
from nomad_testkit.suite.own_clusters import hasten_votes, own_cluster
from nomad_testkit.suite.own_jobs import job_options, provided_jobs
from nomad_testkit.targets import Target, as_target, open_target

if TYPE_CHECKING:
    from nomad_testkit.audit.waivers import Waiver
    from nomad_testkit.scenarios.jobs.options import JobOptions
    from nomad_testkit.scenarios.jobs.sources import JobFile

log = logging.getLogger(__name__)

pytestmark = [pytest.mark.rollout, pytest.mark.xdist_group("rollout")]

CLIENTS = 2


@pytest.fixture(scope="session")
def before(nomad_settings: Settings, pytestconfig: pytest.Config) -> Settings:
    """The settings of the cluster to start from. A run that asks for the rollout alone must not pass without them."""
    if not (nomad_settings.from_ami or nomad_settings.from_amis or nomad_settings.from_example):
        if re.fullmatch(r"\W*rollout\W*", pytestconfig.getoption("markexpr")):
            pytest.fail("-m rollout: found no AMI to start from; expected --nomad-from-ami AMI", pytrace=False)
        raise Excused("needs an AMI to start from; see --nomad-from-ami")
    return starting_settings(nomad_settings)


@pytest.fixture(scope="session")
def earlier_configuration(before: Settings) -> None:
    """Skip the upgrade before anything is deployed."""
    if not before.from_example:
        raise Excused("needs a configuration to start from; see --nomad-from-infrastructure")


@pytest.fixture(scope="session")
def nomad_target(before: Settings, request: Any) -> Iterator[Target]:
    """A target that deploys the old AMI.

    It has the session's scope so that `nomad_registry` may use it. Yet it ends with this module, and so do the fixtures
    that use it: later tests have another target.
    """
    request._pyfuncitem.getparent(pytest.Module).addfinalizer(lambda: request._fixturedef.finish(request))
    with open_target(before, progress=log.info) as target:
        yield target


@pytest.fixture(scope="module")
def change(nomad_settings: Settings, nomad_example: Example, nomad_target: Target, before: Settings) -> Change:
    """What is rolled out. It is checked before anything is deployed."""
    try:
        found = Change.of(before, nomad_settings, nomad_example, nomad_target)
    except Impossible as error:
        pytest.skip(str(error))
    except UsageError as error:
        raise pytest.fail.Exception(str(error), pytrace=False) from None
    if (nomad_settings.servers or 3) < 3 and not nomad_settings.from_example:  # this spares a deployment
        pytest.skip(f"needs three servers, found {nomad_settings.servers}; see --nomad-servers")
    return found


@pytest.fixture(scope="module")
def nomad_cluster(change: Change, nomad_target: Target, pytestconfig: pytest.Config) -> Iterator[Cluster]:
    """A cluster of the old AMIs, or of the earlier configuration."""
    with ExitStack() as stack:
        try:
            deployment = own_cluster(change.before, change.earlier, nomad_target, change.plan_unformed, clients=CLIENTS)
            cluster = stack.enter_context(deployment)
        except TestkitError as error:
            if change.after.from_example:
                raise undeployable(error, change.earlier.folder, change.plan_failures) from None
            raise
        yield cluster
        if not may_leave(pytestconfig):  # then this worker is the first to finish
            spare_teardown(cluster, change.before, pytestconfig)


@pytest.fixture(scope="module")
def upgrade(change: Change, nomad_cluster: Cluster, pytestconfig: pytest.Config) -> Iterator[Upgrade]:
    """Terraform's part of the change."""
    with closing(change.upgrade(nomad_cluster)) as made:
        if route := request_of(pytestconfig).route:
            made.repeat(route)
        yield made


@pytest.fixture(scope="module")
def rollable(request: pytest.FixtureRequest) -> None:
    """Skip the rollout before its jobs are set up."""
    try:
        upgrade = request.getfixturevalue("upgrade")
    except Undeployable:  # the test of the upgrade reports it
        raise Excused("needs a cluster of the earlier configuration") from None
    if upgrade.why_too_small:
        pytest.skip(upgrade.why_too_small)


@pytest.fixture
def jobs(request: pytest.FixtureRequest, nomad_cluster: Cluster, nomad_settings: Settings) -> list[JobFile]:
    """The project's jobs, with the images and secrets that it provides for them."""
    return provided_jobs(request, nomad_cluster, nomad_settings)


@pytest.fixture
def options(request: pytest.FixtureRequest, nomad_settings: Settings, jobs: list[JobFile]) -> JobOptions:
    """How the jobs are run."""
    return job_options(request, nomad_settings, jobs)


@pytest.fixture
def accepted(request: pytest.FixtureRequest) -> Acceptance:
    """What does not stop the rehearsal."""
    return Acceptance(baseline=baseline_of(request.config), tolerates=partial(tolerates, request.node))


@pytest.mark.usefixtures("earlier_configuration")
def test_the_upgrade_destroys_nothing(upgrade: Upgrade, accepted: Acceptance, request: Any) -> None:
    """If there is a rollout, that applies the plan."""
    has_rolled = bool(upgrade.verdicts)  # a night runs the rollout first
    try:
        if upgrade.why_too_small:
            upgrade.apply_at_once(accepted.accepts)
        elif may_leave(request.config):
            end_cluster = partial(request._fixture_defs["nomad_cluster"].finish, request)  # the next test deploys anew
            if upgrade.apply_around_hosts(accepted.accepts, start_over=lambda: request.addfinalizer(end_cluster)):
                leave(request.config, "rollout")
        elif not has_rolled:
            upgrade.prepare()
    finally:
        note_results(request.node, [*upgrade.warnings, *upgrade.failures])
        tell(request.node, REPLACED, sorted(upgrade.replaced))
    of_next_hosts = [] if has_rolled else _next_hosts(upgrade, accepted, request.node)
    require_none([*upgrade.failures, *of_next_hosts])


@pytest.mark.usefixtures("rollable")
def test_the_new_ami_replaces_the_old_one_and_nothing_is_lost(
    nomad_cluster: Cluster,
    nomad_settings: Settings,
    change: Change,
    jobs: list[JobFile],
    options: JobOptions,
    _nomad_waivers: tuple[Waiver, ...],  # noqa: PT019
    accepted: Acceptance,
    upgrade: Upgrade,
    request: pytest.FixtureRequest,
) -> None:
    require_none(upgrade.obstacles(accepted.accepts))
    reported: set[str] = set()
    of_next_hosts: list[Result] = []
    postponed: list[CheckFailed] = []
    try:
        hosts = change.outdated(nomad_cluster)
        assert hosts, f"no host runs {change.old_amis()}; expected an example that takes its AMI from a variable"
        with (
            aged(nomad_cluster) as used,
            prepared_rehearsal(
                nomad_cluster,
                ami=change.only_ami,
                groups=sorted({host.instance.group for host in hosts}),
                waivers=_nomad_waivers,
                files=jobs,
                options=options,
                settle=nomad_settings.job_settle_time,
                accepted=accepted,
                # A failure that turns out to be the base's must not hide one of the branch.
                on_failure=postponed.append if request_of(request.config).is_review else None,
            ) as begin_rehearsal,
        ):

            def begin() -> None:
                if change.after.from_example:  # the test of the upgrade reports the first plan
                    require_none(upgrade.obstacles(accepted.accepts))
                    reported.update(value for one in upgrade.failures for value in one.values)
                begin_rehearsal()
                used.take_snapshots()  # now with the jobs

            if nomad_cluster.has("reapply"):
                upgrade.roll_out(begin)  # it plans while the jobs settle
                note_results(request.node, upgrade.warnings)
                of_next_hosts = _next_hosts(upgrade, accepted, request.node)
            else:
                begin()
            # Nomad's snapshots lack this setting, so `aged` has undone it. Not earlier: unlike `roll`, an instance
            # refresh does not wait for votes, and has to work with the cluster's own time.
            if not nomad_settings.attach:
                with suppress(AgentApiError):  # it only saves time; `roll` reports unhealthy servers
                    hasten_votes(nomad_cluster)
            change.replace_hosts(nomad_cluster, hosts)
    except TestkitError as error:
        note_results(request.node, _failures_in(postponed))
        if not (isinstance(error, UsageError) or is_night(request.config)):  # a night shows it anyway
            for old, new in change.pairs:
                error.add_note(_difference(nomad_cluster, nomad_settings, old, new))
        raise
    finally:
        request.node.user_properties.append((ROUTE, json.dumps(upgrade.route)))
    of_plans = [one for one in upgrade.failures if not reported.issuperset(one.values)] + of_next_hosts
    if postponed:
        request.node.stash[JUDGED_ALL] = True
        raise as_one(postponed, [*_failures_in(postponed), *of_plans])
    require_none(of_plans)


def _failures_in(errors: list[CheckFailed]) -> list[Result]:
    return [one for error in errors for one in failures_of(error, "the rollout")]


def _next_hosts(upgrade: Upgrade, accepted: Acceptance, test: pytest.Item) -> list[Result]:
    """Return the failures that are not accepted. Each result is noted at once, since a later step may raise."""
    failures = []
    for result in upgrade.next_hosts():
        note_results(test, [result])
        if result.outcome == FAILED and not accepted.accepts(result):
            failures.append(result)
    return failures


def _difference(cluster: Cluster, settings: Settings, old: str, new: str) -> str:
    """Return what `nomad-testkit ami diff` prints, or why it cannot."""
    try:
        found = diff_amis(
            settings, old, new, target=as_target(cluster.target), progress=log.info, ssh_user=cluster.ssh_user
        )
    except TestkitError as error:
        return f"\n`nomad-testkit ami diff {old} {new}` failed: {error}"
    return f"\n$ nomad-testkit ami diff {old} {new}\n{found}"
