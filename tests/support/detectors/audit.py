"""The audit's rules: on the recordings of real hosts, and on variants of their sound hosts."""

import re
from typing import Any

from nomad_testkit.audit import Report, Rule, rules
from nomad_testkit.audit.judge import judge
from nomad_testkit.audit.result import apply_waivers
from nomad_testkit.baseline.sources.findings import finding_result, stored
from nomad_testkit.results.result import FAILED, Result
from support.cases.audit_recordings import GONE, NAMES, load, restored
from support.cases.audit_rows import DEFECTS, ERROR, SUSPICION, WARNING, verdict_of
from support.cases.edited_audit import UNKNOWN, Edited
from support.detectors.case import Case, Cases

SOUND, UNCHECKED = "sound", "not checked"
PLAIN, SECURE = "sound", "encrypted-look-alikes"
ANYONE = "0.0.0.0/0"
MACHINE = {"container": ""}


def client(agent: str = "nomad", recording: str = PLAIN) -> Edited:
    return Edited(recording, "clients-0", agent)


def server(agent: str = "nomad", recording: str = PLAIN) -> Edited:
    return Edited(recording, "servers-0", agent)


def _stored(report: Report) -> list[Result]:
    entries = apply_waivers(report, (), {}).entries()
    return [finding_result(entry, FAILED) for entry in entries if entry.status != UNCHECKED]


def judged(expected: str, name: str, edited: Edited) -> Case:
    """Require one verdict of the rule with which the name begins."""
    report = edited.judged_by(name.partition(":")[0])
    found = [verdict_of(one) for one in report.findings] or [UNCHECKED if report.not_checked else SOUND]
    assert found == [expected], f"{name}: {report}"
    assert all(one.hosts and one.subjects for one in report.findings), f"{name}: {report}"
    return name, _stored(report)


def recordings() -> Cases:
    """Only the planted defects: side effects, such as a reply that a firewall drops, differ between recordings."""
    for name in NAMES:
        report = judge(restored(load(name)), rules())
        planted = [defect.require(report) for recording, defect in DEFECTS if recording == name]
        yield name, _stored(Report(tuple(planted)))


def own_rules() -> Cases:
    code: dict[str, Any] = {}
    exec(compile("def swap(host): host.agents['vault']", "conftest.py", "exec"), code)
    rule = Rule("swap-on", "warning", "host", "", "", "", False, code["swap"])
    yield "one that raises", _stored(judge(restored(load(PLAIN)), [rule]))


