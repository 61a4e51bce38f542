"""Restart or kill an agent under systemd or supervisord, and wait until it responds again."""

import re
import shlex
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from dataclasses import dataclass, replace

from nomad_testkit import substitutions
from nomad_testkit.agents.agent import AgentName
from nomad_testkit.checks.probe_tasks import STARTS
from nomad_testkit.cluster.agent_logs import last_errors
from nomad_testkit.cluster.check import NotLookedAt, Verdict
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.host_watch import CRASHES
from nomad_testkit.cluster.responses import nodes_of, response_of
from nomad_testkit.errors import AgentApiError, Cause
from nomad_testkit.faults import agents as faults
from nomad_testkit.files.scripts import script, with_variables
from nomad_testkit.scenarios.basics import remedies
from nomad_testkit.scenarios.basics.attempts import Stopped, until
from nomad_testkit.wait import Broken, Ok, Pending

_JOINED = "a restarted Nomad server knew no peer, so the test had one join it; by itself that may take minutes"
_STARVED_SECONDS = 3.0


@dataclass(frozen=True, slots=True)
class Killed:
    """An agent after SIGKILL, as its supervisor reports it."""

    agent: AgentName
    unit: remedies.Properties
    tolerated: float | None = None
    """The seconds after which the servers are certain to give up its tasks; None if it runs none."""
    given_up: str = ""
    """The state in which its supervisor has left it for good."""
    has_process: bool = False

    @property
    def has_late_start(self) -> bool:
        """Whether systemd has scheduled a start so far ahead that waiting would show nothing new."""
        longest_wait = min(self.tolerated or remedies.HEARTBEAT_SECONDS, STARTS)
        return self.unit.get("SubState") == "auto-restart" and remedies.restart_delay(self.unit) >= longest_wait


def judge_respawn(seen: Killed) -> Verdict:
    """Require that the supervisor starts a killed agent in time, or is certain to."""
    if seen.given_up:
        cause = Cause("agent-not-restarted", seen.agent, remedy=remedies.for_staying_down(seen.unit))
        return Broken(f"nothing started it again: {seen.given_up}", cause)
    if seen.has_late_start:
        return _judge_delay(seen)
    if not seen.has_process:
        return Pending("it has no new process")
    return Ok("it has a new process")


def _judge_delay(seen: Killed) -> Verdict:
    delay = remedies.restart_delay(seen.unit)
    if delay < (seen.tolerated or STARTS):
        return Ok("systemd will start it in time")
    why = f"systemd would start it again only after {delay:g} s (RestartSec)"
    if seen.tolerated:
        why += f", and the servers give up its tasks within {seen.tolerated:g} s"
    return Broken(why, Cause("agent-not-restarted", f"{seen.agent}: RestartSec", remedy=remedies.for_delay(seen.unit)))


def why_given_up(name: str, unit: remedies.Properties) -> str:
    """Describe a unit that nothing is going to start again; empty for any other."""
    is_due = unit.get("Job", "") not in ("", "0") or unit.get("OnFailure") or unit.get("UpheldBy")
    if unit["ActiveState"] in ("failed", "inactive") and not is_due:
        return f"{name} is {unit['ActiveState']}, with Restart={unit['Restart']}"
    return ""


def judge_exit(*, runs: bool) -> Verdict:
    """Require that an agent's old process has exited."""
    if runs:
        return Pending("its old process still runs")
    return Ok("it has exited")


def judge_failed_start(silence: Pending, errors: Sequence[str]) -> Broken:
    """Explain an agent that keeps crashing, or that its supervisor has given up, by the first error that it logs."""
    why = errors[0] if errors else silence.seen
    return Broken(f"it does not start again: {why}", silence.cause)


