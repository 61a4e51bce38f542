"""Rules: the cluster survives a restart of an agent or a host."""

from __future__ import annotations

import re
from collections.abc import Iterator
from functools import partial

from nomad_testkit.agents.configuration import without_values
from nomad_testkit.audit.facts import AgentFacts, HostFacts, per_agent
from nomad_testkit.audit.rule import NotChecked
from nomad_testkit.audit.rule import rule as any_rule

rule = partial(any_rule, topic="Survives a restart")

_VOLATILE = re.compile(r"/(tmp|var/tmp|run|dev/shm)(/|$)")
_OF_THE_COMMAND_LINE = re.compile(r"without (providing|configuring|enabling)|(cannot|must) be set without")
"""The validator misses a setting that an option may supply."""


@rule("agent-not-running", "error", remedy="Read the journal of its unit, remove the cause and start it.")
@per_agent
def agent_not_running(agent: AgentFacts) -> Iterator[str]:
    """An agent that is down has used up the margin for the next failure."""
    if not agent.section("binary"):
        yield f"no process runs `{agent.name} agent`; its unit is {agent.unit.get('ActiveState', 'missing')}"


@rule("no-unit", "warning", remedy="Run the agent as a systemd service, unless another supervisor restarts it.")
@per_agent
def no_unit(agent: AgentFacts) -> Iterator[str]:
    """Nothing starts an agent again that was started by hand or by user data."""
    if agent.section("binary") and agent.unit.get("MainPID", "0") == "0":
        yield f"{agent.name} runs outside of a systemd unit of its own"


@rule("unit-not-enabled", "error", remedy="Run `systemctl enable` for the unit, in the image or the user data.")
@per_agent
def unit_not_enabled(agent: AgentFacts) -> Iterator[str]:
    """The agent is gone after a reboot: user data runs only at the first boot."""
    state = agent.unit.get("UnitFileState", "enabled")
    if state not in ("enabled", "alias", "generated", "indirect") and not agent.section("wanted"):
        yield f"{agent.unit['Id']} is {state or 'not installed'} (UnitFileState), so it is not enabled at boot"


@rule("no-restart", "error", remedy="Set Restart=on-failure, and allow several starts.", on_images=True)
@per_agent
def no_restart(agent: AgentFacts) -> Iterator[str]:
    """An agent that crashes stays down."""
    if not (unit := agent.unit):
        return
    if unit["Restart"] not in ("always", "on-failure"):
        yield f"{unit['Id']} has Restart={unit['Restart']}"
    elif unit.get("StartLimitBurst") == "1" and unit.get("StartLimitIntervalUSec") != "0":
        yield f"{unit['Id']} has StartLimitBurst=1 within {unit.get('StartLimitIntervalUSec')}"


@rule("kill-mode", "error", remedy="Set KillMode=process in Nomad's unit.", on_images=True)
@per_agent
def kill_mode(agent: AgentFacts) -> Iterator[str]:
    """A restart of a Nomad client kills its executors and log collectors, and with them its tasks."""
    runs_tasks = agent.name == "nomad" and (agent.is_client or agent.host.is_image)
    if runs_tasks and (mode := agent.unit.get("KillMode")) in ("control-group", "mixed"):
        yield f"{agent.unit['Id']} has KillMode={mode}"


@rule("abrupt-stop", "warning", remedy="Stop the agent with SIGINT or SIGTERM, and give it time.", on_images=True)
@per_agent
def abrupt_stop(agent: AgentFacts) -> Iterator[str]:
    """An agent that is killed can neither hand over its leadership nor leave."""
    if (unit := agent.unit) and unit["KillSignal"] not in ("2", "15"):
        yield f"{unit['Id']} has KillSignal={unit['KillSignal']}"
    elif unit and seconds(unit["TimeoutStopUSec"]) < 2:
        yield f"{unit['Id']} has TimeoutStopSec={unit['TimeoutStopUSec']}"


@rule("bound-to-consul", "warning", remedy="Use Wants= and After= for Consul in Nomad's unit.", on_images=True)
@per_agent
def bound_to_consul(agent: AgentFacts) -> Iterator[str]:
    """Systemd stops Nomad whenever Consul's unit stops, and does not start it again with Consul."""
    for kind in ("Requires", "BindsTo", "PartOf") if agent.name == "nomad" else ():
        if bound := re.search(r"\S*consul\S*\.service", agent.unit.get(kind, "")):
            yield f"{agent.unit['Id']} has {kind}={bound[0]}"


