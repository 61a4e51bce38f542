"""An agent's configuration files, and the few settings that are needed before its API can be queried."""

from __future__ import annotations

import posixpath
import re
import shlex
from collections.abc import Mapping, Sequence
from dataclasses import replace

from nomad_testkit.agents.agent import Agent
from nomad_testkit.modules import ports
from nomad_testkit.redaction import HIDDEN, redact
from nomad_testkit.ssh import COMMAND_TIMEOUT, SshConnection

_RECORD = "\x1e"
_STRING_OR_COMMENT = re.compile(r'("(?:[^"\\\n]|\\.)*")|/\*.*?\*/|(?:#|//)[^\n]*', re.DOTALL)
# The agents read HCL 1 and JSON, which python-hcl2 does not.
_DATA_DIR = re.compile(r'(?<![\w-])"?data_dir"?\s*[=:]\s*"([^"]*)"')
_PORTS = re.compile(r'(?<![\w-])"?ports"?\s*[=:]?\s*\[?\s*\{([^}]*)\}')
_PORT = re.compile(r'(?<![\w-])"?(https?)"?\s*[=:]\s*"?(-?\d+)')


def option_values(arguments: Sequence[str], *names: str) -> list[str]:
    """List the values of some options in a command line of Go's `flag` package.

    >>> option_values(["agent", "-config", "a.hcl", "--config=b", "-config-dir=c"], "config")
    ['a.hcl', 'b']
    """
    values = []
    for word, following in zip(arguments, [*arguments[1:], ""], strict=False):
        name, equals, value = word.lstrip("-").partition("=")
        if word.startswith("-") and name in names:
            values.append(value if equals else following)
    return [value for value in values if value]


def config_paths(arguments: Sequence[str], cwd: str) -> tuple[str, ...]:
    """List the files and directories that a command line names; one with a variable of a unit is unknown."""
    named = option_values(arguments, "config", "config-dir", "config-file")
    return tuple(posixpath.normpath(posixpath.join(cwd, path)) for path in named if "$" not in path)


def read_files(ssh: SshConnection, paths: Sequence[str], *, timeout: float = COMMAND_TIMEOUT) -> dict[str, str]:
    """Read the configuration files at some paths, in the agents' order. They may contain secrets. Raises HostError."""
    if not paths:
        return {}
    script = (
        f'for path in {shlex.join(paths)}; do for file in "$path" "$path"/*; do '
        'case $file in "$path"|*.hcl|*.json) [ -f "$file" ] && printf "\\036%s\\n" "$file" && cat "$file";; esac; '
        "done; done"
    )
    records = ssh.run(script, sudo=True, check=False, timeout=timeout).stdout.split(_RECORD)[1:]
    return {path: text for path, _, text in (record.partition("\n") for record in records)}


def own_texts(agent: Agent, files: Mapping[str, str]) -> list[str]:
    """Select the texts of the files that an agent reads, in its order."""
    return [text for at in agent.config_paths for path, text in files.items() if at in (path, posixpath.dirname(path))]


def _data_dirs(text: str) -> list[str]:
    """List the values of the top-level setting; blocks such as Nomad's ``server`` have one of the same name."""

    def depth(end: int) -> int:
        code = _STRING_OR_COMMENT.sub("", text[:end])
        return code.count("{") - code.count("}")

    top = 1 if text.lstrip().startswith("{") else 0
    return [found[1] for found in _DATA_DIR.finditer(text) if depth(found.start()) == top]


def with_settings(agent: Agent, files: Mapping[str, str]) -> Agent:
    """Add the data directory and the API's ports; the command line wins over files, and later files over earlier ones.

    >>> files = {"/c/a.hcl": 'data_dir = "/d" # data_dir = "/e"\\nports { http = 14646 }'}
    >>> agent = with_settings(Agent("nomad", config_paths=("/c",)), files)
    >>> agent.data_dir, agent.http_port
    ('/d', 14646)
    """
    texts = [_STRING_OR_COMMENT.sub(lambda found: found[1] or "", text) for text in own_texts(agent, files)]
    texts += option_values(agent.arguments, "hcl")
    text = "\n".join(texts)
    data_dirs = ["", *(path for one in texts for path in _data_dirs(one)), *option_values(agent.arguments, "data-dir")]
    numbers = {"http": ports.CONSUL_HTTP if agent.name == "consul" else ports.NOMAD_HTTP, "https": 0}
    given = [pair for block in _PORTS.findall(text) for pair in _PORT.findall(block)]
    given += [(name, value) for name in numbers for value in option_values(agent.arguments, f"{name}-port")]
    numbers |= {name: max(int(value), 0) for name, value in given if re.fullmatch(r"-?\d+", value)}
    return replace(agent, data_dir=data_dirs[-1], http_port=numbers["http"], https_port=numbers["https"])


_QUOTED_VALUE = re.compile(r"(\bIDENT |\bvalue: |\bkey (?=')|\bliteral ).*")
"""The parsers quote a value that they reject, without the name by which the redactor would recognize a secret."""


def without_values(output: str) -> str:
    """Hide secrets in an agent's output, and the values that its parser quotes.

    >>> without_values("At 1:11: Unknown token: 1:11 IDENT c2VjcmV0")[-14:]
    'IDENT (hidden)'
    """
    return _QUOTED_VALUE.sub(rf"\1{HIDDEN}", redact(output))
