"""Watches hosts while they boot: which are up, and where an agent or the user data has failed.

Each host has one daemon thread and one SSH connection. A command on the host checks every few seconds and returns as
soon as something has failed, so that not every look needs a new session.
"""

import re
import shlex
import threading
from collections.abc import Callable
from contextlib import suppress

from nomad_testkit.agents.agent import AGENTS
from nomad_testkit.cluster import node_ids
from nomad_testkit.cluster.agent_failure import AgentFailure, indented
from nomad_testkit.cluster.host import Host, properties_of_units
from nomad_testkit.errors import Cause, HostError, TestkitError, stable
from nomad_testkit.files.scripts import script, with_functions, with_variables
from nomad_testkit.redaction import redact
from nomad_testkit.wait import Broken, Deadline, Ok, Pending, causes_in
lazy from nomad_testkit.targets.aws.errors import AWS_ERRORS

USER_DATA_UNIT = "cloud-final.service"
"""The unit of cloud-init that runs the user data; it fails if that exits with a status other than 0."""
USER_DATA_LOG = "/var/log/user-data.log"
CLOUD_INIT_LOG = "/var/log/cloud-init-output.log"
LINES = 20
USER_DATA_SECONDS = 120.0
"""How long a failed agent is tolerated while the user data still runs."""
CRASHES = 5
"""Restarts that count as a failure: with a long RestartSec, systemd never gives up on a unit."""

_LOOKS, _LOOK_INTERVAL = 2, 3
_FIRST_LOOK = 6
"""Seconds from the first login to the first look: hosts that boot are busy."""
_GLANCES = 2
"""Polls before each full look, unless a unit is in trouble: its inventory takes four times the CPU time of a poll."""
_USUAL_HOSTS, _SLOWEST = 9, 10
"""With more hosts, these times grow in proportion, up to tenfold: the looks at all of them would delay the boot."""
_FAILED = 9
UNHANDLED = "Unhandled non-multipart|Unhandled unknown content-type|Failed calling handler"
"""Cloud-init's warnings about user data, or a part of it, that it skips or cannot read, such as a script that is not
UTF-8; its unit succeeds all the same."""
_WARNED = f"grep -E -m 3 '{UNHANDLED}' /var/log/cloud-init.log"
_OF_CLOUD_INIT = (
    r"^(Cloud-init v\. |ci-info: |No .[a-z]+. modules to run"
    r"|[0-9 :,-]+ - [a-z_]+\.py\[WARNING\]: (Failed to run module|Running module) scripts.user"
    r"|Generating public/private |Your (identification|public key) has been saved|The key( fingerprint|.s randomart)"
    r"|SHA256:\S+ root@|[+|].{17}[+|]$)"
)
_IN_TROUBLE = (
    f"systemctl list-units --no-legend --state=failed,auto-restart {USER_DATA_UNIT} '*consul*' '*nomad*' | grep -q ."
)
_STARTED = "InactiveExitTimestampMonotonic"
_POLL_TIMEOUT = 60.0
_SSH_INTERVAL = 2.0
_LOGIN_TRY = 0.3
"""Seconds between two first logins."""
LOGIN_SECONDS = 60.0
"""How long sshd may refuse the login if the console does not show that the host has booted: cloud-init creates the user
and its key, on most images before sshd starts."""
_BOOTED = re.compile(r"Cloud-init v\. \S+ finished at ")


