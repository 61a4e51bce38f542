"""Rehearse a change of a cluster's hosts while it serves requests and writes."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import TYPE_CHECKING

from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.faults.workload import writing
from nomad_testkit.operations.health import WITHIN, once_started
from nomad_testkit.operations.http_traffic.flow import traffic
from nomad_testkit.operations.http_traffic.sample import sample_service
from nomad_testkit.operations.rollout.baseline import take_baseline

if TYPE_CHECKING:
    from nomad_testkit.audit.waivers import Waiver

_CANARY = "nomad-testkit/rehearsal"


@contextmanager
def rehearsal(
    cluster: Cluster,
    *,
    ami: str | None = None,
    groups: Collection[str] | None = None,
    service: str | None = None,
    waivers: Iterable[Waiver] = (),
    within: float = WITHIN,
) -> Iterator[None]:
    """Send requests and writes to a cluster while the block replaces its hosts, then judge it.

    The requests go to `service`, a name or a URL as for `traffic`; by default to a `sample_service`, if the cluster has
    Nomad clients. Raises CheckFailed if a request or an acknowledged write was lost, or as `Baseline.verify` does,
    which takes the other arguments.

    >>> with rehearsal(cluster, ami=new):  # doctest: +SKIP
    ...     roll(cluster, ami=new)
    """
    __tracebackhide__ = True
    cluster.needs("dedicated")
    with ExitStack() as stack:
        if service is None and cluster.nomad_clients:
            service = stack.enter_context(sample_service(cluster, count=max(2, len(cluster.nomad_clients))))
        if cluster.has("nomad"):  # the workload's variable is encrypted anew with each write
            once_started(lambda: cluster.nomad.put_variable(_CANARY, {"written": "before the rollout"}))
        before = take_baseline(cluster)
        judges: list[Callable[[], object]] = []
        if service is not None:
            judges.append(stack.enter_context(traffic(cluster, service, within=within)).require_no_loss)
        judges.append(partial(stack.enter_context(writing(cluster)).verify, within))
        yield
        before.verify(ami=ami, groups=groups, waivers=waivers, within=within, also=judges)
