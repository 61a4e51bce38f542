"""The secrets of one run's cluster, stored in the run's folder; each host gets certificates of its own.

The CA's key is never stored: once the deploying process has ended, nobody can issue another certificate.
"""

import base64
import json
import secrets
import uuid
from dataclasses import dataclass, field
from pathlib import Path

from nomad_testkit.agents.credentials import Credentials, Https
from nomad_testkit.errors import TestkitError, errors_as
from nomad_testkit.files.private import create_private, write_private
from nomad_testkit.redaction import HIDDEN, remember
from nomad_testkit.targets.login.description import Login
lazy from nomad_testkit.ec2.vpc.certificates import CertificateAuthority
lazy from nomad_testkit.examples.roles import Roles
lazy from nomad_testkit.examples.security import Security
lazy from nomad_testkit.targets.network import Instance

CA = "ca.pem"
KIT_CERT, KIT_KEY = "kit.pem", "kit-key.pem"
CONSUL_GOSSIP, NOMAD_GOSSIP = "consul-gossip.key", "nomad-gossip.key"
CONSUL_MANAGEMENT, CONSUL_AGENT = "consul-management.token", "consul-agent.token"
CONSUL_DEFAULT, CONSUL_NOMAD = "consul-default.token", "consul-nomad.token"
NOMAD_MANAGEMENT = "nomad-management.token"
LOGIN = "login.json"
SERVER_NAMES = "server-names.json"
"""By agent, then by group and by instance id: the name in the certificate of agents that the run did not set up."""

_GOSSIP_KEY_BYTES = 32  # AES-256, the longest key that Serf accepts


def tls_files(agent: str) -> tuple[str, str, str]:
    """Return the names of the CA, the client certificate and its key that a run has found for one agent."""
    return f"{agent}-ca.pem", f"{agent}-client.pem", f"{agent}-client-key.pem"


_PUBLIC = (CA, KIT_CERT, LOGIN, SERVER_NAMES, *tls_files("consul")[:2], *tls_files("nomad")[:2])


class Secret(str):
    """A string whose repr hides its value, in a traceback for example.

    >>> {"token": Secret("b1gs33cr3t")}
    {'token': '(hidden)'}
    """

    __slots__ = ()

    def __repr__(self) -> str:
        return repr(HIDDEN)


