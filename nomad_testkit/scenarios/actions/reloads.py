"""A reload of each agent by its unit. `systemctl reload` mostly just sends a signal, so its status proves little."""

import re
import shlex
from collections.abc import Mapping
from contextlib import closing, suppress
from dataclasses import dataclass
from typing import Any

from nomad_testkit.agents.agent import AgentName
from nomad_testkit.agents.configuration import without_values
from nomad_testkit.checks.host_state import had_agent_token
from nomad_testkit.checks.per_agent import every_agent
from nomad_testkit.checks.retries import PATIENCE, settled
from nomad_testkit.cluster.answers import FORBIDDEN
from nomad_testkit.cluster.check import NotLookedAt
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.log_lines import UPDATE_CHECK
from nomad_testkit.errors import AgentApiError, HostError
from nomad_testkit.files.scripts import parse_properties, script, with_variables
from nomad_testkit.scenarios.actions.certificates import is_outdated, self_description
from nomad_testkit.scenarios.actions.results import Action, Outcome, Trial, at_once
from nomad_testkit.wait import Broken, Ok, Pending
lazy from nomad_testkit.cluster.cluster import Cluster

SIGNAL_SECONDS = 20.0
"""How long an agent may take to log that it got the signal."""
_CAUGHT = re.compile(r"Caught.{1,60}hangup|Configuration reload triggered")
"""What an agent logs before it reloads, or else `consul reload` afterwards."""
_FAILED = re.compile(
    r"""(?xi) ^==>\ (error|failed) | ^error\ reloading
    | (\[ERROR\]|"@level":"error").* (reload\w*\ .{0,30}failed | failed\ to\ (reload|(convert|finalize)\ \w+\ config))
    """
)
_LINES_SHOWN = 4


def try_reloads(cluster: Cluster, *, signal_seconds: float = SIGNAL_SECONDS) -> None:
    """Require that `systemctl reload` makes each agent load its configuration, and that the same process responds."""
    __tracebackhide__ = True
    trial = Trial(cluster, "every agent reloads by its unit, and responds afterwards")
    agents = every_agent(cluster)
    # One host of each group goes first, so that a reload that stops agents does not take the quorum with it.
    first = list({(host.instance.group, agent): (host, agent) for host, agent in reversed(agents)}.values())[::-1]
    stopped: set[tuple[str, AgentName]] = set()

    def reload(place: tuple[Host, AgentName]) -> list[Action]:
        host, agent = place
        outcome: Outcome = NotLookedAt("a reload that does not stop the agent")
        if (host.instance.group, agent) not in stopped:
            if agent == "consul":  # a reload drops a token that was only set through the API
                with suppress(AgentApiError, HostError):  # the attempt reports an agent that does not respond
                    had_agent_token(cluster, host)
            outcome, survived = _try_at(host, agent, signal_seconds)
            stopped.update([] if survived else [(host.instance.group, agent)])
        return [Action(host, f"reload of {agent}", outcome)]

    results = at_once(first, reload) + at_once([place for place in agents if place not in first], reload)
    trial.conclude(results, needs="an agent")


@dataclass(slots=True)
class Reloaded:
    """What was seen of one reload. Its observer stops at the first step that fails."""

    unit: str
    command: str
    """What the unit runs for a reload."""
    state_before: str = ""
    """The state of the unit, if the agent did not run before the reload."""
    can_reload: bool = True
    status: int = 0
    """That of `systemctl reload`."""
    unheard_for: float | None = None
    """The seconds for which the agent has logged no signal."""
    api_error: str = ""
    """Why Consul rejects a reload through its API."""
    silence: str = ""
    """Why the agent does not respond afterwards."""
    has_exited: bool = False
    log: str = ""


