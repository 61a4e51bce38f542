"""A cluster with TLS, encrypted gossip and ACLs refuses strangers.

Ports are probed from their own host, so that a security group or a bind address hides no defect of an agent.
"""

import json
import shlex
import socket
import ssl
import uuid
from collections.abc import Mapping
from contextlib import closing, suppress
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

import pytest

from nomad_testkit import Cluster, Host
from nomad_testkit.agents.inventory import with_port
from nomad_testkit.checks import AGENTS, AgentName
from nomad_testkit.checks.per_agent import every_agent, servers_of
from nomad_testkit.cluster.secrets import CA, KIT_CERT, KIT_KEY, RunSecrets, new_gossip_key
from nomad_testkit.ec2.vpc.certificates import CertificateAuthority
from nomad_testkit.faults.changes import delete_data
from nomad_testkit.suite.own_clusters import read_values, write_value

pytestmark = pytest.mark.encrypted

TLS_ALERTS = (ssl.SSLError, ConnectionResetError)
TIMEOUT = 30.0
INTRUDER = "intruder"
UNREADABLE = "no installed keys could decrypt the message"
"""Serf's error for a message with another key; with capitals in older agents."""


@pytest.fixture(name="secrets")
def _secrets(nomad_cluster: Cluster) -> RunSecrets:
    assert nomad_cluster.secrets is not None
    return nomad_cluster.secrets


def connect_to_api(host: Host, name: AgentName) -> socket.socket:
    """Open a TCP connection to the port of an agent's HTTPS API."""
    agent = host.agent(name)
    port = agent.https_port or agent.http_port
    for address in ("127.0.0.1", agent.address, host.private_ip):
        with suppress(ConnectionRefusedError):
            connection = host.ssh.dial(address, port)
            connection.settimeout(TIMEOUT)
            return connection
    pytest.fail(f"{host}: expected the API of {name} on port {port}, found it closed")


def tls_context(ca: Path | None, *certificate: Path) -> ssl.SSLContext:
    """Return a client's context that trusts a CA, or else the CAs of this machine."""
    context = ssl.create_default_context(cafile=ca)
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # as the agents verify
    if certificate:
        context.load_cert_chain(*map(str, certificate))
    return context


def request(connection: socket.socket, line: str, token: str | None = None) -> tuple[int, str]:
    """Send one request, such as ``GET /v1/jobs``, and return the status and the body of the response."""
    method, path = line.split()
    with closing(HTTPConnection("localhost")) as client:
        client.sock = connection
        client.request(method, path, headers={"Authorization": f"Bearer {token}"} if token else {})
        response = client.getresponse()
        return response.status, response.read().decode().strip()


# -- TLS


def test_plain_http_is_refused(nomad_cluster: Cluster) -> None:
    for host, agent in every_agent(nomad_cluster):
        answer = request(connect_to_api(host, agent), "GET /v1/status/leader")
        assert answer == (400, "Client sent an HTTP request to an HTTPS server."), f"{agent} on {host}"
        if agent == "consul":  # it has another port for plain HTTP
            plain = host.consul.agent()["DebugConfig"]["HTTPAddrs"] or []
            exposed = [address for address in plain if not address.startswith(("tcp://127.", "tcp://[::1]", "unix:"))]
            assert exposed == [], f"consul on {host} serves plain HTTP to other hosts"


def test_only_the_runs_ca_verifies_an_api(nomad_cluster: Cluster, tmp_path: Path) -> None:
    other = tmp_path / "other-ca.pem"
    other.write_text(CertificateAuthority("another CA").cert_pem)
    strangers = tls_context(other), tls_context(None)
    for host, agent in every_agent(nomad_cluster):
        for context in strangers:
            with connect_to_api(host, agent) as connection, pytest.raises(ssl.SSLCertVerificationError):
                context.wrap_socket(connection, server_hostname=host.private_ip).close()
        assert host.api(agent).leader()


