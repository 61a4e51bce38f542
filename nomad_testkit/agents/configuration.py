"""The one reader of an agent's configuration, and the few settings that are needed before its API can be queried.

The agents read HCL 1 and JSON, which python-hcl2 does not; one small grammar covers both.
"""

import posixpath
import re
import shlex
from collections.abc import Mapping, Sequence
from dataclasses import replace

from nomad_testkit.agents.agent import Agent
from nomad_testkit.files.scripts import script, split_sections
from nomad_testkit.modules import ports
from nomad_testkit.redaction import HIDDEN, redact
from nomad_testkit.ssh import COMMAND_TIMEOUT, SshConnection

_TOKEN = re.compile(
    r"""(?xms) (?P<newline>\n) | (?P<space>[\ \t\r]+) | (?P<comment>(?:\#|//)[^\n]* | /\*.*?\*/)
    | (?P<string>"(?:\$\{(?:[^}"\n]|"[^"\n]*")*\}|[^"\\\n]|\\[^\n])*+")
    | (?P<heredoc><<-?(?P<end>\w+)\r?\n.*?^[\ \t]*(?P=end)(?=\r?$))
    | (?P<word>[\w.+-]+) | (?P<other>.)
    """
)
_LITERAL = re.compile(r'(?s)"(.*)"|(true|false|-?\d.*)|<<.+')
"""A string, a switch or a number, or a heredoc; but not null or a placeholder."""


class Document:
    """A text in HCL 1 or JSON. Reading continues after an error: user data may still have to complete the text."""

    def __init__(self, text: str) -> None:
        self.tokens = [token for token in _TOKEN.finditer(text) if token.lastgroup != "comment"]
        self.names: list[tuple[str, re.Match[str]]] = []
        """Each name and label, after the dotted path of its block."""
        self.values: list[tuple[str, re.Match[str]]] = []
        """Each value, after its dotted path."""
        self.errors: list[int] = []
        """The positions of syntax errors."""
        self._text, self._end = text, len(text.rstrip())
        self._rest = [token for token in reversed(self.tokens) if token.lastgroup not in ("newline", "space")]
        try:
            self._body("", "}" if self._take("{") else "")
            if self._rest:
                self._error()
                self._body("", "")
        except RecursionError:
            self._error()

    def _error(self) -> None:
        self.errors.append(self._rest[-1].start() if self._rest else self._end)

    def _next_is(self, *kinds: str) -> bool:
        return bool(self._rest) and self._rest[-1].lastgroup in kinds

    def _take(self, mark: str) -> bool:
        """Consume a punctuation mark, if it is next."""
        return bool(self._rest and self._rest[-1][0] == mark and self._rest.pop())

    def _closes(self, mark: str) -> bool:
        """Consume the end of a block or a list, if it is next. The empty mark is the end of the text."""
        if mark and not self._rest:
            self._error()
        return not self._rest or self._take(mark)

    def _body(self, block: str, end: str) -> None:
        while not self._closes(end):
            if not self._next_is("word", "string"):
                self._error()
                self._value(HIDDEN)  # such as {{ a.template }}
                continue
            path = name = self._name(block)
            # A value whose `=` is missing must not pass for a label of the next line's block.
            while self._next_is("word", "string") and re.match(r"[^\n]*\{|\s*\{", self._text[self._rest[-1].end() :]):
                path = self._name(path)
            assigned = path == name and (self._take("=") or self._take(":"))
            following = self._rest[-1][0] if self._rest else "}"
            if following == "{" or (assigned and following != "}"):
                self._value(path)
            else:
                self._error()
            self._take(",")

    def _name(self, block: str) -> str:
        self.names.append((block, self._rest.pop()))
        name = self.names[-1][1][0].strip('"')
        return f"{block}.{name}" if block else name or HIDDEN

    def _value(self, path: str) -> None:
        if self._take("{"):
            self._body(path, "}")
        elif self._take("["):
            while not self._closes("]"):
                self._value(path)
                self._take(",")
        elif self._next_is("word", "string", "heredoc"):
            self.values.append((path, self._rest.pop()))
        else:
            self._error()
            del self._rest[-1:]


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
    command = f"set -- {shlex.join(paths)}\n" + script(__file__, "read_files.sh")
    return dict(split_sections(ssh.run(command, sudo=True, check=False, timeout=timeout).stdout))


def own_texts(agent: Agent, files: Mapping[str, str]) -> list[str]:
    """Select the texts of the files that an agent reads, in its order."""
    return [text for at in agent.config_paths for path, text in files.items() if at in (path, posixpath.dirname(path))]


def values_in(text: str) -> list[tuple[str, str]]:
    """List the dotted paths and the values in a text, even a broken one. They may be secrets.

    >>> values_in('plugin "a" { b = [1, "c"] } d = $D')
    [('plugin.a.b', '1'), ('plugin.a.b', 'c')]
    """
    literals = ((path, _LITERAL.fullmatch(token[0])) for path, token in Document(text).values)
    return [(path, found[1] or found[2] or "") for path, found in literals if found]


def assignments(agent: Agent, files: Mapping[str, str]) -> list[tuple[str, str]]:
    """List the paths and values in an agent's configuration in its order, also those that a later file replaces."""
    texts = (*own_texts(agent, files), *option_values(agent.arguments, "hcl"))
    return [pair for text in texts for pair in values_in(text)]


def with_settings(agent: Agent, files: Mapping[str, str]) -> Agent:
    """Add the data directory and the API's ports; the command line wins over files, and later files over earlier ones.

    >>> files = {"/c/a.hcl": 'data_dir = "/d" # data_dir = "/e"\\nports { http = 14646 }'}
    >>> agent = with_settings(Agent("nomad", config_paths=("/c",)), files)
    >>> agent.data_dir, agent.http_port
    ('/d', 14646)
    """
    settings = dict(assignments(agent, files))
    data_dirs = [settings.get("data_dir", ""), *option_values(agent.arguments, "data-dir")]
    numbers = {"http": ports.CONSUL_HTTP if agent.name == "consul" else ports.NOMAD_HTTP, "https": 0}
    given = [(name, settings.get(f"ports.{name}", "")) for name in numbers]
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
