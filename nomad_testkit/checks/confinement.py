"""What confines a Nomad client, and with it the tasks that it starts: its umask, and the sandbox of its unit."""

import re
import shlex
from contextlib import suppress

from nomad_testkit.cluster.host import Host
from nomad_testkit.errors import Cause, HostError
from nomad_testkit.wait import Broken

_DENIED = re.compile(r"permission denied|operation not permitted|read-only file system", re.IGNORECASE)
_SANDBOX = re.compile(
    r"(Protect|Private|Restrict)[A-Z]\w+|(ReadOnly|Inaccessible|NoExec)Paths|SystemCallFilter|CapabilityBoundingSet"
    r"|NoNewPrivileges|MemoryDenyWriteExecute|DevicePolicy|DynamicUser"
)
"""The settings of systemd.exec(5) that take something away."""
_OFF = ("", "no", "false", "off", "0", "default", "auto")
_READ_AND_ENTER = 0o055
"""What a task of another user needs of the directories that the agent creates."""


def with_confinement(host: Host, failure: Broken) -> Broken:
    """Add the settings that confine a host's Nomad agent to the failure of a task that was denied something."""
    if not _DENIED.search(failure.reason):
        return failure
    with suppress(HostError, KeyError):
        agent = host.survey()["nomad"]
        script = f"grep ^Umask: /proc/{agent.pid}/status"
        if agent.unit:
            script += f"; systemctl cat -- {shlex.quote(agent.unit)}"
        if settings := confining(host.run(script, sudo=True, check=False).stdout):
            remedy = "Remove {} from what starts the Nomad client: it also applies to tasks and their directories."
            causes = tuple(Cause("task-denied", one, remedy=remedy.format(one)) for one in settings)
            return Broken(f"Nomad runs with {', '.join(settings)}, and the task failed: {failure.reason}", causes)
    return failure


def confining(text: str) -> list[str]:
    r"""List the confining settings in a process's status and the text of its unit; a later line replaces an earlier.

    >>> confining("Umask:\t0077\n[Service]\nPrivateTmp=yes\nProtectHome=yes\nPrivateTmp=no\n")
    ['UMask=0077', 'ProtectHome=yes']
    """
    settings = {}
    if (umask := re.search(r"^Umask:\s*([0-7]+)", text, re.MULTILINE)) and int(umask[1], 8) & _READ_AND_ENTER:
        settings["UMask"] = umask[1]
    for name, value in re.findall(r"^[ \t]*(\w+)[ \t]*=(.*)", text, re.MULTILINE):
        if _SANDBOX.fullmatch(name):
            settings[name] = value.strip()
    return [f"{name}={value}" for name, value in settings.items() if value.lower() not in _OFF]
