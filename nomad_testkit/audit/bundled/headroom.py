"""Rules: nothing is about to run out or expire."""

import re
from collections.abc import Iterator
from contextlib import suppress
from datetime import datetime, timedelta
from fnmatch import fnmatchcase
from functools import partial

from cryptography import x509

from nomad_testkit.agents.agent import AgentName
from nomad_testkit.audit.facts import AgentFacts, ClusterFacts, Found, HostFacts, each, known, per_agent
from nomad_testkit.audit.observe import TOKENS
from nomad_testkit.audit.rule import About, Suspicion, about, unless
from nomad_testkit.audit.rule import rule as any_rule

rule = partial(any_rule, topic="Has headroom")

SOON = timedelta(days=30)
_OPEN_FILES, _PROCESSES, _MEMORY = 16384, 1024, 512 * 2**20
_FULL_PERCENT, _FREE_KIB = 80, 2**19
"""From 80% on, a Nomad client deletes the directories of allocations as soon as they end."""
_SKEW_SECONDS = 5
_PEM = re.compile(r"-----BEGIN CERTIFICATE-----.*?-----END CERTIFICATE-----", re.DOTALL)
_TIME_SERVICE = re.compile(r"(systemd-timesyncd|chronyd?|ntpd?|ntpsec|ntpd-rs|openntpd)\.service")


@rule("open-files-limit", "warning", remedy="Set LimitNOFILE=65536 in the unit.", on_images=True, worse="lower")
@per_agent
def open_files_limit(agent: AgentFacts) -> Iterator[About]:
    """Each connection and each task takes file descriptors; without any, the agent stops serving."""
    limits = [int(number) for number in re.findall(r"open files +\d+ +(\d+)", agent.section("limits"))]
    # A host of an embedded EC2 cannot exceed the machine's own limit, which its first process has.
    is_capped = agent.host.is_embedded and len(set(limits)) == 1
    limit = str(limits[0]) if limits and not is_capped else agent.unit.get("LimitNOFILE", "")
    if limit.isdigit() and int(limit) < _OPEN_FILES and not (is_capped and int(limit) == limits[0]):
        yield about(f"{agent.name} may open {limit} files (LimitNOFILE)", setting="LimitNOFILE")


@rule("process-limit", "warning", remedy="Set the limit to infinity in the unit.", on_images=True, worse="lower")
@per_agent
def process_limit(agent: AgentFacts) -> Iterator[About]:
    """At a limit of its unit, the agent cannot start a thread or a task, or is killed."""
    for name, least in (("TasksMax", _PROCESSES), ("LimitNPROC", _PROCESSES), ("MemoryMax", _MEMORY)):
        if (value := agent.unit.get(name, "")).isdigit() and int(value) < least:
            yield about(f"{agent.unit['Id']} has {name}={value}", setting=name)
    if (span := agent.unit.get("RuntimeMaxUSec", "infinity")) != "infinity":
        yield about(f"{agent.unit['Id']} has RuntimeMaxSec={span}", setting="RuntimeMaxSec")


@rule("disk-space", "warning", remedy="Free some space, or enlarge the volume.", on_images=True, worse="fuller")
def disk_space(host: HostFacts) -> Iterator[About]:
    """A server with a full disk stops Raft, and a client cannot start tasks."""
    disks = {"/": host.section("root-disk")}
    for agent in host.agents.values():
        if mount := agent.section("data").splitlines()[1:2]:
            disks.setdefault(mount[0].split()[0], agent.section("disk"))
    for mount_point, line in disks.items():
        if not (found := re.match(r"(\d+)% +(\d+) +(?:(\d+)%)?", line)):
            continue
        if int(found[1]) >= _FULL_PERCENT or int(found[2]) < _FREE_KIB:
            yield about(f"{mount_point} is {found[1]}% full, with {int(found[2]) // 1024} MiB free", path=mount_point)
        elif int(found[3] or 0) >= _FULL_PERCENT:
            yield about(f"{mount_point} uses {found[3]}% of its inodes", path=mount_point, name="inodes")