@rule("config-invalid", "error", remedy="Correct the configuration before the agent restarts.")
@per_agent
def config_invalid(agent: AgentFacts) -> Iterator[str]:
    """The agent runs, but will reject the configuration on disk at its next start."""
    status, _, output = agent.section("validate").partition("\n")
    if status == "0" or agent.section("missing") or (agent.section("binary") and not agent.section("paths")):
        return
    if not status.isdigit() or int(status) >= 125 or output.startswith(("Usage:", "This command is accessed")):
        raise NotChecked(f"needs a running {agent.name} that can validate its configuration")
    if _OF_THE_COMMAND_LINE.search(output):
        raise NotChecked(f"{agent.name} cannot validate its files without its command line")
    lines = [line.strip() for line in output.splitlines() if line.strip() and not line.startswith("WARNING")]
    yield f"{agent.name} rejects its configuration: {without_values(' '.join(lines))[:400]}"


@rule("file-missing", "error", remedy="Restore the file, or remove the reference to it.")
@per_agent
def file_missing(agent: AgentFacts) -> Iterator[str]:
    """The agent does not start without its binary, configuration, certificates and host volumes."""
    for path in dict.fromkeys(agent.section("missing").splitlines()):
        yield f"{path} does not exist, and {agent.name} needs it"
    agent.setting("DataDir")  # some paths come from its configuration


@rule("change-pending", "warning", remedy="Restart the agent at a time of your choice, servers first.")
@per_agent
def change_pending(agent: AgentFacts) -> Iterator[str]:
    """The next restart, perhaps an unplanned one, applies a change that nobody has seen working."""
    if (binary := agent.section("binary")).endswith(" (deleted)") and not agent.section("missing"):
        yield f"{binary.removesuffix(' (deleted)')} was replaced while {agent.name} runs"
    if agent.unit.get("NeedDaemonReload") == "yes":
        yield f"{agent.unit['Id']} has changed on disk (NeedDaemonReload)"


@rule("data-not-durable", "error", remedy="Keep the directory on a disk that is mounted at boot.", on_images=True)
@per_agent
def data_not_durable(agent: AgentFacts) -> Iterator[str]:
    """A reboot loses the Raft state of a server, and the identity and tasks of a client."""
    for path in (path for path in agent.section("paths").splitlines() if _VOLATILE.match(path)):
        yield f"{agent.name}'s configuration {path} is in a temporary directory"
    if not (lines := agent.section("data").splitlines())[1:]:
        return
    (target, kind, source, *_), where = [*lines[1].split(), "", "", ""], f"{agent.name}'s data directory {lines[0]}"
    # The volumes of an embedded EC2 are kept in memory, and mounted by it.
    is_volume = agent.host.is_embedded and source.startswith("vol-")
    if _VOLATILE.match(lines[0]):
        yield f"{where} is in a temporary directory ({kind})"
    elif kind in ("tmpfs", "ramfs") and not is_volume and target != "/":
        yield f"{where} is on {kind}"
    elif "at-boot" not in lines and not (is_volume and target.startswith("/volumes/")):
        yield f"{where} is on {target}, which neither /etc/fstab nor an enabled unit mounts"


@rule("dev-mode", "error", remedy="Start the agent without -dev, and with a data directory.")
@per_agent
def dev_mode(agent: AgentFacts) -> Iterator[str]:
    """An agent in development mode keeps its state in memory."""
    if agent.setting("DevMode"):
        yield f"{agent.name} runs with -dev"


@rule("docker-not-enabled", "error", remedy="Run `systemctl enable docker` in the image.")
def docker_not_enabled(host: HostFacts) -> Iterator[str]:
    """After a reboot the client has no docker driver."""
    if "nomad_clients" in host.roles and host.section("docker") == "active":
        states = host.unit_files()
        if "enabled" not in (states.get("docker.service"), states.get("docker.socket")):
            yield f"docker.service runs, but is {states.get('docker.service', 'not installed')}"


def seconds(span: str) -> float:
    """Parse a time span of systemd or Go.

    >>> seconds("1min 30s"), seconds("1h0m"), seconds("500ms"), seconds("infinity")
    (90.0, 3600.0, 0.5, inf)
    """
    units = {"us": 1e-6, "ms": 1e-3, "s": 1, "m": 60, "min": 60, "h": 3600, "d": 86400, "w": 604800}
    parts = re.findall(r"([\d.]+)(us|ms|min|[smhdw])", span)
    return sum(float(number) * units[unit] for number, unit in parts) if parts else float("inf")
