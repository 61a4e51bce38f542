"""The one target, cluster and AMI that the pytest-xdist workers of a run share."""

import hashlib
import json
from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager, closing, contextmanager, nullcontext, suppress
from dataclasses import asdict, replace
from functools import partial
from typing import TYPE_CHECKING, Any

from nomad_testkit.errors import BrokenError, Ec2Error, WaitTimeout
from nomad_testkit.interrupts import termination_raises, time_limit
from nomad_testkit.runs.tags import seconds_left
from nomad_testkit.wait import wait_until

if TYPE_CHECKING:
    from nomad_testkit.amis.recipe import Recipe
    from nomad_testkit.cluster.cluster import Cluster
    from nomad_testkit.events import Progress
    from nomad_testkit.examples.example import Example
    from nomad_testkit.plugin.xdist_workers import WorkerGroup
    from nomad_testkit.settings import Settings
    from nomad_testkit.targets import Source, Target

_RECOVERS = 120.0


def target(
    workers: WorkerGroup, variant: str, settings: Settings, progress: Progress
) -> AbstractContextManager[Source]:
    """Open the run's target, or use another worker's, or that of the setting `attach`."""
    from nomad_testkit.targets import attach_target, open_target

    if settings.attach:
        from nomad_testkit.plugin.attaching import attached_target

        return attached_target(settings)

    return workers.shared(
        f"target-{variant}" if variant else "target",
        lambda: open_target(settings, progress=progress),
        describe=lambda opened: opened.describe(),
        attach=attach_target,
        inherit=lambda _: None,  # every worker's lease keeps it up, and it ends with the last one
    )


def cluster(
    workers: WorkerGroup, variant: str, settings: Settings, example: Example, opened: Target, progress: Progress
) -> AbstractContextManager[Cluster]:
    """Deploy an example, or use the cluster that another worker has deployed from the same example and variant.

    With the setting `attach`, use that cluster, whatever the example.
    """
    if settings.attach:
        from nomad_testkit.plugin.attaching import attached_cluster

        return attached_cluster(settings, opened)
    from nomad_testkit.deployment.lifecycle import deployed

    @contextmanager
    def attach(description: Mapping[str, Any]) -> Iterator[Cluster]:
        attached = _current_cluster(description, opened, example)
        # The time limit applies to every user, because the creator waits for all of them.
        with (
            termination_raises(),
            time_limit(
                seconds_left(attached.expires), f"the time of {attached.run_id} is up: {attached.expires}", progress
            ),
            closing(attached),
        ):
            yield attached

    return workers.shared(
        f"cluster-{identity(example)}{variant}",
        lambda: deployed(settings, example, target=opened, progress=progress),
        describe=lambda made: made.describe(),
        attach=attach,
        inherit=partial(_inherit, settings=settings, opened=opened, progress=progress),
    )


def _current_cluster(description: Mapping[str, Any], opened: Target, example: Example) -> Cluster:
    """Return a described cluster with its current hosts: other workers may have replaced or added some."""
    from nomad_testkit.cluster.cluster import Cluster
    from nomad_testkit.runs.run import Run

    run = Run.by_id(description["run_id"])
    now = {**description, **run.description()} if run else description
    attached = Cluster.from_description(now, target=opened, example=example)
    if run is not None:
        attached = replace(attached, save=lambda changed: run.amend(changed.describe()))
    attached.refresh()
    return attached


def catch_up(shared: Cluster) -> None:
    """Learn what another worker has done to a cluster, and undo its faults if it has died. Raises FaultError."""
    from nomad_testkit.faults.recovery import require_recovered
    from nomad_testkit.runs.run import Run

    require_recovered(shared)
    if (run := Run.by_id(shared.run_id)) and not shared.is_connected:
        object.__setattr__(shared, "sizes", run.description()["sizes"] or shared.sizes)
    shared.refresh()
    shared.changes.touch(shared.own_hosts)
    # The other test may have ended with an agent that is still starting. If that lasts, this one's checks report it.
    for check in shared.fresh_evidence():
        with suppress(WaitTimeout, BrokenError):
            wait_until("the agents that another worker has touched", partial(check.verdict, shared), within=_RECOVERS)


@contextmanager
def ami(
    workers: WorkerGroup, variant: str, settings: Settings, recipe: Recipe, opened: Target, progress: Progress
) -> Iterator[str]:
    """Build an AMI with Packer, or use another worker's, or that of the setting `ami`."""
    from nomad_testkit.amis.build import BuiltAmi

    if settings.ami:
        yield settings.ami
        return
    with workers.shared(
        f"ami-{variant}" if variant else "ami",
        lambda: recipe.built(settings, target=opened, progress=progress),
        describe=asdict,
        attach=lambda description: nullcontext(BuiltAmi(**description)),
        inherit=partial(_inherit, settings=settings, opened=opened, progress=progress),
    ) as made:
        yield made.ami_id


def _inherit(description: Mapping[str, Any], *, settings: Settings, opened: Target, progress: Progress) -> None:
    """Destroy the run of a dead worker."""
    from nomad_testkit.deployment.teardown import destroy, forget_lost
    from nomad_testkit.runs.run import Run

    run = Run.by_id(description["run_id"])
    if run is None or settings.keep:
        return
    try:
        destroy(run, target=opened, progress=progress)
    except Ec2Error:
        forget_lost(run)  # the target has gone, and the run with it


def identity(example: Example) -> str:
    """Return a key that two examples share only if they deploy the same cluster."""
    facts = [str(example.folder), json.dumps(dict(example.variables), sort_keys=True, default=str)]
    return hashlib.sha256("\n".join(facts).encode()).hexdigest()[:16]