def judge_reload(seen: Reloaded) -> Outcome:
    """Judge a reload by its first step that failed."""
    if seen.state_before:
        return Broken(f"it cannot be reloaded: {seen.state_before}")
    if seen.has_exited:
        return Broken(f"the agent exited after `{seen.command}`: {_shown(seen.log.splitlines())}")
    if not seen.can_reload:
        return NotLookedAt("ExecReload in the agent's unit")
    if seen.status:
        return Broken(_failed_command(seen))
    if seen.unheard_for is not None:
        return Broken(f"`{seen.command}` exited with 0, but the agent logged no SIGHUP in {seen.unheard_for:g} s")
    if seen.api_error:
        return Broken(f"the agent cannot load its configuration: {_shown([seen.api_error])}")
    if seen.silence:
        return Pending(seen.silence)
    errors = reload_errors(seen.log)
    if errors:
        return Broken(f"`systemctl reload {seen.unit}` exited with 0, but the unit logged: {_shown(errors)}")
    if not _CAUGHT.search(seen.log):
        return NotLookedAt("a line in the agent's log to confirm the reload, which it survived")
    return Ok("the same process responds")


def _failed_command(seen: Reloaded) -> str:
    """Describe a reload that exited with an error. The end of a usage text explains nothing, but its start may."""
    lines = seen.log.strip().splitlines()
    said, start = _shown(seen.log.splitlines()), ""
    if "--help" in said.partition("; ")[0]:
        said = "its command prints a usage text"
    if len(lines) > _LINES_SHOWN:
        start = f"\nits output begins with: {_shown(lines[:_LINES_SHOWN])}"
    return f"`systemctl reload {seen.unit}` exited with {seen.status}: {said}; it runs `{seen.command}`{start}"


def _try_at(host: Host, agent: AgentName, signal_seconds: float) -> tuple[Outcome, bool]:
    """Return the outcome, and whether the agent's process survived."""
    if isinstance(config := settled(lambda: self_description(host, agent)), Pending):
        return config, True
    if not host.agent(agent).unit:
        return NotLookedAt("a systemd unit"), True
    if is_outdated(host, agent, config):
        return NotLookedAt("an agent that serves the certificate in its file: a reload would hide the defect"), True
    try:
        seen = _Reload(host, agent, signal_seconds).observe(config)
    except HostError as error:
        return Broken(str(error)), True
    return judge_reload(seen), not seen.has_exited


def reload_errors(log: str) -> list[str]:
    """Select the lines in which an agent reports that a reload failed.

    >>> reload_errors("==> Caught signal: hangup\\n==> Failed to reload configs\\n[ERROR] client: failed to read")
    ['==> Failed to reload configs']
    """
    failed = (line.strip() for line in log.splitlines() if _FAILED.search(line) and not UPDATE_CHECK.match(line))
    return list(dict.fromkeys(failed))