def units() -> Cases:
    def unwanted(state: str, starter: str = "") -> Edited:
        return client().unit(UnitFileState=state).of_agent(boot=starter)

    def evaluates(*lines: str) -> Edited:
        return client().of_agent(conditions="\n".join(lines))

    yield judged(SOUND, "agent-not-running: in a container", client().of_agent(binary=""))
    without_unit = client().of_agent(binary="", unit="").agent(observed=UNKNOWN)
    yield judged(ERROR, "agent-not-running: without a unit", without_unit)
    yield judged(SOUND, "no-unit: no process either", without_unit)
    for rule in ("unit-not-enabled", "no-restart", "abrupt-stop", "bound-to-consul"):
        yield judged(SOUND, f"{rule}: without a unit", client().of_agent(unit=""))

    yield judged(ERROR, "unit-not-enabled: nothing wants it", unwanted("enabled"))
    yield judged(ERROR, "unit-not-enabled: not installed", unwanted(""))
    yield judged(ERROR, "unit-not-enabled: masked", unwanted("masked", "graph"))
    yield judged(SUSPICION, "unit-not-enabled: in a script", unwanted("disabled", "/etc/rc.local"))
    required = client().of_agent(required="Id=vault.service\nLoadState=not-found")
    yield judged(ERROR, "unit-not-enabled: requires a missing unit", required)
    yield judged(UNCHECKED, "unit-not-enabled: an old systemd", evaluates("Unknown operation condition"))
    volatile = "test.service: ConditionPathExists=/run/ready"
    yield judged(SUSPICION, "unit-not-enabled: fails in /run", evaluates(f"{volatile} failed.", "Conditions failed."))
    yield judged(SUSPICION, "unit-not-enabled: holds in /run", evaluates(f"{volatile} succeeded."))
    yield judged(
        SOUND, "unit-not-enabled: one of two holds", evaluates("ConditionHost=|a failed.", "Conditions succeeded.")
    )
    yield judged(SOUND, "unit-not-enabled: a negated one", evaluates("ConditionPathExists=!/run/stop succeeded."))
    yield judged(ERROR, "unit-not-enabled: first boot only", evaluates("ConditionFirstBoot=yes succeeded."))

    yield judged(SUSPICION, "no-restart: with a handler", client().unit(Restart="no", OnFailure="again.service"))
    yield judged(SOUND, "no-restart: upheld", client().unit(Restart="no", UpheldBy="stack.target"))
    yield judged(SOUND, "no-restart: always", client().unit(Restart="always", SuccessExitStatus="KILL"))
    yield judged(ERROR, "no-restart: failures ignored", client().unit(ExecStart="{ ignore_errors=yes }"))
    yield judged(SUSPICION, "no-restart: one start", client().unit(StartLimitBurst="1"))
    yield judged(SOUND, "no-restart: no limit", client().unit(StartLimitBurst="1", StartLimitIntervalUSec="0"))
    yield judged(ERROR, "kill-mode: mixed", client().unit(KillMode="mixed"))
    yield judged(WARNING, "abrupt-stop: by ExecStop", client().unit(ExecStop="argv[]=/bin/kill -9 $MAINPID"))
    yield judged(WARNING, "abrupt-stop: no time", client().unit(TimeoutStopUSec="1s"))
    yield judged(WARNING, "bound-to-consul: PartOf", client().unit(PartOf="consul.service"))
    yield judged(WARNING, "process-limit: a lifetime", client().unit(RuntimeMaxUSec="1d"))
    yield judged(WARNING, "process-limit: memory", client().unit(MemoryMax="1000000"))
    limits = "Max open files 4096 4096\nMax open files 4096 4096"
    yield judged(SOUND, "open-files-limit: the machine's", client().of_agent(limits=limits))
    yield judged(WARNING, "open-files-limit: a real host", client().of_agent(limits=limits).printed(**MACHINE))
    yield judged(WARNING, "consul-as-root: by its unit", client("consul").of_agent(uid="").unit(User=""))
    yield judged(
        SOUND, "consul-as-root: a dynamic user", client("consul").of_agent(uid="").unit(User="", DynamicUser="yes")
    )
    failed = "systemd-modules-load.service loaded failed failed"
    yield judged(SOUND, "unit-failed: in a container", client().printed(failed=failed))
    yield judged(WARNING, "unit-failed: on a machine", client().printed(failed=failed, **MACHINE))
    yield judged(SOUND, "unit-failed: an agent", client().printed(failed="nomad.service loaded failed failed"))
    yield judged(SUSPICION, "runtime-failed: without a driver", client().printed(failed="podman.socket loaded failed"))
    yield judged(ERROR, "docker-not-enabled: not installed", client().printed(docker="active"))


