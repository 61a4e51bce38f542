"""Read what a deployment's load balancers forward, in terms that classic, application and network balancers share."""

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from nomad_testkit.baseline.wording import general
from nomad_testkit.cluster.calls import Page
from nomad_testkit.cluster.missing_rules import Party
from nomad_testkit.provision.terraform.account.setup import states_below
from nomad_testkit.provision.terraform.deploy import running_again
from nomad_testkit.provision.terraform.state import Resource
from nomad_testkit.provision.terraform.workspace import Workspace
from nomad_testkit.redaction import redact
from nomad_testkit.runs.run import Run
from nomad_testkit.targets.base import Target

Json = Mapping[str, Any]
Clients = Callable[[str], Any]

HTTP = ("HTTP", "HTTPS")
ENCRYPTED = ("HTTPS", "TLS", "SSL")
CLASSIC, NETWORK = "classic", "network"
_ROOT = Page()


@dataclass(frozen=True)
class HealthCheck:
    """How a balancer checks its targets."""

    protocol: str
    port: int
    """0 for the port that gets the traffic."""
    path: str = ""
    codes: str = "200"
    seconds: int = 0
    """How long AWS takes to put a target into service."""

    def accepts(self, status: int) -> bool:
        """Return whether an HTTP status passes."""
        spans = re.findall(r"(\d+)(?:-(\d+))?", self.codes)
        return any(int(first) <= status <= int(last or first) for first, last in spans)

    def shown(self, traffic_port: int) -> str:
        """Return it as a classic balancer spells it, without a query."""
        return redact(f"{self.protocol}:{self.port or traffic_port}{self.path.partition('?')[0]}")


@dataclass(frozen=True)
class Pool:
    """A target group, or the instances of a classic balancer for one listener."""

    id: str
    """The ARN of the target group, or the name of the classic balancer."""
    protocol: str
    port: int
    check: HealthCheck
    takes_instances: bool = True


@dataclass(frozen=True)
class Route:
    """A listener, or one of its rules."""

    protocol: str
    port: int
    pool: Pool | None
    """None if the balancer responds by itself."""
    page: Page | None = _ROOT
    """A request that takes it; None if that needs a login, or more than a host and a path."""
    conditions: str = ""

    def __str__(self) -> str:
        return f"{self.protocol}:{self.port} {self.conditions}".strip()


@dataclass(frozen=True)
class Node:
    """A balancer's network interface in one zone."""

    zone: str
    party: Party
    public_address: str = ""


@dataclass(frozen=True)
class Balancer:
    """A load balancer, named by its address in Terraform."""

    name: str
    kind: str
    routes: Sequence[Route]
    nodes: Sequence[Node] = ()

    @property
    def pools(self) -> list[Pool]:
        """All that it forwards to."""
        return list(dict.fromkeys(route.pool for route in self.routes if route.pool))


def deployed_balancers(run_id: str, target: Target) -> list[Resource]:
    """List the balancers of a run's configuration and of its lower roots. Raises TerraformError."""
    run = Run.by_id(run_id)
    if run is None or (workspace := Workspace.load(run.folder)) is None:
        return []
    with running_again(workspace, run_id, target, {}) as runner:
        states = [workspace.state(runner)]
    states += [state for state, _ in states_below(run, target)]
    return [one for state in states for one in state.of_type("aws_elb", "aws_lb", "aws_alb")]


def read_balancer(client: Clients, resource: Resource) -> Balancer:
    """Describe a balancer as the API has it now. Raises AWS_ERRORS."""
    name, values = redact(general(resource.address)), resource.values
    if resource.type == "aws_elb":
        routes = list(_classic_routes(client("elb"), values["name"]))
        return Balancer(name, CLASSIC, routes, _nodes(client("ec2"), values["name"]))
    routes = list(_routes(client("elbv2"), values["arn"]))
    nodes = _nodes(client("ec2"), values["arn"].partition(":loadbalancer/")[2])
    return Balancer(name, values["load_balancer_type"], routes, nodes)


def _nodes(ec2: Any, name: str) -> list[Node]:
    filters = [{"Name": "description", "Values": [f"ELB {name}"]}]
    nodes = []
    for one in ec2.describe_network_interfaces(Filters=filters)["NetworkInterfaces"]:
        groups = tuple(group["GroupId"] for group in one.get("Groups", ()))
        party = Party("the load balancer", one["PrivateIpAddress"], groups, one["SubnetId"])
        nodes.append(Node(one["AvailabilityZone"], party, one.get("Association", {}).get("PublicIp", "")))
    return nodes


