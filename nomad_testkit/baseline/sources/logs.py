"""The kinds of warnings and errors that a host's programs log.

Most messages of a sound cluster depend on timing. So a kind counts only if the program logs it as it starts, before
other hosts can matter, or again and again while the cluster runs. Any other is recorded as seen at times.
"""

import re
from collections.abc import Sequence
from dataclasses import dataclass

from nomad_testkit.baseline.sources.agents import General
from nomad_testkit.baseline.wording import checksum, message_key
from nomad_testkit.cluster.log_lines import Level, Message
from nomad_testkit.redaction import redact

_STARTS = re.compile(r"==> (Starting (Consul|Nomad) agent|Nomad agent (configuration|started))")
_HAS_STARTED = re.compile(r"client: started client|nomad\.raft: initial configuration|agent: Consul agent running")
_START_SECONDS = 5.0
"""How long the start takes if the log level hides its end."""
_OF_TIMING = re.compile(
    r"(?i)refused|timed? ?out|deadline|\bEOF\b|reset by peer|broken pipe|unreachable|no route|leader|no (known )?"
    r"(consul )?(servers|peers)|heartbeat|canceled|retry|not ready|unavailable|temporar|no such host|discover|\bjoin"
    r"|ACL|Permission denied\"|response code|\b(raft|serf|memberlist|autopilot|rpc)\b"
)
"""Failures that another program, which is not ready yet, can cause."""
_OF_LOAD = re.compile(
    r"(?i)heartbeat|\b(raft|serf|memberlist|autopilot|yamux|grpc)\b|leader|deadline|canceled|server health|took longer"
    r"|(read|write) (tcp|udp) \S+ i/o timeout|\bEOF\b"
)
"""What agents repeat on a busy machine, or after a host has left. The checks of the cluster judge that."""
_OF_A_REQUEST = re.compile(r"\b(alloc_id|eval_id|job_id|container_id|task_name|check|url|path=/v1)\b|\((view|runner)\)")
"""What a task, its template or a caller has caused."""
_RUNTIMES = ("docker.service", "containerd.service", "podman.service")
_RUNTIME_STARTS = re.compile(r"(?i)\bstarting (up|containerd|docker)")
_RUNTIME_HAS_STARTED = re.compile(r"API listen on|containerd successfully booted")
_LEFT_OUT = re.compile(r"(?i)skip|ignor|fail|unable|cannot|could not|invalid|disabl|not (load|found|us)|blocked|denied")
"""How a warning says that something does not work."""
_FIELDS = re.compile(r":? [\w.-]+=.*")
_REPEATS, _APART = 3, 10.0
"""A message recurs if it is logged so often, over so many seconds."""


@dataclass(frozen=True)
class Kind:
    """Messages that differ only in their values."""

    name: str
    is_error: bool
    """Whether it says that something does not work."""
    is_firm: bool
    """Whether every such deployment logs it."""
    is_current: bool
    """Whether it was logged since the observation began."""
    example: str


def has_start(messages: Sequence[Message]) -> bool:
    """Return whether an agent's log goes back to its start."""
    return any(_STARTS.match(message.text) for message in messages)


def agent_kinds(messages: Sequence[Message], since: float, general: General) -> list[Kind]:
    """List the kinds in an agent's log; the observation began at `since`, by the host's clock."""
    starting = _while_starting(messages)
    grouped: dict[str, list[Message]] = {}
    for message in messages:
        if message.is_notable:
            grouped.setdefault(_template(message, general), []).append(message)
    kinds = []
    for name, alike in grouped.items():
        at_start = any(id(one) in starting and not _OF_TIMING.search(one.text) for one in alike)
        own = [one for one in alike if not (_OF_A_REQUEST.search(one.text) or _OF_LOAD.search(one.text))]
        is_error = alike[0].level >= Level.ERROR or bool(_LEFT_OUT.search(name))
        is_current = any(one.at >= since for one in own)
        kinds.append(
            Kind(message_key(name), is_error, at_start or _recurs(own, since), is_current, redact(alike[-1].text))
        )
    return kinds


def program_kinds(messages: Sequence[Message], since: float, general: General, unit: str = "") -> list[Kind]:
    """List the errors of another program. Nothing is known about its text, so a checksum stands for it."""
    if unit in _RUNTIMES:
        messages = _before_any_container(messages)
    grouped: dict[str, list[Message]] = {}
    for message in messages:
        if message.level >= Level.ERROR and not _is_chatter(message.text):
            grouped.setdefault(f"error {checksum(_template(message, general), 4)}", []).append(message)
    return [
        Kind(
            name,
            is_error=True,
            is_firm=_recurs(alike, since) or not _OF_TIMING.search(alike[0].text),
            is_current=alike[-1].at >= since,
            example=redact(alike[-1].text),
        )
        for name, alike in grouped.items()
    ]


def _before_any_container(messages: Sequence[Message]) -> Sequence[Message]:
    """Return the start of a runtime's log. The rest is about the containers of this host, or is their own output."""
    started = [at for at, one in enumerate(messages) if _RUNTIME_HAS_STARTED.search(one.text)]
    if started:
        return messages[: started[0]]
    # Either it has failed to start, or the log no longer goes back that far.
    return messages if any(_RUNTIME_STARTS.search(one.text) for one in messages) else ()


def _is_chatter(text: str) -> bool:
    """Return whether a line has a word such as ``error``, but is a trace, a package's name, or of a lower level."""
    if re.match(r"\++ |ci-info|(Get:\d+|Selecting|Preparing|Unpacking|Setting up|Created symlink) ", text):
        return True
    if re.search(r"""(?i)\b(level|lvl)"?[=:] ?"?(info|debug|trace|warn)|^\W*(info|debug|warn(ing)?)\b""", text):
        return True
    return not re.search(
        r"(?i)(?<![\w/-])(error|fatal|panic|failed|denied|invalid|cannot|unable|not found|no such)\b(?!-)", text
    )


def _while_starting(messages: Sequence[Message]) -> set[int]:
    """Return the ids of the messages with which the agent last started."""
    first = max((at for at, one in enumerate(messages) if one.text.startswith("==> Starting")), default=0)
    latest = messages[first:]
    ends = [at for at, one in enumerate(latest) if _HAS_STARTED.search(one.text)]
    if ends:
        return {id(one) for one in latest[: ends[-1]]}
    began = next((one.at for one in latest if "agent started" in one.text), latest[0].at if latest else 0.0)
    return {id(one) for one in latest if one.at <= began + _START_SECONDS}


def _recurs(alike: Sequence[Message], since: float) -> bool:
    times = [one.at for one in alike if one.at >= since]
    return len(times) >= _REPEATS and max(times) - min(times) >= _APART


def _template(message: Message, general: General) -> str:
    """Return a message without its fields, and without any word that is not plain text."""
    text = general(redact(_FIELDS.sub("", message.text) or message.text))
    words = [word if re.fullmatch(r"[\[(]?[A-Za-z_.'-]{1,40}[\]):,;.]*", word) else "*" for word in text.split()]
    return re.sub(r"\*( \*)+", "*", " ".join(words))[:160]
