"""An agent's log: its last errors, read over SSH, and its new lines, which its API sends without SSH."""

from __future__ import annotations

import logging
import shlex
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from nomad_testkit.agents.agent import AgentName
from nomad_testkit.agents.configuration import option_values, without_values
from nomad_testkit.cluster.log_lines import errors_in, from_file, from_journal
from nomad_testkit.cluster.state import found_on
from nomad_testkit.errors import TestkitError

if TYPE_CHECKING:
    from nomad_testkit.cluster.cluster import Cluster
    from nomad_testkit.cluster.host import Host

logger = logging.getLogger(__name__)

LEVEL = "debug"
"""At ``info`` an idle agent logs nothing for minutes."""
READ_SECONDS = 15.0
_LINES, _BYTES = 1000, 1 << 17
_PART = "\x1e"

_LOG_FILES = r"""
log_files() {{
  {{ systemctl cat -- {unit} | sed -En \
      -e 's/^\s*Standard(Output|Error)\s*=\s*(file|append|truncate):(.*)/\3/p' \
      -e 's/^\s*ExecStart\s*=.*>\s*(\/[^ "'\'';]+).*/\1/p'
    readlink /proc/{pid}/fd/1 /proc/{pid}/fd/2
    {{ printf '%s\n' {given}; grep -rhoE '^[^#]*\blog_file"?\s*[=:]\s*"[^"]+' {configuration} | sed 's/.*"//'; }} |
      while read -r path; do
        case $path in */) ls -td "$path"{name}*.log;; /*) ls -td "${{path%.*}}"*;; esac | head -n 1
      done
  }} 2>/dev/null | awk '/^\// && !seen[$0]++' | while read -r file; do [ ! -f "$file" ] || echo "$file"; done
}}
"""
_OUTPUT = r"""
journalctl -b -q --no-pager -o short-unix | head -n 1 | cut -d ' ' -f 1
printf '\036'; journalctl -b -q --no-pager -o short-unix -n {lines} -u {unit} | tail -c {bytes}
log_files | while read -r file; do printf '\036'; date -r "$file" +%s.%N; tail -c {bytes} "$file"; done
"""


def log_files_function(host: Host, agent: AgentName) -> str:
    """Return the shell function ``log_files``, which lists the files that an agent logs to. Raises HostError."""
    (unit,) = host.units(agent)
    known = host.known_agents.get(agent)
    return _LOG_FILES.format(
        unit=shlex.quote(unit),
        name=agent,
        pid=(known and not known.unit and known.pid) or f"$(systemctl show -p MainPID --value -- {shlex.quote(unit)})",
        given=shlex.join(option_values(known.arguments if known else (), "log-file")),
        configuration=shlex.join([*(known.config_paths if known else ()), "/dev/null"]),
    )


def last_errors(host: Host, agent: AgentName) -> list[str]:
    """Return up to three of an agent's own errors since its host booted, the likeliest cause first. Never raises.

    They come from its journal, without systemd's lines, and from the files that it logs to. Each is one redacted line
    and appears once. Warnings count unless a newer error exists. The list is empty if the host cannot be read.
    """
    try:
        read = _OUTPUT.format(unit=shlex.join(host.units(agent)), lines=_LINES, bytes=_BYTES)
        output = host.run(log_files_function(host, agent) + read, sudo=True, check=False, timeout=READ_SECONDS).stdout
        boot, journal, *files = without_values(output).split(_PART)
        logged = from_journal(journal)
        for written, _, text in (file.partition("\n") for file in files):
            logged += [message for message in from_file(text, float(written)) if message.at >= float(boot.strip() or 0)]
        return errors_in(sorted(logged, key=lambda message: message.at))
    except Exception as error:  # it must not hide the failure that it explains
        logger.debug("the log of %s on %s cannot be read: %s", agent, host, error)
        return []


def with_errors(state: object, errors: Sequence[str], journal: str) -> str:
    r"""Describe a unit that has failed: the agent's error on the first line, and the end of its journal last.

    >>> print(with_errors("nomad is failed", ["==> no data_dir"], "Failed to start"))
    nomad is failed: ==> no data_dir; its journal ends:
    Failed to start
    """
    head = f"{state}: {errors[0]}" if errors else str(state)
    others = "".join(f"\n    {error}" for error in errors[1:])
    return f"{head}{others}\nits journal ends:\n{journal}" if others else f"{head}; its journal ends:\n{journal}"


def new_lines(cluster: Cluster, host: Host, agent: AgentName, *, seconds: float | None = None) -> Iterator[str]:
    """Yield the lines that an agent on a host logs from now on; with `seconds`, only for about so long.

    A server forwards the question to any Nomad agent, but Consul's have to be asked themselves. Raises NeedsAccess for
    one that does not answer from here, and AgentApiError.
    """
    if agent == "consul":
        host.consul.agent()  # behind a load balancer another agent would answer
        yield from host.consul.monitor({"loglevel": LEVEL}, seconds=seconds)
        return
    nomad = cluster.nomad
    if node := found_on(host, nomad.nodes()):
        which = {"node_id": node["ID"]}
    elif server := found_on(host, nomad.members()):
        which = {"server_id": server["Name"]}
    else:
        raise TestkitError(f"Nomad's servers know no agent on {host}")
    yield from nomad.monitor({"log_level": LEVEL, "plain": "true", **which}, seconds=seconds)
