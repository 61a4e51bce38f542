"""The requests that are known to change nothing in Nomad or Consul.

The method does not tell. Nomad ignores it when it restarts or collects an allocation, runs a command or an action in
one, or changes the gossip keys; and both agents have queries that are sent with POST.

The paths are those of the agents' routers (command/agent/http.go in Nomad, agent/http_register.go in Consul) and of
their API docs for the Enterprise editions. They are relative to /v1/, unless they begin with a slash.
"""

import posixpath
import re
from urllib.parse import unquote, urlsplit

from nomad_testkit.agents.clients.transport import UNIX

JOB_CHANGES = r"action|dispatch|dispatch/payload|evaluate|periodic/force|revert|scale|stable|versions/[^/]+/tag"
"""The endings of /v1/job/ID that change a job. Nomad takes any unknown ending for a part of the id."""

_BOTH = (
    r"/|/ui(/.*)?|/debug/pprof/.*",
    r"acl/(auth-methods|binding-rules|policies|roles|tokens)",
    r"acl/(auth-method|binding-rule|policy|role|policy/name|role/name)/[^/]*|acl/token/(?!onetime)[^/]*",
    r"agent/(host|members|monitor|self)",
    r"namespaces|namespace/[^/]*",
    r"operator/(autopilot/(configuration|health)|license|raft/configuration)",
    r"status/(leader|peers)",
)
_NOMAD = (
    r"/\.well-known/(jwks\.json|openid-configuration)",
    r"agent/(health|keyring/list|monitor/export|pprof/[^/]*|schedulers|schedulers/config|servers)",
    r"allocations|allocation/[^/]*(/(checks|services))?",
    r"client/(identity|metadata|stats|allocation/[^/]*/(checks|pause|snapshot|stats))",
    r"client/fs/(cat|logs|ls|readat|stat|stream)(/[^/]*)?",
    r"deployments|deployment/(allocations/)?[^/]*",
    r"evaluations(/count)?|evaluation/[^/]*(/allocations)?",
    r"event/stream|metrics|regions",
    rf"jobs(/statuses)?|job/.*/scale|job/(?!.*/({JOB_CHANGES})\Z).*",
    r"nodes|node/[^/]*(/allocations)?|node/pool/[^/]*(/(jobs|nodes))?",
    r"operator/(keyring/keys|scheduler/configuration|snapshot|upgrade-check/vault-workload-identity)",
    r"plugins|plugin/csi/[^/]*",
    r"quotas|quota-usages|quota/(usage/)?[^/]*",
    r"recommendations|recommendation/[^/]*",
    r"(scaling|sentinel)/(policies|policy/[^/]*)",
    r"services|service/[^/]*",
    r"vars|var/.*",
    r"volumes(/(claims|external|snapshot))?|volume/(csi|host)/[^/]*",
)
_CONSUL = (
    r"acl/(list|replication|templated-policies|(info|rules/translate|templated-policy/name)/[^/]*)",
    r"agent/(checks|metrics|metrics/stream|services|version)",
    r"agent/(connect/ca/(leaf/.*|roots)|health/service/(id|name)/.*)",
    r"agent/service/(?!register\Z|deregister/|maintenance/).*",
    r"catalog/(datacenters|nodes|services|(connect|gateway-services|node|node-services|service)/.*)",
    r"(config|discovery-chain|kv)/.*",
    r"connect/(ca/(configuration|roots)|intentions(/[^/]*)?)",
    r"coordinate/(datacenters|nodes|node/.*)",
    r"event/list|(exported|imported)-services|snapshot",
    r"health/(checks|connect|ingress|node|service|state)/.*",
    r"internal/(federation-states(/mesh-gateways)?|federation-state/.*)",
    r"internal/ui/(catalog-overview|exported-services|nodes|services)",
    r"internal/ui/(gateway-intentions|gateway-services-nodes|metrics-proxy|node|service-topology)/.*",
    r"operator/(area(/[^/]+(/members)?)?|autopilot/state|keyring|segment|usage)",
    r"partitions|partition/[^/]*",
    r"peerings|peering/(?!(establish|token)\Z)[^/]*",
    r"query(/.*)?",
    r"session/(list|(info|node)/.*)",
)
_BY_GET: dict[str, tuple[str, ...]] = {"nomad": (*_BOTH, *_NOMAD), "consul": (*_BOTH, *_CONSUL)}
_BY_POST: dict[str, tuple[str, ...]] = {
    "nomad": (r"jobs/(parse|statuses)|job/.+/plan|search(/fuzzy)?|validate/job",),
    "consul": (
        r"acl/(rules/translate|templated-policy/preview/[^/]*)",
        r"(agent/connect|internal/acl)/authorize|discovery-chain/.*",
    ),
}
_READS = {"GET": _BY_GET, "HEAD": _BY_GET, "POST": _BY_POST, "PUT": _BY_POST}


def is_read(agent: str, method: str, path: str) -> bool:
    """Return whether a request is known to change nothing; `path` is one of `api_paths`.

    >>> is_read("nomad", "GET", "client/allocation/5c1f/stats"), is_read("nomad", "GET", "client/gc")
    (True, False)
    """
    return any(re.fullmatch(pattern, path, re.DOTALL) for pattern in _READS.get(method, {}).get(agent, ()))


def api_paths(address: str, url: str) -> list[str]:
    """Return the paths that a request to the agent at `address` may reach, decoded and relative to /v1/.

    An agent resolves dots and double slashes before it decodes a path, and a proxy may do so afterwards.

    >>> api_paths("https://example.com/consul", "https://example.com/consul/v1//kv/a%2F..%2Fb?raw")
    ['kv/a/../b', 'kv/b']
    """
    prefix = "" if address.startswith(UNIX) else _resolved(unquote(urlsplit(address).path)).rstrip("/")
    sent = urlsplit(url).path
    paths = dict.fromkeys((unquote(_resolved(sent)), _resolved(unquote(sent))))
    return [path.removeprefix(prefix).removeprefix("/v1/") for path in paths]


def _resolved(path: str) -> str:
    resolved = posixpath.normpath(f"/{path.lstrip('/')}")
    return f"{resolved.rstrip('/')}/" if path.endswith("/") else resolved
