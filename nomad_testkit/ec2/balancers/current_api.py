"""moto's API of network and application load balancers, corrected, with the results of real health checks."""

import ipaddress
import re
import secrets
from collections.abc import Mapping
from typing import Any

from moto.core.responses import ActionResult, EmptyResult
from moto.elbv2.exceptions import (
    DuplicateListenerError,
    DuplicateLoadBalancerName,
    LoadBalancerNotFoundError,
    TargetGroupNotFoundError,
)
from moto.elbv2.models import FakeAction, FakeLoadBalancer
from moto.elbv2.responses import ELBV2Response

from nomad_testkit.ec2.api.refusals import Refusal
from nomad_testkit.ec2.balancers import from_moto
from nomad_testkit.ec2.balancers.interfaces import Interfaces
from nomad_testkit.ec2.balancers.requests import HOSTED_ZONE, BalancerRequests, invalid
from nomad_testkit.ec2.balancers.spec import ENCRYPTED, HTTP
from nomad_testkit.ec2.balancers.targets import NOT_REGISTERED, Target

_KINDS = {"application": "app", "network": "net", "gateway": "gwy"}
_APPLICATION_ATTRIBUTES = {
    "idle_timeout.timeout_seconds": "60",
    "routing.http2.enabled": "true",
    "load_balancing.cross_zone.enabled": "true",
}
_PRIVATE = tuple(map(ipaddress.IPv4Network, ("10.0.0.0/8", "100.64.0.0/10", "172.16.0.0/12", "192.168.0.0/16")))
_LONGEST_IDLE, _LONGEST_DELAY = 4000, 3600


class _Balancer(FakeLoadBalancer):
    interfaces: Interfaces
    mappings: dict[str, Mapping[str, str]]
    failure: str | None = None

    @property
    def load_balancer_name(self) -> str:
        return str(self.name)

    @property
    def load_balancer_state(self) -> dict[str, Any]:
        return {"Code": "failed" if self.failure else "active", "Reason": self.failure}

    @property
    def availability_zones(self) -> list[Any]:
        zones = []
        for eni in self.interfaces.nics.values():
            given = {key: value for key, value in self.mappings[eni.subnet.id].items() if key != "SubnetId"}
            addresses = [{**given, "IpAddress": eni.public_ip}] if given else []
            zone = eni.subnet.availability_zone
            zones.append({"ZoneName": zone, "SubnetId": eni.subnet.id, "LoadBalancerAddresses": addresses})
        return zones


