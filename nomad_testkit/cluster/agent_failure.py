"""Why an agent has failed: the one reader of its unit's state, its own errors and its journal."""

import re
from contextlib import suppress
from dataclasses import dataclass

from nomad_testkit.agents.agent import AGENTS
from nomad_testkit.cluster.agent_logs import last_errors
from nomad_testkit.cluster.log_lines import FOLLOWS, Level, parse
from nomad_testkit.errors import Cause, HostError, stable
lazy from nomad_testkit.cluster.host import Host, UnitState

AGENT_FAILED, UNIT_FAILED = "agent-failed", "unit-failed"
_REMEDY = "correct its configuration or its unit"
_LINES_READ, _LINES_SHOWN = 500, 20
_EXIT = re.compile(r"process exited, code=\w+, status=(\S+)")
_RESULT = re.compile(r"Failed with result '([\w-]+)'")
_OWN_EXIT = "1/FAILURE"
"""The status of an agent that gives up; others are from systemd or from a signal."""
_LEAST_WORDS = 2


@dataclass(frozen=True, slots=True)
class AgentFailure:
    """An agent, or another unit, that has failed or keeps crashing."""

    name: str
    """``consul``, ``nomad`` or the name of another unit."""
    host: str
    state: UnitState
    errors: tuple[str, ...] = ()
    """An agent's own errors, the likeliest cause first."""
    journal: str = ""
    """The journal of its last failed start."""

    @classmethod
    def read(cls, host: Host, name: str, state: UnitState) -> AgentFailure:
        """Read the logs of an agent or a unit. Never raises: what cannot be read is empty."""
        errors = [error for agent in AGENTS if agent == name for error in last_errors(host, agent)]
        journal = ""
        with suppress(HostError):
            journal = last_failure(host.journal(state.unit, _LINES_READ))
        return cls(name, host.name or host.instance_id, state, tuple(errors), journal)

    def __str__(self) -> str:
        return self.told(self.state)

    def told(self, symptom: object) -> str:
        """Describe it: a symptom with the agent's error on the first line, then other errors and the journal."""
        head, journal = ": ".join([str(symptom), *self.errors[:1]]), indented(self.journal)
        others = "".join(f"\n    {error}" for error in self.errors[1:])
        return f"{head}{others}\nits journal ends:\n{journal}" if others else f"{head}; its journal ends:\n{journal}"

    @property
    def cause(self) -> Cause:
        """The failure as a value, which does not depend on the moment of a crash loop at which it was read."""
        kind = AGENT_FAILED if self.name in AGENTS else UNIT_FAILED
        return Cause(kind, f"{self.name}: {self._reason()}", self.host, _REMEDY)

    def _reason(self) -> str:
        status = next(iter(_EXIT.findall(self.journal)), "")
        for error in self.errors[:1]:
            level = parse(error).level
            # What an agent has logged before it was killed is a matter of chance.
            if level == Level.FATAL or (level == Level.ERROR and status == _OWN_EXIT and not FOLLOWS.search(error)):
                return root_error(error)
        if status:
            return f"status {status}"
        return next(iter(_RESULT.findall(self.journal)), "it does not run")


def root_error(error: str) -> str:
    """Return the end of a chain of Go errors: a server and a client reach the same obstacle by different steps.

    >>> root_error('[ERROR] agent: error starting agent: error="setup failed: mkdir /a/server: read-only file system"')
    'read-only file system'
    """
    links = stable(error).removeprefix("==> ").replace('error="', "").replace('"', "").replace("\\", "").split(": ")
    root = links.pop()
    while links and len(re.findall(r"[A-Za-z]{2,}", root.replace("exit status", ""))) < _LEAST_WORDS:
        root = f"{links.pop()}: {root}"
    return root


def last_failure(journal: str) -> str:
    r"""Return the first and last lines of a unit's last failed start: an agent may print its usage after the cause.

    >>> last_failure("a\nFailed with result 'signal'.\nb\nFailed with result 'exit-code'.\nStarted")
    "b\nFailed with result 'exit-code'."
    """
    parts = re.split(r"(Failed with result [^\n]*)", journal)
    starts = [before + end for before, end in zip(parts[::2], parts[1::2], strict=False)] or [journal]
    # The attempt that systemd refuses after too many has no line of the agent's.
    real = [start for start in starts if "repeated too quickly" not in start] or starts
    lines = [line for line in real[-1].splitlines() if line.strip()]
    return "\n".join(lines if len(lines) <= _LINES_SHOWN else [*lines[:8], "...", *lines[9 - _LINES_SHOWN :]])


def indented(text: str) -> str:
    """Return a log as it is shown below its title."""
    return "\n".join(f"    {line}" for line in text.strip().splitlines()) or "    (empty)"