def _classic_routes(api: Any, name: str) -> Iterator[Route]:
    (described,) = api.describe_load_balancers(LoadBalancerNames=[name])["LoadBalancerDescriptions"]
    given = described["HealthCheck"]
    protocol, port, path = re.findall(r"(\w+):(\d+)(.*)", given["Target"])[0]
    check = HealthCheck(protocol.upper(), int(port), path, seconds=given["Interval"] * given["HealthyThreshold"])
    for listener in (one["Listener"] for one in described["ListenerDescriptions"]):
        pool = Pool(
            name, listener.get("InstanceProtocol", listener["Protocol"]).upper(), listener["InstancePort"], check
        )
        yield Route(listener["Protocol"].upper(), listener["LoadBalancerPort"], pool)


def _routes(api: Any, arn: str) -> Iterator[Route]:
    for listener in api.get_paginator("describe_listeners").paginate(LoadBalancerArn=arn).search("Listeners"):
        protocol, port = listener.get("Protocol", "GENEVE"), listener.get("Port", 0)
        rules = [{"Actions": listener["DefaultActions"]}]
        if protocol in HTTP:
            pages = api.get_paginator("describe_rules").paginate(ListenerArn=listener["ListenerArn"])
            rules += [rule for rule in pages.search("Rules") if not rule.get("IsDefault")]
        for rule in rules:
            page, conditions = request_for(rule.get("Conditions", ()))
            needs_login = len(rule["Actions"]) > 1
            pools = [_pool(api, group) for action in rule["Actions"] for group in _forwarded(action)]
            yield from (Route(protocol, port, pool, None if needs_login else page, conditions) for pool in pools)
            if not pools and not conditions:
                yield Route(protocol, port, None)


def _forwarded(action: Json) -> list[str]:
    groups = action.get("ForwardConfig", {}).get("TargetGroups") or [action]
    # The weight of a lone group decides nothing.
    used = [one for one in groups if one.get("Weight", 1) or len(groups) == 1]
    return [one["TargetGroupArn"] for one in used if one.get("TargetGroupArn")]


def _pool(api: Any, arn: str) -> Pool:
    (group,) = api.describe_target_groups(TargetGroupArns=[arn])["TargetGroups"]
    is_http2 = group.get("ProtocolVersion") in ("HTTP2", "GRPC")  # we only connect to those
    protocol, port = "TCP" if is_http2 else group.get("HealthCheckProtocol", "TCP"), group.get("HealthCheckPort", "")
    check = HealthCheck(
        protocol,
        int(port) if port.isdigit() else 0,
        group.get("HealthCheckPath", "/") if protocol in HTTP else "",
        group.get("Matcher", {}).get("HttpCode") or "200",
        group.get("HealthCheckIntervalSeconds", 0) * group.get("HealthyThresholdCount", 0),
    )
    takes_instances = group.get("TargetType", "instance") == "instance"
    return Pool(arn, "TCP" if is_http2 else group.get("Protocol", ""), group.get("Port", 0), check, takes_instances)


def request_for(conditions: Sequence[Json]) -> tuple[Page | None, str]:
    """Return a request that meets a rule's conditions, and those in words. A header's value may be a secret.

    >>> request_for([{"Field": "path-pattern", "Values": ["/api/*"]}])
    (Page(path='/api/', scheme='http'), '/api/*')
    >>> request_for([{"Field": "http-header", "HttpHeaderConfig": {"Values": ["hunter2"]}}])
    (None, 'by http-header')
    """
    patterns, others = {}, []
    for one in conditions:
        values = (one.get("HostHeaderConfig") or one.get("PathPatternConfig") or one).get("Values")
        if values and one["Field"] in ("host-header", "path-pattern"):
            patterns[one["Field"]] = min(values)
        else:
            others.append(f"by {one['Field']}")
    host, path = patterns.get("host-header", ""), patterns.get("path-pattern", "")
    headers = {"Host": re.sub(r"[*?]", "x", host)} if host else {}
    page = Page("/" + path.replace("*", "").replace("?", "x").removeprefix("/"), headers)
    return None if others else page, " ".join([redact(general(host + path)), *sorted(others)]).strip()
