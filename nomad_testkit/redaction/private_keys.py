"""Hide private keys, even if they are incomplete, behind a log's prefixes or escaped as in JSON."""

import re

from nomad_testkit.redaction.formats import KEY_LABEL
from nomad_testkit.redaction.words import HIDDEN

_KIND = f"{KEY_LABEL}(?: BLOCK)?-----"
_BEGIN, _END = re.compile(f"-----BEGIN {_KIND}"), re.compile(f"-----END {_KIND}")
_BREAK = re.compile(r"(\r?\n|(?:\\+r)?\\+n)")
"""The end of a line, possibly escaped as in JSON and Python."""
_HEADS = re.compile(
    r"(?<![A-Za-z0-9+/])(?:MHcCAQEE|MIGkAgEBBD|MIHcAgEBBE|MIGHAgEA|MIG2AgEA|MIHuAgEA|MII[A-J][A-Za-z0-9+/]{2}IBA(?:AK|DAN)"
    r"|MC4CAQAwBQYDK2V|b3BlbnNzaC1rZXktdjE)[A-Za-z0-9+/=]{8,}"
)
"""The beginnings of encoded private keys, which certificates and public keys do not share."""
_ALONE = re.compile(
    r"""[\s"'|>]*(?![A-Z]?[a-z]+\W*$)[A-Za-z0-9+/]+={0,2}(?:\.{3}|…)?["',;\s]*|[\s"'|>]*[A-Za-z0-9+/]{16,}={0,2}["',;\s]*"""
)
"""A line of a key: one word of base64 that does not look like a word of a language."""
_LONG = re.compile(r"(?:^|[\s:\"'])[A-Za-z0-9+/]{40,}={0,2}(?:\.{3}|…)?[\"',;\s]*$")
_HEADER = re.compile(r"(?:^|\s)(?:(?:Proc-Type|DEK-Info|Version|Comment): |$)")
_LEAST = 16
"""The shortest line before the last one of a key, in characters."""
_JOINED = re.compile(r"(?:[ \t]*[A-Za-z0-9+/]{16,}={0,2})(?:[ \t]+[A-Za-z0-9+/]+={0,2})*[ \t]*(?:\.{3}|…)?")


def hide_private_keys(text: str) -> str:
    """Hide the content of every private key, or the rest of one.

    >>> hide_private_keys("-----BEGIN PRIVATE KEY-----\\nMIGH\\n-----END PRIVATE KEY-----")
    '-----BEGIN PRIVATE KEY-----(hidden)-----END PRIVATE KEY-----'
    """
    if "PRIVATE KEY" not in text and not _HEADS.search(text):
        return text
    first, *rest = _BREAK.split(text)
    hiding = _Hiding()
    hiding.take("", first)
    for sep, line in zip(rest[::2], rest[1::2], strict=True):
        hiding.take(sep, line)
    return hiding.text()


class _Hiding:
    """Hides keys in a text that it gets line by line."""

    def __init__(self) -> None:
        self._lines: list[tuple[str, str]] = []
        """Each redacted line with the line break before it."""
        self._column: int | None = None
        """The column at which the current key begins; None outside of a key."""
        self._hidden = False
        """Whether the current key has been hidden."""

    def text(self) -> str:
        return "".join(sep + line for sep, line in self._lines)

    def take(self, sep: str, line: str) -> None:
        end = _END.search(line)
        if self._column is not None:
            if end is not None and not _BEGIN.search(line[: end.start()]):
                self._close(line, end)
                return
            if _is_of_key(line, self._column):
                self._hide()
                return
            self._column = None  # the key is incomplete
        begin = _BEGIN.search(line)
        if end is not None and (begin is None or end.start() < begin.start()):
            if len(self._lines) > 1 and self._lines[-2][1].endswith(f"-----{HIDDEN}"):
                self._lines.pop()  # a last line that is too short to be recognized behind a prefix of another width
                self._close(line, end)
            else:
                self._reach_back(sep, line, end)
        elif begin is not None:
            self._open(sep, line, begin)
        elif head := _HEADS.search(line):
            self._lines.append((sep, line[: head.start()] + HIDDEN + line[head.end() :]))
            self._column, self._hidden = head.start(), True
        else:
            self._lines.append((sep, line))

    def _open(self, sep: str, line: str, begin: re.Match[str]) -> None:
        kept, rest = line[: begin.end()], line[begin.end() :]
        end = _END.search(rest)
        if end is not None:
            inside = HIDDEN if rest[: end.start()].strip() else rest[: end.start()]
            self._lines.append((sep, kept + inside + end[0]))
            self._column = None
            self.take("", rest[end.end() :])
            return
        self._column, self._hidden = begin.start(), False
        joined = _JOINED.match(rest)
        if joined:
            self._lines.append((sep, kept + HIDDEN + rest[joined.end() :]))
            self._hidden = True
        else:
            self._lines.append((sep, line))
        if rest[joined.end() if joined else 0 :].strip(" \t\"',;\\"):
            self._column = None  # a sentence about a key

    def _hide(self) -> None:
        if not self._hidden:
            sep, line = self._lines[-1]
            self._lines[-1] = (sep, line + HIDDEN)
            self._hidden = True

    def _close(self, line: str, end: re.Match[str]) -> None:
        self._hide()
        self._column = None
        sep, before = self._lines[-1]
        self._lines[-1] = (sep, before + end[0])
        self.take("", line[end.end() :])

    def _reach_back(self, sep: str, line: str, end: re.Match[str]) -> None:
        """Hide the lines before the last line of a key without a first line."""
        column = end.start()
        before = line[:column]
        if _JOINED.fullmatch(before.strip()):
            before = HIDDEN
        else:
            while self._lines and len(self._lines[-1][1]) >= _LEAST and _is_of_key(self._lines[-1][1], column):
                sep, first = self._lines.pop()
                before = first[: min(column, first.rstrip().rfind(" ") + 1)] + HIDDEN
        self._lines.append((sep, before + end[0]))
        self.take("", line[end.end() :])


def _is_of_key(line: str, column: int) -> bool:
    """Return whether a line belongs to a key that begins at `column`, after a log's prefix."""
    if HIDDEN in line:
        return False
    if _LONG.search(line):
        return True
    # Some loggers strip the blank after the prefix of an empty line.
    texts = {line, line[column:]} if len(line) >= column - 1 else {line}
    return any(_ALONE.fullmatch(text) or _HEADER.search(text) for text in texts)
