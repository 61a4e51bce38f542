"""Age a cluster before its servers are replaced or upgraded, and judge afterwards what they have kept."""

import logging
import time
from collections.abc import Iterator, Mapping
from contextlib import ExitStack
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from nomad_testkit.agents.agent import AgentName
from nomad_testkit.checks import Answer, Check, ClusterView, Verdict, ask_every
from nomad_testkit.checks.per_agent import servers_of
from nomad_testkit.checks.retries import once_started
from nomad_testkit.cluster.answers import FORBIDDEN
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.errors import AgentApiError
from nomad_testkit.events import CheckEvent, emit
from nomad_testkit.operations.aging.objects import STOPPED_JOB, Objects, StateKept, fill_consul, fill_nomad, stop_a_job
from nomad_testkit.operations.aging.snapshots import PATIENCE_SECONDS, advance_index, raft_index, write_snapshots
from nomad_testkit.operations.health import WITHIN
from nomad_testkit.operations.upgrades import warn_of_skipped_versions
from nomad_testkit.slips import with_block
from nomad_testkit.wait import Ok, Pending

logger = logging.getLogger(__name__)

READ_SECONDS = 60.0
"""How long a healthy server may take to catch up, and to fetch the keys of variables."""


@dataclass(frozen=True)
class SnapshotLoaded(Check[tuple[Answer[int], ...]]):
    """Some servers of an agent have started from a snapshot, instead of replaying the log."""

    agent: AgentName
    servers: tuple[Any, ...] = field(repr=False)
    written: tuple[int, ...] = field(repr=False)
    """The indexes of the snapshots that the old servers wrote."""

    @property
    def wanted(self) -> str:
        return f"every new {self.agent.title()} server has loaded a snapshot of the old ones"

    def observe(self, cluster: ClusterView) -> tuple[Answer[int], ...]:
        """Ask each of the servers for the index of its last snapshot (GET /v1/agent/self)."""
        return ask_every(self.servers, lambda host: raft_index(host, self.agent, "last_snapshot_index"))

    def judge(self, observed: tuple[Answer[int], ...]) -> Verdict:
        first = min(self.written)
        if without := [f"{one.host} has {_snapshot(one.value)}" for one in observed if one.value < first]:
            return Pending(f"expected the snapshot at index {first}, but {', '.join(without)}")
        # A server may have written one of its own since; the log that it would have replayed instead was gone.
        return Ok(
            ", ".join(
                f"{one.host} has {'the' if one.value in self.written else 'a later'} one at index {one.value}"
                for one in observed
            )
        )


def _snapshot(index: int) -> str:
    return f"one at {index}" if index else "none"


@dataclass
class _Before:
    """The servers of one agent at the time of their snapshots."""

    agent: AgentName
    objects: Objects
    versions: Mapping[Host, str]
    advanced: bool
    """Whether a snapshot drops the log, which new servers could otherwise replay."""
    snapshots: tuple[int, ...] = ()
    control: str = ""
    """The path of a job that was stopped after the snapshots. Only Nomad's garbage collector removes that one too."""


class Aged:
    """A cluster with the state and the snapshots of an old one; see `aged`."""

    def __init__(self, cluster: Cluster, before: list[_Before], within: float) -> None:
        self._cluster, self._before, self._within = cluster, before, within
        self._verified = False

    def take_snapshots(self) -> None:
        """Let the old servers write their snapshots again, with the jobs that have started since. It undoes no write.

        Raises AgentApiError.
        """
        for before in self._before:
            if before.advanced:
                before.snapshots = tuple(write_snapshots(self._cluster, before.agent).values())
                logger.info("%s's servers have a snapshot at index %d", before.agent.title(), min(before.snapshots))
            if any(one.what == STOPPED_JOB for one in before.objects.stored):
                before.control = stop_a_job(before.objects, f"after-{max(before.snapshots, default=0)}")

    def verify(self) -> None:
        """Raise CheckFailed unless each new server has loaded a snapshot, and every server has all the state."""
        __tracebackhide__ = True
        self._verified = True
        self._cluster.refresh()
        logger.info("reading the state from before the snapshots back from every server")
        if checks := [check for before in self._before for check in self._checks(before)]:
            self._cluster.require(*checks, within=min(self._within, READ_SECONDS))

    def _checks(self, before: _Before) -> Iterator[Check[Any]]:
        cluster, agent, stored = self._cluster, before.agent, before.objects.stored
        if before.control and not once_started(lambda: _exists(cluster, before.control)):
            _not_judged(cluster, f"StateKept {agent}", "Nomad's garbage collector has removed the stopped jobs")
            stored = [one for one in stored if one.what != STOPPED_JOB]
        if stored:
            yield StateKept(agent, tuple(stored))
        versions = _versions(cluster, agent)
        for old in set(before.versions.values()):
            for version in set(versions.values()):
                warn_of_skipped_versions(cluster.run_id, agent, old, version)
        new = tuple(server for server, version in versions.items() if before.versions.get(server) != version)
        if new and before.snapshots:
            yield SnapshotLoaded(agent, new, before.snapshots)