def shake_hands(server: Host, agent: AgentName, secrets: RunSecrets, *certificate: Path) -> None:
    """Open a TLS connection to a server's RPC port. Raises ssl.SSLError if it is refused."""
    context = tls_context(secrets.folder / CA, *certificate)
    # With TLS 1.3 the handshake succeeds for the client before the server checks its certificate.
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    address, _, port = server.rpc_address(agent).rpartition(":")
    with server.ssh.dial(address.strip("[]"), int(port)) as connection:
        connection.settimeout(TIMEOUT)
        # The first byte selects the protocol: RPCTLS in Consul's and RpcTLS in Nomad's `pool` package.
        connection.sendall(b"\x03" if agent == "consul" else b"\x04")
        context.wrap_socket(connection, server_hostname=server.private_ip).close()


@pytest.mark.parametrize("agent", [pytest.param(name, marks=pytest.mark.nomad_needs(name)) for name in AGENTS])
def test_rpc_accepts_only_certificates_of_the_runs_ca(
    agent: AgentName, nomad_cluster: Cluster, secrets: RunSecrets, tmp_path: Path
) -> None:
    for host in servers_of(nomad_cluster, agent):
        known = host.agent(agent)
        name = f"server.{known.datacenter if agent == 'consul' else known.region}.{agent}"
        stranger = CertificateAuthority("another CA").issue([name])
        (tmp_path / "stranger.pem").write_text(stranger.cert_pem + stranger.key_pem)
        if agent == "consul":  # Nomad may also require the name of an agent in the certificate
            shake_hands(host, agent, secrets, secrets.folder / KIT_CERT, secrets.folder / KIT_KEY)
        with pytest.raises(TLS_ALERTS, match=r"(?i)unknown.ca|bad.certificate"):
            shake_hands(host, agent, secrets, tmp_path / "stranger.pem")
        with pytest.raises(TLS_ALERTS, match=r"(?i)bad.certificate|certificate.required|handshake.failure"):
            shake_hands(host, agent, secrets)


# -- gossip


@pytest.fixture(name="key", params=["another key", "no key"])
def _key(request: pytest.FixtureRequest) -> dict[str, str]:
    """The gossip configuration of an intruding agent."""
    return {"encrypt": new_gossip_key()} if request.param == "another key" else {}


@pytest.mark.nomad_needs("consul")
def test_a_consul_agent_without_the_gossip_key_cannot_join(nomad_cluster: Cluster, key: dict[str, str]) -> None:
    host = nomad_cluster.consul_servers[0]
    member = host.consul.agent()["Member"]
    address = with_port(member["Addr"], member["Port"])
    (serf_port,) = free_ports(host, 1)
    config = {
        "node_name": INTRUDER,
        "datacenter": host.agent("consul").datacenter,
        "bind_addr": member["Addr"],
        "ports": {"serf_lan": serf_port, **dict.fromkeys(("http", "https", "dns", "grpc", "grpc_tls"), -1)},
        "retry_join": [address],
        "retry_max": 1,
        "retry_interval": "1s",
        **key,
    }
    said = run_until_it_gives_up(host, "consul", "-config-file", config)
    assert f"failed to join {address}: {UNREADABLE if key else ''}" in said.lower()
    for server in nomad_cluster.consul_servers:
        assert INTRUDER not in {member["Name"] for member in server.consul.members()}


