"""What an example demands of its agents in the table [security]: TLS, encrypted gossip, ACLs."""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from nomad_testkit.examples.tables import example_error, toml_type

SECRETS_FOLDER = "/etc/nomad-testkit"
"""Where user data finds the run's secrets on a host."""


@dataclass(frozen=True, slots=True)
class Security:
    """What the user data of an example sets up on both agents; nothing if example.toml has no [security].

    The run makes the certificates, keys and tokens for it, delivers them to the hosts, and uses them itself.
    """

    tls: bool = False
    """RPC over TLS, and APIs over HTTPS only."""
    gossip_encryption: bool = False
    acl: bool = False
    """ACLs that deny whatever no token allows."""
    consul_datacenter: str = ""
    """Consul's datacenter, which its certificates name; if empty, the region, which is run-consul's default."""
    nomad_region: str = ""
    """Nomad's region, which its certificates name; if empty, the region of AWS, which is run-nomad's default."""

    @property
    def wanted(self) -> bool:
        """Whether anything is demanded."""
        return self.tls or self.gossip_encryption or self.acl

    @property
    def lacking(self) -> tuple[str, ...]:
        """The names of what is not demanded."""
        return tuple(name for name in ("tls", "gossip_encryption", "acl") if not getattr(self, name))

    def check(self, file: Path, scripts: Mapping[str, bytes]) -> None:
        """Raise ExampleError for a name that no certificate can have, and for user data that would wait for no secrets.

        `scripts` are the user data by group.
        """
        for key, name in (("consul_datacenter", self.consul_datacenter), ("nomad_region", self.nomad_region)):
            if not re.fullmatch(r"[A-Za-z0-9_-]{0,64}", name):
                raise example_error(file, f"security.{key}", toml_type(name), "at most 64 letters, digits, - and _")
        waiting = [group for group, data in scripts.items() if SECRETS_FOLDER.encode() in data]
        if waiting and not self.wanted:
            expected = f"a table [security], because the user data of {', '.join(waiting)} refers to {SECRETS_FOLDER}"
            raise example_error(file, "security", "nothing that a run has to make", expected)
