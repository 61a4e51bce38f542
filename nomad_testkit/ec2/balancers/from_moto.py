"""Convert moto's load balancers to specs."""

import re
from collections.abc import Callable, Mapping
from http import HTTPStatus
from typing import Any

from nomad_testkit.ec2.balancers.spec import (
    ENCRYPTED,
    Action,
    Balancer,
    Condition,
    FixedResponse,
    Forward,
    HealthCheck,
    Listener,
    Pool,
    Redirect,
    Rule,
    Server,
)

Servers = Callable[[str], tuple[Server, ...]]
"""Returns the servers of a target group or a classic load balancer."""
Pem = Callable[[str], str | None]
"""Returns the certificate with an ARN."""
CLASSIC_CHECK = re.compile(r"(?i)(TCP|SSL|HTTPS?):(\d+)(/.*)?")
_NETWORK_IDLE_TIMEOUT = 350
_NO_LOGIN = FixedResponse(HTTPStatus.NOT_IMPLEMENTED.value, body="The embedded EC2 does not authenticate users\n")
_CONFIGS = {
    "host-header": "HostHeaderConfig",
    "http-header": "HttpHeaderConfig",
    "http-request-method": "HttpRequestMethodConfig",
    "path-pattern": "PathPatternConfig",
    "query-string": "QueryStringConfig",
    "source-ip": "SourceIpConfig",
}


def classic(balancer: Any, servers: Servers, pem: Pem) -> Balancer:
    """Return the spec of a classic load balancer."""
    given = balancer.health_check
    protocol, port, path = CLASSIC_CHECK.findall(given.target)[0]
    numbers = int(given.interval), int(given.timeout), int(given.unhealthy_threshold)
    check = HealthCheck(protocol.upper(), int(port), path or "/", "200", *numbers)
    instances = servers(balancer.name)
    kinds = {policy.policy_name: policy.policy_type_name for policy in balancer.policies}
    listeners = []
    for listener in balancer.listeners:
        port = int(listener.instance_port)
        policies = [name for one in balancer.backends if int(one.instance_port) == port for name in one.policy_names]
        pool = Pool(
            balancer.name,
            listener.instance_protocol,
            port,
            check,
            tuple(Server(server.name, server.address, port) for server in instances),
            proxy_protocol=int("ProxyProtocolPolicyType" in map(kinds.get, policies)),
            sticky=any("CookieStickiness" in kinds.get(name, "") for name in listener.policy_names),
        )
        certificates = _certificates(listener.protocol, [listener.ssl_certificate_id], pem)
        rules = (Rule(Forward(((pool, 1),))),)
        listeners.append(Listener(int(listener.load_balancer_port), listener.protocol, rules, certificates))
    idle = int(balancer.attributes["ConnectionSettings"]["IdleTimeout"])
    return Balancer(balancer.interfaces.links, tuple(listeners), idle)


def current(balancer: Any, groups: Mapping[str, Any], servers: Servers, pem: Pem) -> Balancer:
    """Return the spec of a network or application load balancer; HAProxy cannot forward UDP or GENEVE."""

    def rule(given: Any) -> Rule:
        action = _action([one.data for one in given.actions], lambda arn: _pool(balancer, groups[arn], servers(arn)))
        return Rule(action, tuple(map(condition, given.conditions)))

    listeners = [
        Listener(
            int(listener.port),
            listener.protocol,
            tuple(map(rule, sorted(listener.rules.values(), key=lambda one: (one.is_default, one.priority)))),
            _certificates(listener.protocol, listener.certificates, pem),
            http2=listener.protocol == "HTTPS" and is_true(balancer.attrs.get("routing.http2.enabled")),
        )
        for listener in balancer.listeners.values()
        if listener.port and listener.protocol != "UDP"
    ]
    idle = int(balancer.attrs.get("idle_timeout.timeout_seconds", _NETWORK_IDLE_TIMEOUT))
    return Balancer(balancer.interfaces.links, tuple(listeners), idle)


