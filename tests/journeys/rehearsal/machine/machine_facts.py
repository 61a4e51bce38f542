"""Compare this machine with what it was: `machine_facts.py first | compare | before-dpkg | after-dpkg`, as root.

What dpkg does to files and unit files belongs to the packages, so apt calls this around it. Everything else counts.
"""

import json
import os
import re
import stat
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

Facts = dict[str, str]

KEPT = Path("/var/log/rehearsal")
OURS = ("/root/.cache/nomad-testkit", "/root/.local/state/nomad-testkit", "/home/ada/cluster")
"""The documented directories, and the repository."""
EMPTY = ("/root/.terraform.d",)
"""Terraform and OpenTofu create the directory for their settings at every start."""
SYSTEMS = re.compile(
    r"/(proc|sys|opt/rehearsal|home/ada/\.cache)|/var/(log|cache/apt|lib/(apt|dpkg))"
    r"|/dev/(?!shm\b).*"  # a driver that the kernel has loaded brings its devices
    r"|/run/(agetty\.reload|log|sudo|udev|user|utmp|whole-sysfs|systemd/(?!(machines|nspawn|system|transient)\b).*)"
)
"""Where the kernel, systemd, logins, apt and pip keep their own books."""
COUNTERS = re.compile(
    r"fs\.(aio-nr|dentry-state|file-nr|inode-|quota\.)|kernel\.(ns_last_pid|pty\.nr|random\.|perf_event_max_sample)"
    r"|net\.netfilter\.(nf_conntrack_count|nf_log\.)|net\.ipv4\.tcp_available_"
)
OWN_LOOPS = "if systemd-detect-virt --quiet --container; then grep -v '/#[0-9]* (deleted)$'; else cat; fi"
"""A container also sees the unnamed disks of the hosts of other suites, since they share its kernel."""
LISTS = {
    "mount": "cat /proc/1/mountinfo",
    "link": "ip -oneline link",
    "address": "ip -oneline address",
    "route": "ip -4 route show table all; ip -6 route show table all",
    "routing rule": "ip -4 rule; ip -6 rule",
    "nftables": "nft --stateless list ruleset",
    "listener": "ss --no-header --listening --tcp --udp --numeric | awk '{print $1, $5}'",
    "loop device": f"grep -hs /nomad-testkit /sys/block/loop*/loop/backing_file | {OWN_LOOPS} || true",
    "cgroup": "find /sys/fs/cgroup -name 'nomad-testkit*' -prune",
    "running unit": "systemctl --plain --no-legend --state=running,failed list-units | awk '{print $1, $4}'",
    "unit file": "systemctl --no-legend list-unit-files | awk '{print $1, $2}'",
    "account": "getent passwd; getent group",
}
OF_PACKAGES = ("file ", "unit file ", "account ")


def lines(command: str) -> list[str]:
    return subprocess.run(["sh", "-ec", command], stdout=subprocess.PIPE, text=True, check=True).stdout.splitlines()


def files(folder: str) -> Iterator[tuple[str, str]]:
    for entry in os.scandir(folder):
        if entry.path in OURS or SYSTEMS.fullmatch(entry.path):
            continue
        status = entry.stat(follow_symlinks=False)
        facts = f"{stat.filemode(status.st_mode)} {status.st_uid}:{status.st_gid}"
        if stat.S_ISREG(status.st_mode):
            facts += f", {status.st_size} bytes, written at {status.st_mtime}"
        elif stat.S_ISLNK(status.st_mode):
            facts += f" -> {Path(entry.path).readlink()}"
        if entry.path not in EMPTY and not any(ours.startswith(f"{entry.path}/") for ours in OURS):
            yield f"file {entry.path}", facts
        if stat.S_ISDIR(status.st_mode):
            yield from files(entry.path)


def facts_now() -> Facts:
    sysctls = (line.partition(" = ") for line in lines("sysctl --all 2>/dev/null") if not COUNTERS.match(line))
    found = {f"sysctl {name}": value for name, _, value in sysctls}
    for kind, command in LISTS.items():
        found |= {f"{kind} {line}": "there" for line in lines(command)}
    return found | dict(files("/"))


def changed(old: Facts, new: Facts) -> list[str]:
    """List the keys that differ. A module that the kernel has loaded brings sysctls that had no value before."""
    keys = {*old, *(key for key in new if not key.startswith("sysctl "))}
    return sorted(key for key in keys if old.get(key) != new.get(key))


def load(name: str) -> Facts:
    return dict(json.loads((KEPT / name).read_text()))


def save(name: str, facts: Facts) -> None:
    KEPT.mkdir(exist_ok=True)
    (KEPT / name).write_text(json.dumps(facts))


def main(verb: str) -> int:
    now = facts_now()
    if verb in ("first", "before-dpkg"):
        save(verb, now)
        return 0
    expected = load("first")
    if verb == "after-dpkg":
        of_dpkg = {key for key in changed(load("before-dpkg"), now) if key.startswith(OF_PACKAGES)}
        kept = {key: value for key, value in expected.items() if key not in of_dpkg}
        save("first", kept | {key: now[key] for key in of_dpkg if key in now})
        return 0
    differences = changed(expected, now)
    # Files last: a lost mount hides thousands, and only the first differences are printed.
    for key in sorted(differences, key=lambda key: key.startswith("file "))[:40]:
        print(f"the machine has changed: {key}: was {expected.get(key, 'absent')}, is {now.get(key, 'absent')}")
    save("first", now)  # so that the next command is not blamed too
    return int(bool(differences))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
