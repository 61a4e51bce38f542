"""Decide from one look at a route what keeps requests from its hosts. Nothing here does I/O."""

from collections.abc import Collection
from dataclasses import dataclass
from enum import IntEnum
from http import HTTPStatus

from nomad_testkit.scenarios.balancers.observation import Member, Observation
from nomad_testkit.scenarios.balancers.routes import HTTP, Balancer, Pool, Route


class Kind(IntEnum):
    """What an obstacle shows. Among the hosts of a pool, the highest one counts."""

    ABSENT = 0
    """Something is missing that a test's cluster need not have, such as the service."""
    UNCLEAR = 1
    SERVER_ERROR = 2
    """The service reports that it is unwell, perhaps for lack of another."""
    WRONG_STATUS = 3
    """A defect, unless the page belongs to a job that does not run here."""
    DEFECT = 4
    RISING = 5
    """The health check passes on the host, and the balancer does not agree yet."""
    OTHER_STATUS = 6
    """A request gets through, with another status than on the last good night."""


@dataclass(frozen=True)
class Obstacle:
    """Why a route does not work."""

    kind: Kind
    cause: str
    """It is the same on every deployment, and users' acceptances hold it."""
    effect: str = "so no host is in service"
    details: str = ""


_FAIL = "so requests fail"
OUT_OF_ZONE = "hosts are in a zone that the balancer does not serve"


def diagnose(balancer: Balancer, route: Route, seen: Observation, job_ports: Collection[int]) -> Obstacle | None:
    """Return None if a route works. `job_ports` are the static ports of the working jobs."""
    if route.pool and (obstacle := _of_pool(balancer, route.pool, seen, job_ports)):
        return obstacle
    if seen.is_closed:
        return Obstacle(Kind.ABSENT, f"the balancer's security groups admit nobody to port {route.port}", _FAIL)
    if seen.through is None:
        return None
    if seen.through.error:
        return Obstacle(Kind.UNCLEAR, "the listener does not respond", _FAIL, seen.through.error)
    # The service's own errors are judged with its job.
    if seen.direct and seen.direct.status < HTTPStatus.INTERNAL_SERVER_ERROR <= seen.through.status:
        effect = f"although the host itself responds with {seen.direct.status}"
        return Obstacle(Kind.UNCLEAR, f"a request gets {seen.through.status}", effect)
    return None


def _of_pool(balancer: Balancer, pool: Pool, seen: Observation, job_ports: Collection[int]) -> Obstacle | None:
    if seen.is_detached:
        return Obstacle(Kind.DEFECT, "no host is registered", f"although hosts serve port {pool.port}")
    if not seen.members:
        return Obstacle(Kind.ABSENT, "no host is registered", _FAIL)
    forwarded = {one.port for one in balancer.pools}
    # A balancer that checks a job's port is meant for that job.
    misses_its_job = pool.check.port in job_ports and forwarded.isdisjoint(job_ports)
    obstacles = []
    for member in [one for one in seen.members if one.is_healthy] or seen.members:
        # A balancer takes minutes to notice that the port of its check has closed.
        is_checked = member.is_healthy and (member.check is not None or not member.host)
        if member.host and not member.listens:
            kind = Kind.DEFECT if misses_its_job and member.check else Kind.ABSENT
            obstacles.append(Obstacle(kind, f"nothing listens on the hosts' port {member.port}", _FAIL))
        elif not is_checked and (obstacle := _of_check(pool, member, forwarded)):
            obstacles.append(obstacle)
        elif member.traffic_rule:
            cause = f"a security group or network ACL closes the hosts' port {member.port}"
            obstacles.append(Obstacle(Kind.DEFECT, cause, _FAIL, member.traffic_rule))
        elif not member.is_healthy:
            cause = f"the health check {pool.check.shown(member.port)} passes only on the host itself"
            obstacles.append(Obstacle(Kind.RISING, cause, details="See the host's own firewall."))
        elif pool.protocol in HTTP and seen.scheme and seen.scheme.upper() != pool.protocol:
            cause = f"the hosts' port {member.port} speaks {seen.scheme.upper()} and gets {pool.protocol}"
            obstacles.append(Obstacle(Kind.DEFECT, cause, _FAIL))
        else:
            return None
    return max(obstacles, key=lambda one: (one.kind, one.cause))


def _of_check(pool: Pool, member: Member, forwarded: Collection[int]) -> Obstacle | None:
    check = f"the health check {pool.check.shown(member.port)}"
    if not member.host:
        return Obstacle(Kind.ABSENT, f"{check} fails on targets outside the cluster")
    if member.check is None:
        # The listeners of a classic balancer share one check, which may be that of another service.
        return Obstacle(Kind.ABSENT if pool.check.port in forwarded else Kind.DEFECT, f"{check} finds its port closed")
    if not member.is_in_zone:
        return Obstacle(Kind.ABSENT, OUT_OF_ZONE)
    if member.check_rule:
        return Obstacle(Kind.DEFECT, f"a security group or network ACL drops {check}", details=member.check_rule)
    if member.check.error:
        return Obstacle(Kind.UNCLEAR, f"{check} gets no response", details=member.check.error)
    status = member.check.status
    if not status or pool.check.accepts(status):
        return None
    kind = Kind.SERVER_ERROR if status >= HTTPStatus.INTERNAL_SERVER_ERROR else Kind.WRONG_STATUS
    if status == HTTPStatus.BAD_REQUEST:  # it may expect the PROXY protocol, which only the balancer speaks
        kind = Kind.UNCLEAR
    expected = "" if pool.check.codes == "200" else f" instead of {pool.check.codes}"
    return Obstacle(kind, f"{check} gets {status}{expected}")
