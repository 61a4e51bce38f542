"""Mask an agent's configuration: only the values of known settings remain.

The agents read HCL 1 and JSON, which python-hcl2 does not; one small grammar covers both.
"""

from __future__ import annotations

import re
from fnmatch import translate

from nomad_testkit.amis.inspection import safe_values
from nomad_testkit.amis.inspection.safe_values import Lines
from nomad_testkit.redaction import HIDDEN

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
_TOKEN = re.compile(
    r"""(?xms) (?P<newline>\n) | (?P<space>[\ \t\r]+) | (?P<comment>(?:\#|//)[^\n]* | /\*.*?\*/)
    | (?P<string>"(?:\$\{[^}\n]*\}|[^"\\\n]|\\[^\n])*+")
    | (?P<heredoc><<-?(?P<end>\w+)\r?\n.*?^[\ \t]*(?P=end)(?=\r?$))
    | (?P<word>[\w.+-]+) | (?P<other>.)
    """
)


class UnparsableError(Exception):
    """A file is not HCL or JSON, so no part of it is known to be safe. The message has the line's number."""


def masked(text: str) -> Lines:
    r"""Return the lines without comments and unknown values. Raise UnparsableError.

    >>> [shown for shown, _ in masked('ports { http = 1 } # why\nmeta { http = 1 }')]
    ['ports { http = 1 }', 'meta { http = (hidden) }']
    """
    tokens = [token for token in _TOKEN.finditer(text) if token.lastgroup != "comment"]
    parser = _Parser(text, [token for token in tokens if token.lastgroup not in ("newline", "space")])
    try:
        parser.document()
    except RecursionError:
        raise parser.error() from None
    lines: list[list[re.Match[str]]] = [[]]
    for token in tokens:
        if token.lastgroup == "newline":
            lines.append([])
        else:
            lines[-1].append(token)
    pairs = (
        ("".join(parser.shown.get(one.start(), one[0]) for one in line), "".join(one[0] for one in line))
        for line in lines
    )
    return [(shown.rstrip(), real.rstrip()) for shown, real in pairs if real.strip()]


class _Parser:
    """Decides for each name and value what is `shown`, by its position in the text."""

    def __init__(self, text: str, tokens: list[re.Match[str]]) -> None:
        self._text, self._rest = text, tokens[::-1]
        self.shown: dict[int, str] = {}

    def document(self) -> None:
        if self._take("{"):
            self._body("", "}")
        else:
            self._body("", "")
        if self._rest:
            raise self.error()

    def error(self) -> UnparsableError:
        at = self._rest[-1].start() if self._rest else len(self._text.rstrip())
        return UnparsableError(self._text.count("\n", 0, at) + 1)

    def _take(self, mark: str) -> bool:
        """Consume a punctuation mark, if it is next. The empty one is the end of the text."""
        if self._rest and self._rest[-1][0] == mark:
            self._rest.pop()
            return True
        return not (self._rest or mark)

    def _body(self, block: str, end: str) -> None:
        while not self._take(end):
            path = self._name(block)
            if not (self._take("=") or self._take(":")):
                while self._rest and self._rest[-1][0] != "{":
                    # A value whose `=` is missing must not pass for a label of the next line's block.
                    label = self._rest[-1]
                    if not re.match(r"[^\n]*\{|\s*\{", self._text[label.end() :]):
                        raise self.error()
                    path = self._name(path)
            self._value(path)
            self._take(",")

    def _name(self, block: str) -> str:
        if not self._rest or self._rest[-1].lastgroup not in ("word", "string"):
            raise self.error()
        token = self._rest.pop()
        name = token[0].strip('"')
        shown = safe_values.value(name) if block in _LABELLED else safe_values.name(name)
        self.shown[token.start()] = f'"{shown}"' if token.lastgroup == "string" else shown
        return f"{block}.{name}" if block else name or HIDDEN

    def _value(self, path: str) -> None:
        if self._take("{"):
            self._body(path, "}")
        elif self._take("["):
            while not self._take("]"):
                self._value(path)
                self._take(",")
        elif self._rest and (shown := _literal(self._rest[-1], path)):
            self.shown[self._rest.pop().start()] = shown
        else:
            raise self.error()


def _literal(token: re.Match[str], path: str) -> str | None:
    """Return what may be shown of a value, or None if the token is not one."""
    text, known = token[0], _KNOWN.match(path)
    if _HARMLESS.fullmatch(text):
        return text
    if token.lastgroup == "string":
        return f'"{safe_values.value(text[1:-1]) if known else HIDDEN}"'
    if re.fullmatch(r"-?\d+(\.\d+)?([eE][+-]?\d+)?|0x[\da-fA-F]+", text):
        return safe_values.value(text) if known else HIDDEN
    # Many images have a placeholder such as SERVER_COUNT, which user data replaces.
    return HIDDEN if token.lastgroup == "heredoc" or re.fullmatch(r"[A-Z]*(_+[A-Z]+)+_*", text) else None
