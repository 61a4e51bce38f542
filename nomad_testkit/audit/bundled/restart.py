"""Rules: the cluster survives a restart of an agent or a host."""

import posixpath
import re
from collections.abc import Iterator
from functools import partial

from nomad_testkit.agents.configuration import without_values
from nomad_testkit.agents.time_spans import seconds as seconds
from nomad_testkit.audit.facts import AgentFacts, HostFacts, known, per_agent
from nomad_testkit.audit.rule import About, NotChecked, Suspicion, about, unless
from nomad_testkit.audit.rule import rule as any_rule

rule = partial(any_rule, topic="Survives a restart")

_VOLATILE = re.compile(r"/(tmp|var/tmp|run|dev/shm)(/|$)")
_OF_THE_COMMAND_LINE = re.compile(r"without (providing|configuring|enabling)|(cannot|must) be set without")
"""The validator misses a setting that an option may supply."""
_RELOADED = re.compile(r"(services?|checks?|watches|acl\.tokens|node_meta|limits)\..*|log_level|.*_(file|path)")
"""Settings that a reload applies, and that the agents do not report."""
_CRASHES = {"2", "KILL", "SEGV", "ABRT"}
"""How an agent ends when it crashes; 2 is the status of a panic in Go."""
_START_SECONDS = 1.0
"""A wrapper, or systemd itself, may write a file between the start of the process and that of the agent."""


@rule(
    "agent-not-running",
    "error",
    remedy="Read the journal of its unit, remove the cause and start it.",
    proof="The host has no such process, and the agent's API does not respond.",
)
@per_agent
def agent_not_running(agent: AgentFacts) -> Iterator[About]:
    """An agent that is down has used up the margin for the next failure."""
    if not agent.section("binary") and isinstance(agent.observed, NotChecked):  # one in a container still responds
        yield about(f"no process runs `{agent.name} agent`; its unit is {agent.unit.get('ActiveState', 'missing')}")


@rule("no-unit", "warning", remedy="Run the agent as a systemd service, unless another supervisor restarts it.")
@per_agent
def no_unit(agent: AgentFacts) -> Iterator[About]:
    """Nothing starts an agent again that was started by hand or by user data."""
    if agent.section("binary") and agent.unit.get("MainPID", "0") == "0":
        yield about(f"{agent.name} runs outside of a systemd unit of its own")


@rule(
    "unit-not-enabled",
    "error",
    remedy="Run `systemctl enable` for the unit, in the image or the user data; correct its conditions.",
    proof="systemd's graph has no path from the default target to the unit, a unit that it requires cannot be "
    "loaded, or systemd evaluates its conditions as false.",
)
@per_agent
def unit_not_enabled(agent: AgentFacts) -> Iterator[About]:
    """The agent is gone after a reboot: user data runs only at the first boot."""
    if not (unit := agent.unit):
        return
    state = unit.get("UnitFileState") or "not installed"
    why = "but no unit of the boot wants it" if state == "enabled" else "so it is not enabled at boot"
    starters = "" if state == "masked" else agent.section("boot")  # its links lead nowhere
    yield from _unless_it_boots(starters, f"{unit['Id']} is {state} (UnitFileState), {why}", setting="UnitFileState")
    for other, load in re.findall(r"Id=(\S+)\nLoadState=(not-found|masked|bad-setting)", agent.section("required")):
        yield about(f"{unit['Id']} requires {other}, which is {load}", unit=other)
    verdicts = agent.section("conditions")
    if verdicts and not re.search(r"(succeeded|failed)\.$", verdicts, re.MULTILINE):
        raise NotChecked("needs systemd 243, which evaluates the conditions of a unit")
    has_failed = re.search(r"^(Conditions|Asserts) failed", verdicts, re.MULTILINE)
    for condition, value, result in re.findall(r"(\w+=\|?!?(.*)) (failed|succeeded)\.$", verdicts, re.MULTILINE):
        if result == "failed" and has_failed:
            doubt = "that it also fails at boot, when the directory is new" if _VOLATILE.match(value) else ""
            yield about(
                unless(doubt, f"systemd would not start {unit['Id']} again: {condition} fails"), setting=condition
            )
        elif re.fullmatch(r"\w+FirstBoot=(yes|true|1|on)", condition):
            yield about(f"systemd would not start {unit['Id']} again: {condition} fails", setting=condition)
        elif result == "succeeded" and _VOLATILE.match(value) and "=!" not in condition:
            yield about(
                Suspicion(f"{unit['Id']} has {condition}, which a reboot deletes", "that nothing creates it at boot"),
                setting=condition,
            )