@dataclass(frozen=True)
class RunSecrets:
    """The files in a run's folder ``secrets``, by name; only the instance that created them can issue certificates."""

    folder: Path
    values: dict[str, Secret] = field(repr=False)
    _authority: CertificateAuthority | None = field(default=None, repr=False, compare=False)
    _datacenter: str = ""
    _region: str = ""
    login: Login | None = None
    """None if the run's key pair lets this machine log in to every host."""

    def __post_init__(self) -> None:
        remember(*(value for name, value in self.values.items() if name not in _PUBLIC))

    @classmethod
    def create(cls, folder: Path, security: Security, *, region: str) -> RunSecrets:
        """Create the secrets for an example's [security] section, in a new folder that only its owner can read.

        Raises TestkitError if the folder cannot be written.
        """
        authority = None
        values: dict[str, str] = {}
        if security.tls:
            authority = CertificateAuthority("nomad_testkit cluster CA")
            kit = authority.issue(["nomad-testkit"])
            values |= {CA: authority.cert_pem, KIT_CERT: kit.cert_pem, KIT_KEY: kit.key_pem}
        if security.gossip_encryption:
            values |= {name: new_gossip_key() for name in (CONSUL_GOSSIP, NOMAD_GOSSIP)}
        if security.acl:
            tokens = (CONSUL_MANAGEMENT, CONSUL_AGENT, CONSUL_DEFAULT, CONSUL_NOMAD, NOMAD_MANAGEMENT)
            values |= {name: str(uuid.uuid4()) for name in tokens}
        with errors_as(TestkitError, "the run's secrets cannot be written", OSError):
            folder.mkdir(mode=0o700)
            for name, value in values.items():
                create_private(folder / name, value)
        datacenter, region = security.consul_datacenter or region, security.nomad_region or region
        return cls(folder, {name: Secret(value) for name, value in values.items()}, authority, datacenter, region)

    @classmethod
    def load(cls, folder: Path) -> RunSecrets:
        """Read the secrets that another process created. Raises TestkitError if they cannot be read."""
        with errors_as(TestkitError, "the run's secrets cannot be read", OSError, ValueError, TypeError):
            values = {path.name: Secret(path.read_text()) for path in sorted(folder.iterdir())}
            return cls(folder, values, login=Login.from_json(values[LOGIN]) if LOGIN in values else None)

    @classmethod
    def empty(cls, folder: Path) -> RunSecrets:
        """Create the folder for secrets that the run finds. Raises OSError."""
        folder.mkdir(mode=0o700)
        return cls(folder, {})

    def add(self, name: str, value: str) -> None:
        """Store a secret that the run has found, and mask it from now on. Raises OSError."""
        if name not in _PUBLIC:
            remember(value)
        write_private(self.folder / name, value)
        self.values[name] = Secret(value)

    def remove(self, name: str) -> None:
        """Delete a secret. Raises OSError."""
        (self.folder / name).unlink()
        del self.values[name]

    def __getitem__(self, name: str) -> Secret:
        return self.values[name]

    @property
    def access(self) -> Credentials:
        """How this machine reaches the agents' APIs; where hosts differ, those of the first server."""
        return self.access_to(None)

    def access_to(self, instance: Instance | None) -> Credentials:
        """Return how this machine reaches the APIs of one host's agents."""
        tls, https = CA in self.values, {}
        for agent, names in json.loads(self.values.get(SERVER_NAMES, "{}")).items():
            keys = (instance.instance_id, instance.group) if instance else names
            if name := next(filter(None, map(names.get, keys)), None):
                ca, cert, key = (self.folder / file for file in tls_files(agent))
                https[agent] = Https(ca, (cert, key) if key.name in self.values else None, name)
        return Credentials(
            ca_path=self.folder / CA if tls else None,
            cert_paths=(self.folder / KIT_CERT, self.folder / KIT_KEY) if tls else None,
            consul_token=self.values.get(CONSUL_MANAGEMENT),
            nomad_token=self.values.get(NOMAD_MANAGEMENT),
            https=https,
        )

    @property
    def protect_agents(self) -> bool:
        """Whether any of them is for the agents, and not only for the login."""
        return any(name != LOGIN and not name.startswith("ssh-") for name in self.values)

    def note_bootstrap(self, agent: str) -> None:
        """Record that the run has bootstrapped the ACLs of an agent. Raises OSError."""
        self.add(f"{agent}-bootstrapped", "yes")

    def has_set_up_acls(self, agent: str) -> bool:
        """Return whether the run has created or bootstrapped an agent's ACLs, which then lack the team's policies."""
        return CONSUL_AGENT in self.values or f"{agent}-bootstrapped" in self.values

    def environment(self) -> dict[str, str]:
        """Return the variables for the agents' own command lines: paths of files, no secrets.

        https://developer.hashicorp.com/nomad/docs/commands#environment-variables
        https://developer.hashicorp.com/consul/commands#environment-variables
        """
        names = {
            f"{agent}_{kind}": file
            for agent in ("NOMAD", "CONSUL")
            for kind, file in (("CACERT", CA), ("CLIENT_CERT", KIT_CERT), ("CLIENT_KEY", KIT_KEY))
        }
        names["CONSUL_HTTP_TOKEN_FILE"] = CONSUL_MANAGEMENT
        server_names = {}
        for agent, https in self.access.https.items():
            kinds = (f"{agent.upper()}_{kind}" for kind in ("CACERT", "CLIENT_CERT", "CLIENT_KEY"))
            names |= zip(kinds, tls_files(agent), strict=True)
            server_names[f"{agent.upper()}_TLS_SERVER_NAME"] = https.server_name
        return {name: str(self.folder / file) for name, file in names.items() if file in self.values} | server_names

    def environment_files(self) -> dict[str, Path]:
        """Return the variables whose value is in a file, since Nomad cannot read its token from one."""
        return {"NOMAD_TOKEN": self.folder / NOMAD_MANAGEMENT} if NOMAD_MANAGEMENT in self.values else {}

    # -- for a host

    @property
    def for_hosts(self) -> bool:
        """Whether the run has created secrets that its hosts wait for, and not only found those of the hosts."""
        return any(name in self.values for name in (CA, CONSUL_GOSSIP, CONSUL_AGENT))

    @property
    def can_equip_hosts(self) -> bool:
        """Whether `for_host` works in this process: certificates need the CA's key, which is never stored."""
        return CA not in self.values or self._authority is not None

    def for_host(self, instance: Instance, address: str, roles: Roles) -> dict[str, Secret]:
        """Return only the files that a host's agents need, with certificates for this host alone.

        `address` is the one that this machine uses to reach it.
        """
        group = instance.group
        consul_server, nomad_server = group in roles.consul_servers, group in roles.nomad_servers
        wanted = {CA, CONSUL_GOSSIP, CONSUL_AGENT, CONSUL_DEFAULT, CONSUL_NOMAD}
        wanted |= {CONSUL_MANAGEMENT} if consul_server else set()
        wanted |= {NOMAD_GOSSIP, NOMAD_MANAGEMENT} if nomad_server else set()
        files = {name: value for name, value in self.values.items() if name in wanted}
        if CA in files:
            parts = [("server", nomad_server), ("client", group in roles.nomad_clients)]
            nomad = [f"{part}.{self._region}.nomad" for part, runs in parts if runs]
            consul = [f"{'server' if consul_server else 'client'}.{self._datacenter}.consul"]
            for agent, names in (("consul", consul), ("nomad", nomad)):
                files |= self._certificate(agent, names, instance, address) if names else {}
        return files

    def _certificate(self, agent: str, names: list[str], instance: Instance, address: str) -> dict[str, Secret]:
        if self._authority is None:
            raise TestkitError("only the process that deploys a cluster can issue certificates for its hosts")
        addresses = filter(None, ("127.0.0.1", instance.private_ip, instance.public_ip, address))
        issued = self._authority.issue([*names, "localhost"], list(addresses))
        return {f"{agent}.pem": Secret(issued.cert_pem), f"{agent}-key.pem": Secret(issued.key_pem)}


def new_gossip_key() -> Secret:
    """Generate a key for Serf's encryption, as `consul keygen` does."""
    return Secret(base64.b64encode(secrets.token_bytes(_GOSSIP_KEY_BYTES)).decode())