class HostWatch:
    """Watches hosts until `stop`, or until one of them is broken.

    `prepare` is called once for each host that is up, in the host's own thread; if it fails, the host is broken.
    `console` returns a host's console output, which shows whether a host that refuses the login has booted.
    `slowness` is the factor of all pauses and time limits, for hosts that are emulated.
    """

    def __init__(
        self,
        deadline: Deadline,
        prepare: Callable[[Host], None] | None = None,
        console: Callable[[Host], str] | None = None,
        slowness: float = 1.0,
    ) -> None:
        self._slowness = slowness
        self._deadline, self._prepare, self._console = deadline, prepare, console
        self._stop = threading.Event()
        self._lock = threading.Lock()
        self._hosts = 0
        self._up: set[str] = set()
        self._broken: dict[str, Broken] = {}
        self._node_ids: dict[str, dict[str, str]] = {}

    def add(self, host: Host) -> None:
        """Watch one more host."""
        self._hosts += 1
        threading.Thread(target=self._watch, args=(host,), name=f"watch {host.instance_id}", daemon=True).start()

    def is_up(self, host: Host) -> bool:
        """Whether the login has succeeded."""
        with self._lock:
            return host.instance_id in self._up

    @property
    def broken(self) -> Broken | None:
        """The failures, host by host, or the hosts that are one node for their agents; None if there are none."""
        with self._lock:
            if failed := list(self._broken.values()):
                return Broken("\n".join(one.reason for one in failed), causes_in(failed))
            return node_ids.shared(self._node_ids)

    def stop(self) -> None:
        """Stop watching; threads that still wait for a host end within seconds."""
        self._stop.set()

    def _watch(self, host: Host) -> None:
        try:
            if not self._let_in(host):
                return
            with self._lock:
                self._up.add(host.instance_id)
            if self._prepare is not None:
                try:
                    self._prepare(host)
                except TestkitError as error:
                    self._is_broken(host, Broken(f"{host}: {error}", error.causes or _cause("not-prepared", host)))
                    return
            restarts: dict[str, int] = {}
            patient_until = self._deadline.clock() + USER_DATA_SECONDS * self._slowness
            self._stop.wait(_FIRST_LOOK * self.slowdown())
            while not self._stop.is_set() and not self._deadline.passed:
                host.ssh.ensure(self._deadline, interval=_SSH_INTERVAL)
                self._glance(host)
                if not self._stop.is_set() and self._failed(host, restarts, patient_until):
                    self._is_broken(host, explain(host))
                    return
        except TestkitError:
            # An unreachable host is reported by the code that waits for its agents.
            return

    def slowdown(self) -> float:
        """Return the factor by which the pauses between looks grow with the number of hosts."""
        return self._slowness * min(max(1, self._hosts / _USUAL_HOSTS), _SLOWEST)

    def _let_in(self, host: Host) -> bool:
        """Wait until the login succeeds; false if it never will, or if the watch has ended."""
        clock, refused_since = self._deadline.clock, None
        while not self._stop.is_set() and not self._deadline.passed:
            try:
                # Long enough for a whole attempt: a busy host would never end a shorter one.
                host.ssh.ensure(self._deadline.child(host.ssh.patience + _LOGIN_TRY), interval=_LOGIN_TRY)
                return True
            except HostError:
                if not host.ssh.refused:
                    refused_since = None
                    continue
            refused_since = clock() if refused_since is None else refused_since
            if clock() - refused_since >= LOGIN_SECONDS * self._slowness or self._has_booted(host):
                self._is_broken(host, _not_let_in(host))
                return False
        return False

    def _has_booted(self, host: Host) -> bool:

        try:
            return self._console is not None and bool(_BOOTED.search(self._console(host)))
        except (*AWS_ERRORS, TestkitError):
            return False

    def _is_broken(self, host: Host, found: Broken) -> None:
        with self._lock:
            self._broken[host.instance_id] = found

    def _glance(self, host: Host) -> None:
        """Watch for some seconds with one command a poll, and return as soon as something needs a full look."""
        with suppress(HostError):
            for _ in range(_GLANCES):
                if self._stop.is_set() or self._poll(host, _IN_TROUBLE):
                    return

    def _failed(self, host: Host, restarts: dict[str, int], patient_until: float) -> bool:
        """Watch for some seconds. `restarts` are those of each unit when it first counted."""
        try:
            ids = node_ids.read(host)
            with self._lock:
                self._node_ids[host.instance_id] = ids
            user_data, *agents = host.unit_states(USER_DATA_UNIT, *agent_units(host).values())
            # An agent that starts at boot may fail until the user data has configured it.
            waits = user_data.active != "active" and self._deadline.clock() < patient_until
            if not waits and any(it.restarts - restarts.setdefault(it.unit, it.restarts) >= CRASHES for it in agents):
                return True
            watched = [] if waits else [state.unit for state in agents]
            return self._poll(host, f"systemctl is-failed --quiet {shlex.join([*watched, USER_DATA_UNIT])}")
        except HostError:
            return False  # it reboots, perhaps

    def _poll(self, host: Host, condition: str) -> bool:
        """Return whether a shell condition comes true within some seconds, or cloud-init has skipped the user data."""
        interval = round(_LOOK_INTERVAL * self.slowdown())
        poll = with_variables(script(__file__, "poll.sh"), looks=_LOOKS, failed=_FAILED)
        poll = with_functions(poll, has_warned=_WARNED, condition=condition, pause=f"sleep {interval}")
        # As root systemctl asks systemd itself; for other users the host would have to start D-Bus.
        return host.run(poll, sudo=True, check=False, timeout=_POLL_TIMEOUT + _LOOKS * interval).status == _FAILED


