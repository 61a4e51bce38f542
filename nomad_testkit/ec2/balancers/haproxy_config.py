"""The configuration of HAProxy for a load balancer; it works with HAProxy 2.6 and later."""

import hashlib
import re
from collections.abc import Iterator
from dataclasses import replace

from nomad_testkit.ec2.balancers.spec import (
    ENCRYPTED,
    HTTP,
    Balancer,
    Condition,
    FixedResponse,
    Forward,
    Listener,
    Pool,
    Redirect,
)

CONFIG = "haproxy.cfg"
STATE = "servers.state"
"""The results of the health checks, which outlive a reload in this file."""
_NOT_CHECKED = ("0", "1", "2")
"""The values of srv_check_status before the first result: unknown, initializing, and started."""
_FETCHES = {
    "host-header": "req.fhdr(host),field(1,:) -m reg -i",
    "http-header": "req.fhdr({}) -m reg -i",
    "http-request-method": "method -m reg",
    "path-pattern": "path -m reg",
    "query-string": "query -m reg -i",
    "source-ip": "src",
}


def files(balancer: Balancer, folder: str) -> dict[str, str]:
    """Return the configuration and the certificates, by their names in `folder`."""
    lines = [
        "global",
        "nbthread 1",
        "maxconn 2000",
        "max-spread-checks 100ms",
        f"stats socket {folder}/worker.sock",  # HAProxy does not start without any listener
        f"server-state-file {folder}/{STATE}",
        f"crt-base {folder}",
        "defaults",
        "load-server-state-from-file global",
        "timeout connect 10s",
        f"timeout client {balancer.idle_timeout}s",
        f"timeout server {balancer.idle_timeout}s",
        "retries 0",  # AWS does not try another target
    ]
    certificates = {}
    for listener in balancer.listeners:
        named = {f"{listener.port}-{number}.pem": pem for number, pem in enumerate(listener.certificates)}
        certificates.update(named)
        lines += _frontend(listener, list(named))
    for pool in balancer.pools:
        lines += _backends(pool)
    return {CONFIG: "\n".join(lines) + "\n", **certificates}


def backend(pool: Pool) -> str:
    """Return the name of a pool's backend. It changes with the settings, because saved state would override them."""
    return hashlib.sha256(repr(replace(pool, servers=())).encode()).hexdigest()[:16]


def with_new_servers_down(state: str, balancer: Balancer) -> str:
    """Add the servers that join a pool to the output of ``show servers state``, as down and not checked yet.

    HAProxy would send them requests before their first check, which AWS does not. A server whose first check is still
    under way is down too: after a reload, HAProxy would take it for fully healthy.
    """
    rows = [line.split() for line in state.splitlines() if line.strip()]
    for pool in balancer.pools:
        known = {row[3]: row for row in rows if len(row) > 18 and row[1] == backend(pool)}
        for row in known.values():
            if row[10] in _NOT_CHECKED:
                row[5] = row[12] = "0"
        for server in (server for server in pool.servers if known and server.name not in known):
            # srv_name, srv_addr, srv_op_state, srv_check_status, srv_check_result, srv_check_health and srv_port
            own = {3: server.name, 4: server.address, 5: "0", 10: "1", 11: "0", 12: "0", 18: str(server.port)}
            rows.append([own.get(number, value) for number, value in enumerate(next(iter(known.values())))])
    return "".join(f"{' '.join(row)}\n" for row in rows)


def _word(text: str) -> str:
    r"""Escape a user's text, so that it is one argument whatever it contains.

    >>> print(_word("/a b#"))
    /a\x20b\x23
    """
    return re.sub(rb"[^\w/.:,*-]", lambda found: b"\\x%02x" % found[0][0], text.encode()).decode() or '""'


def _frontend(listener: Listener, certificates: list[str]) -> Iterator[str]:
    tls = "".join(f" crt {name}" for name in certificates)
    yield f"frontend port-{listener.port}"
    yield f"bind :{listener.port}" + (f" ssl{tls} alpn h2,http/1.1" if listener.http2 else f" ssl{tls}" if tls else "")
    if listener.protocol in HTTP:
        yield "mode http"
        yield "option forwardfor"
        yield f"http-request set-header X-Forwarded-Proto {listener.protocol.lower()}"
        yield f"http-request set-header X-Forwarded-Port {listener.port}"
    # HAProxy evaluates all responses before any backend, so a variable keeps the first rule that matches.
    when = "http-request" if listener.protocol in HTTP else "tcp-request content"
    forwards: list[str] = []
    for number, rule in enumerate(listener.rules):
        acls = {f"rule-{number}-{index}": condition for index, condition in enumerate(rule.conditions)}
        yield from (f"acl {name} {_acl(condition)}" for name, condition in acls.items())
        yield " ".join([f"{when} set-var(txn.rule) int({number}) if !{{ var(txn.rule) -m found }}", *acls])
        chosen = f"if {{ var(txn.rule) -m int {number} }}"
        match rule.action:
            case Forward(pools):
                total = sum(weight for _, weight in pools)
                yield f"{when} set-var(txn.share) rand({max(total, 1)}) {chosen}"
                forwards += _forward(rule.action, chosen)
            case Redirect():
                yield from _redirect(rule.action, listener, chosen)
            case FixedResponse(status, content_type, body):
                content = f" content-type {_word(content_type)} string {_word(body)}" if body else ""
                yield f"http-request return status {status}{content} {chosen}"
    yield from forwards


