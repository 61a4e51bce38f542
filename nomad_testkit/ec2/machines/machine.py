"""The machine of one instance: its power states, its console, and whether its sshd answers."""

import contextlib
import logging
import socket
import threading
from collections.abc import Callable
from functools import partial
from pathlib import Path

from nomad_testkit.ec2.api_failures import log_crash
from nomad_testkit.ec2.machines.boot_budget import Slot
from nomad_testkit.ec2.machines.nspawn.guest import NspawnGuest
from nomad_testkit.ec2.machines.qemu.guest import QemuGuest
from nomad_testkit.ec2.machines.runtime import CONSOLE_BYTES, Cloud, Exit, Guest, PowerAction, explain_on, log_end
from nomad_testkit.ec2.machines.spec import MachineSpec
from nomad_testkit.errors import MachineError, TestkitError
from nomad_testkit.wait import Broken, Deadline, Ok, Pending, wait_until

log = logging.getLogger(__name__)

_PATIENCE = 5.0
"""Seconds that the first connection may wait for a greeting; each further one may wait twice as long."""
_LOOK = 1.0
"""Seconds after which `probe` returns."""
_ENDING = (PowerAction.STOP, PowerAction.TERMINATE)


class Machine:
    """One machine. A thread runs it from each launch or start until it stops."""

    def __init__(self, spec: MachineSpec, layers: tuple[Path, ...], cloud: Cloud) -> None:
        self.spec = spec
        self.layers = layers
        self._cloud = cloud
        self._folder = cloud.folder / spec.instance_id
        kind = QemuGuest if spec.is_virtual else NspawnGuest
        self.guest: Guest = kind(spec, layers, self._folder, cloud)
        self._lock = threading.Lock()
        self._requested = PowerAction.RUN
        self._forced = False
        self._life: threading.Thread | None = None
        self._resting = False
        """Whether it is stopped, with its disk kept."""

    def console(self) -> str:
        """Return the last 64 KiB of the host's console output."""
        return log_end(self._folder / "console.log", CONSOLE_BYTES).replace("\r\n", "\n")

    def explain(self, text: str) -> None:
        """Tell on the console why something fails on this host."""
        explain_on(self._folder / "console.log", text)

    def start(self) -> None:
        """Boot this machine; returns at once."""
        with self._lock:
            self._requested, self._forced, self._resting = PowerAction.RUN, False, False
            self._begin(self._live)

    def end(self, action: PowerAction, *, force: bool) -> None:
        """Ask this machine to stop, terminate or reboot; returns at once."""
        with self._lock:
            self._requested = action
            self._forced = self._forced or force
            if not self._resting:
                self._signal()
            elif action is PowerAction.TERMINATE:
                self._resting = False
                self._begin(lambda: self._bury(None))

    def _begin(self, part: Callable[[], None]) -> None:
        """Run `part` in a thread, once the previous part has ended."""
        before = self._life

        def run() -> None:
            if before is not None:
                before.join()
            part()

        self._life = threading.Thread(target=run, name=f"machine {self.spec.instance_id}", daemon=True)
        self._life.start()

    def _signal(self) -> None:
        if self._requested is not PowerAction.RUN:
            self.guest.power(self._requested, force=self._forced)

    def _live(self) -> None:
        try:
            if not self._folder.exists():  # otherwise it has its disk from an earlier boot
                self._folder.mkdir()
                self.guest.prepare()
            reason = self._boot_until_end()
        except Exception as error:  # else the instance would be pending for ever
            log.exception("%s failed", self.spec.instance_id)
            with self._lock:
                self._requested = PowerAction.TERMINATE
            reason = f"{error}" if isinstance(error, TestkitError | OSError) else log_crash("a host's machine", error)
        with self._lock:
            # Decided here, once: later requests find the machine either stopped or being removed.
            self._resting = self._requested is not PowerAction.TERMINATE
        if self._resting:
            self._cloud.cgroups.remove(self.spec.instance_id)
            self._cloud.events.stopped(self.spec.instance_id, reason)
        else:
            self._bury(reason)

    def _boot_until_end(self) -> str | None:
        """Run the host, through reboots, until it ends; returns the reason for an unrequested end."""
        while True:
            reached = threading.Event()
            slot = self._cloud.boots.take(self.spec.instance_id, lambda: self._requested not in _ENDING)
            try:
                ended = self._boot(reached, slot)
            finally:
                slot.release()
            with self._lock:
                action = self._requested
                if action is PowerAction.REBOOT or (action is PowerAction.RUN and ended.wants_reboot):
                    self._requested, self._forced = PowerAction.RUN, False
                    continue
            if action is not PowerAction.RUN:
                return None
            if reached.is_set() or ended.status == 0:
                with self._lock:
                    self._requested = PowerAction.STOP
                return "Client.InstanceInitiatedShutdown: Instance initiated shutdown"
            raise MachineError(
                f"the host ended with status {ended.status} before it was reachable; "
                f"its console ends with:\n{self._console_tail()}"
            )

    def _boot(self, reached: threading.Event, slot: Slot) -> Exit:
        is_over = threading.Event()

        def started() -> None:
            with self._lock:
                self._signal()  # a request may have come while it booted
            self._cloud.events.running(self.spec.instance_id)
            threading.Thread(target=self._watch_ssh, args=(is_over, reached), daemon=True).start()
            used = partial(self._cloud.cgroups.cpu_seconds, self.spec.instance_id)
            threading.Thread(target=slot.release_once_booted, args=(self.guest.has_booted, used), daemon=True).start()

        try:
            with (self._folder / "console.log").open("ab") as console:
                return self.guest.boot(console, started)
        finally:
            is_over.set()

    def _watch_ssh(self, is_over: threading.Event, reached: threading.Event) -> None:
        """Report to the status checks whether the host's sshd answers in time."""

        def probe() -> Ok[None] | Pending | Broken:
            return Broken("the host has ended") if is_over.is_set() else sshd.probe()

        deadline = Deadline.after(self.guest.reachable_grace)
        try:
            with contextlib.closing(Greeting(self.spec.link.private_ip)) as sshd:
                wait_until("sshd to answer", probe, deadline=deadline, interval=0.1)
        except TestkitError as error:
            log.info("%s: %s", self.spec.instance_id, error)
            if not is_over.is_set():
                self._cloud.events.reachable(self.spec.instance_id, False)
            return
        finally:
            self._cloud.cgroups.has_booted(self.spec.instance_id)
        reached.set()
        self._cloud.events.reachable(self.spec.instance_id, True)

    def _console_tail(self) -> str:
        return "\n".join(self.console().splitlines()[-20:]) or "(nothing)"

    def _bury(self, reason: str | None) -> None:
        """Remove everything of this machine except its console log, which AWS keeps for a while too."""
        self._cloud.cgroups.remove(self.spec.instance_id)
        self.guest.destroy()
        self._cloud.events.terminated(self.spec.instance_id, reason)


class Greeting:
    """One connection at a time to an sshd, which starts a process for each, whether or not it is given up.

    A busy host greets late. If it got new connections all the time, it would become ever busier.
    """

    def __init__(self, address: str, port: int = 22) -> None:
        self._address = address, port
        self._connection: socket.socket | None = None
        self._patience = _PATIENCE
        self._until = Deadline.after(0)

    def probe(self) -> Ok[None] | Pending:
        """Return Ok once sshd has greeted."""
        try:
            if self._connection is None:
                self._connection = socket.create_connection(self._address, timeout=_LOOK)
                self._until = Deadline.after(self._patience)
            greeting = self._connection.recv(4)
        except TimeoutError:
            if self._connection is None:
                return Pending("it does not answer")
            if self._until.passed:
                self._patience *= 2
                self.close()
            return Pending("it has not greeted yet")
        except OSError as error:
            self.close()
            return Pending(str(error))
        self.close()
        return Ok(None) if greeting == b"SSH-" else Pending(f"it greets with {greeting!r}")

    def close(self) -> None:
        """Close the current connection, if there is one."""
        if self._connection is not None:
            with contextlib.suppress(OSError):
                self._connection.close()
        self._connection = None
