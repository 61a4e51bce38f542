"""Rules: only those who should can use the cluster."""

import ipaddress
import re
from collections.abc import Iterator, Sequence
from functools import partial

from nomad_testkit.agents.agent import AgentName, healthy_drivers
from nomad_testkit.agents.configuration import values_in
from nomad_testkit.audit.facts import (
    AgentFacts,
    ClusterFacts,
    Found,
    HostFacts,
    Json,
    at,
    each,
    known,
    per_agent,
    per_client,
)
from nomad_testkit.audit.firewall import blocking_rule
from nomad_testkit.audit.observe import ANONYMOUS, ANONYMOUS_TOKEN
from nomad_testkit.audit.rule import About, NotChecked, Suspicion, about, unless
from nomad_testkit.audit.rule import rule as any_rule
from nomad_testkit.audit.tokenless import written
from nomad_testkit.checks import agent_token
from nomad_testkit.modules.ports import Port

rule = partial(any_rule, topic="Is locked")

_WRITES = re.compile(
    r"(submit|dispatch|scale)-job|alloc-(exec|node-exec|lifecycle)|.*-(write|create|register|delete).*|write|destroy|delete"
)
"""Nomad's capabilities that change something."""
_STRANGER = "203.0.113.1"
"""An address outside of every private network, by which firewall rules are read."""


def _without_acls(agent: AgentFacts) -> str:
    """Return why a request without a token may do anything; empty if it may not."""
    if not (agent.setting("ACL.Enabled", None) or agent.setting("ACLsEnabled", None)):
        return "ACLs are disabled"
    policy = agent.setting("ACLResolverSettings.ACLDefaultPolicy", None) or agent.setting("ACLDefaultPolicy", None)
    return "the ACL default policy is allow" if policy == "allow" else ""


def _tls(agent: AgentFacts, listener: str, name: str) -> object:
    """Return a TLS setting of Consul, which before 1.12 had one for all listeners."""
    own = {"InternalRPC": "RPC", "HTTPS": "HTTPS"}[listener]
    return agent.setting(f"TLS.{listener}.{name}", None) or agent.setting(name, None) or agent.setting(name + own, None)


def _open_apis(agent: AgentFacts) -> list[int]:
    """List the ports on which an agent serves other hosts without a client certificate."""
    if agent.name == "nomad":
        verifies = agent.setting("TLSConfig.EnableHTTP", None) and agent.setting("TLSConfig.VerifyHTTPSClient", None)
        is_local = all(address.startswith("127.") for address in agent.setting("Addresses.HTTP", "").split() or [""])
        return [] if verifies or is_local else [agent.required_setting("Ports.HTTP")]
    https = () if _tls(agent, "HTTPS", "VerifyIncoming") else agent.setting("HTTPSAddrs", ())
    addresses = [one for one in (*agent.setting("HTTPAddrs", ()), *https) if one.startswith("tcp://")]
    return [int(one.rpartition(":")[2]) for one in addresses if not one.startswith(("tcp://127.", "tcp://[::1]"))]


def _from_anywhere(host: HostFacts, port: int) -> str:
    """Describe the security group rule that opens a TCP port to the internet; empty if none does."""
    for group, one in host.cloud.inbound_rules(host):
        if one.cidr and one.covers("tcp", port) and ipaddress.ip_network(one.cidr, strict=False).prefixlen < 7:
            return f"{group} admits {one.cidr}"
    return ""


def _exposed(agent: AgentFacts) -> dict[int, str]:
    """Map the ports on which the internet has full access to an agent to the rules that admit it."""
    if not _without_acls(agent):
        return {}
    found = {port: why for port in _open_apis(agent) if (why := _from_anywhere(agent.host, port))}
    return found if agent.host.host.instance.public_ip else {}


@rule(
    "api-open-to-world",
    "error",
    remedy="Restrict the security group, and enable ACLs.",
    proof="EC2 reports a public address and a security group that admits the internet, and the agent reports that "
    "it listens there without ACLs or client certificates.",
)
@per_agent
def api_open_to_world(agent: AgentFacts) -> Iterator[About]:
    """Anybody on the internet can run programs on the hosts, or read and change all data."""
    rules = "" if isinstance(agent.host.sections, NotChecked) else agent.host.section("firewall")
    for port, why in _exposed(agent).items():
        read = blocking_rule(rules, _STRANGER, Port("tcp", port, "API"))
        found = f"{agent.name}'s API on port {port} is public ({why}), and {_without_acls(agent)}"
        yield about(
            unless(read and f"that a connection passes the host's firewall, which has `{read}`", found), port=port
        )