def _unless_it_boots(starters: str, found: str, **values: str) -> Iterator[About]:
    """Judge what the script's `at_boot` printed."""
    if starters != "graph":
        yield about(unless(starters and f"that {starters.splitlines()[0]} does not start it at boot", found), **values)


@rule(
    "no-restart",
    "error",
    remedy="Set Restart=on-failure, and allow several starts.",
    on_images=True,
    proof="The restart policy of the unit that systemd has loaded.",
)
@per_agent
def no_restart(agent: AgentFacts) -> Iterator[About]:
    """An agent that crashes stays down."""
    if not (unit := agent.unit) or unit.get("UpheldBy"):
        return
    handler = unit.get("OnFailure") or unit.get("FailureAction", "none").replace("none", "")
    doubt = handler and f"that its handler of failures, {handler}, does not start it"
    excepting = ["RestartPreventExitStatus"]
    if unit["Restart"] == "on-failure":
        excepting.append("SuccessExitStatus")
    if unit["Restart"] not in ("always", "on-failure"):
        yield about(unless(doubt, f"{unit['Id']} has Restart={unit['Restart']}"), setting="Restart")
    elif name := next((name for name in excepting if _CRASHES & {*unit.get(name, "").split()}), None):
        yield about(unless(doubt, f"{unit['Id']} has {name}={unit[name]}, which includes crashes"), setting=name)
    elif unit["Restart"] == "on-failure" and "ignore_errors=yes" in unit.get("ExecStart", ""):
        yield about(f"{unit['Id']} has Restart=on-failure, but ExecStart=- ignores every failure", setting="ExecStart")
    elif unit.get("StartLimitBurst") == "1" and (span := unit.get("StartLimitIntervalUSec", "0")) != "0":
        yield about(
            Suspicion(f"{unit['Id']} has StartLimitBurst=1 within {span}", "that a crash falls into this time"),
            setting="StartLimitBurst",
        )


@rule(
    "kill-mode",
    "error",
    remedy="Set KillMode=process in Nomad's unit.",
    on_images=True,
    proof="KillMode of the unit that systemd has loaded, on a Nomad client.",
)
@per_agent
def kill_mode(agent: AgentFacts) -> Iterator[About]:
    """A restart of a Nomad client kills its executors and log collectors, and with them its tasks."""
    runs_tasks = agent.name == "nomad" and (agent.is_client or agent.host.is_image)
    if runs_tasks and (mode := agent.unit.get("KillMode")) in ("control-group", "mixed"):
        yield about(f"{agent.unit['Id']} has KillMode={mode}", setting="KillMode")


@rule("abrupt-stop", "warning", remedy="Stop the agent with SIGINT or SIGTERM, and give it time.", on_images=True)
@per_agent
def abrupt_stop(agent: AgentFacts) -> Iterator[About]:
    """An agent that is killed can neither hand over its leadership nor leave."""
    if not (unit := agent.unit):
        return
    if unit["KillSignal"] not in ("2", "15") and not agent.section("stop"):
        yield about(f"{unit['Id']} has KillSignal={unit['KillSignal']}", setting="KillSignal")
    elif kills := re.search(r"kill +(-s +|-)(SIG)?(KILL|9)\b", unit.get("ExecStop", "").partition("\n")[0]):
        yield about(f"{unit['Id']} stops with `{kills[0]}` (ExecStop)", setting="ExecStop")
    elif seconds(unit["TimeoutStopUSec"]) < 2:
        yield about(f"{unit['Id']} has TimeoutStopSec={unit['TimeoutStopUSec']}", setting="TimeoutStopSec")


