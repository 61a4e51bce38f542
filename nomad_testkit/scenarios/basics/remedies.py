"""Remedies for a failed restart or kill, chosen by the agent's unit as systemd has loaded it."""

from collections.abc import Mapping

from nomad_testkit.agents.time_spans import seconds
from nomad_testkit.cluster.host import Host, unit_properties

Properties = Mapping[str, str]
"""Those of a unit; empty for an agent without one."""

HEARTBEAT_SECONDS = 10.0
"""Nomad's default for both heartbeat_grace and min_heartbeat_ttl. A shorter absence never costs a client its tasks."""
_HOOKS = ("ExecStartPre", "ExecStop", "ExecStopPost")
_STATE = ("Id", "ActiveState", "SubState", "Result", "Job", "OnFailure", "UpheldBy")
_POLICY = ("Restart", "RestartUSec", "RestartPreventExitStatus", "SuccessExitStatus", "StartLimitBurst", "KillMode")


def properties_of(host: Host, unit: str) -> Properties:
    """Query systemd about a unit, if there is one. Raises HostError."""
    if not unit:
        return {}
    return unit_properties(host, unit, *_STATE, *_POLICY, *_HOOKS, sudo=True)


def restart_delay(unit: Properties) -> float:
    """Return a unit's RestartSec."""
    span = unit.get("RestartUSec", "0")
    return 0.0 if span == "0" else seconds(span)


def for_delay(unit: Properties) -> str:
    """Return the remedy for an agent that systemd restarts too late."""
    return f"Lower RestartSec={restart_delay(unit):g} in {unit['Id']} to a few seconds."


def for_staying_down(unit: Properties) -> str:
    """Return the remedy for a killed agent that its supervisor has given up."""
    if not unit:
        return "See autorestart and startretries of its program in supervisord."
    name, policy = unit["Id"], unit["Restart"]
    if unit.get("Result") == "start-limit-hit":
        return f"Raise StartLimitBurst={unit['StartLimitBurst']} in {name}, or set StartLimitIntervalSec=0."
    if policy not in ("always", "on-failure"):
        return f"Set Restart=on-failure in {name}."
    for setting in ("RestartPreventExitStatus", "SuccessExitStatus"):
        if {"KILL", "137"} & set(unit.get(setting, "").split()):
            return f"Remove {setting}={unit[setting]} from {name}."
    if policy == "on-failure" and unit.get("Result") == "success":
        return f"systemd saw no failure: let a wrapper script `exec` the agent, or set Restart=always in {name}."
    return f"Read `journalctl -u {name}`: it has Restart={policy}, and its result is {unit.get('Result')}."


def for_ended_task(unit: Properties) -> str:
    """Return the remedy for a task whose process did not outlive its client's."""
    if unit.get("KillMode") in ("control-group", "mixed"):
        return f"Set KillMode=process in {unit['Id']}, which has KillMode={unit['KillMode']}."
    return for_lost_task(unit)  # a client that returns late stops the tasks that the servers have given up


def for_lost_task(unit: Properties) -> str:
    """Return the remedy for a task that the servers have given up."""
    if restart_delay(unit) >= HEARTBEAT_SECONDS:
        return for_delay(unit)
    return f"Check that {_suspects(unit)} does not end tasks, delete the data directory, or outlast heartbeat_grace."


def for_orphan(unit: Properties) -> str:
    """Return the remedy for a task that its client has forgotten."""
    return f"Check that {_suspects(unit)} keeps the data directory, and read why the client did not restore the task."


def _suspects(unit: Properties) -> str:
    # Only their names: a command line may have a secret.
    hooks = [name for name in _HOOKS if unit.get(name)]
    return f"the {' or '.join(hooks)} of {unit['Id']}, or a wrapper script," if hooks else "whatever starts Nomad"
