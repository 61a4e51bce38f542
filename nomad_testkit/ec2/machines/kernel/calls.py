"""Intercept a host's system calls for resource limits and swap (seccomp_unotify(2)), whichever program makes them."""

import contextlib
import ctypes
import errno
import fcntl
import os
import select
import struct
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from nomad_testkit.ec2.api_failures import log_crash
from nomad_testkit.ec2.machines.syscalls import call, closing_fd

_ARCHITECTURE, _SECCOMP, _NUMBERS = {
    "x86_64": (0xC000003E, 317, {302: "prlimit", 167: "swapon", 168: "swapoff", 285: "fallocate"}),
    "aarch64": (0xC00000B7, 277, {261: "prlimit", 224: "swapon", 225: "swapoff", 47: "fallocate"}),
}.get(os.uname().machine, (0, -1, {}))
_SET_MODE_FILTER, _NEW_LISTENER, _SPEC_ALLOW = 1, 8, 4
_RECEIVE, _SEND, _CONTINUE = 0xC0502100, 0xC0182101, 1
_ALLOW, _NOTIFY = 0x7FFF0000, 0x7FC00000
_LOAD, _IF_EQUAL, _IF_AT_LEAST, _RETURN = 0x20, 0x15, 0x35, 0x06
LARGE_FILE = 64 << 20
"""The bytes from which fallocate(2) is intercepted."""


@dataclass(frozen=True, slots=True)
class Call:
    """A system call whose process waits."""

    name: str
    pid: int
    arguments: tuple[int, ...]

    @property
    def process(self) -> Path:
        """The caller's folder in /proc."""
        return Path(f"/proc/{self.pid}")

    @property
    def program(self) -> str:
        """The name of the caller's binary."""
        binary = os.readlink(f"/proc/{self.pid}/exe")  # noqa: PTH115 - pathlib would take most of a call's time
        return binary.rpartition("/")[2].removesuffix(" (deleted)")

    @property
    def user(self) -> int:
        """The caller's effective user id on this machine."""
        return int((self.process / "status").read_bytes().partition(b"\nUid:")[2].split()[1])

    def memory(self, address: int, count: int) -> bytes:
        """Read from the caller's memory. Raises OSError."""
        with closing_fd(os.open(f"/proc/{self.pid}/mem", os.O_RDONLY | os.O_CLOEXEC)) as memory:
            return os.pread(memory, count, address & (2**63 - 1))


Handler = Callable[[Call], int | None]
"""Returns 0 for a success, an errno for a failure, and None to leave the call to the kernel."""


def intercept() -> int:
    """Intercept the calls of the calling thread, for good, and of the processes that it starts.

    Returns the descriptor for `serve`. Raises OSError, as where a container's manager intercepts calls already.
    """
    code = _program()
    instructions = ctypes.create_string_buffer(code)
    program = struct.pack("HP", len(code) // 8, ctypes.addressof(instructions))
    flags = ctypes.c_uint(_NEW_LISTENER | _SPEC_ALLOW)
    return call(_SECCOMP, "seccomp", ctypes.c_uint(_SET_MODE_FILTER), flags, program)


def serve(listener: int, handle: Handler) -> None:
    """Answer calls until all intercepted processes have ended, and close the descriptor."""
    poll = select.poll()
    poll.register(listener, select.POLLIN)
    with closing_fd(listener):
        while poll.poll()[0][1] & (select.POLLIN | select.POLLERR):
            with contextlib.suppress(FileNotFoundError, InterruptedError):  # a signal has ended the call
                _answer(listener, handle)


def _answer(listener: int, handle: Handler) -> None:
    request = bytearray(80)
    fcntl.ioctl(listener, _RECEIVE, request)
    key, pid, number, *arguments = struct.unpack("=QI4xi12x6Q", request)
    try:
        result = handle(Call(_NUMBERS[number], pid, tuple(arguments)))
    except Exception as error:  # without an answer the host would hang
        if not isinstance(error, OSError):
            log_crash(f"the simulated {_NUMBERS[number]}", error)
        result = errno.EFAULT if _NUMBERS[number].startswith("swap") else None
    fcntl.ioctl(listener, _SEND, struct.pack("=QqiI", key, 0, -(result or 0), _CONTINUE if result is None else 0))


def _program() -> bytes:
    """Return the filter. In ``struct seccomp_data`` the number is at 0, the architecture at 4, arguments from 16."""
    number = {name: value for value, name in _NUMBERS.items()}
    steps: list[tuple[int, int, str, str] | str] = [
        *((_LOAD, 4, "", ""), (_IF_EQUAL, _ARCHITECTURE, "", "allow"), (_LOAD, 0, "", "")),
        *((_IF_EQUAL, number.get(name, 0), "notify", "") for name in ("swapon", "swapoff")),
        *((_IF_EQUAL, number.get("fallocate", 0), "length", ""), (_IF_EQUAL, number.get("prlimit", 0), "", "allow")),
        # Without a new limit, a program only reads.
        *((_LOAD, 32, "", ""), (_IF_EQUAL, 0, "", "notify"), (_LOAD, 36, "", ""), (_IF_EQUAL, 0, "allow", "notify")),
        "length",
        *((_LOAD, 44, "", ""), (_IF_EQUAL, 0, "", "notify")),
        *((_LOAD, 40, "", ""), (_IF_AT_LEAST, LARGE_FILE, "notify", "allow")),
        *("allow", (_RETURN, _ALLOW, "", ""), "notify", (_RETURN, _NOTIFY, "", "")),
    ]
    code: list[tuple[int, int, str, str]] = []
    labels = {}
    for step in steps:
        if isinstance(step, str):
            labels[step] = len(code)
        else:
            code.append(step)
    return b"".join(
        struct.pack("=HBBI", kind, *(labels[to] - place - 1 if to else 0 for to in (yes, no)), value)
        for place, (kind, value, yes, no) in enumerate(code)
    )
