"""Describe user data that still runs: the command in which it waits, its last output, and the state of its agents.

These are observations, and end no wait: user data may take long and still succeed. No agent gets a request.
"""

import ipaddress
import re
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from itertools import pairwise

from nomad_testkit.agents.installation import Installation, survey
from nomad_testkit.agents.inventory import with_port
from nomad_testkit.cluster.agent_logs import last_messages
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.host_watch import USER_DATA_UNIT
from nomad_testkit.cluster.log_lines import VARYING, Message, errors_in
from nomad_testkit.cluster.state import ask_within
from nomad_testkit.cluster.user_data_position import position, position_script
from nomad_testkit.errors import HostError
from nomad_testkit.files.scripts import sections
from nomad_testkit.wait import REMINDER_SECONDS, Clock

FIRST_LOOK_SECONDS = REMINDER_SECONDS - 1
"""Just before the first line of a wait. Most boots are over by then, and pay nothing."""
LOOK_SECONDS = 20.0
_BOUND_SECONDS = 10.0
_ALIKE = 60
"""Messages are the same if so many characters are; the rest lists the servers that were tried."""
_LAST_TURNS = 10
"""An attempt may log a message once for each server, so the pause between attempts is not always the last one."""
_JOINING = re.compile(r"(?i)join|discover|memberlist|serf|requestVote|leader|no (known )?(consul )?servers")
_ERROR_WIDTH = 240


class WaitingUserData:
    """Watches the user data of some hosts during one wait. One host stands for its group."""

    def __init__(self, clock: Clock = time.monotonic) -> None:
        self._clock = clock
        self._next_look = clock() + FIRST_LOOK_SECONDS
        self._ended: set[str] = set()
        self.seen = ""
        """What the last look has found; empty if no user data was running."""

    def look(self, hosts: Iterable[tuple[str, Host]], *, now: bool = False) -> None:
        """Look at some named hosts, if that is due. Never raises."""
        if not now and self._clock() < self._next_look:
            return
        groups: dict[str, list[tuple[str, Host]]] = {}
        for name, host in sorted(hosts, key=lambda named: named[0]):  # two clusters that fail alike read alike
            if host.instance_id not in self._ended:
                groups.setdefault(host.instance.group, []).append((name, host))
        answers, _ = ask_within(_BOUND_SECONDS, {group: partial(self._first, some) for group, some in groups.items()})
        alike: dict[str, list[tuple[str, str]]] = {}
        for name, text in filter(None, answers.values()):
            alike.setdefault(VARYING.sub("#", text), []).append((name, text))
        self.seen = "; ".join(f"on {' and '.join(name for name, _ in same)}, {same[0][1]}" for same in alike.values())
        self._next_look = self._clock() + LOOK_SECONDS

    def _first(self, hosts: Sequence[tuple[str, Host]]) -> tuple[str, str] | None:
        for name, host in hosts:
            with suppress(HostError):
                state = host.unit_state(USER_DATA_UNIT).active
                if state == "activating":
                    return name, "; ".join(describe(host))
                if state == "active":
                    self._ended.add(host.instance_id)
        return None


def describe(host: Host) -> list[str]:
    """Return clauses about a host whose user data runs, without secrets. Raises HostError."""
    found = sections(host.run(position_script(), sudo=True, check=False, timeout=_BOUND_SECONDS).stdout)
    installation = survey(host.ssh, timeout=_BOUND_SECONDS)
    clauses = [*position(found), *_off_loopback(installation)]
    now = float(found.get("clock") or 0)
    for name, agent in installation.agents.items():
        if agent.pid and (error := joining_error(last_messages(host, name), now)):
            clauses.append(f"{name.capitalize()} logs: {error}")
    return clauses


def _off_loopback(installation: Installation) -> Iterator[str]:
    """Describe each API that is not where the agents' command lines look for it by default."""
    for name, agent in installation.agents.items():
        addresses = installation.listeners.get(agent.http_port, ()) if agent.pid else ()
        if addresses and not any(one == "127.0.0.1" or ipaddress.ip_address(one).is_unspecified for one in addresses):
            listens = with_port(addresses[0], agent.http_port)
            yield f"{name.capitalize()} listens on {listens}, but not on 127.0.0.1:{agent.http_port}"


def joining_error(logged: Iterable[Message], now: float) -> str:
    """Return the likeliest cause among the errors about joining that an agent keeps logging; empty without one."""
    alike: dict[str, list[Message]] = {}
    for message in logged:
        if _JOINING.search(message.text):
            alike.setdefault(VARYING.sub("#", message.text)[:_ALIKE], []).append(message)
    lasting = [same[-1] for same in alike.values() if _goes_on([message.at for message in same], now)]
    return next(iter(errors_in(sorted(lasting, key=lambda message: message.at), _ERROR_WIDTH)), "")


def _goes_on(times: Sequence[float], now: float) -> bool:
    """Return whether a message has been repeated, and has not missed two turns since. Every boot has some that pass."""
    pauses = [later - earlier for earlier, later in pairwise(times[-_LAST_TURNS:])]
    return bool(pauses) and now - times[-1] <= 2 * max(pauses)