@rule("bound-to-consul", "warning", remedy="Use Wants= and After= for Consul in Nomad's unit.", on_images=True)
@per_agent
def bound_to_consul(agent: AgentFacts) -> Iterator[About]:
    """Systemd stops Nomad whenever Consul's unit stops, or starts it before Consul, which it then misses."""
    consul = agent.host.agents.get("consul")
    if agent.name != "nomad" or not (unit := agent.unit) or not consul or not (other := consul.unit.get("Id")):
        return
    for kind in ("Requires", "BindsTo", "PartOf"):
        if other in unit.get(kind, "").split():
            yield about(f"{unit['Id']} has {kind}={other}", agent="consul", setting=kind)
    if other not in f"{unit.get('After', '')} {agent.section('after')}".split():
        yield about(f"{unit['Id']} is not ordered after {other} (After)", agent="consul", setting="After")


@rule(
    "config-invalid",
    "error",
    remedy="Correct the configuration before the agent restarts.",
    proof="The agent's own validator rejects files that have changed since the agent started.",
)
@per_agent
def config_invalid(agent: AgentFacts) -> Iterator[About]:
    """The agent runs, but will reject the configuration on disk at its next start."""
    status, _, output = agent.section("validate").partition("\n")
    if status == "0" or agent.section("missing") or (agent.section("binary") and not agent.section("paths")):
        return
    if not status.isdigit() or int(status) >= 125 or output.startswith(("Usage:", "This command is accessed")):
        raise NotChecked(f"needs a running {agent.name} that can validate its configuration")
    if _OF_THE_COMMAND_LINE.search(output):
        raise NotChecked(f"{agent.name} cannot validate its files without its command line")
    doubt = _prepared(agent)
    is_written = any(_changed(agent, 0).values())
    if not is_written and not agent.section("binary").endswith(" (deleted)") and "denied" not in output:
        doubt = "that it fails with its command line; it has started with these files"
    lines = [line.strip() for line in output.splitlines() if line.strip() and not line.startswith("WARNING")]
    yield about(unless(doubt, f"{agent.name} rejects its configuration: {without_values(' '.join(lines))[:400]}"))


def _prepared(agent: AgentFacts) -> str:
    """Return the doubt that remains if the unit runs a command before the agent; the bundled one only waits."""
    commands = [line for line in agent.unit.get("ExecStartPre", "").splitlines() if "wait_for_consul.py" not in line]
    return "that the unit's ExecStartPre does not write the file anew" if commands else ""


def _changed(agent: AgentFacts, slack: float) -> dict[str, bool]:
    """Map the configuration's paths that may have changed since the agent started to whether they were written.

    A file that is moved or unpacked keeps its mtime, and gets a new ctime. But so does every file in /etc when the exec
    driver links it into a task's root, so a ctime alone is only a reason to compare the settings.
    """
    clocks, *files = agent.section("changes").splitlines() or [""]
    if len(words := clocks.split()) != 3:
        return {}
    uptime, now, ticks = map(float, words)
    since = now - uptime + ticks / 100 + slack
    changed = {}
    for line in files:
        mtime, ctime, path = line.split(" ", 2)
        if float(ctime) > since:
            changed[path] = since < float(mtime) <= float(ctime)  # an archive may give a date in the future
    return changed


@rule(
    "file-missing",
    "error",
    remedy="Restore the file, or remove the reference to it.",
    proof="The loaded unit or the parsed configuration names the path, and it does not exist or the agent's user "
    "cannot read it.",
)
@per_agent
def file_missing(agent: AgentFacts) -> Iterator[About]:
    """The agent does not start without its binary, configuration, certificates, keys and host volumes."""
    for section, state in (("missing", "does not exist"), ("unreadable", "is not readable for the agent's user")):
        for path in dict.fromkeys(agent.section(section).splitlines()):
            yield about(unless(_prepared(agent), f"{path} {state}, and {agent.name} needs it"), path=path, name=section)