def _acl(condition: Condition) -> str:
    return " ".join([_FETCHES[condition.part].format(_word(condition.header)), "--", *map(_word, condition.patterns)])


def _forward(action: Forward, chosen: str) -> Iterator[str]:
    below = 0
    for pool, weight in action.pools:
        below += weight
        name, share = backend(pool), f"{chosen} {{ var(txn.share) -m int lt {below} }}"
        if pool.fails_open:
            yield f"use_backend {name}-all {share} {{ nbsrv({name}) eq 0 }}"
        yield f"use_backend {name} {share}"


def _redirect(action: Redirect, listener: Listener, chosen: str) -> Iterator[str]:
    keywords = {
        "#{protocol}": listener.protocol.lower(),
        "#{host}": "%[req.fhdr(host),field(1,:)]",
        "#{port}": str(listener.port),
        "#{path}": "%[path,bytes(1)]",
        "#{query}": "%[query]",
    }
    without_query = action.location.removesuffix("?#{query}").removesuffix("?")
    for location, only in ((action.location.removesuffix("?"), " { query -m found }"), (without_query, "")):
        filled = re.sub(r"#\{\w+\}", lambda found: keywords.get(found[0], found[0]), location.replace("%", "%%"))
        yield f"http-request redirect code {action.status} location {_word(filled)} {chosen}{only}"


def _backends(pool: Pool) -> Iterator[str]:
    check, name = pool.check, backend(pool)
    yield from _backend(pool, name, _check_options(pool))
    yield f"timeout check {check.timeout}s"
    if check.protocol in HTTP:
        yield "option httpchk"
        headers = "hdr Host %[bc_dst] hdr User-Agent ELB-HealthChecker/2.0"
        yield f"http-check send meth GET uri {_word(check.path)} ver HTTP/1.1 {headers}"
        yield f"http-check expect status {_word(check.codes)}"
    if pool.fails_open:
        yield from _backend(pool, f"{name}-all", "")


def _check_options(pool: Pool) -> str:
    """Return the options of a checked server. It fails as slowly as on AWS, but recovers within a second."""
    check = pool.check
    options = [f"check inter {check.interval}s fall {check.failures} downinter 1s rise 1"]
    options.append("check-ssl" if check.protocol in ENCRYPTED else "no-check-ssl")
    if check.port:
        options.append(f"port {check.port}")
    if check.protocol in HTTP and pool.http2:
        options.append("check-alpn h2" if check.protocol in ENCRYPTED else "check-proto h2")
    if pool.proxy_protocol == 2:  # classic load balancers check without it
        options.append("check-send-proxy")
    return " ".join(options)


def _backend(pool: Pool, name: str, check: str) -> Iterator[str]:
    http = pool.protocol in HTTP
    yield f"backend {name}"
    yield f"mode {'http' if http else 'tcp'}"
    yield f"balance {'source' if pool.sticky and not http else 'roundrobin'}"
    if pool.sticky and http:
        yield "cookie AWSALB insert indirect nocache"
    if pool.preserves_client_ip:
        yield "source 0.0.0.0 usesrc clientip"
        if pool.hairpins and pool.servers:
            addresses = " ".join(server.address for server in pool.servers)
            yield f"tcp-request content set-src ipv4(0.0.0.0) if {{ src {addresses} }}"
    options = [check, "verify none"]  # AWS accepts any certificate of a target
    if pool.protocol in ENCRYPTED:
        options.append("ssl alpn h2" if pool.http2 else "ssl")
    elif pool.http2:
        options.append("proto h2")
    options.append(("", "send-proxy", "send-proxy-v2")[pool.proxy_protocol])
    for server in pool.servers:
        cookie = f" cookie {server.name}" if pool.sticky and http else ""
        yield f"server {server.name} {server.address}:{server.port} {' '.join(filter(None, options))}{cookie}"
