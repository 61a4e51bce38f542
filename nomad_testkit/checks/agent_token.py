"""Whether Consul's servers accept the writes that an agent makes for itself. Only its log tells; no API does."""

from __future__ import annotations

import re
from collections.abc import Sequence
from itertools import takewhile

from nomad_testkit.cluster.agent_logs import logged
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.log_lines import Message
from nomad_testkit.errors import HostError, WaitTimeout
from nomad_testkit.wait import Deadline, Ok, Pending, wait_until

REMEDY = (
    "Give each Consul agent a token with its node identity, in acl.tokens.agent; "
    "`consul acl set-agent-token` lasts only with acl.enable_token_persistence."
)
_USED = re.compile(r"Synced node info|Updated agent's ACL token|(Node info|Coordinate) update blocked by ACLs")
_FIRST_SYNC_SECONDS = 15.0
"""By then an agent has used its token, though at the level ``warn`` it does not log a success."""
_REFUSAL_SECONDS = 45.0
"""An agent whose token is refused logs that more often: it sends its coordinate every 15 to 30 s."""
_LASTING_SECONDS = 90.0
"""Refusals over so long are not those of a cluster that is still creating its tokens."""


def judge_token(log: Sequence[Message], *, now: float, running: float | None, since: float) -> bool | None:
    """Return whether the token is accepted, or None if it is too early to tell.

    The agent has been `running` for so many seconds. A refusal from before `since` may have been repaired silently.
    """
    uses = [message for message in log if _USED.search(message.text)]
    refusals = [message.at for message in takewhile(lambda use: "blocked" in use.text, reversed(uses))]
    if uses and not refusals:
        return True
    if not refusals or now - refusals[0] > _REFUSAL_SECONDS:
        return True if running is None or running >= _FIRST_SYNC_SECONDS else None
    return False if refusals[0] > since or refusals[0] - refusals[-1] >= _LASTING_SECONDS else None


def is_accepted_now(host: Host) -> bool:
    """Return whether the log shows by now that the agent's token is accepted. Raises HostError."""
    return bool(_look(host, since=0.0))


def is_accepted(host: Host) -> bool:
    """Wait until the log shows whether the agent's token is accepted. Raises HostError."""
    since = _clock(host)

    def probe() -> Ok[bool] | Pending:
        verdict = _look(host, since)
        return Pending("consul has not used its token again") if verdict is None else Ok(verdict)

    deadline = Deadline.after(_REFUSAL_SECONDS + _FIRST_SYNC_SECONDS)
    try:
        return wait_until("a use of Consul's agent token", probe, deadline=deadline, interval=2.0, longest=2.0)
    except WaitTimeout:
        raise HostError(f"{host}: consul does not run long enough to use its token") from None


def _look(host: Host, since: float) -> bool | None:
    now, running = _clock(host), host.unit_state("consul").active_seconds
    return judge_token(logged(host, "consul"), now=now, running=running, since=since)


def _clock(host: Host) -> float:
    return float(host.run("date +%s.%N").stdout)
