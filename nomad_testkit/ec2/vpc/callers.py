"""Which users of this machine can reach a cloud, decided by the owner of the sending socket.

The rules are in an nftables table that belongs to the process that made it (`flags owner`, Linux 5.12). The kernel
removes the table when that process ends, however it ends, so no rule outlives a cloud.
"""

import contextlib
import functools
import os
import subprocess
from collections.abc import Mapping, Sequence

from nomad_testkit.errors import Ec2Error, TestkitError
from nomad_testkit.programs import complete, run
from nomad_testkit.wait import Broken, Deadline, Ok, Pending, wait_until

_SECONDS = 60.0


def callers(users: Sequence[int], environ: Mapping[str, str]) -> tuple[int, ...]:
    """List the users who may call: root, the user behind sudo, whose browser opens the agents' pages, and `users`.

    >>> callers([1001], {"SUDO_UID": "1000"})
    (0, 1000, 1001)
    """
    behind = environ.get("SUDO_UID", "")
    sudo = [int(behind)] if behind.isascii() and behind.isdecimal() else []
    return tuple(sorted({0, *sudo, *users}))


class CallerFilter:
    """Rejects packets of all other users through a link, until it is closed or its process ends.

    Raises Ec2Error if the kernel does not support tables with an owner.
    """

    def __init__(self, link: str, users: Sequence[int]) -> None:
        self._process = subprocess.Popen(
            ["setpriv", "--pdeathsig", "KILL", "nft", "--interactive"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            env={**os.environ, "TERM": "dumb", "HOME": "/nonexistent"},  # no history of commands
        )
        try:
            self._hold(link, users)
        except TestkitError as error:
            self.close()
            raise Ec2Error(f"other users cannot be kept out: {error}") from error
        except BaseException:
            self.close()
            raise

    def _hold(self, link: str, users: Sequence[int]) -> None:
        others = f'oifname "{link}" meta skuid != {{ {", ".join(map(str, users))} }}'
        assert self._process.stdin is not None
        for line in (
            f"add table ip {link} {{ flags owner; }}",
            f"add chain ip {link} callers {{ type filter hook output priority 0; policy accept; }}",
            f"add rule ip {link} callers {others} meta l4proto tcp reject with tcp reset",
            f"add rule ip {link} callers {others} reject",
        ):
            self._process.stdin.write(line + "\n")
        self._process.stdin.flush()

        def probe() -> Ok[None] | Pending | Broken:
            if self._process.poll() is not None:
                assert self._process.stdout is not None
                return Broken(f"nft ended with status {self._process.returncode}: {self._process.stdout.read()}")
            listed = complete("nft", "list", "table", "ip", link)
            rules = [line for line in listed.stdout.splitlines() if "reject" in line]
            return Ok(None) if len(rules) == 2 else Pending(listed.stdout.strip() or listed.stderr.strip())

        wait_until(f"the rules of {link}", probe, deadline=Deadline.after(_SECONDS), interval=0.01)

    @property
    def pid(self) -> int:
        """The process that owns the rules."""
        return self._process.pid

    def close(self) -> None:
        """Remove the rules."""
        self._process.kill()
        self._process.wait()
        for pipe in (self._process.stdin, self._process.stdout):
            if pipe is not None:
                with contextlib.suppress(BrokenPipeError):
                    pipe.close()


@functools.cache
def missing_filter() -> str:
    """Return why other users of this machine cannot be kept out of a cloud; empty if they can. Needs root."""
    rules = "table ip nomadtk { flags owner; chain c { meta skuid != { 0, 1 } reject; }; }"
    try:
        run("unshare", "--net", "nft", "-f", "-", stdin=rules, error=Ec2Error)
    except Ec2Error as error:
        return f"nftables cannot create a table with an owner: {str(error).splitlines()[0]}"
    return ""
