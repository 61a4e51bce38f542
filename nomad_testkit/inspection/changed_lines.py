"""Show the lines in which two versions of a file differ, without their secrets."""

from __future__ import annotations

import re
from difflib import SequenceMatcher

from nomad_testkit.redaction import HIDDEN, is_secret_name, redact

_SECRET_FILE = re.compile(
    r"(?i)(^|[/._-])(g?shadow|keys?|keyring|keystore|keytab|tokens?|secrets?|secret-id|passwords?|pass|pw|htpasswd"
    r"|credentials?|creds|netrc|pgpass|gossip|licen[cs]e|hclic|private)([._-]\w+)?$|/(secrets?|private|keys|tokens)/"
)
_OPAQUE = re.compile(
    r"""(?xa) \b[0-9a-fA-F]{8}(-[0-9a-fA-F]{4}){3}-[0-9a-fA-F]{12}\b | \b[0-9a-fA-F]{32,}\b
    | (?<![\w+/-]) (?=[\w+/-]*[a-z]) (?=[\w+/-]*[A-Z]) [\w+/-]{22,} ={1,2} (?=["']?(\s|$|[,;)\]}]))  # padded base64
    | (?<![\w+/]) (?=[\w+/]*\d) (?=[\w+/]*[a-z]) (?=[\w+/]*[A-Z]) [A-Za-z0-9+/]{40,}
    | (?<![\w+]) (?=[\w+]*\d) (?=[\w+]*[a-z]) (?=[\w+]*[A-Z]) [\w+]{20,}
    """
)
"""Tokens and keys by their form: under a harmless name, as in `KEY=...`, the redactor cannot recognize them."""


def holds_only_secrets(path: str) -> bool:
    """Return whether a file's name says that all of it is secret; in an agent's settings, secrets have names.

    >>> [holds_only_secrets(path) for path in ("/etc/shadow", "/c/gossip.key", "/c/gossip.hcl", "/etc/passwd")]
    [True, True, False, False]
    """
    if path == "/etc/passwd" or (path.endswith(".hcl") and "/secret" not in path):
        return False
    return bool(_SECRET_FILE.search(path)) or is_secret_name(path.rpartition("/")[2])


def changed_lines(old: str, new: str) -> list[str]:
    """List the removed and added lines, with ``-`` and ``+``. A line whose secret has changed is among them.

    >>> changed_lines('server = true\\nencrypt = "b2xk"\\n', 'server = true\\nencrypt = "bmV3"\\n')
    ['- encrypt = "(hidden)"', '+ encrypt = "(hidden)"']
    """
    before, after = _masked(old), _masked(new)
    lines = []
    for kind, begin, end, new_begin, new_end in SequenceMatcher(None, before, after).get_opcodes():
        if kind != "equal":
            lines += [f"- {shown}" for shown, _ in before[begin:end]]
            lines += [f"+ {shown}" for shown, _ in after[new_begin:new_end]]
    return lines


def _masked(text: str) -> list[tuple[str, str]]:
    """Return each line as it may be shown, with the text that it stands for.

    The text is redacted as a whole, since a secret may span lines; these become fewer.
    """
    real, shown = text.splitlines(), _OPAQUE.sub(HIDDEN, redact(text)).splitlines()
    pairs: list[tuple[str, str]] = []
    for _, begin, end, shown_begin, shown_end in SequenceMatcher(None, real, shown).get_opcodes():
        if end - begin == shown_end - shown_begin:
            pairs += zip(shown[shown_begin:shown_end], real[begin:end], strict=True)
        else:
            pairs += [(line, "\n".join(real[begin:end])) for line in shown[shown_begin:shown_end] or [HIDDEN]]
    return pairs
