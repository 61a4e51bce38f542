"""Use a cluster that `nomad-testkit up` has deployed, without destroying it."""

import logging
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import replace
from typing import TYPE_CHECKING, NoReturn, cast

from nomad_testkit.errors import Ec2Error, FaultError, Lacking, SettingsError, TestkitError, UsageError, errors_as
from nomad_testkit.examples.example import Example
from nomad_testkit.runs.run import Run
from nomad_testkit.targets.source import is_connected

if TYPE_CHECKING:
    from nomad_testkit.cluster.cluster import Cluster
    from nomad_testkit.settings import Settings
    from nomad_testkit.targets import Source

logger = logging.getLogger(__name__)


def attached_run(settings: Settings) -> Run:
    """Return the run that the setting `attach` names. Raise SettingsError unless `up` has left it up."""
    source = settings.source("attach")
    with errors_as(SettingsError, source, UsageError):
        run = Run.find(str(settings.attach))
    description = run.description()
    if not (description.get("kept") and description.get("hosts")):
        raise SettingsError(
            f"{source}: {run} belongs to the process that deploys it; expected one that `nomad-testkit up` left up"
        )
    return run


def finds_connected(settings: Settings) -> bool:
    """Return whether the setting `attach` names a cluster that `connect` found; False if there is no such run."""
    try:
        return is_connected(attached_run(settings).description())
    except TestkitError:
        return False


class NoExample:
    """Stands for the example of a cluster that was not deployed from one."""

    def __init__(self, run: Run) -> None:
        self._run = run

    def __getattr__(self, name: str) -> NoReturn:
        """Say that there is none."""
        raise Lacking(f"expected a cluster that nomad_testkit deployed, found {self._run}: it has no example")


def attached_example(settings: Settings) -> Example:
    """Return the example as the run deployed it, or a NoExample. Raise SettingsError if it has changed too much."""
    run = attached_run(settings)
    if finds_connected(settings):
        return cast("Example", NoExample(run))
    with errors_as(SettingsError, f"{settings.source('attach')}: the infrastructure of {run} has changed", UsageError):
        return Example.from_description(run.description()["example"])


def refuse_topology(settings: Settings, asked: tuple[str, ...], topology: str) -> None:
    """Raise SettingsError if the marks of tests ask for another topology than the cluster's."""
    from nomad_testkit.plugin import topologies

    if finds_connected(settings):
        if asked and topology != topologies.CONNECTED:
            raise SettingsError(
                f"{settings.source('attach')}: `connect` found {attached_run(settings)}, but some tests are marked "
                f"{topology}, for a cluster that nomad_testkit deploys. Deselect them with -m {topologies.CONNECTED}"
            )
        return
    example = attached_example(settings)
    try:
        topologies.refuse_another(example, asked, topology)
    except UsageError as error:
        kind = "an encrypted" if not example.security.lacking else f"a {example.roles.topology}"
        raise SettingsError(
            f"{settings.source('attach')}: {attached_run(settings)} is {kind} cluster, deployed from "
            f"{example.folder}, but some tests are marked {topology}. Deselect them with "
            f"-m {topologies.mark_for(example)}, or attach to a cluster that is {topology}"
        ) from error


@contextmanager
def attached_target(settings: Settings) -> Iterator[Source]:
    """Use the run's target, and keep others from destroying the run meanwhile.

    Raise SettingsError if the run is being destroyed, or if its embedded EC2 is gone.
    """
    from nomad_testkit.targets import attach_target

    run, source = attached_run(settings), settings.source("attach")
    if (lock := run.held(shared=True)) is None:
        raise SettingsError(f"{source}: {run} is in use: it is being deployed or destroyed")
    with ExitStack() as stack:
        stack.callback(lock.release)
        with errors_as(SettingsError, f"{source}: {run} is gone with its embedded EC2", Ec2Error):
            target = stack.enter_context(attach_target(run.description()["target"]))
        yield target


@contextmanager
def attached_cluster(settings: Settings, target: Source) -> Iterator[Cluster]:
    """Yield the run's cluster with its current instances.

    Undo the faults that killed processes left behind first. Raise SettingsError if that fails.
    """
    from nomad_testkit.cluster.cluster import Cluster
    from nomad_testkit.deployment.lifecycle_events import attachment_events
    from nomad_testkit.faults.recovery import require_recovered
    from nomad_testkit.provision.existing.left_jobs import left_jobs
    from nomad_testkit.provision.terraform.changes.regrouping import regroup_after_kill
    from nomad_testkit.runs.substituted import stored_substitutions
    from nomad_testkit.substitutions import record

    example = None if finds_connected(settings) else attached_example(settings)
    run = attached_run(settings)
    cluster = replace(
        Cluster.from_description(run.description(), target=target, example=example),
        save=lambda changed: run.amend(changed.describe()),
    )
    with closing(cluster):
        with errors_as(SettingsError, settings.source("attach"), FaultError):
            for fault in require_recovered(cluster):
                logger.warning("%s: %s", cluster.run_id, fault)
        regroup_after_kill(run, cluster)
        cluster.refresh()
        for job in left_jobs(cluster):
            logger.warning("%s: %s", cluster.run_id, job)
        record(stored_substitutions(run.folder))
        with attachment_events(cluster):
            yield cluster
