"""Rules: only those who should can use the cluster."""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Iterator, Sequence
from functools import partial

from nomad_testkit.agents.agent import AgentName, healthy_drivers
from nomad_testkit.audit.facts import AgentFacts, ClusterFacts, HostFacts, at, each, known, per_agent, per_client
from nomad_testkit.audit.observe import ANONYMOUS, TOKENS
from nomad_testkit.audit.rule import NotChecked
from nomad_testkit.audit.rule import rule as any_rule

rule = partial(any_rule, topic="Is locked")
Found = Iterator[tuple[Sequence[HostFacts], str]]

_ANONYMOUS_ID = "00000000-0000-0000-0000-000000000002"
_WRITES = re.compile(r'policy"?\s*[=:]\s*"write"|"(submit-job|alloc-exec|alloc-node-exec)"')


def _without_acls(agent: AgentFacts) -> str:
    """Return why a request without a token may do anything; empty if it may not."""
    if not (agent.setting("ACL.Enabled") or agent.setting("ACLsEnabled")):
        return "ACLs are disabled"
    policy = agent.setting("ACLResolverSettings.ACLDefaultPolicy") or agent.setting("ACLDefaultPolicy")
    return "the ACL default policy is allow" if policy == "allow" else ""


def _tls(agent: AgentFacts, listener: str, name: str) -> object:
    """Return a TLS setting of Consul, which before 1.12 had one for all listeners."""
    own = {"InternalRPC": "RPC", "HTTPS": "HTTPS"}[listener]
    return agent.setting(f"TLS.{listener}.{name}") or agent.setting(name) or agent.setting(name + own)


def _open_apis(agent: AgentFacts) -> list[int]:
    """List the ports on which an agent serves other hosts without a client certificate."""
    if agent.name == "nomad":
        verifies = agent.setting("TLSConfig.EnableHTTP") and agent.setting("TLSConfig.VerifyHTTPSClient")
        is_local = all(address.startswith("127.") for address in agent.setting("Addresses.HTTP", "").split() or [""])
        return [] if verifies or is_local else [agent.setting("Ports.HTTP")]
    https = () if _tls(agent, "HTTPS", "VerifyIncoming") else agent.setting("HTTPSAddrs", ())
    addresses = [one for one in (*agent.setting("HTTPAddrs", ()), *https) if one.startswith("tcp://")]
    return [int(one.rpartition(":")[2]) for one in addresses if not one.startswith(("tcp://127.", "tcp://[::1]"))]


def _from_anywhere(host: HostFacts, port: int) -> str:
    """Describe the security group rule that opens a TCP port to the internet; empty if none does."""
    for group, permission in host.cloud.inbound_rules(host):
        is_tcp = permission["IpProtocol"] in ("tcp", "6")
        if permission["IpProtocol"] == "-1" or (is_tcp and permission["FromPort"] <= port <= permission["ToPort"]):
            blocks = [one["CidrIp"] for one in permission.get("IpRanges", ())]
            for block in (*blocks, *(one["CidrIpv6"] for one in permission.get("Ipv6Ranges", ()))):
                if ipaddress.ip_network(block, strict=False).prefixlen < 7:
                    return f"{group} admits {block}"
    return ""


def _exposed(agent: AgentFacts) -> dict[int, str]:
    """Map the ports on which the internet has full access to an agent to the rules that admit it."""
    if not _without_acls(agent):
        return {}
    found = {port: why for port in _open_apis(agent) if (why := _from_anywhere(agent.host, port))}
    return found if agent.host.host.instance.public_ip else {}


@rule("api-open-to-world", "error", remedy="Restrict the security group, and enable ACLs.")
@per_agent
def api_open_to_world(agent: AgentFacts) -> Iterator[str]:
    """Anybody on the internet can run programs on the hosts, or read and change all data."""
    for port, why in _exposed(agent).items():
        yield f"{agent.name}'s API on port {port} is public ({why}), and {_without_acls(agent)}"


