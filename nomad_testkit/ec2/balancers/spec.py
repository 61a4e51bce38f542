"""What a load balancer does, in terms that classic, network and application load balancers share."""

from dataclasses import dataclass, field

from nomad_testkit.ec2.vpc.network import HostLink

HTTP = ("HTTP", "HTTPS")
ENCRYPTED = ("HTTPS", "TLS", "SSL")


@dataclass(frozen=True, slots=True)
class HealthCheck:
    """How the targets of a pool are checked; times are in seconds."""

    protocol: str
    port: int | None = None
    """None for the port that gets the traffic."""
    path: str = "/"
    codes: str = "200"
    interval: int = 30
    timeout: int = 5
    failures: int = 2
    """How many checks in a row must fail until a target is unhealthy."""


@dataclass(frozen=True, slots=True)
class Server:
    """A target that gets traffic."""

    name: str
    address: str
    port: int


@dataclass(frozen=True, slots=True)
class Pool:
    """A target group, or the instances of a classic load balancer for one listener."""

    group: str
    """The ARN of the target group, or the name of the classic load balancer."""
    protocol: str
    port: int
    check: HealthCheck
    servers: tuple[Server, ...]
    fails_open: bool = False
    """Whether all targets get traffic while none is healthy."""
    preserves_client_ip: bool = False
    hairpins: bool = False
    """Whether a target can reach itself all the same: on AWS it can from its public address."""
    proxy_protocol: int = 0
    """The version of the PROXY protocol; 0 for none."""
    sticky: bool = False
    http2: bool = False


@dataclass(frozen=True, slots=True)
class Forward:
    """Forward to one of several pools, by their weights."""

    pools: tuple[tuple[Pool, int], ...]


@dataclass(frozen=True, slots=True)
class Redirect:
    """Redirect to a URL, which may have AWS's keywords such as ``#{host}``."""

    status: int
    location: str


@dataclass(frozen=True, slots=True)
class FixedResponse:
    """Respond without a target."""

    status: int
    content_type: str = "text/plain"
    body: str = ""


Action = Forward | Redirect | FixedResponse


@dataclass(frozen=True, slots=True)
class Condition:
    """A part of a request that must match one of some patterns."""

    part: str
    """The field of AWS, such as ``host-header``."""
    patterns: tuple[str, ...]
    """Regular expressions; for ``source-ip``, CIDR blocks."""
    header: str = ""


@dataclass(frozen=True, slots=True)
class Rule:
    """An action for requests that meet all conditions."""

    action: Action
    conditions: tuple[Condition, ...] = ()


@dataclass(frozen=True, slots=True)
class Listener:
    """A TCP port; the first rule that matches decides, and the last one has no conditions."""

    port: int
    protocol: str
    rules: tuple[Rule, ...]
    certificates: tuple[str, ...] = field(default=(), repr=False)
    """Each with its chain and private key, as PEM. The first is for clients that ask for no name of the others."""
    http2: bool = False


@dataclass(frozen=True, slots=True)
class Balancer:
    """A load balancer, with a link in each of its subnets."""

    links: tuple[HostLink, ...]
    listeners: tuple[Listener, ...]
    idle_timeout: int

    @property
    def pools(self) -> list[Pool]:
        """The pools that its rules forward to."""
        actions = [rule.action for listener in self.listeners for rule in listener.rules]
        return list(dict.fromkeys(pool for one in actions if isinstance(one, Forward) for pool, _ in one.pools))