def is_true(value: object) -> bool:
    """Whether the value of an attribute is true."""
    return str(value).lower() == "true"


def forwarded(action: Mapping[str, Any]) -> dict[str, int]:
    """Return the weights of the target groups of an action, by their ARNs."""
    weighted = action.get("ForwardConfig", {}).get("TargetGroups")
    if weighted:
        return {group["TargetGroupArn"]: int(group.get("Weight", 1)) for group in weighted}
    return {action["TargetGroupArn"]: 1} if action.get("TargetGroupArn") else {}


def _certificates(protocol: str, arns: list[str], pem: Pem) -> tuple[str, ...]:
    return tuple(filter(None, map(pem, arns))) if protocol in ENCRYPTED else ()


def _pool(balancer: Any, group: Any, servers: tuple[Server, ...]) -> Pool:
    port, grpc = str(group.health_check_port), group.protocol_version == "GRPC"
    check = HealthCheck(
        "TCP" if grpc else group.health_check_protocol or "TCP",
        int(port) if port.isdigit() else None,
        group.health_check_path or "/",
        getattr(group, "matcher", {}).get("HttpCode") or "200",
        int(group.health_check_interval_seconds),
        int(group.health_check_timeout_seconds),
        int(group.unhealthy_threshold_count),
    )
    return Pool(
        group.arn,
        group.protocol or "HTTP",  # functions have none
        int(group.port or 0),
        check,
        servers,
        fails_open=True,
        preserves_client_ip=is_true(group.attributes.get("preserve_client_ip.enabled")),
        hairpins=balancer.scheme != "internal",
        proxy_protocol=2 * is_true(group.attributes.get("proxy_protocol_v2.enabled")),
        sticky=is_true(group.attributes.get("stickiness.enabled")),
        http2=grpc or group.protocol_version == "HTTP2",
    )


def _action(actions: list[Mapping[str, Any]], pool: Callable[[str], Pool]) -> Action:
    if len(actions) != 1:  # all but the last one authenticate
        return _NO_LOGIN
    (action,) = actions
    if action["Type"] == "forward":
        return Forward(tuple((pool(arn), weight) for arn, weight in forwarded(action).items()))
    if action["Type"] == "redirect":
        kept = {"Protocol": "#{protocol}", "Host": "#{host}", "Port": "#{port}", "Path": "/#{path}"}
        to = {**kept, "Query": "#{query}", **action["RedirectConfig"]}
        location = f"{to['Protocol'].lower()}://{to['Host']}:{to['Port']}{to['Path']}?{to['Query']}"
        return Redirect(int(to["StatusCode"].removeprefix("HTTP_")), location)
    if action["Type"] == "fixed-response":
        given = action["FixedResponseConfig"]
        content_type, body = given.get("ContentType") or "text/plain", given.get("MessageBody") or ""
        return FixedResponse(int(given["StatusCode"]), content_type, body)
    return _NO_LOGIN


def condition(given: Mapping[str, Any]) -> Condition:
    """Convert a condition of a rule. Raises KeyError for an unknown field."""
    part = given["Field"]
    config = given.get(_CONFIGS[part]) or given
    values = config.get("Values") or ()
    if part == "source-ip":
        return Condition(part, tuple(values))
    if part == "query-string":
        pairs = [(_pattern(pair.get("Key") or "*", "[^&=]"), _pattern(pair["Value"], "[^&]")) for pair in values]
        return Condition(part, tuple(f"(^|&){key}={value}(&|$)" for key, value in pairs))
    patterns = (*(f"^{_pattern(value, '.')}$" for value in values), *(config.get("RegexValues") or ()))
    return Condition(part, patterns, config.get("HttpHeaderName", ""))


def _pattern(value: str, anything: str) -> str:
    r"""Return the regular expression for a value with AWS's wildcards.

    >>> print(_pattern("*.example.co?", "."))
    .*\.example\.co.
    """
    return "".join({"*": f"{anything}*", "?": anything}.get(letter) or re.escape(letter) for letter in value)
