"""Find the line on a virtual machine's console after which its boot cannot succeed."""

import re
from dataclasses import dataclass

from nomad_testkit.ec2.machines.disk.grub_menu import MENU
from nomad_testkit.ec2.machines.spec import POWERED_ON
from nomad_testkit.errors import Cause, stable
from nomad_testkit.wait import Broken

STOPPED = "boot-stopped"
"""The kind of cause for a boot that has given up."""
MOST_BOOTS = 5
"""User data may reboot a host, and so may its first boot. More boots than these are a loop."""
_MOST_CLUES = 6
_MOVES_TO_A_LINE = re.compile(r"\x1b\[\d*(;0*1)?H")
"""Only to its first column: the BIOS also places the cursor in the middle of a word."""
_ESCAPES = re.compile(r"\x1b(\[[0-9;?=!]*[ -/]*[@-~]|\][^\x07\x1b]*(\x07|\x1b\\)?|[()].|.)|[\x00-\x08\x0b-\x1f\x7f]")
_TIME = re.compile(r"^\[\s*\d+\.\d+\] ")
_NO_ROOT = "Kernel panic - not syncing: VFS"
_WITHOUT_INITRAMFS = "attempting initrdless boot"
"""Ubuntu tries this first. If the kernel panics, the next boot has an initramfs."""


@dataclass(frozen=True, slots=True)
class Stage:
    """A stage of the boot, and the lines by which it gives up."""

    name: str
    fatal: str
    clues: str
    """The earlier lines that tell why."""
    behind: str
    """What of the AMI is at fault; ``{kernel}`` stands for the version that GRUB starts."""


_OF_INITRAMFS = r"Initramfs unpacking failed|Failed to execute /init|VFS: Cannot open root|ALERT!|does not exist"
_INITRAMFS = f"/boot/initrd.img-{{kernel}}, or root= in /{MENU}"
STAGES = (
    Stage(
        "the firmware",
        r"No bootable (device|option)|UEFI Interactive Shell",
        r"Boot failed|failed to load",
        "the boot code of the disk, which grub-install writes, or /boot/efi/EFI/BOOT",
    ),
    Stage("GRUB", r"grub rescue>", r"error: ", "/boot/grub, which does not fit the boot code: run grub-install"),
    Stage("GRUB", r"Enter username:", r"error: ", f"/{MENU}, whose default entry is locked, and lacks --unrestricted"),
    Stage(
        "GRUB",
        r"(^|\s)grub>|you need to load the kernel first|Failed to boot both default and fallback",
        r"error: ",
        f"/{MENU}, or a file that it names",
    ),
    Stage(
        "the initramfs",
        r"Dropping to a shell|^\(initramfs\)|Rebooting automatically due to panic=|Entering emergency mode\. Exit the",
        rf"{_OF_INITRAMFS}|Gave up waiting|mount: |run-init|Target filesystem",
        _INITRAMFS,
    ),
    Stage("the kernel", r"Kernel panic - not syncing: (VFS|No working init)", _OF_INITRAMFS, _INITRAMFS),
    Stage(
        "the kernel",
        r"Kernel panic - not syncing|-- System halted",
        rf"{_OF_INITRAMFS}|Oops|BUG:|corrupt|run-init|not found|error while loading",
        f"/boot/vmlinuz-{{kernel}}, its initramfs, or its arguments in /{MENU}",
    ),
    Stage(
        "systemd",
        r"You are in (emergency|rescue) mode|Cannot open access to console|Freezing execution",
        r"Timed out waiting for device|\[FAILED\]|Failed to (load|isolate|mount)",
        "",
    ),
)


def plain(output: str) -> str:
    r"""Return a terminal's output without its control sequences.

    >>> plain("\x1b[0;1;31mFAILED\x1b[0m\r\n\x1b[5;1Her\x1b[05;03Hror")
    'FAILED\nerror'
    """
    lines = _ESCAPES.sub("", _MOVES_TO_A_LINE.sub("\n", output).replace("\r", "\n")).splitlines()
    return "\n".join(line.rstrip() for line in lines if line.strip())


def boots(console: str) -> int:
    """Count the boots that have begun. An attempt without an initramfs and its fallback are one."""
    attempts = console.split(POWERED_ON)[1:]
    return len(attempts) - sum(_NO_ROOT in attempt for attempt in attempts[:-1])


def fatal(console: str, screen: str, *, kernel: str) -> Broken | None:
    """Judge the latest boot by the serial console and the firmware's screen; None while it may still succeed."""
    *_, before, previous, serial = ["", "", *plain(console).split(POWERED_ON)]
    latest = f"{plain(screen)}\n{serial}"
    # A boot that has failed may have ended in a reboot before anybody looked. Its screen is gone by then, so only the
    # next boot shows whether it had a fallback.
    judged = []
    has_fallen_back = _NO_ROOT in previous and _NO_ROOT not in before
    if not has_fallen_back:
        judged.append(previous)
    may_fall_back = _WITHOUT_INITRAMFS in latest and "Kernel panic" in latest and _NO_ROOT not in previous
    if not may_fall_back:
        judged.append(latest)
    for text in judged:
        if (found := _fatal_in(text.splitlines(), kernel)) is not None:
            return found
    if boots(console) > MOST_BOOTS:
        last = "\n".join(f"    {line}" for line in previous.strip().splitlines()[-_MOST_CLUES:])
        return Broken(f"it reboots again and again; the last boot ended with:\n{last}", Cause("boot-loop"))
    return None


def _fatal_in(lines: list[str], kernel: str) -> Broken | None:
    for at, line in enumerate(lines):
        for stage in STAGES:
            if re.search(stage.fatal, line):
                return _described(stage, line, lines[:at], kernel)
    return None


def _described(stage: Stage, line: str, before: list[str], kernel: str) -> Broken:
    clues = [one for one in before if re.search(stage.clues, one)]
    shown = list(dict.fromkeys(_TIME.sub("", one).strip() for one in (*clues[:_MOST_CLUES], line)))
    reason = [f"the boot stops in {stage.name}: {shown[0]}", *(f"    {one}" for one in shown[1:])]
    if stage.behind:
        reason.append(f"look at {stage.behind.format(kernel=kernel or '*')}")
    return Broken("\n".join(reason), Cause(STOPPED, f"{stage.name}: {stable(shown[0])}"))


def waits_at_menu(console: str, screen: str) -> bool:
    """Return whether GRUB shows its menu without a countdown, and has started nothing."""
    text = f"{plain(screen)}\n{plain(console).rpartition(POWERED_ON)[2]}"
    goes_on = re.search(r"executed automatically|Booting `|Loading Linux|Linux version", text)
    return "Press enter to boot the selected OS" in text and not goes_on
