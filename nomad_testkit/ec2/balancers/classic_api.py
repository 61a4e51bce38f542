"""moto's API of classic load balancers, corrected, with real interfaces and the results of real health checks."""

import secrets
from collections.abc import Iterable, Mapping
from typing import Any

from moto.core.responses import ActionResult, EmptyResult
from moto.elb.exceptions import (
    BadHealthCheckDefinition,
    DuplicateListenerError,
    DuplicateLoadBalancerName,
    DuplicateTagKeysError,
    EmptyListenersError,
    LoadBalancerNotFoundError,
)
from moto.elb.models import FakeBackend, FakeHealthCheck, FakeListener, LoadBalancer
from moto.elb.responses import ELBResponse

from nomad_testkit.ec2.balancers import targets
from nomad_testkit.ec2.balancers.from_moto import CLASSIC_CHECK
from nomad_testkit.ec2.balancers.interfaces import Interfaces
from nomad_testkit.ec2.balancers.requests import HOSTED_ZONE, BalancerRequests, invalid
from nomad_testkit.ec2.balancers.spec import ENCRYPTED, HTTP
from nomad_testkit.ec2.balancers.targets import Health, Target

_PROTOCOLS = ("HTTP", "HTTPS", "TCP", "SSL")
_WITHOUT_BALANCER = ("CreateLoadBalancer", "DeleteLoadBalancer")
_FAILED = "Instance has failed at least the UnhealthyThreshold number of health checks consecutively."
_STATES = {
    targets.HEALTHY: ("InService", "N/A", "N/A"),
    targets.DRAINING: ("InService", "N/A", "Instance deregistration currently in progress."),
    targets.INITIAL: ("OutOfService", "ELB", "Instance registration is still in progress."),
    targets.STOPPED: ("OutOfService", "Instance", "Instance is in stopped state."),
    targets.NOT_IN_USE: ("OutOfService", "ELB", "The LoadBalancer has no listeners."),
    targets.NOT_REGISTERED: ("OutOfService", "N/A", "Instance is not currently registered with the LoadBalancer."),
    targets.OTHER_ZONE: (
        "OutOfService",
        "Instance",
        "Instance is in the EC2 Availability Zone for which LoadBalancer is not configured to route traffic to.",
    ),
}


class _Listener(FakeListener):
    instance_protocol = ""  # moto has only one protocol for both sides


class _Classic(LoadBalancer):
    canonical_hosted_zone_name_id = HOSTED_ZONE
    interfaces: Interfaces
    source_security_group: Any = None
    own_group: str | None = None
    """The security group that was created for it."""

    @property
    def load_balancer_name(self) -> str:
        return str(self.name)  # moto would derive this name from that of the class


