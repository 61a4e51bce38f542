"""Find the errors in what an agent has printed, as text or as JSON."""

import json
import re
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime
from enum import IntEnum

from nomad_testkit.words import cut_middle

MOST_ERRORS = 3
_WIDTH, _ALIKE = 400, 60

FOLLOWS = re.compile(
    r"[Nn]o (cluster )?leader|[Nn]o known (Consul )?servers|[Nn]o servers|lost leadership|[Cc]heck is now critical"
)
"""Errors that follow from others; of use only if nothing else is logged."""
VARYING = re.compile(r"\bi-[0-9a-f]{8,}\b|\b[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}\b|\d+")
"""Text that differs between hosts, and between two times on one host."""

_TIME = re.compile(r"\s*(\d{4}-\d\d-\d\dT[\d:.]+(?:Z|[+-]\d\d:?\d\d))\s+")
_ENTRY = re.compile(r"(?P<at>\d+\.\d+) \S+ (?P<by>\S+?): ?(?P<text>.*)")
"""A line of `journalctl -o short-unix`."""
_OF_SYSTEMD = re.compile(r"[\w@.-]+\.service: [A-Z]")
_LEVEL = re.compile(r"\[(TRACE|DEBUG|INFO|WARN|ERROR|ERR|CRIT)\]")
_START = re.compile(r"==> Starting (Consul|Nomad) agent")
_CANNOT_START = "Error starting agent"
UPDATE_CHECK = re.compile(r"==> (Failed to check for updates|Newer Nomad|Bulletin \[)")
"""What Nomad prints like a fatal error, up to 30 s after its start, whether or not it reaches HashiCorp."""
_BANNER = re.compile(
    r"==> (Starting|Loaded conf|No configuration files|(Consul|Nomad) agent|Log data|WARNING|Caught signal|Gracefully"
    rf"|Reloading|Joining cluster|Config enable_syslog)|{UPDATE_CHECK.pattern}"
)
"""The lines with an arrow that are no errors. The agents print every fatal error with one, often without a keyword."""
_COMPLAINT = re.compile(
    r"error|fail|fatal|panic|denied|invalid|cannot|unable|not (found|defined|permitted)|no such|too many open files",
    re.IGNORECASE,
)
_USUAL = re.compile(
    r"[Bb]ootstrap(_expect|Expect)?( mode enabled| is set to 1| = true| > 0)|heartbeat timeout reached|no known peers"
    r"|skipping external plugins|will not be discoverable via DNS|not currently configured|mTLS is not configured"
    r"|context canceled|Shutdown without a Leave|list pause containers|is a Consul Enterprise configuration"
    r"|without introduction token|read CNI plugins directory|re-join any previously known node"
)
"""What a sound agent logs when it starts or stops."""
_OF_A_REQUEST = re.compile(
    r"\bhttp: (Request error|request failed|TLS handshake error)|agent\.client: RPC failed to server"
)
"""Consul's client logs the last for whichever caller it has forwarded; its own routines log their errors again."""


class Level(IntEnum):
    """How much a message tells about a failure."""

    INFO = 0
    WARNING = 1
    ERROR = 2
    FATAL = 3
    """Why the agent exits, a panic, or the error of a wrapper script."""


@dataclass(slots=True)
class Message:
    """One message of an agent on one line, without its time."""

    text: str
    level: Level
    at: float = 0.0
    """Seconds since the epoch; 0 if unknown."""

    @property
    def is_notable(self) -> bool:
        """Whether it is an error or a warning that a sound agent does not log."""
        return self.level == Level.FATAL or (self.level > Level.INFO and not _USUAL.search(self.text))

    @property
    def is_of_a_request(self) -> bool:
        """Whether it reports a failed request to the agent's API.

        That may be one of ours, whatever address it names: we also connect from the host itself.
        """
        return bool(_OF_A_REQUEST.search(self.text))

    @property
    def is_last_word(self) -> bool:
        """Whether the agent itself exits with it."""
        return self.level == Level.FATAL and (self.text.startswith(("==> ", "panic: ")) or _CANNOT_START in self.text)


def parse(line: str) -> Message:
    """Read one line of an agent's output.

    >>> parse('{"@level": "warn", "@module": "agent", "@message": "blocked", "node": "a"}').text
    '[WARN] agent: blocked: node=a'
    """
    line = _as_text(line) if line.startswith('{"') else line
    stamp = _TIME.match(line)
    text = line[stamp.end() :] if stamp else line
    if level := _LEVEL.search(text, 0, 40):
        found = {"WARN": Level.WARNING, "INFO": Level.INFO, "DEBUG": Level.INFO, "TRACE": Level.INFO}
        kind = Level.FATAL if _CANNOT_START in text else found.get(level[1], Level.ERROR)
    elif text.startswith("==> "):
        kind = Level.INFO if _BANNER.match(text) else Level.FATAL
    else:  # indented lines are the agent's banner or its usage
        kind = Level.FATAL if text[:1].strip() and _COMPLAINT.search(text) else Level.INFO
    return Message(" ".join(text.split()), kind, stamp_seconds(stamp[1]) if stamp else 0.0)