def files() -> Cases:
    def rejected(output: str = "invalid key: typo") -> Edited:
        return client().of_agent(validate=f"1\n{output}")

    def in_memory(path: str, mount: str, *more: str) -> Edited:
        return client().of_agent(data="\n".join([path, mount, *more]))

    new = "/opt/nomad/config/new.hcl"
    yield judged(SUSPICION, "config-invalid: it has started with them", rejected())
    yield judged(ERROR, "config-invalid: unreadable", rejected("open: permission denied").unit(ExecStartPre=""))
    yield judged(SUSPICION, "config-invalid: rendered", rejected().file(new, a="b").unit(ExecStartPre="/bin/render"))
    yield judged(UNCHECKED, "config-invalid: no validator", rejected("Usage: nomad [-version]"))
    yield judged(UNCHECKED, "config-invalid: needs its options", rejected("cannot be set without a data_dir"))
    yield judged(SOUND, "config-invalid: a file is missing", rejected().of_agent(missing="/etc/a.pem"))

    yield judged(WARNING, "change-pending: the unit", client().unit(NeedDaemonReload="yes"))
    other_start = "{ argv[]=/opt/nomad/bin/nomad agent -config /etc/nomad.d ; ignore_errors=no }"
    yield judged(WARNING, "change-pending: the command line", client().unit(ExecStart=other_start))
    removed = client().file("/opt/nomad/config").config(Files=["/opt/nomad/config/old.hcl"])
    yield judged(WARNING, "change-pending: a removed file", removed)
    yield judged(SUSPICION, "change-pending: an unreported setting", client().file(new, plugin__a__enabled="true"))
    yield judged(SOUND, "change-pending: one that reloads", client().file(new, limits__rate="5s"))
    yield judged(WARNING, "change-pending: an unset one", client().file(new, client__node_class="web"))
    yield judged(SOUND, "change-pending: a rejected file", rejected().file(new, client__node_class="web"))

    yield judged(SUSPICION, "data-not-durable: its configuration", client().of_agent(paths="/run/nomad.hcl"))
    yield judged(SUSPICION, "data-not-durable: in /tmp", in_memory("/tmp/nomad", "/ ext4 /dev/xvda", "at-boot"))
    yield judged(SUSPICION, "data-not-durable: mounted by hand", in_memory("/data/nomad", "/data xfs /dev/xvdf"))
    yield judged(SOUND, "data-not-durable: in fstab", in_memory("/data/nomad", "/data xfs /dev/xvdf", "at-boot"))
    yield judged(SOUND, "data-not-durable: a volume", in_memory("/volumes/sdf/nomad", "/volumes/sdf tmpfs vol-1"))
    yield judged(SOUND, "data-not-durable: no directory", client().of_agent(data=""))

    yield judged(ERROR, "secret-readable: its command line", client().of_agent(arguments="secret"))
    yield judged(ERROR, "secret-readable: its environment", client().of_agent(readable="/etc/a\nused /etc/a"))
    yield judged(UNCHECKED, "secret-readable: without chroot", client().of_agent(readable="unchecked"))
    yield judged(UNCHECKED, "config-writable: without chroot", client().of_agent(writable="unchecked"))


def headroom() -> Cases:
    def upgrades(text: str, timer: str = "apt-daily-upgrade.timer") -> Edited:
        return client().printed(upgrades=text, unit_files=f"{timer} enabled enabled")

    def expiring(age: float, left: float, **how: bool) -> Edited:
        return client("consul").certificate(age=age, left=left, **how)

    def token(**facts: Any) -> Edited:
        listed = [{"AccessorID": "0a1b2c3d", "ExpirationTime": "2020-01-01T00:00:00Z", **facts}]
        return server().cluster(leaders={"consul: /v1/acl/tokens": listed})

    yield judged(WARNING, "disk-space: the root", client().printed(root_disk="85% 9000000 3%"))
    yield judged(WARNING, "disk-space: few bytes", client().printed(root_disk="50% 1000 3%"))
    yield judged(WARNING, "disk-space: inodes", client().printed(root_disk="5% 9000000 93%"))
    yield judged(SOUND, "disk-space: unknown", client().printed(root_disk=""))
    yield judged(WARNING, "logs-unbounded: debug", client().config(LogLevel="debug"))
    rotated = client().of_agent(output="/var/log/nomad.log").printed(rotated="/var/log/*.log {")
    yield judged(SOUND, "logs-unbounded: rotated", rotated)
    yield judged(WARNING, "no-time-sync: none", client().printed(unit_files=""))
    yield judged(SOUND, "no-time-sync: by another program", client().printed(unit_files="", synchronized="yes"))
    yield judged(WARNING, "no-time-sync: not yet", client().printed(synchronized="no"))
    yield judged(WARNING, "no-time-sync: a late clock", client().host(clock_offset=-60))

    yield judged(SOUND, "certificate-expires: in a year", expiring(1, 365))
    yield judged(ERROR, "certificate-expires: in ten days", expiring(80, 10))
    yield judged(SUSPICION, "certificate-expires: with a timer", expiring(80, 10).printed(scheduled="1"))
    yield judged(SOUND, "certificate-expires: short and renewed", expiring(1, 6).printed(renewer="7"))
    yield judged(ERROR, "certificate-expires: overdue", expiring(6.9, 0.1).printed(renewer="7"))
    yield judged(SOUND, "certificate-expires: by servers", expiring(1, 2, is_stored=False).config(AutoEncryptTLS=True))
    yield judged(UNCHECKED, "certificate-expires: no handshake", client().agent(served={"4646": UNKNOWN}))
    yield judged(WARNING, "token-expires: without a name", token())
    yield judged(SOUND, "token-expires: of a login", token(AuthMethod="oidc"))
    yield judged(SOUND, "token-expires: much later", token(ExpirationTime="2999-01-01T00:00:00Z"))

    apt = 'APT::Periodic::Unattended-Upgrade "1";\nUnattended-Upgrade::Origins-Pattern:: "site=apt.hashicorp.com";'
    yield judged(WARNING, "automatic-upgrades: of the agents", upgrades(apt))
    yield judged(SOUND, "automatic-upgrades: excluded", upgrades(f'{apt}\nPackage-Blacklist:: "nomad";'))
    yield judged(SOUND, "automatic-upgrades: without a timer", upgrades(apt, "fstrim.timer"))
    yield judged(WARNING, "automatic-upgrades: by dnf", upgrades("apply_updates = yes", "dnf-automatic.timer"))
    security = upgrades("upgrade_type = security", "dnf-automatic-install.timer")
    yield judged(SOUND, "automatic-upgrades: dnf's security updates", security)


