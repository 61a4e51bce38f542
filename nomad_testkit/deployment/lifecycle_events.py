"""Emit a cluster's events: deploying, ready or failed, and its state at the beginning and at the end of its use."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import asdict

from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.elections import elections
from nomad_testkit.cluster.state import state_of
from nomad_testkit.cluster.timeline import HostTimeline
from nomad_testkit.errors import full_message, headline
from nomad_testkit.events import ClusterEvent, emit, has_listeners
from nomad_testkit.targets.base import Target
from nomad_testkit.targets.source import Source


@contextmanager
def deployment_events(
    run_id: str, example: str, target: Target, timeline: Callable[[], Sequence[HostTimeline]]
) -> Iterator[None]:
    """Emit that an example is being deployed and, if the block fails, why and how far its hosts have booted."""
    _emit_deploying(run_id, example, target)
    try:
        yield
    except BaseException as error:
        hosts = [asdict(host) for host in timeline()]
        emit(
            ClusterEvent(run_id, "failed", {"error": full_message(error), "cause": headline(error), "timeline": hosts})
        )
        raise


@contextmanager
def ready_events(cluster: Cluster) -> Iterator[None]:
    """Emit that a cluster is ready, and its states while the block uses it."""
    facts = {
        "timings": dict(cluster.timings),
        "timeline": [asdict(host) for host in cluster.timeline],
        "images": sorted({host.instance.image_id for host in cluster.hosts}),
        "security": cluster.secrets is not None and cluster.secrets.protect_agents,
    }
    emit(ClusterEvent(cluster.run_id, "ready", facts))
    with _states(cluster):
        yield


@contextmanager
def attachment_events(cluster: Cluster) -> Iterator[None]:
    """Emit the events of a cluster that outlives the `with` block: its states, and that it is kept."""
    _emit_deploying(cluster.run_id, cluster.example.name if cluster.example else "", cluster.target)
    try:
        with _states(cluster):
            yield
    finally:
        emit(ClusterEvent(cluster.run_id, "kept"))


def _emit_deploying(run_id: str, example: str, target: Source) -> None:
    facts = {"example": example, "target": target.name, "region": target.region}
    emit(ClusterEvent(run_id, "deploying", facts))


@contextmanager
def _states(cluster: Cluster) -> Iterator[None]:
    try:
        if has_listeners():
            emit(ClusterEvent(cluster.run_id, "state", asdict(state_of(cluster))))
        yield
    finally:
        if has_listeners():
            facts = asdict(state_of(cluster)) | {"elections": [asdict(election) for election in elections(cluster)]}
            emit(ClusterEvent(cluster.run_id, "state", facts))