class CurrentRequests(BalancerRequests, ELBV2Response):
    """Requests of the API version 2015-12-01."""

    @property
    def _balancer(self) -> Any:
        if (found := self.elbv2_backend.load_balancers.get(self._get_param("LoadBalancerArn"))) is None:
            raise LoadBalancerNotFoundError
        return found

    @property
    def _group(self) -> Any:
        if (found := self.elbv2_backend.target_groups.get(self._get_param("TargetGroupArn"))) is None:
            raise TargetGroupNotFoundError
        return found

    # Load balancers.

    def _mappings(self) -> dict[str, Mapping[str, str]]:
        mappings = [
            *({"SubnetId": one} for one in self._get_param("Subnets", [])),
            *self._get_param("SubnetMappings", []),
        ]
        return {mapping["SubnetId"]: mapping for mapping in mappings}

    def _subnets_for(self, kind: str, ids: list[str]) -> list[Any]:
        subnets = self._subnets(ids)
        if kind == "application" and len(subnets) < 2:
            code, message = Refusal.BALANCER_ZONES.error()
            raise invalid(message, code)
        return subnets

    def create_load_balancer(self) -> ActionResult:
        backend, name, kind = self.elbv2_backend, self._get_param("Name"), self._get_param("Type", "application")
        self._check_new(name)
        if kind not in _KINDS:
            raise invalid(f"The type '{kind}' must be one of {', '.join(_KINDS)}")
        if any(other.name == name for other in backend.load_balancers.values()):
            raise DuplicateLoadBalancerName
        mappings = self._mappings()
        subnets = self._subnets_for(kind, list(mappings))
        vpc_id, scheme = subnets[0].vpc_id, self._get_param("Scheme", "internet-facing")
        groups = self._security_groups(self._get_param("SecurityGroups", []), vpc_id)
        unique, internal = secrets.token_hex(8), scheme == "internal"
        dns_name = f"{name}-{unique}.elb.{self.region}.amazonaws.com"
        if kind == "application":
            prefix = "internal-" if internal else ""
            dns_name = f"{prefix}{name}-{secrets.randbelow(10**9)}.{self.region}.elb.amazonaws.com"
            groups = groups or [self._ec2.get_default_security_group(vpc_id).id]
        path = f"{_KINDS[kind]}/{name}/{unique}"
        arn = f"arn:{self.partition}:elasticloadbalancing:{self.region}:{self.current_account}:loadbalancer/{path}"
        addresses = self._get_param("IpAddressType", "ipv4")
        balancer = _Balancer(name, groups, subnets, vpc_id, arn, dns_name, "active", scheme, kind, addresses)
        balancer.canonical_hosted_zone_id, balancer.mappings = HOSTED_ZONE, mappings
        balancer.attrs |= {
            "access_logs.s3.enabled": "false",
            **(_APPLICATION_ATTRIBUTES if kind == "application" else {}),
        }
        balancer.interfaces = self._interfaces(f"ELB {path}", list(mappings.values()), public=not internal)
        backend.load_balancers[arn] = balancer
        backend.tagging_service.tag_resource(arn, self._get_param("Tags"))
        return ActionResult({"LoadBalancers": [balancer]})

    def delete_load_balancer(self) -> ActionResult:
        if balancer := self.elbv2_backend.load_balancers.get(self._get_param("LoadBalancerArn")):
            if from_moto.is_true(balancer.attrs["deletion_protection.enabled"]):
                message = f"Load balancer '{balancer.arn}' cannot be deleted because deletion protection is enabled"
                raise invalid(message, "OperationNotPermitted")
            balancer.interfaces.place([])
        return super().delete_load_balancer()

    def set_subnets(self) -> ActionResult:
        balancer, mappings = self._balancer, self._mappings()
        balancer.subnets = self._subnets_for(balancer.type, list(mappings))
        balancer.mappings |= mappings
        balancer.interfaces.place(list(mappings.values()))
        return ActionResult({"AvailabilityZones": balancer.availability_zones})

    def _attributes(self, number: str, least: int, most: int) -> dict[str, str]:
        given = {one["Key"]: one.get("Value") or "" for one in self._get_param("Attributes", [])}
        if number in given and not (given[number].isdecimal() and least <= int(given[number]) <= most):
            raise invalid(f"'{number}' value '{given[number]}' must be between '{least}-{most}' inclusive")
        return given

    def modify_load_balancer_attributes(self) -> ActionResult:
        # moto refuses the attributes that are newer than it is.
        self._balancer.attrs |= self._attributes("idle_timeout.timeout_seconds", 1, _LONGEST_IDLE)
        return ActionResult({"Attributes": self._balancer.attrs})

    def add_tags(self) -> ActionResult:
        for arn in self._get_param("ResourceArns", []):  # moto allows only ten tags
            self.elbv2_backend._get_resource_by_arn(arn)
            self.elbv2_backend.tagging_service.tag_resource(arn, self._get_param("Tags", []))
        return EmptyResult()

    # Listeners and rules.

    def _check_listener(self, balancer: Any, listener: Any = None) -> tuple[str, list[str]]:
        """Check a new or a changed listener; return its protocol and certificates."""
        port = self._get_param("Port", listener and listener.port)
        protocol = self._get_param("Protocol", listener and listener.protocol) or None
        self.elbv2_backend._validate_port_and_protocol(balancer.type, port, protocol)
        self._check_ports(*([] if port is None else [port]))
        if any(other.port == port and other is not listener for other in balancer.listeners.values()):
            raise DuplicateListenerError
        given = [one["CertificateArn"] for one in self._get_param("Certificates", [])]
        certificates = [*given[:1], *listener.certificates[bool(given) :]] if listener else given
        if protocol in ENCRYPTED:
            self._check_certificates(certificates)
        actions = self._get_param("DefaultActions") or [one.data for one in getattr(listener, "default_actions", ())]
        self._check_actions(actions, protocol)
        return protocol or "", certificates if protocol in ENCRYPTED else []

    def _check_actions(self, actions: list[dict[str, Any]], protocol: str | None) -> None:
        self.elbv2_backend._validate_actions([FakeAction(action) for action in actions])
        for action in actions:
            if action["Type"] != "forward" and protocol not in HTTP:
                message = f"The action type '{action['Type']}' is not valid with the protocol '{protocol}'"
                raise invalid(message, "InvalidLoadBalancerAction")
            status = action.get("RedirectConfig", {}).get("StatusCode")
            if action["Type"] == "redirect" and status not in ("HTTP_301", "HTTP_302"):
                raise invalid(f"The status code of a redirect must be HTTP_301 or HTTP_302; found {status}")
            for arn in from_moto.forwarded(action):
                if (group := self.elbv2_backend.target_groups.get(arn)) is None:
                    raise TargetGroupNotFoundError
                if ((group.protocol or "HTTP") in HTTP) != (protocol in HTTP):
                    message = f"The listener ({protocol}) and the target group {arn} have incompatible protocols"
                    raise invalid(message, "IncompatibleProtocols")

    def create_listener(self) -> ActionResult:
        protocol, _ = self._check_listener(self._balancer)
        answer = super().create_listener()
        if protocol not in ENCRYPTED:
            list(self._balancer.listeners.values())[-1].ssl_policy = None
        return answer

    def modify_listener(self) -> ActionResult:
        backend = self.elbv2_backend
        (listener,) = backend.describe_listeners(None, [self._get_param("ListenerArn")])
        checked = self._check_listener(backend.load_balancers[listener.load_balancer_arn], listener)
        listener.protocol, listener.certificates = checked  # moto refuses TLS and UDP
        policy = self._get_param("SslPolicy", listener.ssl_policy or "ELBSecurityPolicy-2016-08")
        backend.modify_listener(
            listener.arn, self._get_param("Port"), None, None, [], self._get_param("DefaultActions", [])
        )
        listener.ssl_policy = policy if listener.protocol in ENCRYPTED else None
        listener.alpn_policy = self._get_param("AlpnPolicy", listener.alpn_policy)
        return ActionResult({"Listeners": [listener]})

    def add_listener_certificates(self) -> ActionResult:
        self._check_certificates([one["CertificateArn"] for one in self._get_param("Certificates", [])])
        return super().add_listener_certificates()

    def describe_listeners(self) -> ActionResult:
        answer = super().describe_listeners()
        # As on AWS, only the default certificate.
        shown = [
            {**vars(one), "certificates": one.certificates[:1], "listener_arn": one.arn}
            for one in answer.result["Listeners"]
        ]
        return ActionResult({"Listeners": shown})

    def _conditions(self) -> list[dict[str, Any]]:
        """Check the conditions of a rule; moto knows no regular expressions."""
        conditions: list[dict[str, Any]] = self._get_param("Conditions", [])
        for given in conditions:
            try:
                condition = from_moto.condition(given)
                for pattern in condition.patterns:
                    ipaddress.ip_network(pattern, strict=False) if condition.part == "source-ip" else re.compile(
                        pattern
                    )
            except (KeyError, ValueError, re.error) as error:
                raise invalid(f"The condition {given} is not valid: {error}") from error
            if not condition.patterns:
                raise invalid("A condition value must be specified")
            if condition.part == "http-header" and not re.fullmatch(r"[\w.-]+", condition.header, re.ASCII):
                raise invalid(f"The header name '{condition.header}' must have only letters, digits and '_.-'")
        return conditions

    def create_rule(self) -> ActionResult:
        backend, arn, conditions = self.elbv2_backend, self._get_param("ListenerArn"), self._conditions()
        (listener,) = backend.describe_listeners(None, [arn])
        if listener.protocol not in HTTP:
            raise invalid(f"Rules are not supported for {listener.protocol} listeners", "InvalidConfigurationRequest")
        self._check_actions(actions := self._get_param("Actions", []), listener.protocol)
        rule = backend.create_rule(arn, [], self._get_param("Priority"), actions, self._get_param("Tags"))
        rule.conditions = conditions
        return ActionResult({"Rules": [rule]})

    def modify_rule(self) -> ActionResult:
        (rule,) = self.elbv2_backend.describe_rules(None, [self._get_param("RuleArn")])
        if rule.is_default:
            raise invalid(f"Default rule '{rule.arn}' cannot be modified", "OperationNotPermitted")
        self._check_actions(actions := self._get_param("Actions", []), "HTTP")
        rule.conditions = self._conditions() or rule.conditions
        rule.actions = [FakeAction(action) for action in actions] or rule.actions
        return ActionResult({"Rules": [rule]})

    # Target groups.

    def _check_health_check(self) -> None:
        port, codes = self._get_param("HealthCheckPort", "traffic-port"), self._get_param("Matcher.HttpCode")
        self._check_ports(*([] if port == "traffic-port" else [port]))
        if codes and not re.fullmatch(r"\d{3}([-,]\d{3})*", codes):
            raise invalid(f"Health check matcher HTTP code '{codes}' must be like 200, 200-399 or 200,202")

    def _complete_health_check(self, group: Any) -> None:
        if group.health_check_protocol in HTTP:
            group.health_check_path = group.health_check_path or "/"
            usual = {"HttpCode": "200" if group.protocol in HTTP else "200-399"}
            group.matcher = self._get_param("Matcher") or getattr(group, "matcher", None) or usual
        elif group.health_check_protocol == "TCP":
            group.health_check_path, group.matcher = None, {}

    def create_target_group(self) -> ActionResult:
        self._check_health_check()
        answer = super().create_target_group()
        (group,) = answer.result["TargetGroups"]
        if group.protocol not in (*HTTP, None):
            group.matcher = {}
            preserves = group.target_type != "ip" or "UDP" in group.protocol
            group.attributes |= {
                "preserve_client_ip.enabled": str(preserves).lower(),
                "proxy_protocol_v2.enabled": "false",
                "deregistration_delay.connection_termination.enabled": "false",
                "stickiness.type": "source_ip",
            }
        self._complete_health_check(group)
        return answer

    def modify_target_group(self) -> ActionResult:
        self._check_health_check()
        answer = super().modify_target_group()
        self._complete_health_check(self._group)
        return answer

    def modify_target_group_attributes(self) -> ActionResult:
        self._group.attributes |= self._attributes("deregistration_delay.timeout_seconds", 0, _LONGEST_DELAY)
        return ActionResult({"Attributes": self._group.attributes})

    def _targets(self) -> list[Target]:
        port = self._group.port
        return [Target(one["Id"], int(one.get("Port") or port or 0)) for one in self._get_param("Targets", [])]

    def _check_target(self, target: Target) -> None:
        group = self._group
        if group.target_type == "instance":
            instance = self._ec2.get_instance_by_id(target.id)
            valid = instance is not None and instance.state == "running" and instance.vpc_id == group.vpc_id
            expected = f"a running instance in {group.vpc_id}"
        elif group.target_type == "ip":
            blocks = (*_PRIVATE, ipaddress.IPv4Network(self._ec2.get_vpc(group.vpc_id).cidr_block, strict=False))
            try:
                valid = any(ipaddress.IPv4Address(target.id) in block for block in blocks)
            except ValueError:
                valid = False
            expected = "a private IPv4 address"
        else:
            valid = target.id.startswith("arn:") and (
                group.target_type != "alb" or target.id in self.elbv2_backend.load_balancers
            )
            expected = f"the ARN of a target of the type {group.target_type}"
        if not valid:
            raise invalid(f"The target '{target.id}' is not {expected}", "InvalidTarget")
        self._check_ports(*([] if group.target_type == "lambda" else [target.port]))

    def register_targets(self) -> ActionResult:
        targets = self._targets()
        for target in targets:
            self._check_target(target)
        for target in targets:
            self._balancers.targets[self._group.arn].register(target)
        return EmptyResult()

    def deregister_targets(self) -> ActionResult:
        for target in self._targets():
            self._balancers.targets[self._group.arn].deregister(target)
        return EmptyResult()

    def describe_target_health(self) -> ActionResult:
        health, port = self._balancers.health(self._group.arn), self._group.health_check_port
        descriptions = [
            {
                "Target": {"Id": target.id, "Port": target.port or None},
                "HealthCheckPort": str(target.port) if port == "traffic-port" else port,
                "TargetHealth": health.get(target, NOT_REGISTERED)._asdict(),
            }
            for target in self._targets() or health
        ]
        return ActionResult({"TargetHealthDescriptions": descriptions})