def access() -> Cases:
    def rights(token: str, *resources: list[str]) -> Edited:
        return client("consul", SECURE).agent(tokenless={token: list(resources)})

    def policy(**parts: Any) -> Edited:
        return server(recording=SECURE).cluster(leaders={"nomad: /v1/acl/policy/anonymous": parts})

    def scripts(edited: Edited, **more: Any) -> Edited:
        return edited.config(EnableRemoteScriptChecks=True, **more)

    allowing = client("consul", SECURE).config(ACLResolverSettings={"ACLDefaultPolicy": "allow"})
    yield judged(WARNING, "acls-disabled: allow", allowing)
    yield judged(
        SOUND, "anonymous-may-write: ACLs that allow", allowing.agent(tokenless={"by_anonymous": [["key", ""]]})
    )
    guarded = server().admits(ANYONE, 4646)
    for name in ("servers-0", "servers-1", "servers-2"):
        guarded.then(name, "nomad").printed(firewall="tcp dport 4646 drop")
    yield judged(SUSPICION, "api-open-to-world: behind a firewall", guarded)
    yield judged(SOUND, "api-open-to-world: with ACLs", server(recording=SECURE).admits(ANYONE, 4646))
    yield judged(WARNING, "port-open-to-world: Consul's RPC", server("consul").admits(ANYONE, 8300))
    yield judged(SOUND, "port-open-to-world: an exposed API", server().admits(ANYONE, 4646))
    quiet = client("consul", SECURE).config(Logging={"LogLevel": "ERR"})
    yield judged(UNCHECKED, "agent-token-missing: no warnings", quiet)

    yield judged(SUSPICION, "anonymous-may-write: its own node", rights("by_default", ["node", "web"]))
    unasked = server(recording=SECURE)
    for name in unasked.snapshot["hosts"]:
        unasked.then(name, "consul").agent(tokenless=UNKNOWN)
    anonymous = "consul: /v1/acl/token/00000000-0000-0000-0000-000000000002?expanded=true"
    unasked.cluster(leaders={anonymous: {"ExpandedPolicies": [{"Rules": 'acl = "write"'}]}})
    yield judged(SUSPICION, "anonymous-may-write: no agent asked", unasked)
    yield judged(
        SUSPICION, "anonymous-may-write: only a text", policy(RulesJSON=None, Rules='node { policy = "write" }')
    )
    yield judged(
        SOUND, "anonymous-may-write: a text that reads", policy(RulesJSON=None, Rules='node { policy = "read" }')
    )
    pools = [{"Name": "gpu", "Capabilities": ["read", "write"]}]
    spaces = [{"Name": "default", "Variables": {"Paths": [{"Capabilities": ["destroy"]}]}}]
    parsed = {"Node": {"Policy": "write"}, "NodePools": pools, "Namespaces": spaces}
    yield judged(ERROR, "anonymous-may-write: nodes, pools and variables", policy(RulesJSON=parsed))

    yield judged(
        WARNING, "tls-disabled: upgrade mode", client(recording=SECURE).config(TLSConfig={"RPCUpgradeMode": True})
    )
    plain_http = client(recording=SECURE).config(TLSConfig={"EnableHTTP": False})
    yield judged(WARNING, "tls-disabled: Nomad's HTTP", plain_http)
    yield judged(SOUND, "tls-disabled: Nomad's HTTP on loopback", plain_http.config(Addresses={"HTTP": "127.0.0.1"}))
    consul_http = client("consul", SECURE).config(HTTPPort=8500, HTTPAddrs=["tcp://0.0.0.0:8500"])
    yield judged(WARNING, "tls-disabled: Consul's HTTP", consul_http)
    yield judged(
        SOUND, "tls-disabled: Consul's HTTP on loopback", consul_http.config(HTTPAddrs=["tcp://127.0.0.1:8500"])
    )
    yield judged(
        WARNING, "tls-disabled: TLS 1.0", client(recording=SECURE).config(TLSConfig={"TLSMinVersion": "tls10"})
    )
    unverified = {"InternalRPC": {"VerifyServerHostname": False, "VerifyIncoming": False}}
    yield judged(ERROR, "tls-unverified: a Consul server", server("consul", SECURE).config(TLS=unverified))
    incoming = {"InternalRPC": {"VerifyIncoming": False}}
    yield judged(SOUND, "tls-unverified: a Consul client", client("consul", SECURE).config(TLS=incoming))
    lenient = client("consul", SECURE).config(StaticRuntimeConfig={"EncryptVerifyIncoming": False})
    yield judged(WARNING, "gossip-unencrypted: also accepted", lenient)

    yield judged(SOUND, "remote-execution: behind ACLs", scripts(client("consul", SECURE)))
    yield judged(ERROR, "remote-execution: anybody registers", scripts(rights("by_anonymous", ["service", ""])))
    yield judged(
        SUSPICION, "remote-execution: on loopback", scripts(client("consul"), HTTPAddrs=["tcp://127.0.0.1:8500"])
    )
    yield judged(SOUND, "remote-execution: few writers", scripts(client("consul"), AllowWriteHTTPFrom=["127.0.0.0/8"]))
    yield judged(ERROR, "remote-execution: consul exec", client("consul").config(DisableRemoteExec=False))
    node = {"Drivers": {"raw_exec": GONE}, "Attributes": {"driver.docker.privileged.enabled": "true"}}
    yield judged(
        WARNING, "jobs-get-root: docker", client(recording=SECURE).config(ACL={"Enabled": False}).host(node=node)
    )