class _Reload:
    """The reload of one agent, and what it logs from now on, in the journal or in the files of its output."""

    def __init__(self, host: Host, agent: AgentName, signal_seconds: float) -> None:
        self._host, self._agent, self._signal_seconds = host, agent, signal_seconds
        self._pid, self._unit = host.agent(agent).pid, shlex.quote(host.agent(agent).unit)
        look = with_variables(script(__file__, "before_reload.sh"), unit=host.agent(agent).unit, pid=self._pid)
        shown = host.run(look, sudo=True).stdout
        self._facts = parse_properties(shown)
        self._commands = "; ".join(re.findall(r"argv\[\]=(.*?) ; ignore_errors", shown))
        self._caught = 0
        self._sizes = {n: int(size) for n in (1, 2) if (size := self._facts.get(f"Size{n}"))}

    def observe(self, config: Mapping[str, Any]) -> Reloaded:
        """Reload the agent, and wait until it has finished. Raises HostError."""
        seen = Reloaded(self._unit, without_values(self._commands) or "SIGHUP")
        if not self._runs():  # whatever stops it later is not the reload
            seen.state_before = str(self._host.unit_state(self._agent))
            return seen
        seen.can_reload = self._facts["CanReload"] == "yes"
        if seen.can_reload:
            self._reload_twice(seen, await_signal=self._logs_signal(config))
        if not self._runs():
            seen.has_exited, seen.log = True, self._log()
            with suppress(HostError):  # for the sake of later tests
                self._host.run(f"systemctl reset-failed {self._unit}; systemctl start {self._unit}", sudo=True)
        return seen

    def _reload_twice(self, seen: Reloaded, *, await_signal: bool) -> None:
        # Neither agent logs the end of a reload. Consul's API returns the error of one; Nomad handles signals in turn,
        # so it has finished the first reload once it logs a second.
        if not self._reload(seen, await_signal=await_signal):
            return
        if self._agent == "consul":
            seen.api_error = self._reload_by_api()
            if seen.api_error:
                return
        elif not self._reload(seen, await_signal=await_signal):
            return
        silence = settled(self._ask_agent)
        if silence is None:
            seen.log = self._log()
        else:
            seen.silence = silence.seen

    def _logs_signal(self, config: Mapping[str, Any]) -> bool:
        """Whether a reload that reaches the agent is certain to show in the log that can be read."""
        if self._facts["Journal"] == "0" and not self._sizes:
            return False
        if self._agent == "nomad":
            return True
        level = str((config.get("Logging") or config).get("LogLevel")).lower()
        # Consul logs nothing about a reload through its API, which any command but `kill` may use.
        return level in ("trace", "debug", "info") and (not self._commands or "kill" in self._commands)

    def _reload(self, seen: Reloaded, *, await_signal: bool) -> bool:
        """Run `systemctl reload`, and return whether it has reached the agent."""
        done = self._host.run(f"systemctl reload {self._unit}", sudo=True, check=False, timeout=2 * PATIENCE)
        if done.status:
            seen.status, seen.log = done.status, self._log(own=True) or done.stderr
            return False
        if await_signal and settled(self._await_signal, self._signal_seconds) is not None:
            seen.unheard_for = self._signal_seconds
            return False
        return True

    def _await_signal(self) -> Pending | None:
        before, self._caught = self._caught, len(_CAUGHT.findall(self._log()))
        if self._caught <= before and self._runs():
            return Pending("")
        return None

    def _reload_by_api(self) -> str:
        """Return Consul's error, if it has one."""
        with closing(self._host.connect_through_shell("consul")) as api:
            try:
                api.put("/v1/agent/reload", None)
            except AgentApiError as error:
                if error.status not in (None, FORBIDDEN):
                    return error.message or "no output"
        return ""

    def _ask_agent(self) -> None:
        if self._runs():  # else `observe` reports that it has exited
            with closing(self._host.connect_through_shell(self._agent)) as api:
                api.agent()

    def _runs(self) -> bool:
        """Whether the process from before the reload still runs, and systemd is not stopping it."""
        script = f"test -d /proc/{self._pid} && systemctl is-active --quiet {self._unit}"
        return self._host.run(script, sudo=True, check=False).status == 0

    def _log(self, *, own: bool = False) -> str:
        """Return what the unit has logged since the start; with `own`, without systemd's lines."""
        units = f"_SYSTEMD_UNIT={self._unit}" if own else f"-u {self._unit}"
        script = ["journalctl --sync"] if own else []  # the output of a command that has just exited
        script += [f"journalctl -q -o cat --since @{self._facts['Now']} {units}"]
        # Both are mostly the same file.
        sizes = {size: n for n, size in self._sizes.items()}
        script += [f"tail -c +{size + 1} /proc/{self._pid}/fd/{n}" for size, n in sizes.items()]
        return self._host.run("; ".join(script), sudo=True, check=False).stdout


def _shown(lines: list[str]) -> str:
    return " | ".join(without_values(" ".join(line.split())) for line in lines[-_LINES_SHOWN:]) or "no output"
