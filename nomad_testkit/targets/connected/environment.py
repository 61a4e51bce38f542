"""The variables from which the command lines of Nomad and Consul read how to reach an API, read at each use.

https://developer.hashicorp.com/nomad/docs/commands#environment-variables
https://developer.hashicorp.com/consul/commands#environment-variables
"""

import ipaddress
import os
import ssl
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import unquote, urlsplit

from nomad_testkit.agents.agent import AgentName
from nomad_testkit.agents.clients.transport import UNIX
from nomad_testkit.ec2.upstream_proxy import proxy_variable
from nomad_testkit.errors import SettingsError, os_errors_as
from nomad_testkit.redaction import remember

_TRUE = ("1", "t", "true")
"""What Go's strconv.ParseBool takes for true, in small letters."""
ADDRESS: Mapping[AgentName, str] = {"nomad": "NOMAD_ADDR", "consul": "CONSUL_HTTP_ADDR"}
TOKEN: Mapping[AgentName, tuple[str, ...]] = {
    "nomad": ("NOMAD_TOKEN",),
    "consul": ("CONSUL_HTTP_TOKEN_FILE", "CONSUL_HTTP_TOKEN"),
}
LOGIN: Mapping[AgentName, str] = {"nomad": "NOMAD_HTTP_AUTH", "consul": "CONSUL_HTTP_AUTH"}


@dataclass(frozen=True)
class ApiOptions:
    """The token and the TLS settings for an API."""

    token: str | None = field(default=None, repr=False)
    verify: bool | str = True
    cert: tuple[str, str] | None = None
    server_name: str = ""
    login: tuple[str, str] | None = field(default=None, repr=False)


def address_of(agent: AgentName, environ: Mapping[str, str] = os.environ) -> str:
    """Return the URL in NOMAD_ADDR or CONSUL_HTTP_ADDR, without a login, or else the default of `nomad` or `consul`.

    >>> address_of("consul", {"CONSUL_HTTP_ADDR": "http://10.0.0.1:8501", "CONSUL_HTTP_SSL": "true"})
    'https://10.0.0.1:8501'

    Raise SettingsError for anything but an HTTP URL or a Unix socket.
    """
    address = environ.get(ADDRESS[agent], "").strip() or f"127.0.0.1:{4646 if agent == 'nomad' else 8500}"
    if address.startswith(UNIX) and address != UNIX:
        return f"{UNIX}{Path(address.removeprefix(UNIX)).absolute()}"
    scheme, _, rest = address.partition("://") if "://" in address else ("http", "", address)
    scheme = "https" if scheme.lower() == "http" and requires_tls(agent, environ) else scheme.lower()
    url = f"{scheme}://{rest.rpartition('@')[2]}".rstrip("/")
    try:
        parts = urlsplit(url)
        usable = scheme in ("http", "https") and parts.hostname and (parts.port is None or parts.port > 0)
    except ValueError:
        usable = False
    if not usable:
        example = f"https://{agent}.example:{4646 if agent == 'nomad' else 8501}"
        found = url if "@" in address else address
        raise SettingsError(f"{ADDRESS[agent]}: expected a URL such as {example}, found {found!r}")
    return url


def requires_tls(agent: AgentName, environ: Mapping[str, str] = os.environ) -> bool:
    """Return whether CONSUL_HTTP_SSL asks for TLS; `consul` then uses it even for an http:// address."""
    return agent == "consul" and environ.get("CONSUL_HTTP_SSL", "").lower() in _TRUE


def proxy_of(url: str, environ: Mapping[str, str] = os.environ) -> str:
    """Return the proxy that Go's programs use for a URL (golang.org/x/net/http/httpproxy); empty for none.

    >>> proxy_of("https://nomad.example", {"HTTPS_PROXY": "proxy:3128", "NO_PROXY": "10.0.0.0/8"})
    'http://proxy:3128'
    """
    parts = urlsplit(url)
    port = parts.port or (443 if parts.scheme == "https" else 80)
    if not (name := proxy_variable(environ, parts.hostname or "", port, f"{parts.scheme}_proxy")):
        return ""
    proxy = environ[name]
    proxy = proxy if "://" in proxy else f"http://{proxy}"
    remember(*filter(None, [urlsplit(proxy).password]))
    return proxy


def is_local(url: str) -> bool:
    """Return whether a URL leads to this machine's loopback interface, or to a socket."""
    host = urlsplit(url).hostname or ""
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost" or url.startswith(UNIX)


def options_of(agent: AgentName, environ: Mapping[str, str] = os.environ) -> ApiOptions:
    """Read the token and the TLS settings of an agent's API.

    >>> options_of("nomad", {"NOMAD_SKIP_VERIFY": "true"}).verify
    False

    Raise SettingsError if a file that they name cannot be read, or the token cannot be sent.
    """
    prefix = agent.upper()
    if agent == "nomad":
        skip = environ.get("NOMAD_SKIP_VERIFY", "").lower() in _TRUE
    else:
        skip = (environ.get("CONSUL_HTTP_SSL_VERIFY") or "true").lower() not in _TRUE
    files = {name: environ.get(f"{prefix}_{name}") for name in ("CACERT", "CAPATH", "CLIENT_CERT", "CLIENT_KEY")}
    paths = {name: str(_readable(f"{prefix}_{name}", path)) for name, path in files.items() if path}
    if ("CLIENT_CERT" in paths) != ("CLIENT_KEY" in paths):
        raise SettingsError(f"expected both {prefix}_CLIENT_CERT and {prefix}_CLIENT_KEY, found only one of them")
    return ApiOptions(
        token=_token(agent, environ),
        verify=False if skip else paths.get("CACERT") or paths.get("CAPATH") or _system_authorities(),
        cert=(paths["CLIENT_CERT"], paths["CLIENT_KEY"]) if "CLIENT_CERT" in paths else None,
        server_name=environ.get(f"{prefix}_TLS_SERVER_NAME", ""),
        login=_login(agent, environ),
    )


def _token(agent: AgentName, environ: Mapping[str, str]) -> str | None:
    for variable in TOKEN[agent]:
        text = environ.get(variable, "")
        if text and variable.endswith("_FILE"):
            if _readable(variable, text).is_dir():
                raise SettingsError(f"{variable}: expected a file, found the directory {text}")
            text = Path(text).read_text(encoding="utf-8-sig", errors="replace")
        if token := text.strip():
            remember(token)
            if not (token.isascii() and token.isprintable()):
                raise SettingsError(f"{variable}: expected a token of one line in ASCII, found other characters")
            return token
    return None


def _login(agent: AgentName, environ: Mapping[str, str]) -> tuple[str, str] | None:
    """Return the user and password for a reverse proxy, from their variable or else from the URL."""
    address = environ.get(ADDRESS[agent], "").strip()
    in_url = "" if address.startswith(UNIX) else address.split("://", 1)[-1].rpartition("@")[0]
    if not (login := environ.get(LOGIN[agent], "").strip("\r\n") or unquote(in_url)):
        return None
    user, _, password = login.partition(":")
    remember(password)
    return user, password


def _readable(variable: str, path: str) -> Path:
    with os_errors_as(SettingsError, f"{variable}: expected a file that can be read, found {path}"):
        place = Path(path)
        if not place.is_dir():
            place.open("rb").close()
    return place


def _system_authorities() -> bool | str:
    """Return the CAs that this machine trusts, as Go's programs use them: a company's own are not in certifi's."""
    known = ssl.get_default_verify_paths()
    return known.cafile or known.capath or True
