"""An agent's log since its host booted, read over SSH."""

import logging
import shlex

from nomad_testkit.agents.agent import AgentName
from nomad_testkit.agents.configuration import option_values, without_values
from nomad_testkit.cluster.log_lines import Message, errors_in, from_file, from_journal
from nomad_testkit.files.scripts import (
    SEPARATOR,
    script,
    with_functions,
    with_variables,
)
lazy from nomad_testkit.cluster.host import Host

logger = logging.getLogger(__name__)

READ_SECONDS = 15.0
_LINES, _BYTES_A_LINE = 1000, 132


def log_files_function(host: Host, agent: AgentName) -> str:
    """Return the shell function ``log_files``, which lists the files that an agent logs to. Raises HostError."""
    (unit,) = host.units(agent)
    known = host.known_agents.get(agent)
    return with_variables(
        script(__file__, "log_files.sh"),
        name=agent,
        unit=unit,
        pid=known.pid if known and known.pid and not known.unit else "",
        given="\n".join(option_values(known.arguments if known else (), "log-file")),
        configuration="\n".join(known.config_paths if known else ()),
    )


def logged(host: Host, agent: AgentName, lines: int = _LINES) -> list[Message]:
    """Return an agent's last messages since its host booted, from its journal and its files. Raises HostError."""
    journal_end = f"journalctl -b -q --no-pager -o short-unix -n {lines} -u {shlex.join(host.units(agent))}"
    read = with_functions(script(__file__, "agent_log.sh"), journal_end=journal_end)
    read = with_variables(read, bytes=lines * _BYTES_A_LINE)
    output = host.run(log_files_function(host, agent) + read, sudo=True, check=False, timeout=READ_SECONDS).stdout
    boot, journal, *files = without_values(output).split(SEPARATOR)
    found = from_journal(journal)
    for written, _, text in (file.partition("\n") for file in files):
        found += [message for message in from_file(text, float(written)) if message.at >= float(boot.strip() or 0)]
    return sorted(found, key=lambda message: message.at)


def last_messages(host: Host, agent: AgentName) -> list[Message]:
    """Return what `logged` does, or nothing if the host cannot be read."""
    try:
        return logged(host, agent)
    except Exception as error:  # it must not hide the failure that it explains
        logger.debug("the log of %s on %s cannot be read: %s", agent, host, error)
        return []


def last_errors(host: Host, agent: AgentName) -> list[str]:
    """Return up to three of an agent's own errors since its host booted, the likeliest cause first. Never raises.

    They come from its journal, without systemd's lines, and from the files that it logs to. Each is one redacted line
    and appears once. Warnings count unless a newer error exists. The list is empty if the host cannot be read.
    """
    return errors_in(last_messages(host, agent))
