"""The load balancers in front of some hosts, by what they forward and not by their names."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

from nomad_testkit.baseline.record import Value
from nomad_testkit.baseline.views.equipment import PUBLIC
from nomad_testkit.redaction import redact

Json = Mapping[str, Any]


@dataclass
class Fronts:
    """All balancers of one group of hosts."""

    facts: dict[str, Value] = field(default_factory=dict)
    """For `compare_equipment`."""
    security_groups: set[str] = field(default_factory=set)

    def add(self, balancer: Json, routes: Iterable[str]) -> None:
        """Add a balancer of either API."""
        self.security_groups.update(balancer.get("SecurityGroups", ()))
        self.facts |= {f"listener {route.upper()}": True for route in routes}
        if balancer.get("Scheme") != "internal":
            self.facts[PUBLIC] = True

    def add_check(self, port: object, target: str, seconds: int) -> None:
        """Add the health check of a port."""
        self.facts[f"health check of port {port}"] = f"{redact(target.partition('?')[0])}, failing after {seconds} s"
        self.facts[f"HTTP in the health check of port {port}"] = target.upper().startswith("HTTP")


def fronts_of(client: Callable[[str], Any], instance: Json, group: Json | None) -> Fronts:
    """Return the balancers of an auto scaling group, or else of a single instance. Raise AWS_ERRORS."""
    fronts = Fronts()
    for balancer in _classic(client, instance, group):
        listeners = [one["Listener"] for one in balancer["ListenerDescriptions"]]
        route = "{Protocol} {LoadBalancerPort} -> {InstanceProtocol} {InstancePort}"
        fronts.add(balancer, [route.format_map({"InstanceProtocol": one["Protocol"], **one}) for one in listeners])
        if listeners and (check := balancer.get("HealthCheck", {})).get("Target"):
            port = min(one["InstancePort"] for one in listeners)
            fronts.add_check(port, check["Target"], check["Interval"] * check["UnhealthyThreshold"])
    for targets in _target_groups(client, instance, group):
        api = client("elbv2")
        for arn in targets.get("LoadBalancerArns", ()):
            (balancer,) = api.describe_load_balancers(LoadBalancerArns=[arn])["LoadBalancers"]
            fronts.add(balancer, _routes(api, balancer, targets))
        target = f"{targets['HealthCheckProtocol']}:{targets['HealthCheckPort']}{targets.get('HealthCheckPath', '')}"
        seconds = targets["HealthCheckIntervalSeconds"] * targets["UnhealthyThresholdCount"]
        fronts.add_check(targets["Port"], target, seconds)
    return fronts


def _classic(client: Callable[[str], Any], instance: Json, group: Json | None) -> list[Json]:
    names = group.get("LoadBalancerNames", ()) if group else ()
    if group and not names:
        return []
    every = client("elb").get_paginator("describe_load_balancers").paginate().search("LoadBalancerDescriptions")
    member = {"InstanceId": instance["InstanceId"]}
    return [one for one in every if one["LoadBalancerName"] in names or member in one.get("Instances", ())]


def _target_groups(client: Callable[[str], Any], instance: Json, group: Json | None) -> Iterator[Json]:
    if group:
        for arn in group.get("TargetGroupARNs", ()):
            yield from client("elbv2").describe_target_groups(TargetGroupArns=[arn])["TargetGroups"]
        return
    api, own = client("elbv2"), (instance["InstanceId"], instance["PrivateIpAddress"])
    for targets in api.get_paginator("describe_target_groups").paginate().search("TargetGroups"):
        if targets.get("VpcId") != instance.get("VpcId"):
            continue
        with suppress(api.exceptions.TargetGroupNotFoundException):  # that of another run, which has just ended
            members = api.describe_target_health(TargetGroupArn=targets["TargetGroupArn"])["TargetHealthDescriptions"]
            if any(one["Target"]["Id"] in own for one in members):
                yield targets


def _routes(api: Any, balancer: Json, targets: Json) -> Iterator[str]:
    for listener in api.describe_listeners(LoadBalancerArn=balancer["LoadBalancerArn"])["Listeners"]:
        actions = list(listener.get("DefaultActions", ()))
        if balancer["Type"] == "application":
            rules = api.describe_rules(ListenerArn=listener["ListenerArn"])["Rules"]
            actions += [action for rule in rules for action in rule["Actions"]]
        forwards = [*actions, *(one for act in actions for one in act.get("ForwardConfig", {}).get("TargetGroups", ()))]
        if any(one.get("TargetGroupArn") == targets["TargetGroupArn"] for one in forwards):
            yield f"{listener.get('Protocol')} {listener.get('Port')} -> {targets['Protocol']} {targets['Port']}"
