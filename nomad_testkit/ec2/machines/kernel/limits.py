"""Resource limits beyond the hard limit, which root can raise on EC2, but not in a user namespace."""

import resource
import struct
from collections.abc import Callable

from nomad_testkit.ec2.machines.kernel.calls import Call
from nomad_testkit.ec2.machines.kernel.record import LIMITS, Record

UNLIMITED = 2**64 - 1
_USUAL_FILES = 524288
"""systemd's default hard limit; this machine's own may be lower."""
_SHELLS = ("bash", "busybox", "dash", "ksh", "prlimit", "sh", "zsh")
_LOGINS = ("cron", "crond", "runuser", "sshd", "sshd-session", "su", "sudo")
"""They apply limits.conf, and some refuse the session if that fails. All other programs learn the true limit."""
_OPTIONS = dict(enumerate("tfdscmunlvxiqerR"))
"""The options of `ulimit`, by the numbers of the resources."""


class Limits:
    """The limits of one host, whose root is the user `base`; `most_files` returns its fs.nr_open."""

    def __init__(self, base: int, most_files: Callable[[], int], record: Record) -> None:
        self._base, self._most_files, self._record = base, most_files, record
        self._granted_files = _USUAL_FILES

    def set(self, call: Call) -> int | None:
        """Give a process that would get a limit on EC2 as much of it as it can have here. Raises OSError."""
        target, kind, new, old = call.arguments[:4]
        if target or old or kind not in _OPTIONS or (program := call.program) not in (*_SHELLS, *_LOGINS):
            return None
        soft, hard = struct.unpack("=QQ", call.memory(new, 16))
        actual = resource.prlimit(call.pid, kind)[1] % (UNLIMITED + 1)
        if max(soft, hard) <= actual:  # most calls; they skip the slow lookup of the user
            return None
        if not self._succeeds_on_ec2(kind, soft, hard, actual, is_root=call.user == self._base):
            return None
        resource.prlimit(call.pid, kind, (min(soft, actual), min(hard, actual)))
        if kind == resource.RLIMIT_NOFILE:
            self._granted_files = max(self._granted_files, hard)
        # sudo lifts several limits for itself.
        if program in _SHELLS or (kind == resource.RLIMIT_NOFILE and soft > actual):
            self._record.add(LIMITS, f"ulimit -{_OPTIONS[kind]}")
        return 0

    def _succeeds_on_ec2(self, kind: int, soft: int, hard: int, actual: int, *, is_root: bool) -> bool:
        if kind != resource.RLIMIT_NOFILE:
            return is_root and soft <= hard
        is_capped = actual >= min(resource.getrlimit(kind)[1], _USUAL_FILES)
        on_ec2 = self._granted_files if is_capped else actual
        wanted = on_ec2 if hard == actual else hard  # `ulimit -S` passes on the hard limit that it has read
        return soft <= wanted <= (self._most_files() if is_root else on_ec2)