@dataclass(frozen=True, slots=True)
class Supervised:
    """A running agent, with its systemd unit or else its program in supervisord."""

    cluster: Cluster
    host: Host
    agent: AgentName
    pid: int
    unit: str
    program: str = ""

    @classmethod
    def find(cls, cluster: Cluster, host: Host, agent: AgentName) -> Supervised:
        """Look at a host. Raises Stopped if nothing is known to start the agent again."""
        found = host.survey().get(agent)
        if found is None or not found.pid:
            if found is not None and found.unit:
                raise Stopped(Broken(f"it does not run: {host.unit_state(agent)}"))
            raise Stopped(NotLookedAt("an agent that is a process of its host"))
        if found.unit:
            return cls(cluster, host, agent, found.pid, found.unit)
        ancestors = with_variables(script(__file__, "ancestors.sh"), pid=found.pid)
        if program := program_in(host.run(ancestors, sudo=True, check=False).stdout):
            return cls(cluster, host, agent, found.pid, "", program)
        raise Stopped(NotLookedAt("an agent that systemd or supervisord runs"))

    def restart(self) -> None:
        """Restart the agent as an operator does. Raises Stopped and HostError."""
        self.cluster.changes.touch([self.host])
        self._reset_start_limit()
        if self.unit:  # a start may block until the agent has joined
            self.host.run(f"systemctl restart --no-block {shlex.quote(self.unit)}", sudo=True)
        else:
            self._supervisorctl("restart")
        until(self._has_exited)
        until(self._is_back)

    def kill(self, *, may_stay_down: bool) -> None:
        """Kill the agent with SIGKILL, and start it if its supervisor does not. Raises Stopped and FaultError."""
        self._reset_start_limit()
        tolerated = until(self._tolerated_absence)
        with self._killed():
            until(self._has_exited)
            failures = until(lambda: self._respawn_failures(tolerated))
        until(self._is_back)
        if failures and not may_stay_down:
            raise Stopped(failures[0])

    def was_starved(self) -> bool:
        """Return whether the agent's new process has mostly waited for a CPU (sched-stats in the kernel's manual)."""
        pid = self.host.survey()[self.agent].pid
        return is_starved(self.host.run(f"cat /proc/{pid}/task/*/schedstat", sudo=True, check=False).stdout)

    def _reset_start_limit(self) -> None:
        """Keep the starts of the boot and of this test from adding up to the unit's StartLimitBurst."""
        units = [agent.unit for agent in self.host.known_agents.values() if agent.unit]
        if units:
            self.host.run(f"systemctl reset-failed {shlex.join(units)}", sudo=True, check=False)

    def _killed(self) -> AbstractContextManager[object]:
        if self.unit:
            return faults.kill(self.cluster, self.agent, [self.host], respawn=True)
        return self._killed_program()

    @contextmanager
    def _killed_program(self) -> Iterator[None]:
        self.cluster.changes.touch([self.host])
        try:
            self.host.run(f"kill -KILL {self.pid}", sudo=True)
            yield
        finally:
            self._supervisorctl("start")

    def _supervisorctl(self, verb: str) -> str:
        command = f"supervisorctl {verb} {shlex.quote(self.program)}"
        return self.host.run(command, sudo=True, check=False, timeout=faults.WITHIN * 3).stdout

    def _has_exited(self) -> Verdict:
        return judge_exit(runs=self.host.run(f"test -d /proc/{self.pid}", sudo=True, check=False).status == 0)

    def _tolerated_absence(self) -> float | None:
        """Return the seconds after which the servers are certain to give up this client; None for another agent."""
        servers = [host for host in self.cluster.nomad_servers if host != self.host]
        if self.agent != "nomad" or self.host not in self.cluster.nomad_clients or not servers:
            return None
        if remedies.restart_delay(remedies.properties_of(self.host, self.unit)) < remedies.HEARTBEAT_SECONDS:
            return None  # it does not matter then, and a server may be down at the same time
        config = servers[-1].nomad.agent()["config"]["Server"]
        ttl, grace = (
            config.get(name, 0) / 1e9 or remedies.HEARTBEAT_SECONDS for name in ("MinHeartbeatTTL", "HeartbeatGrace")
        )
        return float(2 * ttl + grace)  # the servers add a random time of up to one TTL

    def _respawn_failures(self, tolerated: float | None) -> list[Broken] | Pending:
        """Return why the supervisor does not start the killed agent in time, and nothing once it is certain to."""
        verdict = judge_respawn(self._observe_killed(tolerated))
        if isinstance(verdict, Broken):
            return [verdict]
        return [] if isinstance(verdict, Ok) else verdict

    def _observe_killed(self, tolerated: float | None) -> Killed:
        given_up = self._given_up()
        seen = Killed(self.agent, remedies.properties_of(self.host, self.unit), tolerated, given_up)
        if given_up:
            return seen
        if seen.has_late_start:  # `start` would wait for its timer
            self.host.run(f"systemctl restart --no-block {shlex.quote(self.unit)}", sudo=True)
            return seen
        return replace(seen, has_process=bool(self.host.survey()[self.agent].pid))

    def _given_up(self) -> str:
        if not self.unit:
            state = re.search(r"\b(EXITED|FATAL|STOPPED)\b", self._supervisorctl("status"))
            # Before it restarts a program, supervisord lists it as exited for a second.
            if state and state[1] == "EXITED":
                with suppress(Stopped):
                    return until(self._leaves_exited, 10)
            return f"supervisord lists {self.program} as {state[1]}" if state else ""
        return why_given_up(self.unit, remedies.properties_of(self.host, self.unit))

    def _leaves_exited(self) -> str | Pending:
        if "EXITED" in self._supervisorctl("status"):
            return Pending("")
        return ""

    def _is_back(self) -> Pending | Broken | None:
        nodes = {}
        with suppress(AgentApiError):  # the agent tells why better than a server without a leader
            if self.agent == "nomad" and self.host in self.cluster.nomad_clients:
                reconnect(self.host)
            self.host.api(self.agent).leader()
            nodes = dict(nodes_of(self.cluster))
        response = response_of(self.cluster, nodes, self.host)
        if isinstance(response, Ok):
            self.host.survey()  # for its new process id
            return None
        crashes = bool(self.unit) and self.host.unit_state(self.agent).restarts >= CRASHES
        if isinstance(response, Pending) and (crashes or self._given_up()):
            return judge_failed_start(response, last_errors(self.host, self.agent))
        return response


