"""Faults of an agent, by systemd on its host: stopped, killed, frozen."""

import shlex
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor

from nomad_testkit.agents.agent import AGENTS, AgentName
from nomad_testkit.agents.installation import SCRIPT, parse
from nomad_testkit.checks.host_state import has_booted
from nomad_testkit.checks.per_agent import hosts_of
from nomad_testkit.checks.units import STEADY_SECONDS
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host, UnitState, unit_properties
from nomad_testkit.errors import FaultError, UsageError, WaitTimeout, did_you_mean
from nomad_testkit.faults import impact
from nomad_testkit.faults.arguments import boolean
from nomad_testkit.faults.fault import Fault, checked_hosts, listed
from nomad_testkit.faults.repairs import Repairs, UndoOrder, describe_failure, undoes
from nomad_testkit.wait import Deadline, Ok, Pending, in_this_context, wait_until

WITHIN = 60.0
"""Seconds for a unit to reach the expected state."""
# In /run, so that a reboot removes it. Drop-ins apply in the order of their names, and the image may have others.
_DROP_IN = "/run/systemd/system/{unit}.d/zz-nomad-testkit-fault.conf"
_BACK = ("active", "activating")


def agent_fault(
    cluster: Cluster,
    agent: AgentName,
    hosts: Sequence[Host],
    what: str,
    make: Callable[[Host, str, Repairs], None],
    *,
    respawn: bool = False,
) -> Fault:
    """Make the fault that calls `make` with an agent's unit on several hosts at the same time. Raises UsageError."""
    if agent not in AGENTS:
        raise UsageError(f"agent: expected {' or '.join(AGENTS)}, found {agent!r}{did_you_mean(agent, AGENTS)}")
    chosen = checked_hosts(cluster, hosts)
    cluster.needs(agent)
    running = hosts_of(cluster, agent)
    if without := [host for host in chosen if host not in running]:
        raise UsageError(f"expected hosts with {agent}, found {listed(without)} in {without[0].instance.group}")

    def run(repairs: Repairs) -> None:
        units = {}
        for host in chosen:
            why = await_start(host, agent)
            units[host] = host.unit_of(agent)  # only now, since user data may create it
            if why:
                raise FaultError(f"{host}: {why}; only a running agent can be stopped, killed or frozen")
        at_once(chosen, lambda host: make(host, units[host], repairs))
        if respawn:
            impact.note_restart(cluster, chosen, repairs, (agent,))
        else:
            impact.note_down(cluster, chosen, repairs, (agent,))

    return Fault(f"{what} {agent} on {listed(chosen)}", run)


def at_once(hosts: Sequence[Host], do: Callable[[Host], None]) -> None:
    """Call a function for several hosts at the same time, and raise the first error once all have ended."""
    with ThreadPoolExecutor(len(hosts), thread_name_prefix="nomad-testkit-fault") as pool:
        done = [pool.submit(in_this_context(do), host) for host in hosts]
    failed = [error for future in done if (error := future.exception()) is not None]
    for other in failed[1:]:
        failed[0].add_note(f"and {describe_failure(other) if isinstance(other, Exception) else type(other).__name__}")
    if failed:
        raise failed[0]


def stop(cluster: Cluster, agent: AgentName, hosts: Sequence[Host]) -> Fault:
    """Make the fault that stops an agent as an operator does (`systemctl stop`)."""

    def make(host: Host, unit: str, repairs: Repairs) -> None:
        repairs.plan(f"start {agent} on {host}", _start, cluster, [host], agent=unit)
        host.run(f"systemctl stop {shlex.quote(unit)}", sudo=True, timeout=WITHIN * 2)

    return agent_fault(cluster, agent, hosts, "stop", make)


def kill(cluster: Cluster, agent: AgentName, hosts: Sequence[Host], *, respawn: bool) -> Fault:
    """Make the fault that kills an agent with SIGKILL; without `respawn` systemd does not start it again meanwhile."""
    boolean("respawn", respawn)

    def make(host: Host, unit: str, repairs: Repairs) -> None:
        drop_in = _DROP_IN.format(unit=unit)
        repairs.plan(f"start {agent} on {host}", _start, cluster, [host], agent=unit, drop_in=drop_in)
        if not respawn:
            folder, file = shlex.quote(drop_in.rpartition("/")[0]), shlex.quote(drop_in)
            keep = f"mkdir -p {folder} && printf '[Service]\\nRestart=no\\n' > {file} && systemctl daemon-reload"
            host.run(keep, sudo=True)
        host.run(_with_pid(host, unit, "kill -KILL $pid"), sudo=True)
        if not respawn:
            await_unit(host, unit, ("failed", "inactive"))

    return agent_fault(cluster, agent, hosts, "kill", make, respawn=respawn)


def freeze(cluster: Cluster, agent: AgentName, hosts: Sequence[Host]) -> Fault:
    """Make the fault that freezes an agent with SIGSTOP: its connections stay open, and nothing answers."""

    def make(host: Host, unit: str, repairs: Repairs) -> None:
        repairs.plan(f"thaw {agent} on {host}", _thaw, cluster, [host], agent=unit)
        host.run(_with_pid(host, unit, "kill -STOP $pid"), sudo=True)
        _await_process(host, unit, frozen=True)

    return agent_fault(cluster, agent, hosts, "freeze", make)