@rule("port-open-to-world", "warning", remedy="Admit only the cluster's hosts and your own networks.")
@per_agent
def port_open_to_world(agent: AgentFacts) -> Iterator[About]:
    """The agents' ports are not made for the internet, whatever protects them."""
    if agent.name == "nomad":
        paths = ["Ports.HTTP", "Ports.RPC", "Ports.Serf"] if agent.is_server else ["Ports.HTTP"]
    else:
        paths = ["HTTPPort", "HTTPSPort", "SerfPortLAN"]
        if agent.is_server:
            paths.append("ServerPort")
    ports = [port for path in paths if (port := agent.setting(path, 0)) > 0 and port not in _exposed(agent)]
    if opened := {port: why for port in ports if (why := _from_anywhere(agent.host, port))}:
        yield about(
            f"{next(iter(opened.values()))} to {agent.name}'s ports {', '.join(map(str, opened))}", port=list(opened)
        )


@rule("acls-disabled", "warning", remedy='Enable ACLs; for Consul, with default_policy = "deny".')
@per_agent
def acls_disabled(agent: AgentFacts) -> Iterator[About]:
    """Every task and every host that reaches the API has full access."""
    if why := _without_acls(agent):
        yield about(f"{agent.name}: {why}", name=why)


@rule(
    "agent-token-missing",
    "error",
    remedy=agent_token.REMEDY,
    proof="The agent keeps logging that ACLs block the updates of its own node.",
)
@per_agent
def agent_token_missing(agent: AgentFacts) -> Iterator[About]:
    """A Consul agent without a valid token cannot update its node, or remove stale services from the catalog."""
    if agent.name != "consul" or not agent.setting("ACLsEnabled", False):
        return
    if not known(agent.is_token_accepted):
        yield about("consul has no agent token that its servers accept: ACLs block the updates of its node")
    elif str(agent.setting("Logging.LogLevel", "")).lower().startswith("err"):
        raise NotChecked("needs a Consul agent that logs warnings")


@rule(
    "anonymous-may-write",
    "error",
    scope="cluster",
    remedy="Remove the rights to write from the anonymous policy, and from the default token of Consul's agents.",
    proof="Each Consul agent's own authorization of a request without a token; the capabilities that Nomad has "
    "parsed from its anonymous policy.",
)
def anonymous_may_write(cluster: ClusterFacts) -> Found:
    """The ACLs are enabled, but a request without a token can change the cluster."""

    def of_agent(agent: AgentFacts) -> Found:
        if _without_acls(agent):
            return
        rights, found = known(agent.tokenless), "consul lets requests without a token write {}, by {} token"
        if rights.by_anonymous:
            yield (
                [agent.host],
                about(
                    found.format(_listed(rights.by_anonymous), "the anonymous"),
                    agent="consul",
                    setting="anonymous",
                    name=_named(rights.by_anonymous),
                ),
            )
        if rights.by_default:
            # A default token for a host's own node or services is common.
            is_narrow = all(name or kind == "session" for kind, name in rights.by_default)
            doubt = "that this is more than the host's programs need" if is_narrow else ""
            yield (
                [agent.host],
                about(
                    unless(doubt, found.format(_listed(rights.by_default), "the agent's default")),
                    agent="consul",
                    setting="default",
                    name=_named(rights.by_default),
                ),
            )

    def judge(name: AgentName) -> Found:
        servers = cluster.with_role(f"{name}_servers")
        if name == "nomad":
            yield from ((servers, text) for text in _of_nomad(cluster.response(name, ANONYMOUS) or {}))
            return
        agents = [host.agents[name] for host in cluster.hosts if name in host.agents]
        asked_none = all(isinstance(agent.tokenless, NotChecked) for agent in agents)
        if asked_none and (rules := list(written(cluster.response(name, ANONYMOUS_TOKEN) or {}))):
            found = f"the policies of consul's anonymous token write {_listed(rules)}"
            yield (
                servers,
                about(
                    Suspicion(found, "that an agent authorizes it"),
                    agent="consul",
                    setting="anonymous",
                    name=_named(rules),
                ),
            )
        yield from each(agents, of_agent)

    return each(cluster.agents, judge)


def _listed(resources: Sequence[tuple[str, str]]) -> str:
    return ", ".join(_named(resources[:12]))


def _named(resources: Sequence[tuple[str, str]]) -> list[str]:
    return [f"{kind} {name}".strip() for kind, name in resources]


