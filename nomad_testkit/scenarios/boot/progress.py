"""Follow the boot of a virtual machine from outside, and tell as soon as it cannot succeed."""

from collections.abc import Mapping
from typing import Any

from nomad_testkit.ec2.handle import EmbeddedEc2
from nomad_testkit.ec2.machines.disk.grub_menu import MENU
from nomad_testkit.errors import Cause, Ec2Error
from nomad_testkit.files.scripts import script, with_variables
from nomad_testkit.scenarios.boot import console
from nomad_testkit.wait import Broken, Deadline

NO_ADDRESS = "boot-no-address"
"""The kind of cause for a host whose network does not come up."""
_COMMAND_SECONDS = 300.0
_OVER = ("running", "degraded")
_GLANCE_SECONDS = 10.0
_MOST_GLANCES_IN_VAIN = 8
"""For an address, or for sshd. They are counted and not timed: each one shows that the host has had the processor."""
_LOOKS_AT_MENU = 10


class BootProgress:
    """The boots of one virtual machine."""

    def __init__(self, ec2: EmbeddedEc2, instance_id: str, *, kernel: str, ssh_port: int) -> None:
        self._ec2, self.instance_id, self._kernel = ec2, instance_id, kernel
        self._ssh_port = ssh_port
        self.machine: Mapping[str, Any] = ec2.virtual_machine(instance_id)
        """The cloud's last description of it."""
        self.boots = 0
        self.is_over = False
        """Whether systemd has tried to start all units of the latest boot."""
        self.has_sshd = False
        self._without_address = self._without_sshd = self._at_menu = 0
        self._next_glance = Deadline.after(0)

    def run(self, commands: str) -> str:
        """Run a shell script as its root, and return the output. Raises Ec2Error."""
        return self._ec2.run(self.instance_id, commands, seconds=_COMMAND_SECONDS)

    def look(self, address: str) -> Broken | None:
        """Return why the latest boot cannot succeed; None while it can. `address` is the one that it should get."""
        self.machine = self._ec2.virtual_machine(self.instance_id)
        serial, screen = self.machine["console"], self.machine["screen"]
        if console.boots(serial) != self.boots:
            self.boots, self.is_over = console.boots(serial), False
            self._without_address = self._without_sshd = 0
        if (found := console.fatal(serial, screen, kernel=self._kernel)) is not None:
            return found
        self._at_menu = self._at_menu + 1 if console.waits_at_menu(serial, screen) else 0
        if self._at_menu >= _LOOKS_AT_MENU:
            reason = f"GRUB waits for a key in its menu; look at the timeout in /{MENU}, and at /boot/grub/grubenv"
            return Broken(reason, Cause(console.STOPPED, "GRUB: menu"))
        if self.machine["takes_commands"] and self._next_glance.passed:
            return self._glance(address)
        return None

    def _glance(self, address: str) -> Broken | None:
        """Ask the host itself: with `quiet`, or without a serial console, it prints nothing."""
        glance = with_variables(script(__file__, "glance.sh"), ADDRESS=address, PORT=f"{self._ssh_port:04X}")
        try:
            facts = self.run(glance).split()
        except Ec2Error:  # it reboots
            return None
        finally:
            self._next_glance = Deadline.after(_GLANCE_SECONDS)
        if "maintenance" in facts:
            return Broken("the boot stops in systemd's emergency mode", Cause(console.STOPPED, "systemd"))
        self.is_over = any(state in facts for state in _OVER)
        self.has_sshd = "has-sshd" in facts and "has-address" in facts
        if "has-address" in facts:
            self._without_address = 0
            self._without_sshd = self._without_sshd + 1 if self.is_over and not self.has_sshd else 0
        elif self.is_over or "has-network-manager" in facts:
            self._without_address += 1
        if self._without_address >= _MOST_GLANCES_IN_VAIN:
            return Broken(f"its network interface has no address; expected {address} by DHCP", Cause(NO_ADDRESS))
        if self._without_sshd >= _MOST_GLANCES_IN_VAIN:
            return Broken(f"its boot is over, and no sshd listens on port {self._ssh_port}", Cause("host-silent"))
        return None

    def last_line(self) -> str:
        """Return the end of its console."""
        lines = console.plain(self.machine["console"]).splitlines()
        return lines[-1][:200] if lines else ""

    def evidence(self) -> str:
        """Return all of its console, and what the firmware last had on its screen."""
        self.machine = self._ec2.virtual_machine(self.instance_id)
        screen = console.plain(self.machine["screen"])
        return f"{console.plain(self.machine['console'])}\n\nthe screen during the last boot:\n{screen}\n"
