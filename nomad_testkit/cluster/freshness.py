"""Whether what the servers report is evidence: newer than the test's last action, and not of a host that is cut off."""

import math
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from dataclasses import dataclass
from functools import cached_property, partial
from typing import Any, Protocol, cast

from nomad_testkit.agents.agent import AgentName
from nomad_testkit.changes.log import ChangeLog, Progress, Verb, not_acting
from nomad_testkit.changes.outages import Outage, is_cut_off
from nomad_testkit.cluster.matching import HostIndex, Listed
from nomad_testkit.errors import AgentApiError
from nomad_testkit.jobs.base import BaseJob
from nomad_testkit.jobs.effects import progress_of, seconds_to_render
from nomad_testkit.wait import Pending

Json = Mapping[str, Any]

DELIVERY_SECONDS = 2.0
"""For a change to reach a client, and for its effect to reach the servers."""
FOLLOW_SECONDS = 60.0
"""For how long checks wait for Nomad to carry out a verb; a rolling update can take far longer."""
NOTICE_SECONDS = 90.0
"""For servers to notice a silent agent: up to 30 s by a heartbeat, and about 40 s by Nomad's gossip."""


@dataclass(frozen=True, slots=True)
class Settling(Pending):
    """All looks right, but the results may be from before the test's last action. This wait is no part of `within`."""

    seconds: float = 0.0
    """How long it takes until they cannot be."""


@dataclass(frozen=True, slots=True)
class Unnoticed(Pending):
    """All looks right, but only because the servers have not noticed a fault. `require` does not end on this."""

    seconds: float = 0.0
    """How long they may still take."""


class Placed(Protocol):
    """An allocation: the Raft index at which it was created, and the name and the id of its node."""

    @property
    def created(self) -> int: ...
    @property
    def node(self) -> str: ...
    @property
    def node_id(self) -> str: ...


@dataclass(frozen=True, slots=True)
class _Question:
    began: float
    wants_fresh: bool


_question: ContextVar[_Question | None] = ContextVar("question", default=None)


@contextmanager
def asking(*, fresh: bool = True) -> Iterator[None]:
    """Let the block's checks judge the actions so far: a thread that goes on acting must not put them off for ever.

    Without `fresh`, they take the servers' present view. An enclosing block decides instead.
    """
    token = _question.set(_question.get() or _Question(time.monotonic(), fresh))
    try:
        with not_acting():
            yield
    finally:
        _question.reset(token)


def changes_of(cluster: object) -> ChangeLog:
    """Return a cluster's log; a user's own view of a cluster has none."""
    changes = getattr(cluster, "changes", None)
    return changes if isinstance(changes, ChangeLog) else ChangeLog()


class Outages:
    """The agents that faults have cut off, for one look of a check."""

    def __init__(self, cluster: Any) -> None:
        self._cluster = cluster
        question = _question.get()
        self._wants_fresh = question is None or question.wants_fresh

    @cached_property
    def lasting(self) -> Sequence[Outage]:
        """All that count for this look."""
        return changes_of(self._cluster).outages() if self._wants_fresh else ()

    def cuts_off(self, agent: AgentName, find_host: Callable[[], str | None]) -> bool:
        """Return whether the agent of a host is cut off. `find_host` returns its id, and is called only if needed."""
        if not self.lasting or (host := find_host()) is None:
            return False
        servers = self._cluster.consul_servers if agent == "consul" else self._cluster.nomad_servers
        return is_cut_off(host, agent, [server.instance_id for server in servers], self.lasting)

    def objection(self, agent: AgentName, find_host: Callable[[], str | None]) -> Pending | None:
        """Object to a report that an agent, or something on its host, is well, if a fault has cut it off."""
        if not self.cuts_off(agent, find_host):
            return None
        seen = f"a fault has cut off {agent} on {find_host()}, which the servers have not noticed"
        seconds = max(outage.begins_at for outage in self.lasting) + NOTICE_SECONDS - time.monotonic()
        return Unnoticed(f"{seen} yet", seconds=seconds) if seconds > 0 else Pending(seen)