def _of_nomad(policy: Json) -> Iterator[About]:
    if not (parsed := policy.get("RulesJSON")):
        if rights := [value for _, value in values_in(policy.get("Rules") or "") if _WRITES.fullmatch(value)]:
            yield about(
                Suspicion(f"nomad's policy anonymous has {rights[0]}", "that Nomad grants it; it shows only the text"),
                agent="nomad",
                name=rights,
            )
        return
    rights = [f"{kind.lower()} write" for kind in parsed if at(parsed, f"{kind}.Policy") == "write"]
    for kind, noun in (("Namespaces", "namespace"), ("NodePools", "node pool")):
        for block in at(parsed, kind, ()):
            for one in (block, *at(block, "Variables.Paths", ())):
                granted = () if "deny" in at(one, "Capabilities", ()) else at(one, "Capabilities", ())
                what = sorted(filter(_WRITES.fullmatch, granted), key=lambda right: right != "submit-job")
                if what:
                    right = what[0] if one is block else f"{what[0]} of variables"
                    rights.append(f"{right} in the {noun} {block['Name']}")
    if rights:
        yield about(f"nomad's policy anonymous grants {', '.join(rights)}", agent="nomad", name=rights)


def _encrypts_rpc(agent: AgentFacts) -> bool:
    if agent.name == "nomad":
        return bool(agent.setting("TLSConfig.EnableRPC", None))
    return any(
        _tls(agent, "InternalRPC", name) for name in ("VerifyOutgoing", "VerifyIncoming", "VerifyServerHostname")
    )


@rule("tls-disabled", "warning", remedy="Enable TLS 1.2 or later for RPC and HTTP on all agents.")
@per_agent
def tls_disabled(agent: AgentFacts) -> Iterator[About]:
    """Tokens and jobs cross the network in plain text, and any host can act as an agent."""
    if not _encrypts_rpc(agent):
        yield about(f"{agent.name}'s RPC does not use TLS", name="RPC")
    elif agent.name == "nomad" and agent.setting("TLSConfig.RPCUpgradeMode", None):
        yield about("nomad also accepts RPC without TLS (rpc_upgrade_mode)", setting="TLSConfig.RPCUpgradeMode")
    elif agent.name == "nomad" and not agent.setting("TLSConfig.EnableHTTP", None) and _open_apis(agent):
        yield about("nomad's HTTP API does not use TLS", name="HTTP")
    elif agent.name == "consul" and agent.setting("HTTPPort", -1) in _open_apis(agent):
        yield about("consul's HTTP API serves other hosts without TLS", name="HTTP")
    version = agent.setting("TLSConfig.TLSMinVersion", None) or agent.setting("TLS.InternalRPC.TLSMinVersion", "")
    if version.lower() in ("tls10", "tls11", "tlsv1_0", "tlsv1_1"):
        yield about(f"{agent.name} accepts {version}", name=version)


@rule(
    "tls-unverified",
    "error",
    remedy="Set verify_server_hostname, and on Consul's servers verify_incoming.",
    proof="The TLS settings that the running agent reports.",
)
@per_agent
def tls_unverified(agent: AgentFacts) -> Iterator[About]:
    """A client's certificate passes for a server's, or none is needed; either gives access to all data."""
    if not _encrypts_rpc(agent):
        return
    if agent.name == "nomad":
        off = [] if agent.setting("TLSConfig.VerifyServerHostname", None) else ["VerifyServerHostname"]
    else:
        needed = ["VerifyServerHostname"]
        if agent.is_server:
            needed.append("VerifyIncoming")
        off = [name for name in needed if not _tls(agent, "InternalRPC", name)]
    if off:
        yield about(f"{agent.name} uses TLS without {' and '.join(off)}", setting=off)


@rule("gossip-unencrypted", "warning", remedy="Give all agents the same key in the setting encrypt.")
@per_agent
def gossip_unencrypted(agent: AgentFacts) -> Iterator[About]:
    """Any host that reaches the port can join, or declare members dead."""
    encrypted = at(
        known(agent.observed), "stats.serf.encrypted" if agent.name == "nomad" else "Stats.serf_lan.encrypted"
    )
    if encrypted == "false":
        yield about(f"{agent.name}'s gossip is not encrypted", setting="encrypt")
    elif encrypted and agent.setting("StaticRuntimeConfig.EncryptVerifyIncoming", None) is False:
        yield about(
            "consul also accepts unencrypted gossip (encrypt_verify_incoming)",
            setting="StaticRuntimeConfig.EncryptVerifyIncoming",
        )


