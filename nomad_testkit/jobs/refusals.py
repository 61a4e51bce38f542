"""What Consul, Nomad or Vault does not let a task's template read."""

import re
from dataclasses import dataclass

from nomad_testkit.redaction import redact
from nomad_testkit.words import cut_middle

VAULT = "vault"
DEPENDENCY = re.compile(r"(?:vault|nomad|kv|health|catalog)\.[\w.]+\([^()]*\)")
"""How Nomad's events and logs name what a template reads."""
DENIED = re.compile(r"[Cc]ode: 403")
_GIVEN_UP = re.compile(rf"Template failed: (?:({DEPENDENCY.pattern}): )+(.*)")
_WIDTH = 300


@dataclass(frozen=True, slots=True)
class Refusal:
    """A response with the status 403.

    >>> refusal = Refusal("nomad.var.block(shop/db@default.global)", "Unexpected response code: 403")
    >>> refusal.server, refusal.path
    ('nomad', 'shop/db')
    """

    dependency: str
    response: str

    def __str__(self) -> str:
        return f"its template may not read {self.dependency}: {self.response}"

    @property
    def server(self) -> str:
        """``consul``, ``nomad`` or ``vault``."""
        prefix = self.dependency.partition(".")[0]
        return prefix if prefix in ("nomad", VAULT) else "consul"

    @property
    def path(self) -> str:
        """The key, variable, secret or service, without the options of its query."""
        return re.split(r"[()@|?]", self.dependency)[1]


def refusal_in(event: str) -> Refusal | None:
    """Return the refusal for which Nomad has given up on a template, if a task's event reports one."""
    found = _GIVEN_UP.search(event)
    if found and DENIED.search(found[2]):
        return Refusal(found[1], cut_middle(redact(found[2]), _WIDTH))
    return None