def _as_text(line: str) -> str:
    try:
        fields = json.loads(line)
        head = f"{fields.get('@timestamp', '')} [{fields['@level'].upper()}] {fields.get('@module', 'agent')}"
        rest = " ".join(f"{key}={value}" for key, value in fields.items() if not key.startswith("@"))
        return f"{head}: {fields['@message']}" + (f": {rest}" if rest else "")
    except ValueError, KeyError, AttributeError:
        return line


def stamp_seconds(stamp: str) -> float:
    """Convert an ISO 8601 time to seconds since the epoch; 0 if it is invalid."""
    try:
        return datetime.fromisoformat(stamp).timestamp()
    except ValueError:
        return 0.0


def messages(lines: Iterable[tuple[float, str]]) -> list[Message]:
    """Read lines with their times, and join those of one message, such as the items of "2 errors occurred:"."""
    found: list[Message] = []
    for at, line in lines:
        if found and _continues(line, found[-1]):
            found[-1].text = " ".join([found[-1].text, *line.strip().lstrip("|").split()])
        elif line.strip():
            found.append(parse(line))
            found[-1].at = at or found[-1].at
    return found


def _continues(line: str, before: Message) -> bool:
    if before.level == Level.INFO or _TIME.match(line) or _LEVEL.search(line, 0, 40) or line.startswith(("==>", "{")):
        return False
    return bool(re.match(r"\s*([|*]|\w+=)", line)) or before.text.endswith(":")


def from_journal(journal: str) -> list[Message]:
    """Read the output of `journalctl -o short-unix`, without the lines of systemd itself, even if a script quotes them.

    >>> from_journal("1.5 web run-nomad[89]: nomad.service: Failed with result 'exit-code'.")
    []
    """
    entries = filter(None, map(_ENTRY.fullmatch, journal.splitlines()))
    own = [entry for entry in entries if entry["by"] != "systemd[1]" and not _OF_SYSTEMD.match(entry["text"])]
    return messages((float(entry["at"]), entry["text"]) for entry in own)


def from_file(text: str, written: float) -> list[Message]:
    """Read a log file that was last `written` at some time, and estimate the time of messages that have none."""
    found = messages((0.0, line) for line in text.splitlines())
    following = written
    untimed: list[Message] = []
    for message in reversed(found):
        if message.at:
            # What lies between a line and the next start belongs to the start before.
            for earlier in untimed if following != written else ():
                earlier.at = message.at
            following, untimed = message.at, []
        else:
            message.at = following
            untimed = [] if _START.match(message.text) else [*untimed, message]
    return found


def errors_in(logged: Iterable[Message], width: int = _WIDTH) -> list[str]:
    """Choose the errors of an agent's last start that has any, the likeliest cause first and each once.

    Warnings count if they are newer than every error, and failed requests to its API never do. Each has at most about
    `width` characters.

    >>> errors_in(map(parse, ["[WARN] old", "[ERROR] no key fits", "[ERROR] try 1: No cluster leader", "[WARN] no"]))
    ['[ERROR] no key fits', '[WARN] no', '[ERROR] try 1: No cluster leader']
    """
    chosen: list[Message] = []
    started = False
    for message in logged:
        if _START.match(message.text):
            started = True
        elif message.is_notable and not message.is_of_a_request:
            chosen, started = [message] if started else [*chosen, message], False
    causes = [at for at, one in enumerate(chosen) if one.level >= Level.ERROR and not FOLLOWS.search(one.text)]
    recent = [one for at, one in enumerate(chosen) if one.level >= Level.ERROR or at > max(causes, default=-1)]
    recent.reverse()  # the sort is stable, so among equals the newest comes first
    ranked = sorted(recent, key=lambda one: (bool(FOLLOWS.search(one.text)), -one.level))
    distinct: dict[str, str] = {}
    for message in ranked:
        # By its end: an agent reports one error from several places, and Nomad prints a fatal one twice.
        distinct.setdefault(VARYING.sub("#", message.text).rstrip('"')[-_ALIKE:], cut_middle(message.text, width))
    return list(distinct.values())[:MOST_ERRORS]