@rule("logs-unbounded", "warning", remedy="Log to the journal, or set log_rotate_max_files; set log_level to INFO.")
@per_agent
def logs_unbounded(agent: AgentFacts) -> Iterator[About]:
    """The agent's logs fill the disk, or push everything else out of the journal."""
    prefix, file = ("Logging.", "LogFilePath") if agent.name == "consul" else ("", "LogFile")
    if (path := agent.required_setting(prefix + file)) and not agent.required_setting(f"{prefix}LogRotateMaxFiles"):
        yield about(
            f"{agent.name} keeps every file of {path} (log_rotate_max_files)", setting=f"{prefix}LogRotateMaxFiles"
        )
    if (level := agent.setting(f"{prefix}LogLevel", "").upper()) in ("DEBUG", "TRACE"):
        yield about(f"{agent.name} has log_level {level}", setting=f"{prefix}LogLevel")
    rotated = re.findall(r'/[^\s"{]+', agent.host.section("rotated"))
    for path in dict.fromkeys(agent.section("output").splitlines()):
        if not any(fnmatchcase(path, pattern) for pattern in rotated):
            found = f"the output of {agent.name} goes to {path}, which logrotate does not rotate"
            yield about(Suspicion(found, "that no other program rotates it"), path=path)


@rule("no-time-sync", "warning", remedy="Enable chrony or systemd-timesyncd.", on_images=True)
def no_time_sync(host: HostFacts) -> Iterator[About]:
    """Clocks that drift break certificates, workload identities and signed requests to AWS."""
    states = {unit: state for unit, state in host.unit_files().items() if _TIME_SERVICE.fullmatch(unit)}
    synchronized = host.section("synchronized")
    if synchronized != "yes" and not {"enabled", "generated"} & set(states.values()):
        found = ", ".join(f"{unit} is {state}" for unit, state in states.items() if state != "alias")
        yield about(f"no time service is enabled: {found or 'none is installed'}", name="service")
    elif synchronized == "no" and not host.is_image:
        yield about("the time service has not synchronized the clock (NTPSynchronized=no)", setting="NTPSynchronized")
    if abs(host.clock_offset) > _SKEW_SECONDS:
        yield about(f"the clock differs by {host.clock_offset:.0f} s from that of this machine", name="offset")


@rule(
    "certificate-expires",
    "error",
    remedy="Renew the certificate and reload the agent.",
    proof="The end date of the certificate that the agent presents in a TLS handshake, or of its issuer. Either the "
    "host has nothing that could renew it, or the renewal is overdue or was not loaded.",
)
@per_agent
def certificate_expires(agent: AgentFacts) -> Iterator[About]:
    """Within 30 days the agents refuse each other's connections.

    A short-lived certificate does not count while a timer or a cron job names its file, or while Vault,
    consul-template, step or certbot runs on the host.
    """
    agent.required_setting("DataDir")  # the paths come from its configuration
    parts = re.split(r"^file ", agent.section("certificates"), flags=re.MULTILINE)[1:]
    files = {part.splitlines()[0]: _newest(part) for part in parts}
    served = {port: x509.load_der_x509_certificate(der) for port, der in agent.served.items() if isinstance(der, bytes)}
    for path, certificates in files.items():
        # In a large bundle of authorities, most are none of the cluster's.
        for one in (one for one in certificates if len(certificates) <= 5 and _left(agent, one) < SOON):
            is_used = any(one == leaf or (one.subject == leaf.issuer != leaf.subject) for leaf in served.values())
            found = f"{agent.name}'s certificate {path} expires on {one.not_valid_after_utc:%Y-%m-%d}"
            yield from _unless_renewed(
                agent, one, path, found, "" if is_used else "that it is in use; no port presents it"
            )
    # Consul renews the certificate that its servers have issued.
    by_servers = agent.setting("AutoEncryptTLS", False) or agent.setting("AutoConfig.Enabled", False)
    for port, one in served.items():
        is_due = _left(agent, one) < (_lifetime(one) / 20 if by_servers else SOON)
        if is_due and not any(one in certificates for certificates in files.values()):
            found = (
                f"{agent.name} serves a certificate on port {port} that expires on {one.not_valid_after_utc:%Y-%m-%d}"
            )
            yield about(f"{found}; it has not reloaded its file", port=port)
    for der in agent.served.values():
        known(der)


