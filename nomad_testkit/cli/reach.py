"""Find out whether a host reaches a port of another one, and if not, why."""

import ipaddress
import re
import shlex
from dataclasses import asdict, dataclass

import click

from nomad_testkit.cli.group import answer, fail_if, json_option, main
from nomad_testkit.cli.lookup import (
    chosen_host,
    chosen_run,
    complete_hosts,
    every_host,
    name_option,
    opened_cluster,
    require_running,
    runs,
)
from nomad_testkit.errors import HostError, NeedsSsh, UsageError
from nomad_testkit.targets.base import as_target, find_instances
lazy from nomad_testkit.cluster.calls import connect
lazy from nomad_testkit.cluster.cluster import Cluster
lazy from nomad_testkit.cluster.host import Host
lazy from nomad_testkit.cluster.missing_rules import Party, allows, dropped_by, network_acls, security_groups
lazy from nomad_testkit.modules.ports import Port
lazy from nomad_testkit.targets.aws.errors import AWS_ERRORS, describe_error

_TARGET = re.compile(r"(?P<to>[\w.-]+):(?P<port>\d+)(?:/(?P<protocol>tcp|udp))?", re.ASCII)


@dataclass(frozen=True)
class Finding:
    """One thing that was examined; `good` is None if it could not be."""

    what: str
    good: bool | None
    seen: str

    @property
    def word(self) -> str:
        """``ok``, ``NO`` or ``?``."""
        return {True: "ok", False: "NO", None: "?"}[self.good]


@main.command(short_help="Explain why a host cannot reach a port.")
@click.argument("from_", metavar="FROM", shell_complete=complete_hosts)
@click.argument("to", metavar="TO:PORT[/udp]", shell_complete=complete_hosts)
@name_option
@json_option
def reach(from_: str, to: str, name: str | None, as_json: bool) -> None:
    """Report whether host FROM can reach PORT on host TO, and if not, why.

    \b
    nomad-testkit reach clients-0 servers-0:4647
    nomad-testkit reach servers-0 clients-0:8301/udp

    The command checks both hosts' security groups, the network ACLs between them, the route on FROM and the listener on
    TO. For TCP it also tries to connect. TO may be an address outside the cluster. The exit code is 1 if the port is
    unreachable.
    """
    match = _TARGET.fullmatch(to)
    if match is None or not 0 < int(match["port"]) < 65536:
        raise UsageError(f"found {to!r}, expected HOST:PORT or HOST:PORT/udp, such as servers-0:4647")
    run = chosen_run(name)
    port, protocol = int(match["port"]), match["protocol"] or "tcp"
    with opened_cluster(run) as cluster:
        hosts = every_host(cluster)
        sender = require_running(run, cluster, chosen_host(run, hosts, from_))
        if not sender.has_ssh:
            raise NeedsSsh(str(sender))
        receiver = None if _is_outside(match["to"], hosts) else chosen_host(run, hosts, match["to"])
        findings = _findings(cluster, sender, receiver, match["to"], port, protocol)
    reached = _is_reached(findings)
    target = f"{receiver.name if receiver else match['to']}:{port}/{protocol}"
    verdict = f"{sender.name} {'reaches' if reached else 'does not reach'} {target}"
    if not reached:
        # What could not be examined explains it only if nothing else does.
        verdict += ": " + next(one.seen for one in sorted(findings, key=lambda one: one.good is None) if not one.good)
    rows = [asdict(finding) for finding in findings]
    facts = {"run_id": run.run_id, "reached": reached, "verdict": verdict, "findings": rows}
    lines = [click.style(verdict, fg="green" if reached else "red", bold=True)]
    lines += [f"  {finding.word:3} {finding.what}: {finding.seen}" for finding in findings]
    answer(facts, "\n".join(lines), as_json=as_json)
    fail_if(not reached)


def _is_outside(text: str, hosts: list[Host]) -> bool:
    try:
        ipaddress.ip_address(text)
    except ValueError:
        return False
    return not any(text in (host.private_ip, host.instance.public_ip, host.address) for host in hosts)


def _is_reached(findings: list[Finding]) -> bool:
    """Trust the connection if one was tried; without one, no finding may be bad."""
    connected = [finding.good for finding in findings if finding.what == "a connection"]
    return bool(connected[0]) if connected else all(finding.good is not False for finding in findings)


