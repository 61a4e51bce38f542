"""The targets of a target group or a classic load balancer: their registration, their draining and their health."""

import time
from dataclasses import dataclass, field
from typing import NamedTuple

lazy from nomad_testkit.ec2.balancers.haproxy import CheckResult
lazy from nomad_testkit.ec2.balancers.spec import HealthCheck


class Target(NamedTuple):
    """An instance, an IP address or an application load balancer; the port is 0 for classic load balancers."""

    id: str
    port: int

    @property
    def name(self) -> str:
        """Its name in HAProxy.

        >>> Target("i-1", 80).name, Target("arn:aws:elasticloadbalancing:r:1:loadbalancer/app/web/5f", 80).name
        ('i-1:80', '5f:80')
        """
        return f"{self.id.rpartition('/')[2]}:{self.port}"


class Health(NamedTuple):
    """The fields of AWS's TargetHealth."""

    state: str
    reason: str | None = None
    description: str | None = None


HEALTHY = Health("healthy")
INITIAL = Health("initial", "Elb.InitialHealthChecking", "Initial health checks in progress")
DRAINING = Health("draining", "Target.DeregistrationInProgress", "Target deregistration is in progress")
NOT_REGISTERED = Health("unused", "Target.NotRegistered", "Target is not registered to the target group")
NOT_IN_USE = Health(
    "unused", "Target.NotInUse", "Target group is not configured to receive traffic from the load balancer"
)
OTHER_ZONE = Health(
    "unused", "Target.NotInUse", "Target is in an Availability Zone that is not enabled for the load balancer"
)
STOPPED = Health("unused", "Target.InvalidState", "Target is in the stopped state")


@dataclass
class Targets:
    """The targets of one group; times are those of the monotonic clock."""

    registered: dict[Target, float | None] = field(default_factory=dict)
    """Each with the time at which its health checks began."""
    draining: dict[Target, float] = field(default_factory=dict)
    """Each with the time of its deregistration."""
    members: set[Target] = field(default_factory=set)
    """Those that auto scaling groups have registered."""

    def register(self, target: Target) -> None:
        """Add a target, also one that is draining."""
        self.draining.pop(target, None)
        self.registered.setdefault(target, None)

    def deregister(self, target: Target) -> None:
        """Send no new connections to a target."""
        if self.registered.pop(target, None) is not None:
            self.draining[target] = time.monotonic()

    def follow(self, members: set[Target]) -> None:
        """Register the new members of auto scaling groups, and deregister the former ones."""
        for target in sorted(members - self.members):
            self.register(target)
        for target in self.members - members:
            self.deregister(target)
        self.members = members


def judge(result: CheckResult | None, check: HealthCheck, seconds: float) -> Health:
    """Return the health of a target that has been checked for some seconds.

    HAProxy gives up on a new server after one failed check, AWS only after as many as on any other.
    """
    if result is not None and result.up:
        return HEALTHY
    if result is None or seconds < check.interval * (check.failures - 1):
        return INITIAL
    if result.status == "L7STS":
        description = f"Health checks failed with these codes: [{result.code}]"
        return Health("unhealthy", "Target.ResponseCodeMismatch", description)
    if result.status.endswith("TOUT"):
        return Health("unhealthy", "Target.Timeout", "Request timed out")
    return Health("unhealthy", "Target.FailedHealthChecks", "Health checks failed")
