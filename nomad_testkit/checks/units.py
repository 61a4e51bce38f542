"""The agents' systemd units on the hosts: a failed unit ends a wait at once, and a flapping one does not pass."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from weakref import WeakKeyDictionary

from nomad_testkit.agents.agent import AGENTS
from nomad_testkit.checks.per_agent import agents_of, hosts_of, own_hosts
from nomad_testkit.cluster.agent_failure import AgentFailure
from nomad_testkit.cluster.check import Answer, Check, ClusterView, Verdict, ask_every
from nomad_testkit.cluster.host import Host, UnitState
from nomad_testkit.errors import NeedsSsh
from nomad_testkit.wait import Broken, Ok, Pending, causes_in

AGENT_UNITS = ("consul", "nomad")

STEADY_SECONDS = 8.0
"""How long a unit has to be active before it counts: one that keeps crashing is active for moments, too."""

_restarts: WeakKeyDictionary[Host, dict[str, int]] = WeakKeyDictionary()
"""The number of restarts of each host's units at the last look."""


@dataclass(frozen=True, slots=True)
class UnitsView:
    """The units' states on one host, and why some have failed."""

    states: tuple[UnitState, ...]
    failures: tuple[AgentFailure, ...]
    """The units that have failed or crash."""
    restarts_before: Mapping[str, int] = field(default_factory=dict)
    """Each unit's number of restarts at the last look, if there was one."""


def _observe(host: Host, units: tuple[str, ...]) -> UnitsView:
    if not host.has_ssh:
        raise NeedsSsh(str(host))
    states = host.unit_states(*units)
    before = dict(_restarts.get(host, {}))
    _restarts[host] = before | {state.unit: state.restarts for state in states}
    crashed = [one for one in states if one.failed or one.result != "success" or _crashes(one, before.get(one.unit))]
    return UnitsView(states, tuple(AgentFailure.read(host, state.unit, state) for state in crashed), before)


def _crashes(state: UnitState, before: int | None) -> bool:
    return state.restarts > 0 and (state.active != "active" or _unsteady(state, before) is not None)


def _unsteady(state: UnitState, before: int | None) -> str | None:
    """Say why a unit that is active may be flapping, or None."""
    if before is not None and state.restarts > before:
        return f"{state}, {state.restarts - before} of them since the last look"
    if state.active_seconds is not None and state.active_seconds < STEADY_SECONDS:
        return f"{state}, and only for {state.active_seconds:.1f} s"
    return None


@dataclass(frozen=True)
class UnitsActive(Check[tuple[Answer[UnitsView], ...]]):
    """The units are active on all of their hosts; a failed one is Broken, with the end of its journal.

    ``consul`` and ``nomad`` stand for the agents' units, of any name. ``nomad`` belongs on the Nomad servers and
    clients and wherever it is enabled, every other unit on all hosts. The check runs `systemctl show` over SSH, so it
    also covers agents that do not answer their API. A unit that has been active for less than STEADY_SECONDS, or that
    was restarted since the last look, does not count: it may be flapping. It cannot be made without SSH. Of a
    connected cluster, only the hosts with Nomad count; NoFailedMembers covers its other Consul servers.

    >>> require(cluster, UnitsActive(("consul",)))  # doctest: +SKIP
    """

    units: tuple[str, ...] = AGENT_UNITS

    @property
    def wanted(self) -> str:
        return f"units {', '.join(self.units)} active on all of their hosts"

    def observe(self, cluster: ClusterView) -> tuple[Answer[UnitsView], ...]:
        """Ask systemd on every host, and read the journals of failed units."""
        homes: Mapping[str, set[Host]]
        homes = {agent: set(hosts_of(cluster, agent) if agent in agents_of(cluster) else ()) for agent in AGENTS}
        own = dict.fromkeys(own_hosts(cluster))
        units: dict[Host, tuple[str, ...]] = {}
        for host in own:
            # An agent that is enabled on a host has to run there, whatever the host's role.
            enabled = [name for name, agent in getattr(host, "known_agents", {}).items() if agent.enabled]
            if wanted := tuple(unit for unit in self.units if host in homes.get(unit, own) or unit in enabled):
                units[host] = wanted
        return ask_every(list(units), lambda host: _observe(host, units[host]))

    def judge(self, observed: tuple[Answer[UnitsView], ...]) -> Verdict:
        failed, waiting, restarted = list[Broken](), list[Pending](), []
        for answer in observed:
            failures, before = {one.name: one for one in answer.value.failures}, answer.value.restarts_before
            for state in answer.value.states:
                failure = failures.get(state.unit) or AgentFailure(state.unit, answer.host.instance_id, state)
                wrong = str(state) if state.active != "active" else _unsteady(state, before.get(state.unit))
                if state.failed:
                    failed.append(Broken(f"{answer.host}: {failure}", failure.cause))
                elif wrong:
                    waiting.append(Pending(": ".join([str(answer.host), wrong, *failure.errors[:1]]), failure.cause))
                elif state.restarts:
                    restarted.append(f"{answer.host}: {state}")
        if failed:
            return Broken("\n".join(one.reason for one in failed), causes_in(failed))
        if waiting:
            return Pending("; ".join(one.seen for one in waiting), causes_in(waiting))
        units = dict.fromkeys(state.unit for answer in observed for state in answer.value.states)
        return Ok("; ".join([f"units {', '.join(units)} are active on {len(observed)} hosts", *restarted]))