def _exists(cluster: Cluster, path: str) -> bool:
    try:
        cluster.nomad.get(path)
    except AgentApiError as error:
        if error.is_transient:
            raise
        return error.status != 404
    return True


def _versions(cluster: Cluster, agent: AgentName) -> dict[Host, str]:
    def version(server: Host) -> str:
        try:
            return once_started(server.api(agent).version)
        except AgentApiError:  # it may have lost the cluster's token, too; the checks report that
            return ""

    return {server: version(server) for server in servers_of(cluster, agent)}


def _not_judged(cluster: Cluster, name: str, why: str) -> None:
    logger.warning("%s is not checked: %s", name, why)
    wanted = "the state of an old cluster survives"
    seen = f"not looked at: {why}"
    emit(CheckEvent(cluster.run_id, name, wanted, seen, False, time.time(), 0.0, looked_at=False, why_not=why))


def _advance(cluster: Cluster, agent: AgentName) -> bool:
    """Return whether the next snapshots drop the log, and report why if they do not."""
    try:
        if advance_index(cluster, agent):
            return True
        why = f"the writes to {agent.title()} did not pause within {PATIENCE_SECONDS:.0f} s"
    except AgentApiError as error:
        if error.status != FORBIDDEN:
            raise
        why = f"needs a management token of {agent.title()}"
    _not_judged(cluster, f"SnapshotLoaded {agent}", why)
    return False


def _age(cluster: Cluster, agent: AgentName, objects: Objects, within: float) -> _Before:
    logger.info("giving %s the state of a used cluster", agent.title())
    advanced = _advance(cluster, agent)
    (fill_nomad if agent == "nomad" else fill_consul)(objects)
    if objects.refused:
        _not_judged(cluster, f"StateKept {agent}", f"needs a token that may write {', '.join(objects.refused)}")
    if objects.stored:  # a snapshot has only what its server has applied
        cluster.require(StateKept(agent, tuple(objects.stored)), within=min(within, READ_SECONDS))
    return _Before(agent, objects, _versions(cluster, agent), advanced)


@with_block
def aged(cluster: Cluster, *, within: float = WITHIN) -> Iterator[Aged]:
    """Give a cluster the state of a used one, in snapshots that the servers which the block starts have to load.

    Nomad gets a namespace, a node pool, a job with three versions, a stopped job, and variables from before and after a
    rotation of its root key. Consul gets keys. Both get a policy, a role and a token if they have ACLs. Kinds that the
    servers do not support are left out. No configuration changes, and no agent restarts.

    After the block, unless it has called `verify` itself, every server has to return all of it from its own state, and
    those that are new or have a new version have to have loaded a snapshot. Then the objects are deleted.

    The servers restore a snapshot of their own at the start, so start your own writes inside the block. Raises Lacking
    for a connected cluster, AgentApiError, and CheckFailed.

    >>> with aged(cluster):  # doctest: +SKIP
    ...     roll(cluster, ami=new)
    """
    __tracebackhide__ = True
    cluster.needs("dedicated")
    with ExitStack() as stack:
        before = []
        for agent in cluster.agents:
            objects = Objects(partial(getattr, cluster, agent))
            stack.callback(objects.delete)
            before.append(_age(cluster, agent, objects, within))
        state = Aged(cluster, before, within)
        state.take_snapshots()
        yield state
        if not state._verified:
            state.verify()
