"""Which kernel an image's GRUB starts, and which one it is meant to."""

import re
import shlex
from dataclasses import dataclass, field
from itertools import pairwise

from nomad_testkit.ec2.machines.image_root import ImageRoot
from nomad_testkit.ec2.machines.kernel.modules import version_order

MENU = "boot/grub/grub.cfg"
_SAVED = "boot/grub/grubenv"
_KERNEL = "vmlinuz-"


@dataclass(slots=True)
class MenuEntry:
    """An entry or a submenu."""

    names: list[str]
    """Its title and its id."""
    kernel: str = ""
    """The version."""
    entries: list[MenuEntry] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class Menu:
    """The entries of a grub.cfg, and the choice among them."""

    entries: list[MenuEntry]
    default: str
    """Such as ``0``, ``1>2``, a title or an id."""

    @classmethod
    def of(cls, root: ImageRoot) -> Menu:
        """Read an image's menu; it is empty if there is none."""
        text = root.text(MENU)
        # The last one counts: the one before it is for grub-reboot.
        default = ["0", *re.findall(r'^\s*set default="?(.*?)"?\s*$', text, re.MULTILINE)][-1]
        if "saved_entry" in default:
            saved = re.search(r"^saved_entry=(.+)$", root.text(_SAVED), re.MULTILINE)
            default = saved[1] if saved else "0"
        return cls(_entries(text), default)

    @property
    def chosen(self) -> str:
        """The kernel of the default entry; empty if that names none."""
        entry = MenuEntry([], entries=self.entries)
        for name in self.default.split(">"):
            matches = (one for at, one in enumerate(entry.entries) if name == str(at) or name in one.names)
            entry = next(matches, MenuEntry([]))
        return entry.kernel

    @property
    def started(self) -> str:
        """The kernel that GRUB starts: it takes the first entry if it does not find the default."""
        return self.chosen or (self.entries[0].kernel if self.entries else "")

    def lists(self, kernel: str) -> bool:
        """Whether any entry starts this kernel."""
        return any(one.kernel == kernel for top in self.entries for one in (top, *top.entries))


def installed_kernels(root: ImageRoot) -> list[str]:
    """List the versions of the kernels in /boot, the newest one last."""
    versions = [name.removeprefix(_KERNEL) for name in root.names("boot") if name.startswith(_KERNEL)]
    return sorted(versions, key=version_order)


def booted_kernel(root: ImageRoot) -> str:
    """Return the kernel that an instance of an image would run; empty if the image has none."""
    installed = installed_kernels(root)
    started = Menu.of(root).started
    if started in installed:
        return started
    return installed[-1] if installed else ""


def _entries(text: str) -> list[MenuEntry]:
    """Parse what grub-mkconfig writes: each entry opens on one line, and closes on a line of its own."""
    top = MenuEntry([])
    opened = [top]
    for line in map(str.strip, text.splitlines()):
        if line.startswith(("menuentry ", "submenu ")):
            entry = MenuEntry(_names(line))
            opened[-1].entries.append(entry)
            opened.append(entry)
        elif line.endswith("{"):  # a function
            opened.append(MenuEntry([]))
        elif line == "}" and len(opened) > 1:
            opened.pop()
        elif kernel := re.match(rf"linux(?:efi|16)?\s+\S*{_KERNEL}(\S+)", line):
            opened[-1].kernel = kernel[1]
    return top.entries


def _names(line: str) -> list[str]:
    try:
        words = shlex.split(line)
    except ValueError:
        return []
    ids = [after for word, after in pairwise(words) if word in ("--id", "$menuentry_id_option")]
    return [*words[1:2], *ids]
