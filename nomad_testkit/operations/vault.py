"""Give a cluster a Vault dev server, at which its tasks log in with their workload identity.

The setup is that of https://developer.hashicorp.com/nomad/docs/integrations/vault/acl .
"""

import base64
import json
import re
from collections.abc import Iterator, Mapping
from functools import partial
from pathlib import Path
from typing import Any

lazy from cryptography.hazmat.primitives.asymmetric.rsa import RSAPublicNumbers
lazy from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from nomad_testkit.changes.log import changes_hosts
from nomad_testkit.checks.host_state import node_of
from nomad_testkit.checks.retries import once_started
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.downloads.agents.vault import get_vault
from nomad_testkit.downloads.agents.versions import is_newer
from nomad_testkit.errors import AgentApiError, AgentSourceError, CacheError, UsageError
from nomad_testkit.events import Progress
from nomad_testkit.faults.agent_config import add_config, config_files
from nomad_testkit.faults.repairs import Repairs
from nomad_testkit.operations.drain import node_ids_of
from nomad_testkit.operations.equipment import Equipper
from nomad_testkit.operations.health import WITHIN, await_leader
from nomad_testkit.results.of_errors import with_results
from nomad_testkit.results.result import FAILED, STEP, Result
from nomad_testkit.slips import with_block
from nomad_testkit.wait import Deadline, Ok, Pending, pending_on, wait_until
lazy from nomad_testkit.targets.embedded.vault_server import ADDRESS, VaultApi, cloud_of, dev_server

_FIRST_NOMAD = "1.7.0"
_AUTH, _ROLE, _AUDIENCE = "jwt-nomad", "nomad-workloads", "vault.io"
_MOUNTS = ("secret", "kv")
"""HashiCorp's documentation uses the first, and its tutorial the second."""
_FILE = "zz-nomad-testkit-vault.hcl"
"""Nomad reads a directory in the order of the names, and the last setting wins."""
_CONFIG = """\
vault {{
  enabled               = true
  address               = "{address}"
  jwt_auth_backend_path = "{auth}"
  default_identity {{
    aud = ["{audience}"]
    ttl = "1h"
  }}
}}
"""
_UNREACHED = "Nomad has not reached Vault; the security groups must allow outbound TCP 8200"
_SECRET = re.compile(r"(?P<mount>[^/?]+)/data/[^?]*[^?/]")
_VERSION_2 = {"type": "kv", "options": {"version": "2"}}


class Vault:
    """A Vault dev server that a cluster uses; the fixture `nomad_vault` is one of these.

    A job may read ``secret/data/NAMESPACE/JOB`` and everything below it, and the same in ``kv``.

    >>> nomad_vault.write("secret/data/default/shop/config", password="pineapple")  # doctest: +SKIP
    """

    def __init__(self, api: VaultApi, address: str) -> None:
        self._api = api
        self._readable: list[str] = []
        self.address = address
        """The URL at which hosts reach it."""

    def write(self, path: str, /, **values: object) -> None:
        """Write a secret at MOUNT/data/PATH, as a template reads it. Raises UsageError and AgentApiError.

        A mount that does not exist becomes a KV version 2 store.
        """
        if not (parts := _SECRET.fullmatch(path)):
            raise UsageError(
                f"found the path {path!r}, expected MOUNT/data/PATH, as a template names it, such as "
                "secret/data/default/JOB/config"
            )
        if not values:
            raise UsageError(f'found no value for {path}, expected at least one, such as password="…"')
        mounted = self.request("GET", "sys/mounts")["data"].get(f"{parts['mount']}/")
        if mounted is None:
            _mount_store(self, parts["mount"])
        elif (mounted.get("options") or {}).get("version") != "2":
            raise UsageError(f"{path} is not in a KV version 2 store; write to that mount with `request`")
        self.request("POST", path, {"data": values})

    def allow(self, *paths: str) -> None:
        """Let all jobs read more paths, which may end with ``*``. Raises AgentApiError."""
        readable = [*self._readable, *paths]
        policy = {"path": {path: {"capabilities": ["read"]} for path in readable}}
        self.request("PUT", f"sys/policies/acl/{_ROLE}", {"policy": json.dumps(policy)})
        self._readable = readable

    def request(self, method: str, path: str, body: Mapping[str, Any] | None = None) -> Any:
        """Send any request to a path below /v1/ as root, and return the response's JSON. Raises AgentApiError."""
        return self._api.request(method, path, body)