def reconnect(client: Host) -> None:
    """Make a Nomad client call the servers: one whose connection broke would otherwise wait for its next heartbeat."""
    with suppress(AgentApiError):
        client.nomad.leader()


def resume_gossip(server: Host, peers: Sequence[Host]) -> None:
    """Let a peer that still lists a restarted Nomad server as alive synchronize with it now.

    A server that returns before it is missed, and before Serf has saved its peers, knows none of them. It then has no
    leader until one of them picks it for the next synchronization, which may take several minutes.
    """
    with suppress(AgentApiError):  # then the wait for its leader decides
        if len(own := server.nomad.members()) > 1:
            return
        for peer in (one for one in peers if one != server):
            for member in peer.nomad.members():
                if member["Name"] == own[0]["Name"] and member["Status"] == "alive":
                    peer.nomad.put(f"/v1/agent/join?address={member['Addr']}:{member['Port']}", None)
                    substitutions.record([_JOINED])


def program_in(output: str) -> str:
    r"""Return the program of supervisord whose process is an agent or one of its ancestors.

    >>> program_in("ancestor 9\nancestor 7\nweb RUNNING pid 77, uptime 0:01\nhc:nomad RUNNING pid 7, uptime 0:01")
    'hc:nomad'
    """
    ancestors = re.findall(r"^ancestor (\d+)$", output, re.MULTILINE)
    programs = re.findall(r"^(\S+)\s+RUNNING\s+pid (\d+),", output, re.MULTILINE)
    return next((name for name, pid in programs if pid in ancestors), "")


def is_starved(schedstat: str) -> bool:
    r"""Judge the nanoseconds for which each thread of a process has run, and has waited for a CPU.

    >>> is_starved("900000000 7000000000 5\n"), is_starved("900000000 800000000 5\n"), is_starved("")
    (True, False, False)
    """
    threads = [[int(word) / 1e9 for word in line.split()] for line in schedstat.splitlines()]
    ran, waited = (sum(thread[column] for thread in threads) for column in (0, 1))
    return waited > max(2 * ran, _STARVED_SECONDS)