@pytest.mark.nomad_needs("nomad")
def test_a_nomad_server_without_the_gossip_key_cannot_join(nomad_cluster: Cluster, key: dict[str, str]) -> None:
    host = nomad_cluster.nomad_servers[0]
    member, region = host.nomad.agent()["member"], host.agent("nomad").region
    address = with_port(member["Addr"], member["Port"])
    join = {"retry_join": [address], "retry_max": 1, "retry_interval": "1s"}
    config = {
        "name": INTRUDER,
        "region": region,
        "bind_addr": member["Addr"],
        "ports": dict(zip(("http", "rpc", "serf"), free_ports(host, 3), strict=True)),
        "consul": {"auto_advertise": False, "server_auto_join": False, "client_auto_join": False},
        "server": {"enabled": True, "bootstrap_expect": 3, "server_join": join, **key},
    }
    said = run_until_it_gives_up(host, "nomad", "-config", config)
    assert f"failed to join {address}: {UNREADABLE if key else ''}" in said.lower()
    for server in nomad_cluster.nomad_servers:
        assert f"{INTRUDER}.{region}" not in {member["Name"] for member in server.nomad.members()}


def free_ports(host: Host, count: int) -> list[int]:
    """Return ports on which a host does not listen, below those that Nomad and the kernel hand out."""
    sockets = host.run("cat /proc/net/tcp* /proc/net/udp*").stdout
    return [port for port in range(18000, 18100) if f":{port:04X} " not in sockets][:count]


def run_until_it_gives_up(host: Host, agent: AgentName, option: str, config: Mapping[str, Any]) -> str:
    """Run another agent on a host until it gives up joining, and return its output."""
    folder = f"/run/{INTRUDER}-{uuid.uuid4().hex[:8]}"
    host.run(f"mkdir -m 0700 {folder}", sudo=True)
    try:
        host.put(json.dumps(config), f"{folder}/config.json", mode=0o600, sudo=True)
        binary = shlex.quote(host.agent(agent).binary)
        line = f"timeout 60 {binary} agent {option} {folder}/config.json -data-dir {folder}/data"
        done = host.run(line, sudo=True, check=False, timeout=90)
    finally:
        host.run(f"rm -rf {folder}", sudo=True)
    assert done.status == 1, f"status {done.status}: {done.stdout[-2000:]}{done.stderr[-500:]}"
    return done.stdout


# -- ACLs


PROTECTED = {
    "consul": ("GET /v1/kv/secret", "GET /v1/acl/tokens", "PUT /v1/kv/secret"),
    "nomad": ("GET /v1/acl/tokens", "DELETE /v1/job/job"),
}
OPEN_BY_POLICY = {
    "consul": ("GET /v1/agent/self",),
    "nomad": ("GET /v1/agent/self", "GET /v1/agent/members", "GET /v1/nodes", "GET /v1/jobs"),
}
"""Reads that many teams allow without a token, as in HashiCorp's own anonymous policy."""


@pytest.mark.parametrize("token", [None, str(uuid.UUID(int=0xDEAD))], ids=["anonymous", "made up"])
def test_requests_without_a_token_are_denied(token: str | None, nomad_cluster: Cluster, secrets: RunSecrets) -> None:
    context = tls_context(secrets.folder / CA, secrets.folder / KIT_CERT, secrets.folder / KIT_KEY)
    for host, agent in every_agent(nomad_cluster):
        statuses = {}
        for line in (*PROTECTED[agent], *(OPEN_BY_POLICY[agent] if token else ())):
            connection = context.wrap_socket(connect_to_api(host, agent), server_hostname=host.private_ip)
            statuses[line] = request(connection, line, token)[0]
        allowed = [f"{line} with {status}" for line, status in statuses.items() if status != 403]
        assert not allowed, f"{agent} on {host} answers {', '.join(allowed)}; expected 403"


def test_the_runs_tokens_work(nomad_cluster: Cluster) -> None:
    for host, agent in every_agent(nomad_cluster):
        assert host.api(agent).get("/v1/acl/tokens"), f"{agent} on {host}"
    name = "nomad-testkit/mine"
    write_value(nomad_cluster, name, "yes")
    assert read_values(nomad_cluster, name) == dict.fromkeys(nomad_cluster.agents, "yes")
    delete_data(nomad_cluster, [], prefix=name, variable=True)
    assert read_values(nomad_cluster, name) == {}