@changes_hosts
@with_block
def dev_vault(cluster: Cluster, *, progress: Progress = lambda line: None) -> Iterator[Vault]:
    """Start Vault for a block, and configure the cluster's Nomad agents for it, which restarts them before and after.

    Hosts that join during the block are configured too, and Vault follows a rotation of Nomad's keys.

    Raises Lacking unless the cluster is on the embedded target, and UsageError for a Nomad before 1.7; nothing is
    changed then. If this process is killed, Vault ends with it, and the next user of the cluster restores the agents.
    """
    cloud = cloud_of(cluster.target)
    cluster.needs("nomad", "shell")
    if is_newer(_FIRST_NOMAD, (version := once_started(lambda: cluster.nomad.version())).partition("+")[0]):
        raise UsageError(f"Vault by workload identity needs Nomad {_FIRST_NOMAD} or newer, found {version}")
    servers = cluster.nomad_servers
    clients = [host for host in cluster.nomad_clients if host not in servers]
    files = config_files([*servers, *clients], "nomad", _FILE)
    config = _CONFIG.format(address=ADDRESS, auth=_AUTH, audience=_AUDIENCE)
    with dev_server(cloud, _binary(progress)) as api, Repairs() as repairs:
        vault = Vault(api, ADDRESS)
        _trust(vault)
        follow_keys = partial(_follow_keys, cluster, vault, [])
        once_started(follow_keys)
        repairs.add("wait for Nomad", lambda: _await_agents(cluster, with_vault=False))
        for hosts in filter(None, (servers, clients)):
            add_config(cluster, hosts, files, config, repairs)
            await_leader(cluster, "nomad")
        _await_agents(cluster, with_vault=True)
        with Equipper(cluster, files, config, repairs, lacks=partial(_lacks, cluster)).watching(follow_keys):
            yield vault


def _follow_keys(cluster: Cluster, vault: Vault, trusted: list[str]) -> None:
    """Give Vault the public keys of Nomad, unless they are the `trusted` ones. Raises AgentApiError."""
    # Not by their URL, which may need a client certificate.
    pems = sorted(_pem(key) for key in cluster.nomad.get("/.well-known/jwks.json")["keys"] if key["kty"] == "RSA")
    if pems != trusted:
        vault.request("POST", f"auth/{_AUTH}/config", {"jwt_validation_pubkeys": pems, "default_role": _ROLE})
        trusted[:] = pems


def _trust(vault: Vault) -> None:
    """Let Vault accept the identities of Nomad's tasks."""
    _mount_store(vault, "kv")
    vault.request("POST", f"sys/auth/{_AUTH}", {"type": "jwt"})
    role = {
        "role_type": "jwt",
        "bound_audiences": [_AUDIENCE],
        "user_claim": "/nomad_job_id",
        "user_claim_json_pointer": True,
        "claim_mappings": {claim: claim for claim in ("nomad_namespace", "nomad_job_id", "nomad_task")},
        "token_policies": [_ROLE],
        "token_period": "30m",
    }
    vault.request("POST", f"auth/{_AUTH}/role/{_ROLE}", role)
    accessor = vault.request("GET", "sys/auth")["data"][f"{_AUTH}/"]["accessor"]
    own = "/".join(
        f"{{{{identity.entity.aliases.{accessor}.metadata.nomad_{part}}}}}" for part in ("namespace", "job_id")
    )
    vault.allow(*(f"{mount}/data/{own}{below}" for mount in _MOUNTS for below in ("", "/*")))


def _mount_store(vault: Vault, mount: str) -> None:
    vault.request("POST", f"sys/mounts/{mount}", _VERSION_2)

    @pending_on(AgentApiError)  # a new mount refuses requests for a moment
    def upgraded() -> Ok[None]:
        vault.request("GET", f"{mount}/config")
        return Ok(None)

    wait_until(f"Vault to mount {mount}", upgraded, deadline=Deadline.after(WITHIN))


def _pem(key: Mapping[str, str]) -> str:
    """Convert an RSA key from JWK."""
    exponent, modulus = (int.from_bytes(base64.urlsafe_b64decode(f"{key[part]}==")) for part in "en")
    public = RSAPublicNumbers(exponent, modulus).public_key()
    return public.public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode()


def _lacks(cluster: Cluster, host: Host) -> str:
    """Return why a new host cannot run tasks that use Vault yet; empty if it can. Raises AgentApiError."""
    if host.instance.group not in cluster.roles.nomad_clients:
        return ""
    return "" if "vault.version" in node_of(cluster, host)["Attributes"] else _UNREACHED


def _await_agents(cluster: Cluster, *, with_vault: bool) -> None:
    """Wait until the restarted clients are ready, and have reported whether they reach Vault."""

    @pending_on(AgentApiError)
    def probe() -> Ok[None] | Pending:
        for host, known in zip(cluster.nomad_clients, node_ids_of(cluster, cluster.nomad_clients), strict=True):
            host.nomad.version()
            node = cluster.nomad.node(known)
            if node["Status"] != "ready":
                return Pending(f"{host} is {node['Status']}")
            if with_vault and "vault.version" not in node["Attributes"]:
                return Pending(f"{host}: {_UNREACHED}")
        return Ok(None)

    await_leader(cluster, "nomad")
    wait_until("Nomad's clients after their restart", probe, deadline=Deadline.after(WITHIN), where=cluster.run_id)


def _binary(progress: Progress) -> Path:
    try:
        return get_vault(progress=progress)
    except (AgentSourceError, CacheError) as error:  # a fault of the machine, which cannot be accepted
        with_results(error, [Result(STEP, "Vault", FAILED, is_fatal=True)])
        raise
