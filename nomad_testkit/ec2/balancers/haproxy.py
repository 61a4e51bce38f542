"""The HAProxy of one load balancer, in a network namespace that is linked to the cloud like a host's.

So security groups, network ACLs and public addresses apply to it as to a host. It runs in the cloud's pid namespace,
and ends with the cloud.
"""

import csv
import os
import re
import secrets
import shutil
import signal
import socket
import subprocess
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path

from nomad_testkit import programs
from nomad_testkit.ec2.balancers.haproxy_config import CONFIG, STATE, backend, files, with_new_servers_down
from nomad_testkit.ec2.balancers.spec import Balancer, Pool
from nomad_testkit.ec2.vpc.relays import close_relay, open_relay
from nomad_testkit.errors import Ec2Error, TestkitError
from nomad_testkit.files.private import owner_only
from nomad_testkit.wait import Broken, Deadline, Ok, Pending, wait_until

_NOBODY = 65534
_CAPABILITIES = "-all,+net_bind_service,+net_raw"
"""To listen on low ports, and to connect from a client's address."""
_SECONDS = 60.0


@dataclass(frozen=True, slots=True)
class CheckResult:
    """What the health checks have found out about a target."""

    up: bool
    status: str
    """HAProxy's name for the result of the last check, such as L4TOUT."""
    code: str = ""
    """The HTTP status of the last check."""


class Haproxy:
    """An HAProxy with its files in a new folder below `parent`; `apply` starts it."""

    def __init__(self, parent: Path) -> None:
        self._folder = parent / secrets.token_hex(8)
        self._process: subprocess.Popen[bytes] | None = None
        self._applied: Balancer | None = None

    @property
    def exited(self) -> bool:
        """Whether it has exited by itself, for example for lack of memory."""
        return self._process is not None and self._process.poll() is not None

    def apply(self, balancer: Balancer) -> None:
        """Start or reload it, and wait until the settings are in force. Open connections stay. Raises TestkitError."""
        if self._applied is not None and self._applied.links != balancer.links:
            self.stop()
        if self._process is None or self.exited:
            self._start(replace(balancer, listeners=()))
        if balancer != self._applied:
            self._reload(balancer)

    def _start(self, empty: Balancer) -> None:
        self.stop()
        self._folder.parent.mkdir(exist_ok=True)
        self._folder.parent.chmod(0o711)
        self._folder.mkdir(mode=0o700)
        os.chown(self._folder, _NOBODY, _NOBODY)
        self._write({STATE: "1\n", **files(empty, str(self._folder))})
        with (self._folder / "log").open("ab") as log:
            self._process = subprocess.Popen(
                [
                    *("unshare", "--net", "setpriv", f"--reuid={_NOBODY}", f"--regid={_NOBODY}", "--clear-groups"),
                    *(f"--inh-caps={_CAPABILITIES}", f"--ambient-caps={_CAPABILITIES}", "--no-new-privs"),
                    *(programs.find("haproxy") or "haproxy", "-W", "-S", str(self._folder / "master.sock")),
                    *("-f", str(self._folder / CONFIG)),
                ],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                cwd="/",
                env={"PATH": os.environ.get("PATH", os.defpath)},
                start_new_session=True,
            )
        self._applied = empty
        self._await("HAProxy to start", lambda shown: bool(_workers(shown)))
        namespace = f"/proc/{self._process.pid}/ns/net"
        for link in empty.links:
            link.attach(namespace)
        open_relay(empty.links[0], namespace)

    def _reload(self, balancer: Balancer) -> None:
        shown = self._ask("show proc")
        state = with_new_servers_down(self._ask("@1 show servers state"), balancer)
        self._write({STATE: state, **files(balancer, str(self._folder))})
        with suppress(OSError):  # older versions close the connection at once
            self._ask("reload")
        self._await("HAProxy to reload", lambda now: _reloads(now) > _reloads(shown))
        if set(_workers(self._ask("show proc"))) <= set(_workers(shown)):
            raise Ec2Error(f"HAProxy refused its configuration: {self._alerts()}")
        self._applied = balancer

    def _await(self, what: str, done: Callable[[str], bool]) -> None:
        def probe() -> Ok[None] | Pending | Broken:
            if self.exited:
                return Broken(f"it exited: {self._alerts()}")
            try:
                return Ok(None) if done(self._ask("show proc")) else Pending("no new worker")
            except OSError as error:
                return Pending(str(error))

        wait_until(what, probe, deadline=Deadline.after(_SECONDS), interval=0.01)

    def _alerts(self) -> str:
        lines = (self._folder / "log").read_text(errors="replace").splitlines()
        return " ".join([line for line in lines if not line.startswith(("[NOTICE]", "[WARNING]"))][-5:])

    def _write(self, contents: dict[str, str]) -> None:
        for name, text in contents.items():
            # The folder is HAProxy's, so nothing in it is followed or reused.
            (path := self._folder / name).unlink(missing_ok=True)
            with open(path, "x", opener=owner_only) as file:
                os.fchown(file.fileno(), _NOBODY, _NOBODY)
                file.write(text)

    def _ask(self, command: str) -> str:
        with socket.socket(socket.AF_UNIX) as connection:
            connection.settimeout(_SECONDS)
            connection.connect(str(self._folder / "master.sock"))
            connection.sendall(f"{command}\n".encode())
            connection.shutdown(socket.SHUT_WR)
            with connection.makefile(errors="replace") as answer:
                return answer.read()

    def results(self, pool: Pool) -> dict[str, CheckResult]:
        """Return the results of the health checks by server; a server that is not checked yet has none."""
        try:
            table = self._ask(f"@1 show stat {backend(pool)} 4 -1")  # 4 selects servers
        except OSError:
            return {}
        rows = csv.DictReader(table.splitlines())
        # A star marks a check that is in progress.
        last = [(row, row["check_status"].removeprefix("*").strip()) for row in rows]
        return {
            row["svname"]: CheckResult(row["status"].startswith("UP"), status, row["check_code"])
            for row, status in last
            if status not in ("", "INI", "UNK")
        }

    def connections(self, pool: Pool, server: str, *, close: bool = False) -> int:
        """Count the connections to a server, also those from before a reload; with `close`, end them."""
        # Not by `shutdown sessions server`, which a worker refuses after a reload.
        count, session = (
            0,
            re.compile(rf"^(0x\w+): .* be={backend(pool)}(?:-all)? srv={re.escape(server)} ", re.MULTILINE),
        )
        with suppress(OSError):
            for pid in _workers(self._ask("show proc")):
                found = session.findall(self._ask(f"@!{pid} show sess"))
                count += len(found)
                for one in found if close else ():
                    self._ask(f"@!{pid} shutdown session {one}")
        return count

    def stop(self) -> None:
        """End it with all its connections, and remove its links and files."""
        if self._applied is not None:
            with suppress(TestkitError):  # it may have failed to start
                close_relay(self._applied.links[0])
            for link in self._applied.links:
                link.detach()
        if self._process is not None:
            with suppress(ProcessLookupError):
                os.killpg(self._process.pid, signal.SIGKILL)
            self._process.wait()
        shutil.rmtree(self._folder, ignore_errors=True)
        self._process = self._applied = None


def _workers(shown: str) -> list[str]:
    """Return the pids of all workers in the output of ``show proc``."""
    return re.findall(r"^(\d+) +worker ", shown, re.MULTILINE)


def _reloads(shown: str) -> int:
    """Return the number of reloads in the output of ``show proc``; -1 if a reload has cut it off."""
    found = re.search(r"^\d+ +master +(\d+) ", shown, re.MULTILINE)
    return int(found[1]) if found else -1