def _with_pid(host: Host, unit: str, command: str) -> str:
    """Return a script that runs a command with the process id of a unit's agent in $pid, or fails if there is none.

    The unit's main process may be a script. It is taken only if it has not started the agent yet.
    """
    name = next((name for name, known in host.known_agents.items() if known.unit == unit), unit)
    agent = parse(host.run(SCRIPT, sudo=True, check=False).stdout).process(name, unit)
    is_own = agent and agent.unit in ("", unit, f"{unit}.service")  # `su` moves it out of the unit's cgroup
    pid = agent.pid if agent and is_own else '$(systemctl show -p MainPID "$unit" | cut -d= -f2-)'
    check = '[ "$pid" -gt 0 ] || { echo "$unit has no process" >&2; exit 1; }'
    return f"unit={shlex.quote(unit)}; pid={pid}; {check}; {command}"


# In journals `agent` is the name of the unit: with .service, or without it if an earlier release wrote them.
@undoes("start agent", UndoOrder.HOST)
def _start(cluster: Cluster, hosts: Sequence[Host], *, agent: str, drop_in: str = "") -> None:
    """Start a unit without waiting until the agent is ready: it may need another one that is not started yet."""
    (host,) = hosts
    unit = shlex.quote(agent)
    clean = f"rm -f {shlex.quote(drop_in)} && systemctl daemon-reload; " if drop_in else ""
    host.run(f"{clean}systemctl reset-failed {unit}; systemctl start --no-block {unit}", sudo=True)
    await_unit(host, agent, _BACK)


@undoes("thaw agent", UndoOrder.HOST)
def _thaw(cluster: Cluster, hosts: Sequence[Host], *, agent: str) -> None:
    (host,) = hosts
    host.run(_with_pid(host, agent, "kill -CONT $pid"), sudo=True)
    _await_process(host, agent, frozen=False)


def await_unit(host: Host, agent: str, wanted: tuple[str, ...]) -> None:
    """Wait until a unit is in one of the wanted states. Raises WaitTimeout."""

    def probe() -> Ok[None] | Pending:
        state = host.unit_state(agent)
        if state.active in wanted:
            return Ok(None)
        return Ok(None) if "activating" in wanted and _has_job(host, agent) else Pending(str(state))

    wait_until(f"unit {agent} to be {' or '.join(wanted)}", probe, deadline=Deadline.after(WITHIN), where=str(host))


def await_start(host: Host, agent: str) -> str:
    """Wait until an agent that is starting has a process. Return why it has none, or an empty string.

    A process is enough for a fault: Consul's unit is active only once it has joined a cluster, which another fault
    may prevent. An agent that has crashed since it was started has to stay active for a while.
    """
    seen: list[UnitState] = []

    def probe() -> Ok[str] | Pending:
        seen.append(state := host.unit_state(agent))
        if _crashes(state) > max(_crashes(seen[0]), 1):
            return Ok(f"{state}, and keeps crashing")
        if state.active in ("active", "reloading"):
            steady = len(seen) == 1 or not state.restarts or (state.active_seconds or 0) >= STEADY_SECONDS
            return Ok("") if steady else Pending(str(state))
        if state.active == "activating":
            has_process = state.sub in ("start", "start-post") and not state.restarts
            return Ok("") if has_process else Pending(str(state))
        # The user data of a new instance may be about to start it.
        due = state.active == "deactivating" or _has_job(host, agent) or (not state.failed and not has_booted(host))
        # It may have started between the two questions.
        return Pending(str(state)) if due or host.unit_state(agent) != state else Ok(str(state))

    try:
        return wait_until(f"{agent} to start", probe, deadline=Deadline.after(WITHIN), where=str(host))
    except WaitTimeout:
        return f"{seen[-1]} after {WITHIN:g} s"


def _crashes(state: UnitState) -> int:
    return state.restarts + (state.sub == "auto-restart")


def _has_job(host: Host, unit: str) -> bool:
    """Return whether a unit waits for another one, as Nomad's start does for Consul's: it has no new state yet."""
    return unit_properties(host, host.units(unit)[0], "Job").get("Job", "") not in ("", "0")


def _await_process(host: Host, unit: str, *, frozen: bool) -> None:
    # The third field, after the name in parentheses, is T for a stopped process (proc(5)).
    look = _with_pid(host, unit, "sed 's/.*) //' /proc/$pid/stat | cut -c1")

    def probe() -> Ok[None] | Pending:
        state = host.run(look, sudo=True, check=False).stdout.strip()
        return Ok(None) if (state == "T") is frozen and state else Pending(f"its state is {state or 'unknown'}")

    what = f"{unit} to be {'frozen' if frozen else 'running'}"
    wait_until(what, probe, deadline=Deadline.after(WITHIN), where=str(host))
