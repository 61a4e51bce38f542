"""The steps of an operation, which the report draws and to which `traffic` attributes lost requests."""

import logging
import time
from collections.abc import Iterator
from contextlib import AbstractContextManager
from dataclasses import asdict, replace

from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.elections import elections
from nomad_testkit.cluster.host import Host
from nomad_testkit.events import ClusterEvent, StepEvent, emit, has_listeners, under_way
from nomad_testkit.slips import with_block
from nomad_testkit.wait import repeating

logger = logging.getLogger(__name__)

PROGRESS_SECONDS = 20.0


@with_block
def step(cluster: Cluster, what: str, *hosts: Host, drain: bool = False) -> Iterator[None]:
    """Record the block as a step that changes `hosts`, with the cluster's hosts before and after it.

    Afterwards `require` waits for a response from these hosts' agents.

    >>> with step(cluster, f"replace {server}", server):  # doctest: +SKIP
    ...     ...
    """
    cluster.changes.before_change()
    # A server's journal, which has its elections, is lost with the server.
    note_hosts(cluster, leaders=not drain and any(map([*cluster.consul_servers, *cluster.nomad_servers].count, hosts)))
    logger.info("step: %s", what)
    now = time.time()
    event = StepEvent(cluster.run_id, what, now, now, tuple(host.instance_id for host in hosts), drain, failed=True)
    with under_way(event), _progress(what):
        try:
            yield
            event = replace(event, failed=False)
        finally:
            cluster.changes.touch(hosts)
            emit(replace(event, ended=time.time()))
            note_hosts(cluster)


def _progress(what: str) -> AbstractContextManager[None]:
    """Log now and then that a step is not over."""
    began = time.monotonic()

    def report() -> None:
        logger.info("step: %s, for %.0f s now", what, time.monotonic() - began)

    return repeating(report, PROGRESS_SECONDS, "report progress")


@with_block
def draining(cluster: Cluster, *hosts: Host) -> Iterator[None]:
    """Record the block as the drain of some clients."""
    with step(cluster, f"drain {', '.join(map(str, hosts))}", *hosts, drain=True):
        yield


def note_hosts(cluster: Cluster, *, leaders: bool = False) -> None:
    """Record which hosts `cluster` has now, with their AMIs; call it after a `refresh` that changed them. Never raises.

    With `leaders` it also reads the elections from the servers' journals, which can take some seconds.
    """
    if not has_listeners():
        return
    hosts = [{**asdict(host.instance), "name": cluster.names.get(host.instance_id, "")} for host in cluster.hosts]
    now = time.time()
    won = [asdict(election) for election in elections(cluster)] if leaders else []
    emit(ClusterEvent(cluster.run_id, "hosts", {"hosts": hosts, "elections": won}, now))