class ClassicRequests(BalancerRequests, ELBResponse):
    """Requests of the API version 2012-06-01."""

    @property
    def _balancer(self) -> Any:
        return self.elb_backend.load_balancers[self._get_param("LoadBalancerName")]

    @property
    def elb_backend(self) -> Any:
        """The backend; raises for a request that names an unknown load balancer, which moto does not check."""
        backend, name = super().elb_backend, self._get_param("LoadBalancerName")
        if name and name not in backend.load_balancers and self._get_action() not in _WITHOUT_BALANCER:
            raise LoadBalancerNotFoundError(name)
        return backend

    def create_load_balancer(self) -> ActionResult:
        name, listeners = self._get_param("LoadBalancerName"), self._get_param("Listeners", [])
        self._check_new(name)
        if name in self.elb_backend.load_balancers:
            raise DuplicateLoadBalancerName(name)
        if not listeners:
            raise EmptyListenersError
        ids = self._get_param("Subnets") or self._default_subnets(self._get_param("AvailabilityZones", []))
        vpc = self._ec2.get_vpc(self._subnets(ids)[0].vpc_id)
        groups = self._security_groups(self._get_param("SecurityGroups", []), vpc.id)
        balancer = _Classic(self.current_account, name, [], [], self._get_param("Scheme"), vpc.id, [], [])
        internal = balancer.scheme == "internal"
        prefix = "internal-" if internal else ""
        balancer.dns_name = f"{prefix}{name}-{secrets.randbelow(10**9)}.{self.region}.elb.amazonaws.com"
        balancer.health_check = FakeHealthCheck(5, 10, 2, 30, f"TCP:{listeners[0]['InstancePort']}")
        balancer.attributes = {
            "CrossZoneLoadBalancing": {"Enabled": False},
            "AccessLog": {"Enabled": False},
            "ConnectionDraining": {"Enabled": False, "Timeout": 300},
            "ConnectionSettings": {"IdleTimeout": 60},
            "AdditionalAttributes": [("elb.http.desyncmitigationmode", "defensive")],
        }
        self._listen(balancer, listeners)
        self._add_tags(balancer, self._get_param("Tags", []))
        balancer.interfaces = self._interfaces(f"ELB {name}", [{"SubnetId": one} for one in ids], public=not internal)
        self._place(balancer, ids)
        self._protect(balancer, groups or [self._default_group(balancer, vpc)])
        self.elb_backend.load_balancers[name] = balancer
        return ActionResult({"DNSName": balancer.dns_name})

    def _default_group(self, balancer: _Classic, vpc: Any) -> str:
        """Return the security group for a load balancer without one; in the default VPC, it opens the listeners."""
        if not vpc.is_default:
            return str(self._ec2.get_default_security_group(vpc.id).id)
        name = f"default_elb_{secrets.token_hex(8)}"
        group = self._ec2.create_security_group(name=name, description="ELB created security group", vpc_id=vpc.id)
        for port in (listener.load_balancer_port for listener in balancer.listeners):
            self._ec2.authorize_security_group_ingress(
                group_name_or_id=group.id,
                ip_protocol="tcp",
                from_port=port,
                to_port=port,
                ip_ranges=[{"CidrIp": "0.0.0.0/0"}],
            )
        balancer.own_group = group.id
        return str(group.id)

    def delete_load_balancer(self) -> ActionResult:
        if balancer := self.elb_backend.load_balancers.pop(self._get_param("LoadBalancerName"), None):
            balancer.interfaces.place([])
            if balancer.own_group:
                self._ec2.groups[balancer.vpc_id].pop(balancer.own_group, None)
        return EmptyResult()

    def _add_tags(self, elb: Any, tags: list[dict[str, str]]) -> None:
        keys = [tag["Key"] for tag in tags]
        if twice := [key for key in keys if keys.count(key) > 1]:
            raise DuplicateTagKeysError(twice[0])
        elb.tags.update({tag["Key"]: tag.get("Value") or "" for tag in tags})  # moto allows only ten

    # Subnets and security groups.

    def _default_subnets(self, zones: Iterable[str]) -> list[str]:
        defaults = self._ec2.get_default_subnets()
        if unknown := [zone for zone in zones if zone not in defaults]:
            raise invalid(f"Availability Zone {unknown[0]} has no default subnet")
        return [defaults[zone].id for zone in zones]

    def _place(self, balancer: Any, ids: Iterable[str]) -> ActionResult:
        subnets = self._subnets(list(dict.fromkeys(ids)))
        balancer.interfaces.place([{"SubnetId": subnet.id} for subnet in subnets])
        balancer.subnets = [subnet.id for subnet in subnets]
        balancer.availability_zones = [subnet.availability_zone for subnet in subnets]
        return ActionResult({"Subnets": balancer.subnets, "AvailabilityZones": balancer.availability_zones})

    def attach_load_balancer_to_subnets(self) -> ActionResult:
        return self._place(self._balancer, [*self._balancer.subnets, *self._get_param("Subnets", [])])

    def detach_load_balancer_from_subnets(self) -> ActionResult:
        gone = self._get_param("Subnets", [])
        return self._place(self._balancer, [one for one in self._balancer.subnets if one not in gone])

    def enable_availability_zones_for_load_balancer(self) -> ActionResult:
        added = self._default_subnets(self._get_param("AvailabilityZones", []))
        return self._place(self._balancer, [*self._balancer.subnets, *added])

    def disable_availability_zones_for_load_balancer(self) -> ActionResult:
        gone, balancer = self._get_param("AvailabilityZones", []), self._balancer
        zones = zip(balancer.subnets, balancer.availability_zones, strict=True)
        return self._place(balancer, [subnet for subnet, zone in zones if zone not in gone])

    def _protect(self, balancer: Any, groups: list[str]) -> None:
        balancer.security_groups = groups
        name = self._ec2.get_security_group_from_id(groups[0]).name
        balancer.source_security_group = {"OwnerAlias": self.current_account, "GroupName": name}

    def apply_security_groups_to_load_balancer(self) -> ActionResult:
        groups = self._security_groups(self._get_param("SecurityGroups", []), self._balancer.vpc_id)
        if not groups:
            raise invalid("At least one security group must be specified")
        self._protect(self._balancer, groups)
        return ActionResult({"SecurityGroups": groups})

    # Listeners, checks and attributes.

    def _listen(self, balancer: Any, listeners: Iterable[Mapping[str, Any]]) -> None:
        ports = {listener.load_balancer_port: listener for listener in balancer.listeners}
        for given in listeners:
            port, certificate = given["LoadBalancerPort"], given.get("SSLCertificateId") or None
            listener = _Listener(port, given["InstancePort"], given["Protocol"], certificate)
            http = listener.protocol in HTTP
            listener.instance_protocol = (given.get("InstanceProtocol") or ("HTTP" if http else "TCP")).upper()
            protocols = listener.protocol, listener.instance_protocol
            if not set(protocols) <= set(_PROTOCOLS) or http != (protocols[1] in HTTP):
                raise invalid(f"Protocols must be both HTTP or HTTPS, or both TCP or SSL; found {protocols}")
            self._check_ports(port, listener.instance_port)
            if listener.protocol in ENCRYPTED:
                self._check_certificates([certificate] if certificate else [])
            if vars(ports.setdefault(port, listener)) | {"policy_names": []} != vars(listener):
                raise DuplicateListenerError(balancer.name, port)
        balancer.listeners = list(ports.values())
        known = {backend.instance_port for backend in balancer.backends}
        balancer.backends += map(FakeBackend, {listener.instance_port for listener in balancer.listeners} - known)

    def create_load_balancer_listeners(self) -> ActionResult:
        self._listen(self._balancer, self._get_param("Listeners", []))
        return EmptyResult()

    def delete_load_balancer_listeners(self) -> ActionResult:
        ports, balancer = self._get_param("LoadBalancerPorts", []), self._balancer
        balancer.listeners = [one for one in balancer.listeners if one.load_balancer_port not in ports]
        return EmptyResult()

    def set_load_balancer_listener_ssl_certificate(self) -> ActionResult:
        self._check_certificates([self._get_param("SSLCertificateId")])
        return super().set_load_balancer_listener_ssl_certificate()

    def configure_health_check(self) -> ActionResult:
        if not (found := CLASSIC_CHECK.fullmatch(self._get_param("HealthCheck.Target"))):
            raise BadHealthCheckDefinition
        self._check_ports(found[2])
        self.params["HealthCheck"]["Target"] = found[1].upper() + found[0].removeprefix(found[1])
        return super().configure_health_check()

    def describe_load_balancer_policies(self) -> ActionResult:
        for policy in self._balancer.policies if self._get_param("LoadBalancerName") else ():
            for name, attribute in (
                ("CookieName", "cookie_name"),
                ("CookieExpirationPeriod", "cookie_expiration_period"),
            ):
                if hasattr(policy, attribute):  # moto describes no attributes of sticky sessions
                    value = str(getattr(policy, attribute) or 0)
                    policy.policy_attribute_descriptions = [{"AttributeName": name, "AttributeValue": value}]
        return super().describe_load_balancer_policies()

    def describe_load_balancer_attributes(self) -> ActionResult:
        return ActionResult({"LoadBalancerAttributes": self._balancer.attributes})

    def modify_load_balancer_attributes(self) -> ActionResult:
        attributes = self._balancer.attributes
        for name, given in self._get_param("LoadBalancerAttributes", {}).items():
            if name == "AdditionalAttributes":
                attributes[name] = list((dict(attributes[name]) | {one["Key"]: one["Value"] for one in given}).items())
            else:
                attributes[name] = {**attributes[name], **given}
        return ActionResult({"LoadBalancerName": self._balancer.name, "LoadBalancerAttributes": attributes})

    # Instances.

    def _instances(self) -> list[Target]:
        ids = [one["InstanceId"] for one in self._get_param("Instances", [])]
        if unknown := [name for name in ids if self._ec2.get_instance_by_id(name) is None]:
            raise invalid(f"The following instances are not valid: {', '.join(unknown)}", "InvalidInstance")
        return [Target(name, 0) for name in ids]

    def _registered(self) -> ActionResult:
        registered = self._balancers.targets[self._balancer.name].registered
        return ActionResult({"Instances": [{"InstanceId": target.id} for target in registered]})

    def register_instances_with_load_balancer(self) -> ActionResult:
        for target in self._instances():
            self._balancers.targets[self._balancer.name].register(target)
        return self._registered()

    def deregister_instances_from_load_balancer(self) -> ActionResult:
        for target in self._instances():
            self._balancers.targets[self._balancer.name].deregister(target)
        return self._registered()

    def describe_instance_health(self) -> ActionResult:
        health = self._balancers.health(self._balancer.name)
        asked = self._instances() or health
        return ActionResult({"InstanceStates": [_state(one, health.get(one, targets.NOT_REGISTERED)) for one in asked]})


def _state(target: Target, health: Health) -> dict[str, str]:
    state, reason, description = _STATES.get(health, ("OutOfService", "Instance", _FAILED))
    return {"InstanceId": target.id, "State": state, "ReasonCode": reason, "Description": description}
