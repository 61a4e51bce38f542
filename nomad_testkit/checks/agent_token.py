"""Whether Consul's servers accept the writes that an agent makes for itself. Only its log tells; no API does."""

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
_REFUSED = re.compile(r"(Node info|Coordinate) update (blocked by ACLs|error.*ACL not found)")
_PROMISING = re.compile(r"Synced node info|Updated agent's ACL token")
"""Neither is proof: the servers need no token for an update that changes nothing."""
_UNANSWERED = "Coordinate update error"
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
    refusals = [message.at for message in takewhile(_is_refusal, reversed(_uses(log)))]
    is_refused = refusals and now - refusals[0] <= _REFUSAL_SECONDS
    if is_refused and (refusals[0] > since or refusals[0] - refusals[-1] >= _LASTING_SECONDS):
        return False
    ages = [now - message.at for message in log if _is_refusal(message) or _UNANSWERED in message.text]
    if running is not None:
        ages.append(running)
    return True if all(age > _REFUSAL_SECONDS for age in ages) else None


def seems_accepted(host: Host) -> bool:
    """Return at once whether the last use of the agent's token has succeeded. Raises HostError."""
    if not (uses := _uses(logged(host, "consul"))):
        running = host.unit_state("consul").active_seconds
        return running is None or running >= _FIRST_SYNC_SECONDS
    return not _is_refusal(uses[-1]) or _clock(host) - uses[-1].at > _REFUSAL_SECONDS


def is_accepted(host: Host) -> bool:
    """Wait until the log shows whether the agent's token is accepted. Raises HostError."""
    since = _clock(host)

    def probe() -> Ok[bool] | Pending:
        now, running = _clock(host), host.unit_state("consul").active_seconds
        verdict = judge_token(logged(host, "consul"), now=now, running=running, since=since)
        if verdict is None:
            return Pending("consul has not used its token again")
        return Ok(verdict)

    deadline = Deadline.after(2 * _REFUSAL_SECONDS)
    try:
        return wait_until("a use of Consul's agent token", probe, deadline=deadline, interval=2.0, longest=2.0)
    except WaitTimeout:
        raise HostError(f"{host}: consul keeps restarting or gets no response, so its token is untested") from None


def _uses(log: Sequence[Message]) -> list[Message]:
    return [message for message in log if _is_refusal(message) or _PROMISING.search(message.text)]


def _is_refusal(message: Message) -> bool:
    return bool(_REFUSED.search(message.text))


def _clock(host: Host) -> float:
    return float(host.run("date +%s.%N").stdout)
