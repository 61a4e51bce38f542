"""Summarise the output of Terraform and OpenTofu with ``-json``: one object a line.

Both use the format of https://developer.hashicorp.com/terraform/internals/machine-readable-ui.
"""

import json
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from nomad_testkit.redaction import HIDDEN, KnownSecrets, redact
from nomad_testkit.words import cut_end, limited

_TOLD = ("apply_start", "apply_complete", "apply_errored")
"""The types of messages to show; apply_progress repeats itself every 10 s."""
_MOST_ERRORS = 5
_MOST_LINES = 15
_MOST_CHARACTERS = 300
"""Of one line of an error: the command of a local-exec may be a whole script."""
_TFVARS = re.compile(r"\.tfvars(\.json)?$|^<value for ")
"""Sources that an error does not quote: a mistake in one may hide from the run which of its values are sensitive."""
_RANDOM_ID = re.compile(r"((?:^|\.)random_\w+\..*?: .*?\[id=).*\]")
"""The id of a random resource is its value, which may be a token."""
_PLACE = re.compile(r"[│ ]*on (.+) line \d+(, in .*)?:")
_SOURCE_LINE = re.compile(r"[│ ]*\d+:( |$)")


class Failure(NamedTuple):
    """The error of one resource or data source."""

    address: str
    text: str


@dataclass
class Output:
    """A program's output so far; `secrets` are redacted."""

    secrets: Sequence[str] = field(default=(), repr=False)
    errors: list[str] = field(default_factory=list)
    lines: list[str] = field(default_factory=list)
    """All messages as text, for a log."""
    failures: list[Failure] = field(default_factory=list)
    completed: list[str] = field(default_factory=list)
    """The addresses that were read, created, changed or destroyed."""
    errored: list[str] = field(default_factory=list)
    """Those for which that failed; the error of a deletion has no address."""
    has_plan: bool = False
    """Whether the command got as far as a summary of its changes."""
    _in_tfvars: bool = False
    """Whether the last place that output without ``-json`` named is a tfvars file."""

    def hear(self, line: str) -> str | None:
        """Parse one line and return the text to show, if any."""
        line = line.rstrip("\r\n")
        message = _message(line)
        if message is None:
            if place := _PLACE.fullmatch(line):
                self._in_tfvars = bool(_TFVARS.search(place[1]))
            if line.strip() and not (self._in_tfvars and _SOURCE_LINE.match(line)):
                self.lines.append(self.hide(line))
            return None
        if message.get("type") == "outputs":  # outputs may hold secrets
            return None
        if "diagnostic" in message:
            self._note(message["diagnostic"])
            return None
        self.has_plan |= message.get("type") == "change_summary"
        outcome = {"apply_complete": self.completed, "apply_errored": self.errored}.get(str(message.get("type")))
        if outcome is not None and (address := message.get("hook", {}).get("resource", {}).get("addr")):
            outcome.append(address)
        text = self.hide(_RANDOM_ID.sub(rf"\1{HIDDEN}]", str(message.get("@message", line))))
        self.lines.append(f"{str(message.get('@timestamp', ''))[11:19]} {text}")
        return text if message.get("type") in _TOLD else None

    def own_words(self) -> str:
        """Return the program's errors, or else its last lines, unchanged."""
        if self.errors:
            return "\n".join(limited(self.errors, _MOST_ERRORS, " errors"))
        lines = plain("\n".join(self.lines)).splitlines()
        # Without -json, errors come last, after actions and warnings.
        first = next((number for number, line in enumerate(lines) if line.startswith("Error: ")), None)
        last = lines[-_MOST_LINES:] if first is None else lines[first:]
        if len(last) > 2 * _MOST_LINES:  # the cause follows the source and its values
            last = [*last[:_MOST_LINES], "...", *last[-_MOST_LINES:]]
        return "\n".join(last) or "(nothing)"

    def hide(self, text: str) -> str:
        """Redact the values of sensitive variables, short ones too, and every other secret."""
        return redact(KnownSecrets(self.secrets).hide(text))

    def _note(self, facts: Mapping[str, Any]) -> None:
        message = diagnostic(facts, hide=self.hide)
        self.lines.append(message)
        if facts.get("severity") == "error":
            self.errors.append(message)
            if address := facts.get("address"):
                self.failures.append(Failure(address, self.hide(f"{facts.get('summary')}: {facts.get('detail')}")))


def diagnostic(facts: Mapping[str, Any], *, hide: Callable[[str], str] = str) -> str:
    """Format one diagnostic: what, where, and why. `hide` redacts secrets before lines are shortened.

    >>> diagnostic({"severity": "error", "summary": "Missing name", "detail": "Give one.",
    ...             "range": {"filename": "main.tf", "start": {"line": 3}}})
    'Error: Missing name\\n  on main.tf line 3\\n  Give one.'
    """
    lines = [f"{str(facts.get('severity', 'error')).capitalize()}: {hide(str(facts.get('summary', '')))}"]
    range_, address = facts.get("range") or {}, facts.get("address")
    place = [f"on {range_['filename']} line {range_.get('start', {}).get('line', '?')}"] if "filename" in range_ else []
    if address:
        place.append(f"in {address}")
    snippet = {} if _TFVARS.search(range_.get("filename", "")) else facts.get("snippet") or {}
    code = hide(str(snippet.get("code", ""))).strip()
    if place:
        lines.append("  " + ", ".join(place) + (f": {code}" if code and "\n" not in code else ""))
    detail = hide(str(facts.get("detail") or "")).strip().splitlines()
    if len(detail) > _MOST_LINES:
        # Keep the end of a long detail: the last output of a provisioner's command.
        detail = [*detail[:3], "...", *detail[3 - _MOST_LINES :]]
    return "\n".join([*lines, *(f"  {cut_end(line, _MOST_CHARACTERS)}" for line in detail if line.strip())])


def plain(text: str) -> str:
    """Remove colours and box frames from output without ``-json``.

    >>> plain("\\x1b[31m╷\\n│ \\x1b[1mError: no module\\x1b[0m\\n│ \\n╵")
    'Error: no module'
    """
    bare = re.sub(r"\x1b\[[0-9;]*m", "", text)
    lines = [re.sub(r"^[╷│╵] ?", "", line).rstrip() for line in bare.splitlines()]
    return "\n".join(line for line in lines if line.strip())


def _message(line: str) -> dict[str, Any] | None:
    if not line.startswith("{"):
        return None
    try:
        message = json.loads(line)
    except ValueError:
        return None
    return message if isinstance(message, dict) and ("@message" in message or "diagnostic" in message) else None