@rule(
    "remote-execution",
    "error",
    remedy="Use enable_local_script_checks, and keep disable_remote_exec = true.",
    proof="The settings and listeners that the running agent reports, and its ACLs.",
)
@per_agent
def remote_execution(agent: AgentFacts) -> Iterator[About]:
    """Without ACLs, whoever reaches Consul can run commands on the host."""
    if agent.name != "consul":
        return
    why = _without_acls(agent)
    rights = agent.tokenless
    if not why and not isinstance(rights, NotChecked) and ("service", "") in (*rights.by_default, *rights.by_anonymous):
        why = "requests without a token may register services"
    if why and agent.required_setting("EnableRemoteScriptChecks"):
        writers = agent.setting("AllowWriteHTTPFrom", ())
        if not writers or any(str(one).endswith("/0") for one in writers):
            doubt = "" if _open_apis(agent) else "that an untrusted program reaches its API, which other hosts do not"
            yield about(
                unless(doubt, f"consul has enable_script_checks = true, and {why}"), setting="EnableRemoteScriptChecks"
            )
    if _without_acls(agent) and agent.required_setting("DisableRemoteExec") is False:
        yield about(f"consul has disable_remote_exec = false, and {why}", setting="DisableRemoteExec")


@rule("jobs-get-root", "warning", remedy="Enable ACLs, or disable raw_exec and privileged containers.")
@per_client
def jobs_get_root(agent: AgentFacts) -> Iterator[About]:
    """Without ACLs, whoever reaches Nomad becomes root on the client."""
    if _without_acls(agent):
        if "raw_exec" in healthy_drivers(agent.host.node):
            yield about("raw_exec is enabled, and ACLs are disabled", name="raw_exec")
        if at(agent.host.node, "Attributes", {}).get("driver.docker.privileged.enabled") in ("true", "1"):
            yield about("docker has allow_privileged, and ACLs are disabled", name="docker")


@rule("consul-as-root", "warning", remedy="Set User= in Consul's unit.", on_images=True)
@per_agent
def consul_as_root(agent: AgentFacts) -> Iterator[About]:
    """Consul needs no privileges, and its script checks and watches run with them."""
    if agent.name != "consul":
        return
    by_unit = agent.unit and agent.unit.get("User") in ("", "root") and agent.unit.get("DynamicUser") != "yes"
    if agent.section("uid") == "0" or (not agent.section("uid") and by_unit):
        yield about("consul runs as root", setting="User")


@rule(
    "secret-readable",
    "error",
    remedy="Keep secrets in files of mode 0600 or 0640.",
    on_images=True,
    proof="The user nobody has read a secret that the agent loads: from its configuration, key file, environment "
    "file or command line.",
)
@per_agent
def secret_readable(agent: AgentFacts) -> Iterator[About]:
    """Every user of the host, and so every task without isolation, can read a key or a token."""
    lines = agent.section("readable").splitlines()
    real = dict(line.partition("\t")[::2] for line in agent.section("real").splitlines())
    loaded = {real.get(path, path) for path in agent.on_disk.with_secrets(agent.name)}
    for path in (path for path in lines if path.startswith("/")):
        doubt = "" if path in loaded or f"used {path}" in lines else "that it is in use"
        yield about(unless(doubt, f"{path} has a key or a token, and every user can read it"), path=path)
    if agent.section("arguments"):
        yield about(f"the command line of {agent.name} has a key or a token", name="command line")
    if "unchecked" in lines:
        raise NotChecked("needs chroot and the user nobody")


@rule(
    "config-writable",
    "error",
    remedy="Run `chmod o-w` on it.",
    on_images=True,
    proof="The kernel grants the user nobody write access to the binary, the unit, a configuration file or their "
    "directory.",
)
@per_agent
def config_writable(agent: AgentFacts) -> Iterator[About]:
    """Every user of the host can take over the agent at its next start."""
    for path in dict.fromkeys(agent.section("writable").splitlines()):
        if path == "unchecked":
            raise NotChecked("needs chroot and the user nobody")
        yield about(f"every user can write to {path}", path=path)


@rule("secret-in-user-data", "warning", remedy="Let the user data fetch secrets from Secrets Manager or SSM.")
def secret_in_user_data(host: HostFacts) -> Iterator[About]:
    """Tasks read the user data from the metadata service, and so does everybody who may describe the instance."""
    if host.section("user-data"):
        yield about(Suspicion("the user data has a private key, a gossip key or a token", "that it is in use"))


@rule("imdsv1", "warning", remedy='Set http_tokens = "required" in the metadata options.')
def imdsv1(host: HostFacts) -> Iterator[About]:
    """A task that can be tricked into one GET request gives away the credentials of the host's role."""
    options = host.cloud.instance(host).get("MetadataOptions", {})
    if options.get("HttpEndpoint") != "disabled" and options.get("HttpTokens") == "optional":
        yield about("HttpTokens is optional")
