"""The one redactor: everything that is shown, logged or stored passes through it.

It hides the secrets that this process knows (`remember`), even if a tool has shortened them, and text that looks like a
secret: private keys, AWS keys, well-known kinds of tokens, passwords in URLs, and values with the name of a secret.
"""

from nomad_testkit.redaction.arguments import hide_secret_arguments
from nomad_testkit.redaction.known import KnownSecrets
from nomad_testkit.redaction.names import hide_named_values, is_secret_name
from nomad_testkit.redaction.private_keys import hide_private_keys
from nomad_testkit.redaction.tokens import hide_tokens
from nomad_testkit.redaction.words import HIDDEN

__all__ = ["HIDDEN", "KnownSecrets", "hide_known", "is_secret_name", "redact", "remember"]

LEAST = 8
"""The shortest secret that is hidden everywhere, in characters; a shorter one would match parts of words."""

_known = KnownSecrets(least=LEAST)
"""The secrets that this process knows."""


def remember(*values: str) -> None:
    """Hide these values, and each line of multi-line values, in every text that this process redacts from now on."""
    _known.add(values)


def redact(text: str) -> str:
    """Hide every secret in a text: known ones, and whatever looks like one. This is idempotent.

    >>> redact('{"encrypt": "c2VjcmV0", "server": true}')
    '{"encrypt": "(hidden)", "server": true}'
    >>> redact("postgres://app:hunter2@db:5432 token_ttl = 30m passwd: 1letmein")
    'postgres://app:(hidden)@db:5432 token_ttl = 30m passwd: (hidden)'
    """
    return hide_named_values(hide_secret_arguments(hide_known(text)))


def hide_known(text: str) -> str:
    """Hide secrets by their value or form, but not by their name.

    This is for tracebacks, because source code often has the names of secrets.
    """
    return hide_tokens(hide_private_keys(_known.hide(text)))
