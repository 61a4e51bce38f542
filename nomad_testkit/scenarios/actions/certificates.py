"""The certificates that agents serve. An agent keeps the one that it has loaded, whatever its file contains now."""

import shlex
from collections.abc import Iterator, Mapping
from contextlib import closing, suppress
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any

from cryptography import x509

from nomad_testkit.agents.agent import AgentName
from nomad_testkit.checks.per_agent import every_agent
from nomad_testkit.checks.retries import settled
from nomad_testkit.cluster.calls import RPC_TLS, peer_certificate
from nomad_testkit.cluster.check import NotLookedAt
from nomad_testkit.cluster.host import Host
from nomad_testkit.errors import HostError
from nomad_testkit.scenarios.actions.results import Action, Outcome, Trial, at_once
from nomad_testkit.wait import Broken, Ok, Pending
lazy from nomad_testkit.cluster.cluster import Cluster

SOON = timedelta(days=30)
LAST_PART = 12
"""Vault Agent, consul-template, step and Consul itself renew a certificate before the last twelfth of its life."""
RENEWAL_SECONDS = 10.0
"""How long a certificate may differ from its file: a renewal writes the file first, and then reloads the agent."""
_TIMEOUT = 30.0
_LOOPBACK = {"0.0.0.0": "127.0.0.1", "::": "::1"}  # noqa: S104 - read from a configuration, not bound


@dataclass(frozen=True, slots=True)
class Listener:
    """A port on which an agent serves TLS."""

    purpose: str
    address: str
    """With the port."""
    file: str
    """The certificate's file; empty if the agent gets its certificate from the servers."""


def try_handshakes(cluster: Cluster, *, renewal_seconds: float = RENEWAL_SECONDS) -> None:
    """Require that each TLS port of each agent serves the certificate in its file, and none that is about to expire."""
    __tracebackhide__ = True
    trial = Trial(cluster, "every agent serves the certificate in its file, and that is not about to expire")

    def shake_hands(place: tuple[Host, AgentName]) -> list[Action]:
        host, agent = place
        found = settled(lambda: listeners(agent, self_description(host, agent)))
        if isinstance(found, Pending):
            return [Action(host, f"TLS handshake with {agent}", found)]

        def one(listener: Listener) -> list[Action]:
            outcome = settled(lambda: _look(host, agent, listener), renewal_seconds)
            return [Action(host, f"TLS handshake with {agent}'s {listener.purpose} port", outcome)]

        return at_once(found, one)

    trial.conclude(at_once(every_agent(cluster), shake_hands), needs="an agent that serves TLS")


def self_description(host: Host, agent: AgentName) -> dict[str, Any]:
    """Return an agent's running configuration (GET /v1/agent/self). Raises AgentApiError and HostError."""
    host.survey()  # its process may be another one than at the deployment
    with closing(host.connect_through_shell(agent)) as api:  # a closed port would cost a time-out
        return dict(api.agent()["DebugConfig" if agent == "consul" else "config"])


def listeners(agent: AgentName, config: Mapping[str, Any]) -> list[Listener]:
    """List the TLS ports in an agent's running configuration."""
    return list(_of_consul(config) if agent == "consul" else _of_nomad(config))


def _of_consul(config: Mapping[str, Any]) -> Iterator[Listener]:
    def file(protocol: str) -> str:
        tls = config.get("TLS", {}).get(protocol) or config  # before 1.12, all ports have the same settings
        return "" if tls.get("UseAutoCert") else tls.get("CertFile") or ""

    rpc = [config["RPCBindAddr"]] if config["ServerMode"] and file("InternalRPC") else []
    for purpose, addresses, protocol in (
        ("HTTPS", config.get("HTTPSAddrs"), "HTTPS"),
        ("gRPC", config.get("GRPCTLSAddrs") if file("GRPC") else (), "GRPC"),
        ("RPC", rpc, "InternalRPC"),
    ):
        for address in [one for one in addresses or () if one.startswith("tcp://")][:1]:
            yield Listener(purpose, address.removeprefix("tcp://"), file(protocol))


def _of_nomad(config: Mapping[str, Any]) -> Iterator[Listener]:
    tls, addresses, ports = config.get("TLSConfig") or {}, config["Addresses"], config["Ports"]
    if tls.get("EnableHTTP"):
        yield Listener("HTTPS", f"{addresses['HTTP'].split()[0]}:{ports['HTTP']}", tls["CertFile"])
    if tls.get("EnableRPC") and config["Server"]["Enabled"]:
        yield Listener("RPC", f"{addresses['RPC']}:{ports['RPC']}", tls["CertFile"])


def is_outdated(host: Host, agent: AgentName, config: Mapping[str, Any]) -> bool:
    """Return whether an agent is seen to serve another certificate than that in its file."""
    for listener in listeners(agent, config):
        with suppress(HostError):
            if (stored := _stored(host, agent, listener)) and stored != _served(host, agent, listener):
                return True
    return False


def _look(host: Host, agent: AgentName, listener: Listener) -> Outcome:
    served = _served(host, agent, listener)
    return judge_certificate(served, _stored(host, agent, listener), listener.file, datetime.now(UTC))


def judge_certificate(served: x509.Certificate, stored: x509.Certificate | None, file: str, now: datetime) -> Outcome:
    """Judge a served certificate; `stored` is that in its `file`, if that could be read."""
    end = served.not_valid_after_utc
    verb = "expired" if end < now else "expires"
    serves = f"it serves a certificate that {verb} on {end:%Y-%m-%d %H:%M} UTC"
    if stored and stored != served:
        other = f"{file} has another, which expires on {stored.not_valid_after_utc:%Y-%m-%d}"
        return Pending(f"{serves}, while {other}; reload the agent after each renewal")
    if end - now < min(SOON, (end - served.not_valid_before_utc) / LAST_PART):
        return Broken(f"{serves}; renew {file or 'it'}, and reload the agent")
    if file and not stored:
        return NotLookedAt(f"a certificate in {file} to compare it with")
    return Ok(serves)


def _served(host: Host, agent: AgentName, listener: Listener) -> x509.Certificate:
    """Connect from the host itself. With TLS 1.3 this needs no client certificate. Raises HostError."""
    greeting = RPC_TLS[agent] if listener.purpose == "RPC" else b""
    address, _, port = listener.address.rpartition(":")
    address = address.strip("[]")
    try:
        with host.ssh.dial(_LOOPBACK.get(address, address), int(port)) as connection:
            return x509.load_der_x509_certificate(peer_certificate(connection, greeting, timeout=_TIMEOUT))
    except (OSError, ValueError) as error:
        raise HostError(f"no certificate from {listener.address}: {error}") from None


def _stored(host: Host, agent: AgentName, listener: Listener) -> x509.Certificate | None:
    """Read the first certificate of a file as the agent's process sees it; a key in that file stays on the host."""
    if not listener.file:
        return None
    view = f"/proc/{host.agent(agent).pid}/{'root' if listener.file.startswith('/') else 'cwd/'}"
    first = "/^-----BEGIN CERTIFICATE/,/^-----END CERTIFICATE/p; /^-----END CERTIFICATE/q"
    done = host.run(shlex.join(["sed", "-n", first, view + listener.file]), sudo=True, check=False)
    try:
        return x509.load_pem_x509_certificate(done.stdout.encode())
    except ValueError:
        return None