@rule("port-open-to-world", "warning", remedy="Admit only the cluster's hosts and your own networks.")
@per_agent
def port_open_to_world(agent: AgentFacts) -> Iterator[str]:
    """The agents' ports are not made for the internet, whatever protects them."""
    if agent.name == "nomad":
        paths = ("Ports.HTTP", "Ports.RPC", "Ports.Serf") if agent.is_server else ("Ports.HTTP",)
    else:
        paths = ("HTTPPort", "HTTPSPort", "SerfPortLAN", *["ServerPort"] * agent.is_server)  # type: ignore[assignment]
    ports = [port for path in paths if (port := agent.setting(path, 0)) > 0 and port not in _exposed(agent)]
    if opened := {port: why for port in ports if (why := _from_anywhere(agent.host, port))}:
        yield f"{next(iter(opened.values()))} to {agent.name}'s ports {', '.join(map(str, opened))}"


@rule("acls-disabled", "warning", remedy='Enable ACLs; for Consul, with default_policy = "deny".')
@per_agent
def acls_disabled(agent: AgentFacts) -> Iterator[str]:
    """Every task and every host that reaches the API has full access."""
    if why := _without_acls(agent):
        yield f"{agent.name}: {why}"


@rule("anonymous-may-write", "error", scope="cluster", remedy="Remove the rights to write from the anonymous policy.")
def anonymous_may_write(cluster: ClusterFacts) -> Found:
    """The ACLs are enabled, and protect nothing."""

    def judge(agent: AgentName) -> Found:
        servers = cluster.with_role(f"{agent}_servers")
        if agent == "nomad" and (right := _WRITES.search(at(cluster.response(agent, ANONYMOUS), "Rules", ""))):
            yield servers, f"nomad's policy anonymous grants {right[0]}"
        for token in (cluster.response(agent, TOKENS) or ()) if agent == "consul" else ():
            policies = [policy["Name"] for policy in at(token, "Policies", ())]
            if token["AccessorID"] == _ANONYMOUS_ID and "global-management" in policies:
                yield servers, "consul's anonymous token has the policy global-management"

    return each(cluster.agents, judge)


def _encrypts_rpc(agent: AgentFacts) -> bool:
    if agent.name == "nomad":
        return bool(agent.setting("TLSConfig.EnableRPC"))
    return any(
        _tls(agent, "InternalRPC", name) for name in ("VerifyOutgoing", "VerifyIncoming", "VerifyServerHostname")
    )


@rule("tls-disabled", "warning", remedy="Enable TLS 1.2 or later for RPC and HTTP on all agents.")
@per_agent
def tls_disabled(agent: AgentFacts) -> Iterator[str]:
    """Tokens and jobs cross the network in plain text, and any host can act as an agent."""
    if not _encrypts_rpc(agent):
        yield f"{agent.name}'s RPC does not use TLS"
    elif agent.name == "nomad" and agent.setting("TLSConfig.RPCUpgradeMode"):
        yield "nomad also accepts RPC without TLS (rpc_upgrade_mode)"
    elif agent.name == "nomad" and not agent.setting("TLSConfig.EnableHTTP") and _open_apis(agent):
        yield "nomad's HTTP API does not use TLS"
    elif agent.name == "consul" and agent.setting("HTTPPort", -1) in _open_apis(agent):
        yield "consul's HTTP API serves other hosts without TLS"
    version = agent.setting("TLSConfig.TLSMinVersion") or agent.setting("TLS.InternalRPC.TLSMinVersion", "")
    if version.lower() in ("tls10", "tls11", "tlsv1_0", "tlsv1_1"):
        yield f"{agent.name} accepts {version}"


@rule("tls-unverified", "error", remedy="Set verify_server_hostname, and on Consul's servers verify_incoming.")
@per_agent
def tls_unverified(agent: AgentFacts) -> Iterator[str]:
    """A client's certificate passes for a server's, or none is needed; either gives access to all data."""
    if not _encrypts_rpc(agent):
        return
    if agent.name == "nomad":
        off = [] if agent.setting("TLSConfig.VerifyServerHostname") else ["VerifyServerHostname"]
    else:
        needed = ("VerifyServerHostname", *["VerifyIncoming"] * agent.is_server)
        off = [name for name in needed if not _tls(agent, "InternalRPC", name)]
    if off:
        yield f"{agent.name} uses TLS without {' and '.join(off)}"


