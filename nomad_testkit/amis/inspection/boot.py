"""Find the units that fail at boot, and reboot an instance."""

from dataclasses import dataclass
from typing import TYPE_CHECKING

from nomad_testkit.agents.configuration import without_values
from nomad_testkit.amis.inspection.configuration import is_incomplete
from nomad_testkit.cluster.agent_failure import last_failure
from nomad_testkit.cluster.container_units import excused_on
from nomad_testkit.cluster.host import Host, UnitState
from nomad_testkit.errors import HostError
from nomad_testkit.files.scripts import parse_properties
from nomad_testkit.wait import Deadline, Ok, Pending, pending_on, wait_until

if TYPE_CHECKING:
    from mypy_boto3_ec2 import EC2Client

_STABLE_SECONDS = 3.0
"""How long an agent has to run: systemd calls a simple service active before it has read its configuration."""
_BOOT_ID = "cat /proc/sys/kernel/random/boot_id"


@dataclass(frozen=True, slots=True)
class Booted:
    """The result of a boot."""

    seconds: float | None
    """None if it was held up by an agent that waits for its cluster, as Consul does with Type=notify."""
    agents: dict[str, UnitState]
    """The states of the agents' units, by name."""
    failures: dict[str, str]
    """A description of each unit that has failed or keeps restarting, by name.

    An agent that starts at boot may fail until user data has completed its configuration, or time out while it waits
    for its cluster. Neither counts, nor does a unit that fails only because the host is a container.
    """


def await_boot(host: Host, deadline: Deadline) -> Booted:
    """Wait until the boot has finished, or only the agents are still starting. Raise WaitTimeout and HostError."""
    units = [agent.unit for agent in host.agents.values() if agent.unit]

    def probe() -> Ok[float | None] | Pending:
        shown = host.run("systemctl show -p UserspaceTimestampMonotonic,FinishTimestampMonotonic", sudo=True).stdout
        moments = {name: int(value) for name, value in parse_properties(shown).items()}
        if finished := moments["FinishTimestampMonotonic"]:
            return Ok((finished - moments["UserspaceTimestampMonotonic"]) / 1e6)
        jobs = [line.split() for line in host.run("systemctl list-jobs --no-legend", sudo=True).stdout.splitlines()]
        starting = {job[1] for job in jobs if job[-1:] == ["running"]}
        if (
            starting
            and starting <= set(units)
            and all(_settled(host, one, deadline).sub == "start" for one in starting)
        ):
            return Ok(None)
        return Pending(f"starting {', '.join(sorted(starting)) or 'nothing'}")

    seconds = wait_until("the end of the boot", probe, deadline=deadline, where=str(host), longest=2.0)
    agents = {unit: _settled(host, unit, deadline) for unit in units}
    waits = any(state.sub == "start" or state.result == "timeout" for state in agents.values())
    return Booted(None if waits else seconds, agents, _failures(host, agents))


def reboot(host: Host, ec2: EC2Client, deadline: Deadline) -> Booted:
    """Reboot an instance, and wait until SSH works and the boot has finished. Raise WaitTimeout and HostError."""
    before = host.run(_BOOT_ID).stdout

    @pending_on(HostError)
    def probe() -> Ok[None] | Pending:
        return Pending("the old boot still runs") if host.run(_BOOT_ID, timeout=10).stdout == before else Ok(None)

    ec2.reboot_instances(InstanceIds=[host.instance_id])
    wait_until("SSH after a reboot", probe, deadline=deadline, where=str(host), interval=0.5)
    return await_boot(host, deadline)


def _settled(host: Host, unit: str, deadline: Deadline) -> UnitState:
    """Wait until a unit is stopped, has failed, or has a process that keeps running, and return its state."""
    starts: dict[int, Deadline] = {}

    def probe() -> Ok[UnitState] | Pending:
        state = host.unit_state(unit)
        waits = state.sub == "start" and starts.setdefault(state.restarts, Deadline.after(_STABLE_SECONDS)).passed
        runs = waits or (state.active_seconds or 0) >= _STABLE_SECONDS
        return Ok(state) if runs or state.active == "inactive" or state.result != "success" else Pending(str(state))

    return wait_until(f"{unit} to start or fail", probe, deadline=deadline, where=str(host))


def _failures(host: Host, agents: dict[str, UnitState]) -> dict[str, str]:
    listed = host.run("systemctl list-units --state=failed,auto-restart --plain --no-legend", sudo=True).stdout
    others = [unit for line in listed.splitlines() if (unit := line.split()[0]) not in agents]
    excused = excused_on(host, others)
    others = [unit for unit in others if unit not in excused]
    failures = {}
    for state in [*(one for one in agents.values() if one.result != "success"), *map(host.unit_state, others)]:
        journal = last_failure(host.journal(state.unit, 1000))
        if state.unit not in agents or not (state.result == "timeout" or is_incomplete(journal)):
            failures[state.unit] = f"{state}; its journal has:\n{without_values(journal)}"
    return failures
