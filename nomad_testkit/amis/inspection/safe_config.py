"""Mask an agent's configuration: only the values of known settings remain."""

import re
from fnmatch import translate

from nomad_testkit.agents.configuration import Document
from nomad_testkit.redaction import HIDDEN, safe_values
from nomad_testkit.redaction.safe_values import Lines

_JOIN = "retry_join start_join retry_max"
_TLS = "ca_file ca_path cert_file key_file tls_min_version tls_server_name tls_cipher_suites"
_SETTINGS = {
    "": f"""
        name node_name region datacenter primary_datacenter domain alt_domain partition data_dir plugin_dir pid_file
        bind_addr client_addr advertise_addr advertise_addr_wan serf_lan serf_wan recursors retry_join_wan {_JOIN}
        bootstrap_expect raft_protocol protocol log_level log_file log_rotate_* syslog_facility license_path
        ports.* addresses.* advertise.* limits.* performance.* autopilot.* dns_config.* raft_logstore.backend {_TLS}
    """,
    "server.": f"""
        bootstrap_expect data_dir authoritative_region raft_protocol raft_multiplier num_schedulers enabled_schedulers
        redundancy_zone upgrade_version license_path default_scheduler_config.scheduler_algorithm {_JOIN}
    """,
    "client.": """
        servers node_class node_pool state_dir alloc_dir alloc_mounts_dir host_volumes_dir network_interface
        network_speed cpu_total_compute memory_total_mb min_dynamic_port max_dynamic_port cni_path cni_config_dir
        bridge_network_name bridge_network_subnet cgroup_parent gc_* reserved.* host_volume.*.path
        host_network.*.cidr host_network.*.interface host_network.*.reserved_ports
    """,
    "client.options.": """
        driver.*.enable driver.allowlist driver.denylist driver.whitelist driver.blacklist fingerprint.allowlist
        fingerprint.denylist user.denylist docker.*.enabled docker.auth.config docker.auth.helper
    """,
    "server.server_join.": _JOIN,
    "client.server_join.": _JOIN,
    "server_join.": _JOIN,
    "consul.": f"name address grpc_address grpc_ca_file namespace *_service_name *_auth_method *_identity.aud {_TLS}",
    "vault.": f"name address namespace create_from_role jwt_auth_backend_path default_identity.aud {_TLS}",
    "tls.": _TLS,
    "tls.*.": _TLS,
    "acl.": "default_policy down_policy",
    "connect.": "ca_provider",
    "telemetry.": "statsd_address statsite_address datadog_address dogstatsd_addr metrics_prefix",
    "service.": "name id port address",
    "services.": "name id port address",
    "plugin.*.config.": "endpoint socket_path allow_caps allow_runtimes infra_image logging.type",
    "plugin.*.config.auth.": "config helper",
}
"""The settings of Nomad and Consul that hold no secret, by block."""
_DOCKER = "data-root storage-driver log-driver log-level log-opts.max-* bip dns mtu hosts default-runtime"
"""Those of Docker's daemon.json."""
_KNOWN = re.compile(
    "|".join(translate(block + key) for block, keys in (*_SETTINGS.items(), ("", _DOCKER)) for key in keys.split())
)
_LABELLED = ("plugin", "client.host_volume", "client.host_network")
_HARMLESS = re.compile(r'true|false|null|"(true|false|(\d{1,4}(ms|s|m|h)){0,3})"')
"""Switches, durations and the empty string, under any name."""


class UnparsableError(Exception):
    """A file is not HCL or JSON, so no part of it is known to be safe. The message has the line's number."""


def masked(text: str) -> Lines:
    r"""Return the lines without comments and unknown values. Raise UnparsableError.

    >>> [shown for shown, _ in masked('ports { http = 1 } # why\nmeta { http = 1 }')]
    ['ports { http = 1 }', 'meta { http = (hidden) }']
    """
    document = Document(text)
    safe = {token.start(): _name(token, block) for block, token in document.names}
    safe |= {token.start(): _literal(token, path) for path, token in document.values}
    if errors := [*document.errors, *(at for at, shown in safe.items() if not shown)]:
        raise UnparsableError(text.count("\n", 0, min(errors)) + 1)
    lines: list[list[re.Match[str]]] = [[]]
    for token in document.tokens:
        if token.lastgroup == "newline":
            lines.append([])
        else:
            lines[-1].append(token)
    pairs = (
        ("".join(safe.get(one.start(), one[0]) for one in line), "".join(one[0] for one in line)) for line in lines
    )
    return [(shown.rstrip(), real.rstrip()) for shown, real in pairs if real.strip()]


def _name(token: re.Match[str], block: str) -> str:
    """Return what may be shown of a name or a label."""
    shown = (safe_values.value if block in _LABELLED else safe_values.name)(token[0].strip('"'))
    return f'"{shown}"' if token.lastgroup == "string" else shown


def _literal(token: re.Match[str], path: str) -> str:
    """Return what may be shown of a value; empty if the token is not one."""
    text, known = token[0], _KNOWN.match(path)
    if _HARMLESS.fullmatch(text):
        return text
    if token.lastgroup == "string":
        return f'"{safe_values.value(text[1:-1]) if known else HIDDEN}"'
    if re.fullmatch(r"-?\d+(\.\d+)?([eE][+-]?\d+)?|0x[\da-fA-F]+", text):
        return safe_values.value(text) if known else HIDDEN
    # Many images have a placeholder such as SERVER_COUNT, which user data replaces.
    return HIDDEN if token.lastgroup == "heredoc" or re.fullmatch(r"[A-Z]*(_+[A-Z]+)+_*", text) else ""