def losses() -> Cases:
    def joins(*addresses: str) -> Edited:
        return client("consul").config(RetryJoinLAN=list(addresses))

    def ends_by(agent: Edited, signal: str, **settings: Any) -> Edited:
        return agent.unit(KillSignal=signal).of_agent(stop="").config(**settings)

    peers = {"consul: /v1/operator/raft/configuration": UNKNOWN, "consul: /v1/status/peers": ["a", "b"]}
    yield judged(SUSPICION, "even-voters: only the peers are known", server().cluster(leaders=peers))
    yield judged(UNCHECKED, "quorum-in-one-zone: connected", server().connected())
    yield judged(ERROR, "bootstrap-too-low: bootstrap = true", server("consul").config(Bootstrap=True))
    yield judged(WARNING, "no-retry-join: none", joins())
    yield judged(WARNING, "no-retry-join: Nomad", client().config(Consuls=[{"ClientAutoJoin": False}]))
    first = server().stored["instance"]["private_ip"]
    yield judged(WARNING, "fixed-join-addresses: one server", joins(f"{first}:8301"))
    yield judged(SOUND, "fixed-join-addresses: a balancer", joins("10.9.9.9"))
    yield judged(SUSPICION, "join-tag-unmatched: another region", joins("provider=aws region=eu-west-1 tag_value=none"))
    yield judged(SOUND, "join-tag-unmatched: and a name", joins("provider=aws tag_value=none", "consul.internal"))
    stale = client("consul", SECURE).file("/opt/consul/config/z.json", encrypt="an old key")
    yield judged(SUSPICION, "gossip-key-stale: on one host", stale)
    yield judged(WARNING, "server-leaves: at SIGINT", ends_by(server("consul"), "2", SkipLeaveOnInt=False))
    yield judged(WARNING, "client-stays: at SIGINT", ends_by(client("consul"), "2", SkipLeaveOnInt=True))
    unused = ends_by(client(), "15", LeaveOnTerm=False)
    yield judged(SUSPICION, "no-drain: without leaving", unused.cluster(cloud=_hooks(unused)))
    hook = {"LifecycleTransition": "autoscaling:EC2_INSTANCE_TERMINATING"}
    yield judged(SOUND, "no-drain: a lifecycle hook", unused.cluster(cloud=_hooks(unused, hook)))
    yield judged(WARNING, "not-replaced: no group", client().host(scaling_group=None))
    for process in ("HealthCheck", "ReplaceUnhealthy"):
        suspended = client().host(scaling_group={"SuspendedProcesses": [{"ProcessName": process}]})
        yield judged(WARNING, f"not-replaced: {process}", suspended)
    yield judged(SOUND, "image-gone: no group", client().host(scaling_group=None))


