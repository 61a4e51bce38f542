"""For every bundled audit rule, defects that fire it and a sound look-alike that does not.

tests/hosts/audit plants them.
"""

import re
from pathlib import Path
from typing import NamedTuple

from nomad_testkit import Host
from nomad_testkit.audit import Finding, Report

SCRIPTS = Path(__file__).parents[2] / "hosts/audit"
SERVERS = "servers-0 servers-1 servers-2"
CLIENTS = "clients-0 clients-1 clients-2 clients-3 clients-4"
ALL = f"{CLIENTS} {SERVERS}"
ERROR, WARNING, SUSPICION = "error", "warning", "suspicion"


def verdict_of(finding: Finding) -> str:
    """Return the severity of a finding, or that it is only a suspicion."""
    return SUSPICION if finding.severity == WARNING and "(not confirmed: " in finding.found else finding.severity


class Defect(NamedTuple):
    """The one finding that a defect must give."""

    rule: str
    verdict: str
    hosts: str
    pattern: str

    def __str__(self) -> str:
        return f"{self.rule}-{self.verdict}-{self.hosts.split()[0]}"

    def require(self, report: Report) -> Finding:
        """Require its finding, and return it."""
        found = [one for one in report.findings if one.rule == self.rule]
        own = [one for one in found if re.search(self.pattern, one.found)]
        seen = [(verdict_of(one), " ".join(one.hosts)) for one in own]
        assert seen == [(self.verdict, self.hosts)], (found, report.not_checked.get(self.rule))
        return own[0]


def require_silent(rule: str, report: Report) -> None:
    """Require that a rule has looked at the look-alikes of test_rules.py, and accuses only its defective hosts."""
    accused = {host for one in report.findings if one.rule == rule for host in one.hosts}
    defective = {host for one in FROM_THE_START if one.rule == rule for host in one.hosts.split()}
    assert (accused, report.not_checked.get(rule)) == (defective, None), (LOOK_ALIKES[rule], report.findings)


def plant(host: Host, script: str) -> None:
    """Run a script as root, with the functions of common.sh."""
    host.run((SCRIPTS / "common.sh").read_text() + script, sudo=True, timeout=300)