def agent_units(host: Host) -> dict[str, str]:
    """Map both agents to their units as far as they are known; user data may still create one with the usual name."""
    known = host.known_agents
    return {name: (name in known and known[name].unit) or f"{name}.service" for name in AGENTS}


def is_configured(host: Host) -> bool:
    """Return whether no agent still runs as the image started it, before the user data. Never raises."""
    try:
        units = [USER_DATA_UNIT, *host.units(*AGENTS)]
        user_data, *agents = properties_of_units(host, units, "ActiveState", _STARTED, sudo=True)
    except HostError:
        return False
    if user_data.get("ActiveState") in ("active", "failed"):
        return True
    began = int(user_data.get(_STARTED, 0))
    running = [agent for agent in agents if agent["ActiveState"] not in ("inactive", "failed")]
    return began > 0 and all(int(agent[_STARTED]) > began for agent in running)


def _not_let_in(host: Host) -> Broken:
    reason = f"{host} is up, but {host.ssh.refused}; expected {host.ssh.expected}"
    return Broken(reason, _cause("login-refused", host))


def sshd_answers(host: Host) -> Ok[bool] | Pending:
    """Whether a host's sshd answers on the route of its login, which it does with a banner."""
    try:
        with host.ssh.open_socket(2) as connection:
            connection.settimeout(2)
            return Ok(True) if connection.recv(4) == b"SSH-" else Pending("it sends no banner")
    except OSError as error:
        return Pending(str(error))


def explain(host: Host) -> Broken:
    """Describe what has failed on a host, with the logs of the unit or of the user data. Never raises."""
    parts: list[Broken] = []
    try:
        for agent, state in zip(AGENTS, host.unit_states(*agent_units(host).values()), strict=True):
            if state.failed or state.restarts or state.result != "success":
                failure = AgentFailure.read(host, agent, state)
                parts.append(Broken(str(failure), failure.cause))
        if host.unit_state(USER_DATA_UNIT).failed:
            log, text = user_data_log(host)
            failed = _user_data_failed(host, text)
            parts.append(Broken(f"{failed.reason}; {log} ends:\n{indented(text)}", failed.cause))
        if warned := host.run(_WARNED, sudo=True, check=False).stdout.strip():
            cause = _cause("user-data-skipped", host, remedy="begin the user data with #! or #cloud-config, in UTF-8")
            parts.append(Broken(f"cloud-init skips its user data, so none of it runs:\n{indented(warned)}", cause))
    except HostError as error:
        parts.append(Broken(str(error)))
    return Broken(f"{host}: " + "\n".join(part.reason for part in parts), causes_in(parts))


def _cause(kind: str, host: Host, subject: str = "", remedy: str = "") -> Cause:
    return Cause(kind, subject, host.instance_id, remedy)


def user_data_log(host: Host) -> tuple[str, str]:
    """Return the path and the end of the user data's log, or else of cloud-init's. Raises HostError."""
    for log in (USER_DATA_LOG, CLOUD_INIT_LOG):
        result = host.run(f"{own_lines(shlex.quote(log))} | tail -n {LINES}", sudo=True, check=False)
        if result.status == 0 and result.stdout.strip():
            return log, redact(result.stdout)
    return CLOUD_INIT_LOG, "(empty)"


def own_lines(log: str) -> str:
    """Return the command that prints the end of a log without cloud-init's lines, which follow the user data's."""
    return f"tail -n 500 -- {log} | grep -avE {shlex.quote(_OF_CLOUD_INIT)}"


def user_data_failure(host: Host) -> Broken | None:
    """Say in one line that a host's user data has failed, with its last words; None if it has not. Never raises."""
    with suppress(HostError):
        if host.unit_state(USER_DATA_UNIT).failed:
            return _user_data_failed(host, user_data_log(host)[1])
    return None


def _user_data_failed(host: Host, log: str) -> Broken:
    # With `set -x` the commands of a trap follow the error.
    lines = [line.strip() for line in log.splitlines() if line.strip()]
    last = ([line for line in lines if not line.startswith("+")] or lines)[-1][:200]
    return Broken(f"the user data failed after {last!r}", _cause("user-data-failed", host, stable(last)))
