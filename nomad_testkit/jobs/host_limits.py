"""What a job's tasks ask of a host that the test cannot give, whatever is declared. The scheduler sees little of it."""

import math
import os
import re
import resource
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from nomad_testkit.examples.client_options import capability_name
from nomad_testkit.jobs.task_configs import Json, blocks_at, connects_of, tasks_of, text_at, texts_at

_RUNTIMES = ("", "runc", "io.containerd.runc.v2")
_LOG_DRIVERS = ("", "json-file", "local", "journald", "none", "syslog", "gelf", "fluentd")
"""Another job may be the collector of the last three."""
_WITHHELD_CAPABILITIES = (
    *("all", "sys_module", "sys_rawio", "sys_pacct", "sys_time", "mac_override", "mac_admin", "syslog", "wake_alarm"),
    *("block_suspend", "audit_read", "perfmon", "bpf", "checkpoint_restore"),
)
"""Those that systemd-nspawn does not give to a host."""
_DEVICES = ("console", "full", "net/tun", "null", "ptmx", "random", "tty", "urandom", "zero")
_LAST_ID = 65535
_CAP_SYS_RESOURCE = 24


@dataclass(frozen=True, slots=True)
class HostCeilings:
    """The most that a declared client gets of a machine. The defaults are those of a large one."""

    processors: int = 8
    nofile: float = 524288
    memlock: float = math.inf

    @classmethod
    def of_this_machine(cls) -> HostCeilings:
        """In a container even root may be unable to raise its own limits."""
        most = cls()
        processors = min(most.processors, os.process_cpu_count() or 1)
        with suppress(OSError):  # only Linux has the file
            for mask in re.findall(r"CapBnd:\s*(\w+)", Path("/proc/self/status").read_text()):
                if not int(mask, 16) >> _CAP_SYS_RESOURCE & 1:
                    files, locked = (
                        resource.getrlimit(kind)[1] for kind in (resource.RLIMIT_NOFILE, resource.RLIMIT_MEMLOCK)
                    )
                    return cls(
                        processors, min(files, most.nofile), math.inf if locked == resource.RLIM_INFINITY else locked
                    )
        return cls(processors)


def missing_software(job: Json) -> list[str]:
    """List the runtimes and plugins that a job needs, and the default AMI does not have."""
    found: list[str] = []
    for group in _groups(job):
        for task in tasks_of(group):
            if task.get("Driver") == "docker":
                found += _of_docker(task.get("Config") or {})
        proxies = [(connect.get("SidecarService") or {}).get("Proxy") or {} for connect in connects_of(group)]
        if any(proxy.get("TransparentProxy") is not None for proxy in proxies):
            found.append("the plugin consul-cni, for a transparent proxy")
    return [f"the test's hosts do not have {what}" for what in dict.fromkeys(found) if "${" not in what]


def embedded_limits(job: Json, ceilings: HostCeilings) -> list[str]:
    """List why a job cannot run on embedded hosts, which are containers themselves."""
    found = []
    for group in _groups(job):
        cores = sum((task.get("Resources") or {}).get("Cores") or 0 for task in group["Tasks"])
        if cores > ceilings.processors:
            found.append(f"{cores} cores, since it gets {ceilings.processors} of this machine")
        for task in tasks_of(group):
            config = task.get("Config") or {}
            added = map(capability_name, texts_at(config, "cap_add"))
            found += [f"the capability {name}" for name in added if name in _WITHHELD_CAPABILITIES]
            if task.get("Driver") == "docker":
                found += _of_container(config, task.get("User") or "", ceilings)
            if task.get("Driver") == "exec" and task.get("User") == "root":
                found.append("all capabilities, which exec gives to the user root")
    return [f"an embedded host cannot provide {what}" for what in dict.fromkeys(found)]


def _groups(job: Json) -> list[Json]:
    return [group for group in job["TaskGroups"] if group["Count"]]


def _of_docker(config: Json) -> Iterator[str]:
    if (runtime := text_at(config, "runtime")) not in _RUNTIMES:
        yield f"the runtime {runtime}"
    for logging in blocks_at(config, "logging"):
        if (name := text_at(logging, "type") or text_at(logging, "driver")) not in _LOG_DRIVERS:
            yield f"the log driver {name}"
    options = [block for mount in blocks_at(config, "mount", "mounts") for block in blocks_at(mount, "volume_options")]
    drivers = [driver for block in options for driver in blocks_at(block, "driver_config")]
    for name in (text_at(config, "volume_driver"), *(text_at(driver, "name") for driver in drivers)):
        if name not in ("", "local"):
            yield f"the volume driver {name}"
    for block in (block for driver in drivers for block in blocks_at(driver, "options")):
        if (kind := text_at(block, "type")) in ("nfs", "nfs4", "cifs"):
            yield f"the server of a volume of the type {kind}"
    if address := text_at(config, "ipv4_address") or text_at(config, "ipv6_address"):
        yield f"a Docker network with the address {address}"


def _of_container(config: Json, user: str, ceilings: HostCeilings) -> Iterator[str]:
    if text_at(config, "privileged") == "true":
        yield "privileged containers"
    for device in blocks_at(config, "devices"):
        if (path := text_at(device, "host_path")).removeprefix("/dev/") not in _DEVICES:
            yield f"the device {path}"
    for limits in blocks_at(config, "ulimit"):
        for name, most in (("nofile", ceilings.nofile), ("memlock", ceilings.memlock)):
            asked = text_at(limits, name).rpartition(":")[2]
            if _exceeds(asked, most) or (asked == "-1" and most < math.inf):
                yield f"the ulimit {name} above {most}"
    if any(_exceeds(number, _LAST_ID) for number in user.split(":")):
        yield f"a user or group id above {_LAST_ID}"
    if any(blocks_at(config, "storage_opt")):
        yield "storage options"


def _exceeds(text: str, most: float) -> bool:
    return text.isdecimal() and float(text) > most