FROM_THE_START = [
    Defect("quorum-in-one-zone", ERROR, SERVERS, "3 of 3 nomad servers are in the zone us-east-1a"),
    Defect("spot-servers", WARNING, SERVERS, "spot instance"),
    Defect("secret-in-user-data", SUSPICION, SERVERS, "user data"),
    Defect("acls-disabled", WARNING, ALL, "nomad: ACLs are disabled"),
    Defect("tls-disabled", WARNING, ALL, "consul's RPC does not use TLS"),
    Defect("gossip-unencrypted", WARNING, SERVERS, "nomad's gossip"),
    Defect("jobs-get-root", WARNING, CLIENTS, "raw_exec"),
    Defect("consul-dns-not-forwarded", SUSPICION, CLIENTS.removesuffix(" clients-4"), "no forwarder is configured"),
]
PLANTED = [
    Defect("agent-not-running", ERROR, "clients-3", "`consul agent`; its unit is inactive"),
    Defect("no-unit", WARNING, "clients-3", "nomad runs outside"),
    Defect("unit-not-enabled", ERROR, "clients-0 clients-4", "consul.service is disabled"),
    Defect("unit-not-enabled", ERROR, "clients-1", "ConditionPathExists=/etc/consul.d/consul.hcl fails"),
    Defect("no-restart", ERROR, "clients-0", "nomad.service has Restart=no"),
    Defect("no-restart", ERROR, "clients-1", "SuccessExitStatus=KILL"),
    Defect("kill-mode", ERROR, "clients-0", "KillMode=control-group"),
    Defect("abrupt-stop", WARNING, "clients-0", "consul.service has KillSignal=9"),
    Defect("bound-to-consul", WARNING, "clients-0", "Requires=consul.service"),
    Defect("bound-to-consul", WARNING, "clients-0", "not ordered after consul.service"),
    Defect("config-invalid", ERROR, "clients-0", "prometheus_metric"),
    Defect("file-missing", ERROR, "clients-1", "/srv/volume does not exist"),
    Defect("file-missing", ERROR, "clients-1", "https-key.pem does not exist"),
    Defect("change-pending", WARNING, "clients-0", "/opt/consul/bin/consul was replaced"),
    Defect("change-pending", WARNING, "clients-0", "datacenter = other, and consul runs with us-east-1"),
    Defect("data-not-durable", ERROR, "servers-0", "/opt/consul/data is on tmpfs"),
    Defect("dev-mode", ERROR, "clients-3", "nomad runs with -dev"),
    Defect("docker-not-enabled", ERROR, "clients-1 clients-4", "is disabled"),
    Defect("bootstrap-too-low", ERROR, "servers-1", "bootstrap_expect = 1 with 3 servers"),
    Defect("dead-servers-stay", WARNING, SERVERS, "consul's autopilot"),
    Defect("no-retry-join", WARNING, "clients-1", "nomad gives up joining after 30 attempts"),
    Defect("fixed-join-addresses", WARNING, "clients-1", "consul's retry_join has only 172.*auto scaling group"),
    Defect("join-tag-unmatched", ERROR, "clients-2", "tag_value=renamed"),
    Defect("server-leaves", WARNING, "servers-1", "LeaveOnTerm = true"),
    Defect("server-leaves", WARNING, "servers-2", "ExecStop runs `consul leave`"),
    Defect("client-stays", WARNING, "clients-1", "LeaveOnTerm = false"),
    Defect("no-drain", WARNING, "clients-0", "systemd kills nomad after 3s"),
    Defect("no-drain", SUSPICION, "clients-1 clients-3 clients-4", "no drain_on_shutdown"),
    Defect("not-replaced", WARNING, CLIENTS, "suspended Launch"),
    Defect("may-shrink-below-quorum", WARNING, SERVERS, "min_size is 1 for 3 servers"),
    Defect("image-gone", ERROR, ALL, "launches ami-.*deregistered"),
    Defect("runtime-failed", ERROR, "clients-0", "docker.service"),
    Defect("unit-failed", WARNING, "clients-0", "backup.service"),
    Defect("driver-unhealthy", ERROR, "clients-1", "no task driver"),
    Defect("driver-unhealthy", SUSPICION, "clients-4", "no driver exec: Driver must run as root"),
    Defect("cni-missing", WARNING, "clients-1", "/opt/cni/plugins has no bridge"),
    Defect("cni-missing", SUSPICION, "clients-1", "no gRPC port"),
    Defect("clients-differ", WARNING, "clients-1", "drivers: none, where others of the group have .*exec"),
    Defect("client-ineligible", WARNING, "clients-0", "ineligible"),
    Defect("resources-implausible", WARNING, "clients-1", "cpu.totalcompute is 1000 MHz"),
    Defect("resources-implausible", WARNING, "clients-0", "1024-65535 overlaps the dynamic ports"),
    Defect("job-address-local", ERROR, "clients-1", "127.0.0.1 on lo"),
    Defect("agent-port-closed", ERROR, "servers-2", "servers cannot reach servers on tcp 4648"),
    Defect("agent-port-closed", ERROR, "clients-0", "on udp 8301 .*UDP probes failed.*udp dport 8301 drop"),
    Defect("job-ports-closed", ERROR, "clients-0", "clients cannot reach clients on tcp 20000 .*a firewall on a host"),
    Defect("job-ports-closed", ERROR, "clients-4", "on tcp 20000 .*refused; its firewall has .*reject"),
    Defect("dns-broken", ERROR, "clients-0", "amazonaws.com does not resolve"),
    Defect("consul-dns-not-forwarded", ERROR, "clients-4", "resolved.* forwards .consul"),
    Defect("version-skew", WARNING, "clients-1", "nomad is v.*, and the oldest server v"),
    Defect("open-files-limit", WARNING, "clients-0", "nomad may open 1024 files"),
    Defect("process-limit", WARNING, "clients-0", "TasksMax=512"),
    Defect("disk-space", WARNING, "servers-0", "/opt/consul/data is .* MiB free"),
    Defect("logs-unbounded", WARNING, "clients-1", "every file of /var/log/nomad.log"),
    Defect("logs-unbounded", SUSPICION, "clients-1", "the output of consul goes to /var/log/consul.log"),
    Defect("no-time-sync", WARNING, "clients-0", "systemd-timesyncd.service is disabled"),
    Defect("certificate-expires", SUSPICION, "clients-2", "/opt/nomad/cert.pem expires on"),
    Defect("certificate-expires", ERROR, "clients-1", "on port 8501 that expires on .*not reloaded"),
    Defect("automatic-upgrades", WARNING, "clients-0", "Automatic-Reboot"),
    Defect("api-open-to-world", ERROR, SERVERS, r"nomad's API on port 4646 is public \(sg-\w+ admits 0.0.0.0/0\)"),
    Defect("port-open-to-world", WARNING, SERVERS, "nomad's ports 4647$"),
    Defect("tls-unverified", ERROR, "clients-2", "without VerifyServerHostname"),
    Defect("remote-execution", ERROR, "clients-1", "enable_script_checks"),
    Defect("consul-as-root", WARNING, "clients-1", "root"),
    Defect("secret-readable", SUSPICION, "clients-0", "/etc/default/run-nomad"),
    Defect("secret-readable", ERROR, "clients-0", "token.hcl"),
    *(Defect("secret-readable", SUSPICION, "clients-0", file) for file in ("gossip.sh", "aws.sh", "vault.key")),
    Defect("config-writable", ERROR, "clients-0", "/opt/nomad/config/typo.hcl"),
    Defect("imdsv1", WARNING, "servers-0", "HttpTokens is optional"),
]
LEAVING = {
    "two-voters": Defect("even-voters", ERROR, SERVERS, "consul has 2 voters"),
    "one-voter": Defect("single-server", WARNING, SERVERS, "consul has 1 voter"),
}
ENCRYPTED = [
    Defect(
        "anonymous-may-write", ERROR, SERVERS, "nomad's policy anonymous grants submit-job in the namespace default"
    ),
    Defect("anonymous-may-write", ERROR, "servers-0", "write acl, operator, .*by the agent's default token"),
    Defect("anonymous-may-write", ERROR, f"clients-0 {SERVERS}", "write key app/, by the anonymous token"),
    Defect("agent-token-missing", ERROR, "servers-1", "consul has no agent token"),
    Defect("token-expires", WARNING, SERVERS, "the nomad token 'deployer' expires on 20"),
    Defect("gossip-key-stale", ERROR, f"clients-0 {SERVERS}", "consul's configured gossip key is not in its keyring"),
    Defect("file-missing", ERROR, "servers-2", "consul/tls/agent-key.pem is not readable"),
    Defect("certificate-expires", ERROR, "clients-0", "consul's certificate /opt/consul/grpc.pem expires on"),
]