def _newest(text: str) -> list[x509.Certificate]:
    """List the certificates of a file; a bundle may keep an old one beside its successor."""
    certificates = []
    for pem in _PEM.findall(text):
        with suppress(ValueError):
            certificates.append(x509.load_pem_x509_certificate(pem.encode()))
    certificates.sort(key=lambda one: one.not_valid_after_utc)
    return list({one.subject: one for one in certificates}.values())


def _left(agent: AgentFacts, certificate: x509.Certificate) -> timedelta:
    return certificate.not_valid_after_utc - agent.host.observed_at


def _lifetime(certificate: x509.Certificate) -> timedelta:
    return certificate.not_valid_after_utc - certificate.not_valid_before_utc


def _unless_renewed(
    agent: AgentFacts, certificate: x509.Certificate, path: str, found: str, doubt: str
) -> Iterator[About]:
    if _left(agent, certificate) > _lifetime(certificate) / 20:  # or else its renewal is overdue
        has_renewer = agent.host.section("renewer") or agent.section("renewed")
        if has_renewer and _lifetime(certificate) <= SOON:
            return
        if has_renewer or agent.section("watched") or int(agent.host.section("scheduled") or 0):
            doubt = doubt or "that no timer, cron job or daemon of the host renews it"
    yield about(unless(doubt, found), path=path)


@rule("token-expires", "warning", scope="cluster", remedy="Replace the token where an agent or a service uses it.")
def token_expires(cluster: ClusterFacts) -> Found:
    """Whatever uses the token loses its access within 30 days. Tokens from a login do not count."""

    def judge(agent: AgentName) -> Found:
        for token in cluster.response(agent, TOKENS) or ():
            name = token.get("Name") or token.get("Description") or token["AccessorID"][:8]
            if not token.get("ExpirationTime") or token.get("AuthMethod") or name.startswith(("OIDC-", "JWT-")):
                continue
            if (end := datetime.fromisoformat(token["ExpirationTime"])) < cluster.hosts[0].observed_at + SOON:
                yield (
                    cluster.with_role(f"{agent}_servers"),
                    about(f"the {agent} token {name!r} expires on {end:%Y-%m-%d}", agent=agent, name=name),
                )

    return each(cluster.agents, judge)


@rule("automatic-upgrades", "warning", remedy="Roll out new images instead, or exclude these packages.", on_images=True)
def automatic_upgrades(host: HostFacts) -> Iterator[About]:
    """All hosts restart their agents, or reboot, within the same hour. Security updates alone do not count."""
    text, enabled = host.section("upgrades"), {unit for unit, state in host.unit_files().items() if state == "enabled"}
    if "apt-daily-upgrade.timer" in enabled and re.search(r'Periodic::Unattended-Upgrade "(?!0")', text):
        if re.search(r'Automatic-Reboot "(true|1|yes)"', text):
            yield about("unattended-upgrades reboots the host (Automatic-Reboot)", setting="Automatic-Reboot")
        origins = re.findall(r'(?:Origins-Pattern|Allowed-Origins):: "([^"]*)"', text)
        wide = [one for one in origins if re.search(r"(?i)hashicorp|docker|^(o|origin|site)=\*$|^\*:", one)]
        if wide and not re.search(r'Package-Blacklist:: "[^"]*nomad', text):
            yield about(f"unattended-upgrades installs packages from {', '.join(wide)}", name=wide)
    timers = sorted(unit for unit in enabled if unit.startswith("dnf"))
    installs = any("install" in unit for unit in timers) or re.search(r"apply_updates\s*=\s*(?i:yes|true|1)", text)
    if timers and installs and not re.search(r"upgrade_type\s*=\s*security", text):
        yield about(f"{timers[0]} installs all updates", unit=timers[0])