def _hooks(edited: Edited, *hooks: Any) -> Any:
    return {f"hooks: {edited.stored['scaling_group']['AutoScalingGroupName']}": {"LifecycleHooks": list(hooks)}}


def workloads() -> Cases:
    def node(**facts: Any) -> Edited:
        return client().host(node=facts)

    def bound_to(address: str, device: str) -> Edited:
        return node(NodeResources={"Networks": [{"Mode": "host", "IP": address, "Device": device}]})

    docker = {"docker": {"Detected": True, "Healthy": True}}
    sick = {"docker": {"Detected": True, "Healthy": False, "HealthDescription": "Failed to connect to docker daemon"}}
    yield judged(ERROR, "driver-unhealthy: docker", node(Drivers=sick))
    yield judged(WARNING, "cni-missing: with docker", node(Drivers=docker))
    yield judged(UNCHECKED, "cni-missing: Nomad 1.4", node(Drivers=docker).config(Version={"Version": "1.4.0"}))
    traits: dict[str, Any] = {
        "Nomad": {"Attributes": {"nomad.version": "0.1.0"}},
        "Consul": {"Attributes": {"consul.version": "0.1.0"}},
        "CNI": {"Attributes": {"plugins.cni.version.bridge": "v1.0.0"}},
        "class": {"NodeClass": "gpu"},
        "pool": {"NodePool": "gpu"},
        "volumes": {"HostVolumes": {"db": {"Path": "/db"}}},
    }
    for name, facts in traits.items():
        yield judged(WARNING, f"clients-differ: {name}", node(**facts))
    yield judged(SOUND, "clients-differ: a dynamic volume", node(HostVolumes={"db": {"ID": "1"}}))
    yield judged(SOUND, "clients-differ: a connected pool", node(NodePool="gpu").connected())
    yield judged(UNCHECKED, "clients-differ: an unknown node", client().host(node=UNKNOWN))
    yield judged(WARNING, "client-ineligible: draining", node(SchedulingEligibility="ineligible", Drain=True))
    yield judged(
        WARNING, "resources-implausible: memory reserved", node(ReservedResources={"Memory": {"MemoryMB": 10**6}})
    )
    yield judged(WARNING, "resources-implausible: CPU reserved", node(ReservedResources={"Cpu": {"CpuShares": 10**6}}))
    too_much = node(NodeResources={"Memory": {"MemoryMB": 10**6}})
    yield judged(SOUND, "resources-implausible: detected memory", too_much)
    yield judged(WARNING, "resources-implausible: overridden memory", too_much.config(Client={"MemoryMB": 10**6}))
    yield judged(SUSPICION, "job-address-local: on docker0", bound_to("172.17.0.1", "docker0"))
    yield judged(SOUND, "job-address-local: a second interface", bound_to("10.0.0.1", "eth1"))
    yield judged(SOUND, "version-skew: the same", client())
    yield judged(UNCHECKED, "version-skew: unknown", client().config(Version={"Version": ""}))

    unresolved: Any = {"sections": {"resolve consul.service.consul": "2"}}
    for verdict, name, services in ((ERROR, "all hidden", []), (SUSPICION, "one hidden", ["web"])):
        hidden = client("consul", SECURE).host(**unresolved).agent(tokenless={"services": services})
        yield judged(verdict, f"consul-dns-not-forwarded: {name}", hidden)
    drop_in = "/etc/systemd/resolved.conf.d/consul.conf:Domains=~consul"
    loaded, dnsmasq = f"{drop_in}\nsystemd-resolved:Global: ~consul", "/etc/dnsmasq.d/10:server=/consul/::1"
    by_resolved = "resolve consul.service.consul by systemd-resolved"
    for name, forwarders, stopped, status, why in (
        ("resolved is stopped", drop_in, "systemd-resolved\nnamed", "", "; systemd-resolved is not running: enable"),
        ("dnsmasq is stopped", dnsmasq, "dnsmasq\nnamed", "1", "; dnsmasq is not running: enable"),
        ("BIND is stopped", '/etc/bind/named.conf:zone "consul" {', "named", "", "; named is not running: enable"),
        ("another is stopped", dnsmasq, "systemd-resolved", "", "$"),
        ("resolved is bypassed", loaded, "dnsmasq", "0", "; .* programs do not ask it: link /etc/resolv.conf"),
        ("not loaded", f"{drop_in}\nsystemd-resolved:Global:", "", "1", "; .* has not loaded that setting: restart"),
        ("no response", loaded, "dnsmasq", "1", "$"),
    ):
        sections = {"forwarders": forwarders, "forwarders.stopped": stopped, by_resolved: status}
        broken = client("consul", SECURE).host(sections=unresolved["sections"] | sections)
        broken = broken.agent(tokenless={"services": ["consul"]})
        (finding,) = broken.judged_by("consul-dns-not-forwarded").findings
        assert re.search(rf"forwards \.consul{why}", finding.found), f"{name}: {finding.found}"
        assert stored(finding).endswith("forwards .consul"), "acceptances hold this text"
        yield judged(ERROR, f"consul-dns-not-forwarded: {name}", broken)
    yield judged(SOUND, "consul-dns-not-forwarded: no Consul", client(recording=SECURE).host(consul=GONE, **unresolved))
    yield judged(UNCHECKED, "dns-broken: connected", client().connected())


