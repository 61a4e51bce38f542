"""Describe user data that still runs: the command in which it waits, its last output, and the state of its agents.

These are observations, and end no wait: user data may take long and still succeed. No agent gets a request.
"""

from __future__ import annotations

import ipaddress
import re
import time
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from itertools import pairwise

from nomad_testkit.agents.installation import Installation, survey
from nomad_testkit.agents.inventory import with_port
from nomad_testkit.cluster.agent_logs import last_messages
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.host_watch import CLOUD_INIT_LOG, USER_DATA_LOG, USER_DATA_UNIT, own_lines
from nomad_testkit.cluster.log_lines import VARYING, Message, errors_in
from nomad_testkit.cluster.state import ask_within
from nomad_testkit.errors import HostError
from nomad_testkit.files.scripts import script, sections, with_functions, with_variables
from nomad_testkit.redaction import HIDDEN
from nomad_testkit.redaction.safe_code import masked_code, words_in
from nomad_testkit.wait import REMINDER_SECONDS, Clock
from nomad_testkit.words import cut_end, cut_middle

SCRIPTS = "/var/lib/cloud/instance/scripts"
"""Where cloud-init puts the scripts of the user data, and the commands of `runcmd`."""
FIRST_LOOK_SECONDS = REMINDER_SECONDS - 1
"""Just before the first line of a wait. Most boots are over by then, and pay nothing."""
LOOK_SECONDS = 20.0
_BOUND_SECONDS = 10.0
_SAMPLES = 120
"""They cover a pause of two seconds between two attempts."""
_ALIKE = 60
"""Messages are the same if so many characters are; the rest lists the servers that were tried."""
_LAST_TURNS = 10
"""An attempt may log a message once for each server, so the pause between attempts is not always the last one."""
_JOINING = re.compile(r"(?i)join|discover|memberlist|serf|requestVote|leader|no (known )?(consul )?servers")
_COMMAND_WIDTH, _OUTPUT_WIDTH, _ERROR_WIDTH = 200, 160, 240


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
        for name, host in hosts:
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


def position_script() -> str:
    """Return the script whose sections `position` reads."""
    text = with_functions(script(__file__, "waiting_user_data.sh"), own_lines=own_lines('"$1"'))
    return with_variables(text, scripts=SCRIPTS, logs=f"{USER_DATA_LOG} {CLOUD_INIT_LOG}", samples=_SAMPLES)


def position(found: Mapping[str, str]) -> list[str]:
    """Return a clause for the command in which the user data waits, and one for its last output."""
    process = _process(found.get("process", ""), found.get("words", "").split())
    if statement := _statement(found.get("statement", "")):
        where = f"the user data waits in `{statement}` (line {found['line']} of {found['script'].rpartition('/')[2]})"
        if process and not words_in(process) <= words_in(statement):
            where += f", which runs `{process}`"
    elif process:
        where = f"the user data waits in `{process}`"
    else:
        where = "cloud-init runs, but no script of the user data"
    if output := _printable(masked_code(found.get("output", ""))):
        return [where, f"its last output: {cut_middle(output, _OUTPUT_WIDTH)!r}"]
    return [where, "it has no output"]


def _statement(text: str) -> str:
    """Put a command of a script on one line, without comments and here-documents, which hold files and their keys."""
    code, has_document, _ = text.partition("<<")
    lines = [line.removesuffix("\\") for line in masked_code(code).splitlines() if not line.lstrip().startswith("#")]
    return cut_end(_printable(" ".join(lines)) + (" ..." if has_document else ""), _COMMAND_WIDTH)


def _process(command: str, written: Collection[str]) -> str:
    """Hide each argument that the user data does not spell out: it may be a secret that the host has fetched."""
    program, _, arguments = command.partition(" ")
    masked = masked_code(f"{program} {arguments}", {*written, *words_in(program)}.__contains__)
    hidden = re.escape(HIDDEN)
    return cut_end(re.sub(rf"{hidden}( {hidden})+", HIDDEN, _printable(masked)), _COMMAND_WIDTH)


def _printable(text: str) -> str:
    return "".join(filter(str.isprintable, " ".join(text.split()))).replace("`", "'")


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
