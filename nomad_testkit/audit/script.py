"""The one shell script that an audit runs on each host: script.sh with its values. It needs no Python there.

It prints no secret, and writes only a temporary file, which supplies an agent's command line options to the validator.
"""

import shlex
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from nomad_testkit.agents.agent import Agent
from nomad_testkit.files import scripts
from nomad_testkit.redaction.formats import AUDIT, SAMPLES, formats

_SECONDS = {"seconds": "2", "more_seconds": "8"}
"""For a connection or a lookup, and for a second attempt: a busy host must not look like a firewall."""
_PROPERTIES = (
    "Id,LoadState,ActiveState,UnitFileState,MainPID,Restart,StartLimitBurst,StartLimitIntervalUSec,KillMode,KillSignal,"
    "TimeoutStopUSec,Requires,BindsTo,PartOf,NeedDaemonReload,LimitNOFILE,LimitNPROC,TasksMax,MemoryMax,User,"
    "DynamicUser,RuntimeMaxUSec,ExecStop,ExecStart,ExecStartPre,After,UpheldBy,OnFailure,FailureAction,"
    "RestartPreventExitStatus,SuccessExitStatus"
)
_SECRETS = {"secret": "|".join(formats(AUDIT).values()), "sample": SAMPLES[AUDIT]}
_UNIT_FILES = (
    "systemd-timesyncd.service chrony*.service ntp*.service openntpd.service apt-daily-upgrade.timer "
    "dnf*-automatic*.timer docker.service docker.socket"
)
_STOPPING = r"(consul|CONSUL)\S* +leave|agent/leave|SIGINT|kill +(-s +|-)(INT|2)\b"
"""How a stop command makes an agent leave, or interrupts it."""

_FUNCTIONS = "\n" + scripts.script(__file__, "script.sh")
"""It follows the assignments, so it begins on a new line."""


@dataclass(frozen=True, slots=True)
class Wanted:
    """What to look at of one agent."""

    agent: Agent
    data_dir: str = ""
    certificates: Sequence[str] = ()
    keys: Sequence[str] = ()
    """The private keys that its files name, whether it uses them or not; Consul's API hides them."""
    needed: Sequence[str] = ()
    """The paths that its files name, and without which it does not start."""


def script(agents: Iterable[Wanted], probes: Iterable[tuple[str, int]], names: Iterable[str]) -> str:
    """Return the script that looks at some agents, connects to some addresses, and resolves some names."""
    values = {**_SECONDS, **_SECRETS, "properties": _PROPERTIES, "unit_files": _UNIT_FILES, "stopping": _STOPPING}
    waiting = [shlex.join(["probe", f"probe {address}:{port}", address, str(port)]) for address, port in probes]
    waiting += [shlex.join(["resolve", f"resolve {name}", name]) for name in names]
    return "\n".join(
        [
            _assigned(**{name: [value] for name, value in values.items()}),
            _FUNCTIONS,
            _function("probes", [*(f"{command} &" for command in waiting), "wait"]),
            _function("agents", [_look(agent) for agent in agents]),
            "audit",
        ]
    )


def _look(wanted: Wanted) -> str:
    agent = wanted.agent
    words = ["agent", agent.name, agent.unit, agent.binary, wanted.data_dir, str(agent.pid), *agent.config_paths]
    return f"{_assigned(certificates=wanted.certificates, keys=wanted.keys, needed=wanted.needed)}; {shlex.join(words)}"


def _function(name: str, commands: Sequence[str]) -> str:
    body = "\n".join(commands) or ":"  # the shell refuses an empty function
    return f"{name}() {{\n{body}\n}}"


def _assigned(**lists: Sequence[str]) -> str:
    return "; ".join(f"{name}={shlex.quote(chr(10).join(values))}" for name, values in lists.items())
