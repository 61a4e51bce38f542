"""The certificates that an agent presents, which may be older than its files."""

from collections.abc import Iterator

from nomad_testkit.audit.facts import AgentFacts
from nomad_testkit.audit.rule import NotChecked
from nomad_testkit.cluster.calls import RPC_TLS, peer_certificate

_SECONDS = 10.0


def served_certificates(agent: AgentFacts) -> dict[int, bytes | NotChecked]:
    """Shake hands with each TLS port of an agent, from its own host. Raises NotChecked."""
    served: dict[int, bytes | NotChecked] = {}
    for listener, greeting in _listeners(agent):
        address, _, port = listener.removeprefix("tcp://").rpartition(":")
        address = address.strip("[]") if address.strip("[]0.:") else "127.0.0.1"  # unless it is unspecified
        try:
            with agent.host.host.ssh.dial(address, int(port), timeout=_SECONDS) as connection:
                served[int(port)] = peer_certificate(connection, greeting, timeout=_SECONDS)
        except OSError as error:
            served[int(port)] = NotChecked(f"no TLS handshake with {agent.name} on port {port}: {error}")
    return served


def _listeners(agent: AgentFacts) -> Iterator[tuple[str, bytes]]:
    if agent.name == "nomad":
        if agent.setting("TLSConfig.EnableHTTP", False):
            yield f"{agent.setting('Addresses.HTTP', '').partition(' ')[0]}:{agent.required_setting('Ports.HTTP')}", b""
        elif agent.is_server and agent.setting("TLSConfig.EnableRPC", False):  # both ports have one certificate
            yield f"{agent.setting('Addresses.RPC', '')}:{agent.required_setting('Ports.RPC')}", RPC_TLS["nomad"]
        return
    listeners = ["HTTPSAddrs"]
    # Without a file, a server presents a certificate of three days for gRPC, which it renews itself.
    if agent.setting("TLS.GRPC.CertFile", ""):
        listeners.append("GRPCTLSAddrs")
    for name in listeners:
        yield from [(one, b"") for one in agent.setting(name, ()) if one.startswith("tcp://")][:1]
    if agent.is_server and (agent.setting("TLS.InternalRPC.CertFile", "") or agent.setting("CertFile", "")):
        yield agent.required_setting("RPCBindAddr"), RPC_TLS["consul"]