@rule("change-pending", "warning", remedy="Restart the agent at a time of your choice, servers first.")
@per_agent
def change_pending(agent: AgentFacts) -> Iterator[About]:
    """The next restart, perhaps an unplanned one, applies a change that nobody has seen working."""
    if (binary := agent.section("binary")).endswith(" (deleted)") and not agent.section("missing"):
        yield about(f"{binary.removesuffix(' (deleted)')} was replaced while {agent.name} runs", name="binary")
    if agent.unit.get("NeedDaemonReload") == "yes":
        yield about(f"{agent.unit['Id']} has changed on disk (NeedDaemonReload)", setting="NeedDaemonReload")
    start = re.search(r"argv\[\]=\S+ (agent [^$]*?) ; ", agent.unit.get("ExecStart", ""))
    runs = binary and agent.unit.get("MainPID") != "0"
    if start and runs and start[1].split() != " ".join(agent.on_disk.arguments).split():
        yield about(
            f"{agent.unit['Id']} has another command line than the running {agent.name} (ExecStart)",
            setting="ExecStart",
        )
    if not (changed := _changed(agent, _START_SECONDS)) or agent.section("validate").partition("\n")[0] != "0":
        return  # config-invalid reports files that the agent rejects
    loaded = agent.setting("Files", ())
    for file in loaded:
        if file.startswith("/") and file not in agent.on_disk.files and changed.get(posixpath.dirname(file)):
            yield about(f"{file} was removed while {agent.name} runs", path=file, name="removed")
    reported = known(agent.observed)["config" if agent.name == "nomad" else "DebugConfig"]
    for file in (file for file in agent.on_disk.files if file in changed):
        settings = list(agent.on_disk.compared(agent.name, file, reported))
        differing = [one for one in settings if one[2] is not None and one[1].lower() != one[2].lower()]
        for name, value, running in differing:
            yield about(
                f"{file} has {name} = {value}, and {agent.name} runs with {running or 'none'}", path=file, setting=name
            )
        is_added = changed.get(posixpath.dirname(file)) and loaded and file not in loaded
        is_unknown = any(running is None and not _RELOADED.fullmatch(name) for name, _, running in settings)
        if (changed[file] or is_added) and is_unknown and not differing:
            yield about(
                Suspicion(f"{file} was written after {agent.name} started", "that a setting in it is not in effect"),
                path=file,
            )


@rule(
    "data-not-durable",
    "error",
    remedy="Keep the directory on a disk that is mounted at boot.",
    on_images=True,
    proof="The kernel's mount table has the agent's state on a file system in memory.",
)
@per_agent
def data_not_durable(agent: AgentFacts) -> Iterator[About]:
    """A reboot loses the Raft state of a server, and the identity and tasks of a client."""
    for path in agent.section("paths").splitlines():
        if _VOLATILE.match(path) and not path.startswith("/run/credentials/"):  # systemd fills that at each start
            found = f"{agent.name}'s configuration {path} is in a temporary directory"
            yield about(Suspicion(found, "that nothing writes it at boot"), path=path)
    if not (lines := agent.section("data").splitlines())[1:]:
        return
    (target, kind, source, *_), where = [*lines[1].split(), "", "", ""], f"{agent.name}'s data directory {lines[0]}"
    # The volumes of an embedded EC2 are kept in memory, and mounted by it.
    is_volume = agent.host.is_embedded and source.startswith("vol-")
    if kind in ("tmpfs", "ramfs") and not is_volume and target != "/":
        yield about(f"{where} is on {kind}", setting="DataDir", name="memory")
    elif _VOLATILE.match(lines[0]):
        yield about(
            Suspicion(f"{where} is in a temporary directory ({kind})", "that the host cleans it"),
            setting="DataDir",
            name="temporary",
        )
    elif "at-boot" not in lines and not (is_volume and target.startswith("/volumes/")):
        found = f"{where} is on {target}, which neither /etc/fstab nor an enabled unit mounts"
        yield about(Suspicion(found, "that no script mounts it at boot"), setting="DataDir", name="mount")


@rule(
    "dev-mode",
    "error",
    remedy="Start the agent without -dev, and with a data directory.",
    proof="The agent reports DevMode.",
)
@per_agent
def dev_mode(agent: AgentFacts) -> Iterator[About]:
    """An agent in development mode keeps its state in memory."""
    if agent.required_setting("DevMode"):
        yield about(f"{agent.name} runs with -dev", setting="DevMode")


@rule(
    "docker-not-enabled",
    "error",
    remedy="Run `systemctl enable docker` in the image.",
    proof="systemd's graph has no path from the default target to the running docker.service.",
)
def docker_not_enabled(host: HostFacts) -> Iterator[About]:
    """After a reboot the client has no docker driver."""
    if "nomad_clients" in host.roles and host.section("docker") == "active":
        state = host.unit_files().get("docker.service", "not installed")
        yield from _unless_it_boots(
            host.section("docker.boot"), f"docker.service runs, but is {state}", unit="docker.service"
        )