class Freshness:
    """The test's actions, for one look of a check. Create it before the requests whose results it judges."""

    def __init__(self, cluster: Any, jobs: Iterable[BaseJob] = ()) -> None:
        """`jobs` are those that the check is about. It asks Nomad about the verbs that it has not carried out yet."""
        jobs = list(jobs)
        self._cluster = cluster
        self._question = _question.get() or _Question(time.monotonic(), wants_fresh=True)
        # A job that the cluster has not made has a log of its own.
        self._logs = list(dict.fromkeys([changes_of(cluster), *(job.changes for job in jobs)]))
        own = [job.changes.last_verb(job) for job in jobs]
        self._verbs = [verb for log in self._logs for verb in log.verbs() if verb.is_of_this_test or verb in own]
        for verb in self._verbs if self._question.wants_fresh else ():
            self._follow(verb)
        self.outages = Outages(cluster)
        self.asked_at = time.monotonic()

    def _follow(self, verb: Verb) -> None:
        if verb.progress is Progress.DONE:
            return
        try:
            progress = progress_of(cast("BaseJob", verb.job))
        except AgentApiError:  # a service can be healthy while a fault silences Nomad
            progress = Progress.DONE
        if progress is Progress.UNDER_WAY and time.monotonic() > verb.requested_at + FOLLOW_SECONDS:
            progress = Progress.DONE
        if progress not in (verb.progress, Progress.UNDER_WAY):
            verb.progressed_at, verb.progress = time.monotonic(), progress

    def has_actions(self) -> bool:
        """Return whether the test has done anything that results may be older than."""
        return self._last_effect(lambda: None, None) > -math.inf

    def seconds_left(self, find_host: Callable[[], str | None], delay: float) -> float:
        """Return how much too early this look is for something on a host that shows an effect after `delay` seconds."""
        return self.too_early(self._last_effect(find_host, None), delay)

    def seconds_left_of(self, job: BaseJob, allocation: Placed, group: Json, period: float = 0.0) -> float:
        """Do as `seconds_left` for an allocation of a task group, whose results are renewed every `period` seconds."""
        own = job.changes.last_verb(job)
        seconds = self.seconds_left_by_others(job, allocation, group, period)
        if own and allocation.created < own.index:
            return max(seconds, self.too_early(self._effect_of(own), period))
        return seconds

    def seconds_left_by_others(self, job: BaseJob, allocation: Placed, group: Json, period: float) -> float:
        """Do as `seconds_left_of`, but without the job's own last verb."""
        own = job.changes.last_verb(job)
        effect_at = self._last_effect(partial(self.host_of_allocation, allocation), own)
        if own and allocation.created >= own.index and effect_at <= own.requested_at:
            return 0.0  # it did not exist yet
        return self.too_early(effect_at, seconds_to_render(group) + period)

    def too_early(self, effect_at: float, delay: float) -> float:
        """Return how much too early this look is for an effect that takes `delay` seconds to show on its host."""
        return max(0.0, effect_at + DELIVERY_SECONDS + delay - self.asked_at)

    def _last_effect(self, find_host: Callable[[], str | None], besides: Verb | None) -> float:
        if not self._question.wants_fresh:
            return -math.inf
        anywhere = [min(log.acted_at(), self._question.began) for log in self._logs]
        on_host = [log.acted_on(find_host) for log in self._logs]
        verbs = [self._effect_of(verb) for verb in self._verbs if verb.is_of_this_test and verb is not besides]
        return max([*anywhere, *on_host, *verbs])

    def _effect_of(self, verb: Verb) -> float:
        if not self._question.wants_fresh:
            return -math.inf
        if verb.requested_at > self._question.began:  # by another thread
            return self._question.began
        return self.asked_at if verb.progress is Progress.UNDER_WAY else verb.progressed_at

    @cached_property
    def _hosts(self) -> HostIndex:
        return HostIndex.of(self._cluster)

    def host_of(self, node: Listed) -> str | None:
        """Return the id of a node's host, also of one that is gone; None if it is on none of the cluster's."""
        host = self._hosts.find(node)
        return host.instance_id if host else None

    def host_of_allocation(self, allocation: Placed) -> str | None:
        """Do as `host_of` for the node of an allocation."""
        return self.host_of(self._nodes.get(allocation.node_id) or Listed(allocation.node, id=allocation.node_id))

    @cached_property
    def _nodes(self) -> Mapping[str, Listed]:
        """An allocation has no address, and hosts of one image may share a name."""
        for server in self._cluster.nomad_servers:
            with suppress(AgentApiError):
                return {node.id: node for node in map(Listed.of, server.nomad.nodes(stale=True))}
        return {}