def ports() -> Cases:
    refused = "started\nconnect: Connection refused"

    def rpc(output: str, firewall: str = "") -> Edited:
        return server().probed("clients-0", 4647, output).printed(firewall=firewall)

    def of_jobs(output: str, firewall: str) -> Edited:
        return client().probed("clients-1", 20000, output).printed(firewall=firewall)

    yield judged(ERROR, "agent-port-closed: time-outs", rpc("started"))
    yield judged(ERROR, "agent-port-closed: no route", rpc("started\nconnect: No route to host", "tcp dport 4647 drop"))
    yield judged(ERROR, "agent-port-closed: rejected", rpc(refused, "tcp dport 4647 reject"))
    yield judged(SOUND, "agent-port-closed: nothing listens", rpc(refused))
    yield judged(UNCHECKED, "agent-port-closed: without bash", rpc(""))
    yield judged(
        SUSPICION, "agent-port-closed: another address", rpc("started").agent(installed={"address": "10.9.9.9"})
    )
    yield judged(SUSPICION, "agent-port-closed: UDP", client(recording=SECURE).printed(firewall="udp dport 8301 drop"))
    yield judged(UNCHECKED, "agent-port-closed: connected", client().connected())
    yield judged(SUSPICION, "job-ports-closed: a reset", of_jobs(refused, "tcp dport 20000 reject with tcp reset"))
    yield judged(SOUND, "job-ports-closed: nothing listens", of_jobs(refused, "tcp dport 20000 reject"))
    alone = client(recording=SECURE).probed("servers-0", 20000, "started")
    yield judged(SUSPICION, "job-ports-closed: a single client", alone)

    closed = client(recording=SECURE)
    group = closed.stored["ec2"]["SecurityGroups"][0]["GroupId"]
    rules = closed.snapshot["cluster"]["cloud"]["security groups"][group]["IpPermissions"]
    kept = [one for one in rules if one.get("FromPort") != 20000 or one["IpProtocol"] != "tcp"]
    closed.cluster(cloud={"security groups": {group: {"IpPermissions": kept}}})
    yield judged(SUSPICION, "job-ports-closed: by a security group", closed)
