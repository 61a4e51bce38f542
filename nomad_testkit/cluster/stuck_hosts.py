"""Summarise where each host got stuck if a cluster does not become ready; the summary is part of the error."""

import contextlib
import re
import threading
from collections.abc import Sequence

from nomad_testkit.agents.agent import AGENTS
from nomad_testkit.cluster.agent_logs import last_messages
from nomad_testkit.cluster.host import Host
from nomad_testkit.cluster.host_watch import CLOUD_INIT_LOG, USER_DATA_LOG, agent_units, own_lines
from nomad_testkit.cluster.log_lines import VARYING, errors_in
from nomad_testkit.ec2.machines.spec import EXPLANATION
from nomad_testkit.errors import TestkitError
from nomad_testkit.files.scripts import (
    SEPARATOR,
    script,
    with_functions,
    with_variables,
)
from nomad_testkit.redaction import redact
from nomad_testkit.targets.aws.errors import AWS_ERRORS, describe_error
from nomad_testkit.targets.base import Target
from nomad_testkit.wait import Deadline

BOUND_SECONDS = 15.0
"""For all hosts together: a hanging host must not delay the error."""
LOG_LINES, CONSOLE_LINES = 3, 6
_WIDTH = 200
_ERROR_WIDTH = 1000
"""An agent's error is shown almost whole: that of a failed auto-join has its cause in the middle."""
_FORBIDDEN = re.compile(
    r"(UnauthorizedOperation|AccessDenied)\b[^\n]*?:assumed-role/([^/\s]+)/\S+ "
    r"is not authorized to perform: ([\w-]+:\w+)"
)
"""How AWS words what a host's role may not do, in whatever line a program has put that."""


def _script() -> str:
    text = with_functions(script(__file__, "stuck_host.sh"), own_lines=own_lines('"$1"'))
    return with_variables(text, logs=f"{USER_DATA_LOG} {CLOUD_INIT_LOG}", lines=LOG_LINES, part=SEPARATOR)


def stuck_hosts(hosts: Sequence[tuple[str, Host]], target: Target) -> str:
    """Return lines that show what each named host has logged, grouping hosts with the same lines; never raise.

    A host without SSH shows the end of its console.
    """
    said: dict[str, list[str]] = {}

    def ask(name: str, host: Host) -> None:
        said[name] = _lines(host, target)

    threads = [threading.Thread(target=ask, args=named, name=f"stuck {named[0]}", daemon=True) for named in hosts]
    for thread in threads:
        thread.start()
    deadline = Deadline.after(BOUND_SECONDS)
    for thread in threads:
        thread.join(deadline.remaining())
    alike: dict[str, list[tuple[str, list[str]]]] = {}
    for name, host in hosts:
        lines = said.get(name, [f"no answer within {BOUND_SECONDS:.0f} s"])
        key = "\n".join(VARYING.sub("#", line) for line in lines)
        alike.setdefault(key, []).append((f"{name} ({host.instance_id}, {host.address})", lines))
    parts = []
    for same in alike.values():
        names = [title for title, _ in same]
        others = f", and so {'does' if len(names) == 2 else 'do'} {', '.join(names[1:])}" if names[1:] else ""
        parts += [f"{names[0]} says{others}:", *(f"    {line}" for line in same[0][1])]
    return "\n".join(["", *parts]) if parts else ""


def own_error(hosts: Sequence[tuple[str, Host]]) -> str:
    """Quote the likeliest error in the agents' logs of the first named host; empty without one. Never raise."""
    for name, host in hosts[:1]:
        for agent in reversed(AGENTS):
            if errors := errors_in(last_messages(host, agent), _WIDTH):
                return f"{agent} on {name} logs: {errors[0]}"
    return ""


def _lines(host: Host, target: Target) -> list[str]:
    try:
        if host.ssh.refused:
            return [f"SSH: {host.ssh.refused}", *_console(host, target)]
        output = host.run(_script(), sudo=True, check=False, timeout=BOUND_SECONDS / 2).stdout
    except TestkitError as error:
        return [f"SSH: {_cut(str(error))}", *_console(host, target)]
    lines: list[str] = []
    for part in redact(output).split(SEPARATOR)[1:]:
        title, *text = part.strip().splitlines()
        lines += [title, *(f"  {_cut(line)}" for line in _distinct(text)[-LOG_LINES:])] if text else []
    texts = [output]
    for agent, unit in zip(AGENTS, agent_units(host).values(), strict=True):
        messages = last_messages(host, agent)
        texts += [message.text for message in messages]
        if errors := errors_in(messages, _ERROR_WIDTH):
            lines += [f"{unit} warns:", *(f"  {error}" for error in errors)]
    lines[:0] = forbidden("\n".join(texts))
    if not lines:
        return ["neither its user data nor its agents have logged anything", *_console(host, target)]
    return [*lines, *_explanations(host, target)]


def forbidden(text: str) -> list[str]:
    """List what AWS has refused to the role of a host, by what its programs say.

    >>> forbidden("[ERROR] join: UnauthorizedOperation: You may not. User: arn:aws:sts::1:assumed-role/web/i-1 is not "
    ...           "authorized to perform: ec2:DescribeInstances because no policy allows it")
    ['UnauthorizedOperation: role web may not ec2:DescribeInstances']
    """
    refusals = dict.fromkeys(_FORBIDDEN.findall(text))
    return [f"{code}: role {role} may not {action}" for code, role, action in refusals]


def _distinct(text: Sequence[str]) -> list[str]:
    """Return the lines that differ in more than numbers, each at its last occurrence."""
    last: dict[str, str] = {}
    for line in text:
        key = VARYING.sub("#", line)
        last.pop(key, None)
        last[key] = line.strip()
    return list(last.values())


def _console(host: Host, target: Target) -> list[str]:
    try:
        shown = redact(target.console(host.instance))
    except (*AWS_ERRORS, TestkitError) as error:
        return [f"its console cannot be read: {describe_error(error)}"]
    lines = [line.strip() for line in shown.splitlines() if line.strip()]
    if not lines:
        return ["its console is empty"]
    return ["its console ends:", *(f"  {_cut(line)}" for line in lines[-CONSOLE_LINES:])]


def _explanations(host: Host, target: Target) -> list[str]:
    """Return what the embedded EC2 has explained on a host's console."""
    with contextlib.suppress(*AWS_ERRORS, TestkitError):
        shown = redact(target.console(host.instance)).splitlines()
        return [_cut(line) for line in shown if line.startswith(EXPLANATION)][-LOG_LINES:]
    return []


def _cut(line: str) -> str:
    return line if len(line) <= _WIDTH else f"{line[:_WIDTH]}..."