DEFECTS = [
    *(("look-alikes", defect) for defect in FROM_THE_START),
    *(("defects", defect) for defect in PLANTED),
    *LEAVING.items(),
    *(("encrypted-defects", defect) for defect in ENCRYPTED),
]
"""Each with the name of the recording that has it."""
LOOK_ALIKES = {
    "agent-not-running": "agents with new process ids, one behind `env`",
    "no-unit": "a unit that starts the agent by a wrapper",
    "unit-not-enabled": "a disabled unit that an enabled target wants, with a condition that holds",
    "no-restart": "RestartPreventExitStatus for a status that is no crash",
    "kill-mode": "KillMode=mixed on a server",
    "abrupt-stop": "KillSignal=SIGKILL after an ExecStop that leaves",
    "bound-to-consul": "Requires=consul-template.service",
    "config-invalid": "the role as --client, and an invalid file that is not loaded",
    "file-missing": "missing paths in a comment and in a tls block that is off",
    "change-pending": "a new file with the value in effect, and a service that was reloaded",
    "data-not-durable": "a configuration file from LoadCredential",
    "dev-mode": "-dev as the value of another option",
    "docker-not-enabled": "a disabled docker.service that an enabled target wants",
    "single-server": "three voters in one zone",
    "even-voters": "three voters among an even number of members",
    "bootstrap-too-low": "bootstrap_expect = 2 with three servers",
    "dead-servers-stay": "another change to autopilot",
    "no-retry-join": "Nomad without retry_join, which joins by Consul",
    "fixed-join-addresses": "addresses beside a tag",
    "join-tag-unmatched": "a tag value with a wildcard",
    "server-leaves": "leave_on_interrupt in a unit that sends SIGTERM",
    "client-stays": "leave_on_terminate = false with ExecStop=consul leave",
    "no-drain": "a drain in a script that ExecStop names",
    "not-replaced": "a suspended AZRebalance",
    "may-shrink-below-quorum": "min_size 2 for three servers",
    "image-gone": "an AMI that was copied from a deregistered one",
    "runtime-failed": "docker.service running after a failure",
    "unit-failed": "a unit that exits with 1, which it declares a success",
    "driver-unhealthy": "a docker driver that is not detected",
    "cni-missing": "Connect with a gRPC port, and no plugins on a client without containers",
    "clients-differ": "clients that differ in meta data and speed",
    "client-ineligible": "a node that is eligible again",
    "resources-implausible": "plausible overrides, and a wide ip_local_port_range with reserved ports",
    "job-address-local": "loopback by default, beside a host network",
    "agent-port-closed": "a firewall that admits the private network first",
    "job-ports-closed": "a firewall that admits the private network first",
    "dns-broken": "a resolver that forwards only Consul's domain to Consul",
    "consul-dns-not-forwarded": "a forwarder that works",
    "open-files-limit": "a low soft limit",
    "process-limit": "TasksMax=4096",
    "disk-space": "a full file system that no agent uses",
    "logs-unbounded": "log_file with log_rotate_max_files",
    "no-time-sync": "systemd-timesyncd disabled in favour of chrony",
    "certificate-expires": "a certificate of seven days that a timer renews",
    "automatic-upgrades": "security updates alone",
    "api-open-to-world": "the API open to 10.0.0.0/8",
    "port-open-to-world": "port 443 open to the internet",
    "tls-unverified": "a certificate for HTTPS alone",
    "remote-execution": "enable_local_script_checks",
    "consul-as-root": "a unit with one privileged command",
    "secret-readable": "a sample from a manual, and a key in a file of mode 0640",
    "config-writable": "a writable file that is not loaded",
    "imdsv1": "optional tokens with the endpoint disabled",
}
"""In look_alikes/ and test_rules.py."""
ENCRYPTED_LOOK_ALIKES = {
    "quorum-in-one-zone": "a server in each of three zones",
    "spot-servers": "spot clients",
    "secret-in-user-data": "user data that names the files of secrets",
    "acls-disabled": "ACLs with an anonymous policy",
    "tls-disabled": "TLS without client certificates for HTTPS",
    "gossip-unencrypted": "a Nomad client without a gossip key",
    "jobs-get-root": "raw_exec behind ACLs",
    "anonymous-may-write": "a policy that writes in a comment and under deny, and a default token that reads",
    "agent-token-missing": "agents that started before their token was created",
    "token-expires": "a token without an end",
    "gossip-key-stale": "a new primary key while the configured one is still installed",
    "version-skew": "a client one minor release behind",
}
"""In test_encrypted_rules.py."""
