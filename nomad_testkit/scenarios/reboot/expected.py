"""What a host has to have after a boot, and the judges of what it has instead. Nothing here does I/O."""

from collections.abc import Mapping, Sequence, Set
from dataclasses import dataclass, field
from typing import Any

from nomad_testkit.agents.agent import AgentName
from nomad_testkit.checks.host_state import Unit, remedy_for_loss
from nomad_testkit.cluster.agent_failure import AgentFailure
from nomad_testkit.cluster.host import UnitState
from nomad_testkit.cluster.host_watch import CRASHES
from nomad_testkit.cluster.log_lines import FOLLOWS
from nomad_testkit.errors import Cause, stable
from nomad_testkit.wait import Broken, Pending

_ABSENT = Unit("inactive", stays=False)


@dataclass(frozen=True, slots=True)
class Expected:
    """What a host has to have; a successor has only the abilities."""

    abilities: frozenset[str]
    identities: Mapping[AgentName, Mapping[str, Any]] = field(default_factory=dict)
    units: Mapping[str, Unit] = field(default_factory=dict)
    belongings: frozenset[str] = frozenset()
    has_booted: bool = False


def judge_identity(host: str, agent: AgentName, before: Mapping[str, Any], now: Mapping[str, Any]) -> Broken | None:
    """Require that an agent is who it was. A fact that it does not report yet has not changed."""
    changes, causes = [], []
    for name, was in before.items():
        if now.get(name) not in (None, "", was):
            changes.append(f"{agent}'s {name} was {was} and is {now[name]}")
            causes.append(Cause("identity-changed", f"{agent}: {name}", host))
    if changes:
        return Broken("; ".join(changes), tuple(causes))
    return None


def does_not_start(state: UnitState) -> bool:
    """Return whether systemd has given an agent up, or restarts it for ever."""
    return state.failed or (state.restarts >= CRASHES and state.active != "active")


def judge_agent_failure(agent: AgentName, state: UnitState, failure: AgentFailure) -> Broken:
    """Explain an agent that does not start by its first error, or else by the state of its unit."""
    why = failure.errors[0] if failure.errors else state
    return Broken(f"{agent} does not start: {why}", failure.cause)


def judge_boot(host: str, jobs: str, silence: Pending | None) -> Pending:
    """Explain a boot that has not finished by the output of `systemctl list-jobs`, and any agent's silence."""
    running = [job.split()[1] for job in jobs.splitlines() if "running" in job]
    seen = f"its boot waits for {', '.join(running) or 'systemd'}"
    if silence is not None:
        return Pending(f"{seen}; {silence.seen}", silence.cause)
    return Pending(seen, Cause("boot-unfinished", host=host))


def failed_units(expected: Expected, units: Mapping[str, Unit]) -> list[str]:
    """List the units that were active, and have failed."""
    failed = []
    for name, before in expected.units.items():
        if before.active == "active" and units.get(name, _ABSENT).active == "failed":
            failed.append(name)
    return failed


def judge_failed_units(last_lines: Mapping[str, str], causes: Sequence[Cause]) -> Broken:
    """Explain each failed unit by the last line that it has logged."""
    clauses = []
    for name, line in last_lines.items():
        reason = f": {line}" if line else ""
        clauses.append(f"{name} was active and has failed{reason}")
    return Broken("; ".join(clauses), tuple(causes))


def losses(expected: Expected, abilities: Set[str], units: Mapping[str, Unit], belongings: Set[str]) -> list[str]:
    """List what a host is missing."""
    lost = sorted(expected.abilities - abilities)
    for name, before in expected.units.items():
        if before.active == "active" and before.stays and units.get(name, _ABSENT).active != "active":
            lost.append(f"the unit {name}")
    return lost + sorted(expected.belongings - belongings)


def judge_losses(host: str, lost: Sequence[str], drivers: Mapping[str, Mapping[str, Any]]) -> Pending:
    """Describe some losses; `drivers` are those of the host's node, which say why one is missing."""
    reasons = ""
    for name, driver in drivers.items():
        if f"the driver {name}" in lost:
            reasons += f" ({name}: {driver['HealthDescription']})"
    causes = tuple(Cause("missing-after-boot", stable(what), host, remedy_for_loss(what)) for what in lost)
    return Pending(f"it is missing {'; '.join(lost)}{reasons}", causes)


def with_logged_errors(failure: Broken, errors: Mapping[AgentName, Sequence[str]]) -> Broken:
    """Add the errors that the agents log, unless the failure has them, or they only follow from another."""
    first, *details = failure.reason.splitlines()
    lines = [first]
    for agent, logged in errors.items():
        for error in logged:
            if FOLLOWS.search(error) or error in failure.reason:
                continue
            lines.append(f"    {agent} logs: {error}")
    return Broken("\n".join([*lines, *details]), failure.cause)
