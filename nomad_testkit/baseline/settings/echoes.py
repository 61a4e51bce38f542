"""Reduce the differences that one edit of a setting causes in several sections to one."""

import re
from collections.abc import Sequence
from dataclasses import replace

from nomad_testkit.baseline.difference import Difference
from nomad_testkit.baseline.record import FINDINGS, HOST, LIMITS, kind_of
from nomad_testkit.baseline.views.settings import SETTINGS

_LIMITS = {
    "LimitNOFILE": "limit of open files",
    "LimitNPROC": "limit of processes",
    "LimitMEMLOCK": "limit of locked memory",
    "LimitAS": "limit of address space",
    "LimitFSIZE": "limit of file size",
    "TasksMax": "limit of tasks",
    "MemoryMax": "limit of memory",
    "OOMScoreAdjust": "OOM score",
    "UMask": "umask",
    "User": "user",
}
_FINDINGS = {
    r"unit (nomad|consul): (Restart|StartLimit\w+)": "no-restart",
    r"unit nomad: KillMode": "kill-mode",
    r"unit (nomad|consul): (KillSignal|Timeout(Stop)?Sec)": "abrupt-stop",
    r"unit nomad: After": "bound-to-consul",
    r"unit (nomad|consul): LimitNOFILE": "open-files-limit",
    r"unit (nomad|consul): (TasksMax|LimitNPROC|MemoryMax)": "process-limit",
    r"unit consul: User": "consul-as-root",
    r"config \w+: (server\.)?encrypt": "gossip-unencrypted",
    r"config \w+: (ACL\.|ACLs)Enabled": "acls-disabled",
    r"config \w+: .*RetryJoin(LAN)?": "no-retry-join",
    r"config \w+: .*LogRotateMaxFiles": "logs-unbounded",
    r"config nomad: (Client\.Drain\..*|LeaveOnTerm)": "no-drain",
}
_ECHOES = (
    (r"config nomad: Client\.NodeClass", r"node: node_class"),
    (r"config nomad: Client\.NodePool", r"node: node_pool"),
    (r"config nomad: Datacenter", r"node: datacenter"),
    (r"config consul: Datacenter", r"node: attr\.consul\.datacenter"),
    (r"config consul: GRPCPort", r"node: attr\.consul\.grpc"),
    (r"config consul: ConnectEnabled", r"node: attr\.consul\.connect"),
    (r"config nomad: Client\.Meta\.(.+)", r"node: meta\.{}"),
    (r"config nomad: Client\.HostVolumes\.(.+)\.\w+", r"node: host_volume\.{}( is writable)?"),
    (r"config nomad: Client\.HostNetworks\.(.+)\.\w+", r"node: host_network\.{}"),
    (r"config nomad: Plugins\.(\w+)\.Config\.enabled", r"node: (driver {0} .*|attr\.driver\.{0})|task {0}: .*"),
    (r"config nomad: Plugins\.(\w+)\.Config\.(?:allow_)?(\w+).*", r"node: attr\.driver\.{}\.{}\.enabled"),
    (r"config nomad: Plugins\.(\w+)\.Config\.allow_caps", r"task {}: capabilities"),
    (r"config nomad: Telemetry\.PublishAllocationMetrics", r"metrics nomad: .*\.client\.allocs\..*"),
    (r"config nomad: Telemetry\.PublishNodeMetrics", r"metrics nomad: .*\.client\.(?!allocs\.).*"),
    (r"config (\w+): Telemetry\.(?:DisableHostname|UseNodeName|MetricsPrefix)", r"metrics {}: .*"),
    (r"unit nomad: Environment=(\w+)", r"task \w+: variable {}"),
    (r"settings: (\w+) of /.*", r"task \w+: variable {}"),
    (r"settings: (\S+) of sysctl", r"host: sysctl {}"),
    *((rf"unit (\S+): {directive}", f"limits {{}}: {fact}") for directive, fact in _LIMITS.items()),
    *((f"unit nomad: {directive}", f"task (raw_)?exec: {fact}") for directive, fact in _LIMITS.items()),
    *((setting, rf"findings: {rule}\b.*") for setting, rule in _FINDINGS.items()),
)
"""The subject of a setting, and those of the facts that follow from it, with the groups of the first filled in."""
_OF_A_REMOVAL = ((r"config nomad: Client\.HostVolumes\.(.+)\.Path", r"node: host_volume\.{} writers"),)
_KEEP_THEIR_IDS = (FINDINGS, LIMITS, HOST)
"""The audit or a rollout reports these losses too, and acceptances of earlier releases have them."""


def without_echoes(differences: Sequence[Difference]) -> list[Difference]:
    """Keep one difference for each changed setting. It is a loss if any of them was."""
    found = dict(enumerate(differences))
    for at, cause in enumerate(differences):
        if at not in found or not (pattern := _echoes_of(cause)):
            continue
        places = [
            place
            for place, one in found.items()
            if (one.group, one.hosts) == (cause.group, cause.hosts) and re.fullmatch(pattern, _subject(one))
        ]
        losses = [one for one in map(found.pop, places) if one.is_loss]
        standing = _standing_for(cause, losses)
        if standing:
            del found[at]
            found |= zip(places, standing, strict=False)
    return [found[at] for at in sorted(found)]


def stands_for(one: Difference, subject: str) -> bool:
    """Return whether a difference is that of a fact, or of the setting from which the fact follows."""
    return subject == _subject(one) or bool(re.fullmatch(_echoes_of(one), subject))


def _standing_for(cause: Difference, losses: Sequence[Difference]) -> list[Difference]:
    """Return the losses that are reported in place of their cause."""
    for kind in _KEEP_THEIR_IDS:
        if some := [one for one in losses if kind_of(one.section) == kind]:
            is_explained = len(some) == 1 and (cause.is_loss or kind != FINDINGS)
            return [replace(some[0], sentence=cause.sentence)] if is_explained else some
    return [] if cause.is_loss else list(losses)


def _echoes_of(cause: Difference) -> str:
    rows = (*_ECHOES, *_OF_A_REMOVAL) if None in (cause.old, cause.new) else _ECHOES
    matches = ((re.fullmatch(setting, _subject(cause)), echo) for setting, echo in rows)
    return "|".join(echo.format(*map(re.escape, found.groups(""))) for found, echo in matches if found)


def _subject(one: Difference) -> str:
    if one.section == SETTINGS and one.key.startswith("/"):  # the losses of a file share a key
        return f"{SETTINGS}: {one.old} of {one.key}"
    return f"{one.section}: {one.key}"