def _findings(
    cluster: Cluster, sender: Host, receiver: Host | None, to: str, port: int, protocol: str
) -> list[Finding]:
    address = receiver.private_ip if receiver is not None else to
    findings = []
    if receiver is not None:
        state = f"{receiver.name} is {receiver.instance.state}"
        findings.append(Finding("the instance", runs(receiver), state))
    findings += _rules(cluster, sender, receiver, to, port, protocol)
    findings.append(_route(sender, address))
    if receiver is not None and runs(receiver):
        findings.append(_listener(receiver, port, protocol))
    if protocol == "tcp":
        findings.append(_connection(sender, address, port))
    return findings


def _rules(cluster: Cluster, sender: Host, receiver: Host | None, to: str, port: int, protocol: str) -> list[Finding]:
    """Examine the rules of both hosts, or of the sender alone if `to` is an address outside the cluster.

    A cluster that `connect` found has no rules that could be read.
    """
    if not cluster.has("ec2"):
        return []

    ec2 = as_target(cluster.target).client("ec2")
    hosts = [host for host in (sender, receiver) if host is not None]
    facts = find_instances(ec2, ids=[host.instance_id for host in hosts])
    parties = [Party.of(host.name, host.private_ip, facts.get(host.instance_id, {})) for host in hosts]
    source, goal = parties if receiver is not None else (*parties, Party(to, to))
    groups = security_groups(ec2, (source, goal))
    asked = Port("udp" if protocol == "udp" else "tcp", port, f"port {port}")
    findings = []
    for inbound, one, other in ((False, source, goal), (True, goal, source))[: len(hosts)]:
        lacking = not allows(groups, one, other, asked, is_inbound=inbound)
        named = " and ".join(f"{group} ({groups[group]['GroupName']})" for group in one.security_groups) or "no group"
        way = f"{protocol} {port} {'in from' if inbound else 'out to'} {other.name}"
        seen = f"{named}: {'no rule lets' if lacking else 'a rule lets'} {way}"
        findings.append(Finding(f"the {'inbound' if inbound else 'outbound'} rules of {one.name}", not lacking, seen))
    if receiver is not None and source.subnet_id != goal.subnet_id:
        what = "the network ACLs"
        try:
            dropped = dropped_by(network_acls(ec2, (source, goal)), source, goal, asked)
            findings.append(Finding(what, not dropped, dropped or f"they let {protocol} {port} and the replies pass"))
        except AWS_ERRORS as error:
            findings.append(Finding(what, None, describe_error(error)))
    return findings


def _route(host: Host, address: str) -> Finding:
    try:
        said = host.run(f"ip -o route get {shlex.quote(address)} 2>&1", check=False)
    except HostError as error:
        return Finding("the route", None, str(error))
    # -o joins the lines with a backslash; what follows the first is of no interest here.
    route = " ".join(said.stdout.partition("\\")[0].split())
    return Finding("the route", said.status == 0, route or "`ip route get` says nothing")


def _listener(host: Host, port: int, protocol: str) -> Finding:
    flag = "-Hltnp" if protocol == "tcp" else "-Hlunp"
    what = f"a listener on {host.name}"
    try:
        said = host.run(f"ss {flag} 'sport = :{port}'", sudo=True, check=False)
    except HostError as error:
        return Finding(what, None, str(error))
    lines = [line.split() for line in said.stdout.splitlines()]
    if not lines:
        return Finding(what, False, f"nothing listens on {protocol} {port}")
    local = ", ".join(dict.fromkeys(words[3] for words in lines if len(words) > 3))
    programs = ", ".join(dict.fromkeys(re.findall(r'\(\("([^"]+)"', said.stdout)))
    loopback = all(re.match(r"(127\.|\[::1\])", words[3]) for words in lines if len(words) > 3)
    return Finding(what, not loopback, f"{programs or 'a program'} on {local}{', loopback only' if loopback else ''}")


def _connection(host: Host, address: str, port: int) -> Finding:

    try:
        why = connect(host, address, port)
    except HostError as error:
        return Finding("a connection", None, str(error))
    if why:
        return Finding("a connection", False, f"{address}:{port}: {why}")
    return Finding("a connection", True, f"{address} accepts it")