@rule("gossip-unencrypted", "warning", remedy="Give all agents the same key in the setting encrypt.")
@per_agent
def gossip_unencrypted(agent: AgentFacts) -> Iterator[str]:
    """Any host that reaches the port can join, or declare members dead."""
    encrypted = at(
        known(agent.observed), "stats.serf.encrypted" if agent.name == "nomad" else "Stats.serf_lan.encrypted"
    )
    if encrypted == "false":
        yield f"{agent.name}'s gossip is not encrypted"
    elif encrypted and agent.setting("StaticRuntimeConfig.EncryptVerifyIncoming") is False:
        yield "consul also accepts unencrypted gossip (encrypt_verify_incoming)"


@rule("remote-execution", "error", remedy="Use enable_local_script_checks, and keep disable_remote_exec = true.")
@per_agent
def remote_execution(agent: AgentFacts) -> Iterator[str]:
    """Without ACLs, whoever reaches Consul can run commands on the host."""
    if agent.name == "consul" and (why := _without_acls(agent)):
        if agent.setting("EnableRemoteScriptChecks") and not agent.setting("AllowWriteHTTPFrom"):
            yield f"consul has enable_script_checks = true, and {why}"
        if agent.setting("DisableRemoteExec") is False:
            yield f"consul has disable_remote_exec = false, and {why}"


@rule("jobs-get-root", "warning", remedy="Enable ACLs, or disable raw_exec and privileged containers.")
@per_client
def jobs_get_root(agent: AgentFacts) -> Iterator[str]:
    """Without ACLs, whoever reaches Nomad becomes root on the client."""
    if _without_acls(agent):
        if "raw_exec" in healthy_drivers(agent.host.node):
            yield "raw_exec is enabled, and ACLs are disabled"
        if at(agent.host.node, "Attributes", {}).get("driver.docker.privileged.enabled") in ("true", "1"):
            yield "docker has allow_privileged, and ACLs are disabled"


@rule("consul-as-root", "warning", remedy="Set User= in Consul's unit.", on_images=True)
@per_agent
def consul_as_root(agent: AgentFacts) -> Iterator[str]:
    """Consul needs no privileges, and its script checks and watches run with them."""
    if agent.name != "consul":
        return
    by_unit = agent.unit and agent.unit.get("User") in ("", "root") and agent.unit.get("DynamicUser") != "yes"
    if agent.section("uid") == "0" or (not agent.section("uid") and by_unit):
        yield "consul runs as root"


@rule("secret-readable", "error", remedy="Keep secrets in files of mode 0600 or 0640.", on_images=True)
@per_agent
def secret_readable(agent: AgentFacts) -> Iterator[str]:
    """Every user of the host, and so every task without isolation, can read a key or a token."""
    paths = agent.section("readable").splitlines()
    for path in (path for path in paths if path.startswith("/")):
        yield f"{path} has a key or a token, and every user can read it"
    if agent.section("arguments"):
        yield f"the command line of {agent.name} has a key or a token"
    if "unchecked" in paths:
        raise NotChecked("needs chroot and the user nobody")
    if not agent.host.is_image:
        agent.setting("DataDir")  # some paths come from its configuration


@rule("config-writable", "error", remedy="Run `chmod o-w` on it.", on_images=True)
@per_agent
def config_writable(agent: AgentFacts) -> Iterator[str]:
    """Every user of the host can take over the agent at its next start."""
    for path in dict.fromkeys(agent.section("writable").splitlines()):
        yield f"every user can write to {path}"


@rule("secret-in-user-data", "warning", remedy="Let the user data fetch secrets from Secrets Manager or SSM.")
def secret_in_user_data(host: HostFacts) -> Iterator[str]:
    """Tasks read the user data from the metadata service, and so does everybody who may describe the instance."""
    if host.section("user-data"):
        yield "the user data has a private key, a gossip key or a token"


@rule("imdsv1", "warning", remedy='Set http_tokens = "required" in the metadata options.')
def imdsv1(host: HostFacts) -> Iterator[str]:
    """A task that can be tricked into one GET request gives away the credentials of the host's role."""
    options = host.cloud.instance(host).get("MetadataOptions", {})
    if options.get("HttpEndpoint") != "disabled" and options.get("HttpTokens") == "optional":
        yield "HttpTokens is optional"
