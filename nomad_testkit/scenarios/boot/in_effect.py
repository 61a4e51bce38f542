"""Judge whether what an AMI configures for its kernel and its disks is in effect after a boot."""

import re
from collections.abc import Iterator

from nomad_testkit.amis.inspection.defects import Defect
from nomad_testkit.ec2.machines.disk import fstab
from nomad_testkit.ec2.machines.disk.grub_menu import MENU
from nomad_testkit.ec2.machines.qemu.image import BootFacts
from nomad_testkit.redaction import redact
from nomad_testkit.scenarios.boot.observation import FORWARDING, Observation

KERNEL, ARGUMENT, CGROUP, ENA = "boot-kernel", "boot-kernel-argument", "boot-cgroup", "boot-ena"
SYSCTL, MODULE, MOUNT, SWAP, ROOT_SIZE = "boot-sysctl", "boot-module", "boot-mount", "boot-swap", "boot-root-size"
UNIT = "boot-unit"
NOT_TESTED = ""
"""In the place of a rule: a virtual machine cannot show it."""

_FSTAB = "/etc/fstab"
_NEEDED_CONTROLLERS = ("cpu", "cpuset", "memory")
_REMOTE = re.compile(r"nfs4?|efs|cifs|smb3|lustre|glusterfs|ceph|fuse(\..+)?")
_RESTRICTIONS = ("noexec", "nosuid", "nodev", "ro")
_SLACK_SECTORS = (64 << 20) // 512
_LEAST_USABLE = 0.9
"""Of a partition; the rest is the file system's own."""


def findings(seen: Observation, *, needs_ena: bool) -> list[Defect]:
    """List what is wrong after any boot, and what is not tested."""
    judges = (mounts, swap, cgroups, arguments, modules, sysctls, units)
    found = [finding for judge in judges for finding in judge(seen)]
    return [*found, *ena(seen)] if needs_ena else found


def kernel(seen: Observation, facts: BootFacts) -> Iterator[Defect]:
    """Judge the kernel of the AMI's first boot."""
    if (running := seen.text("kernel")) != facts.expected:
        yield Defect(KERNEL, f"it runs the kernel {running}; expected {facts.expected}: {facts.why_expected}")


def arguments(seen: Observation) -> Iterator[Defect]:
    """Report kernel arguments that have not reached GRUB's menu. One that has may wait for the next boot."""
    present = {*seen.text("cmdline").split(), *seen.text("grub-lines").split()}
    for word, file in _configured_arguments(seen).items():
        if word not in present and not re.search(r"""[$"'\\]""", word):
            name = word.partition("=")[0]
            yield Defect(ARGUMENT, f"the kernel lacks the argument {redact(word)} of {file}: /{MENU} is older", name)


def _configured_arguments(seen: Observation) -> dict[str, str]:
    """Return the arguments that hold after GRUB's last settings file, each with the file that has added it."""
    added: dict[str, str] = {}
    for file, words in seen.by_file("grub-defaults"):
        added = {word: added.get(word, file) for word in words.split()}
    return added


def cgroups(seen: Observation) -> Iterator[Defect]:
    """Report the controllers without which Nomad cannot isolate a task."""
    files = _configured_arguments(seen)
    of_cgroups = [word for word in seen.text("cmdline").split() if "cgroup" in word]
    named = ", ".join(f"{word} of {files.get(word, f'/{MENU}')}" for word in of_cgroups)
    for name in _NEEDED_CONTROLLERS:
        if name not in seen.text("controllers").split():
            found = f"the kernel has no {name} cgroup controller, which Nomad needs for exec tasks and for limits"
            yield Defect(CGROUP, f"{found}; it was started with {named}" if named else found, name)


def ena(seen: Observation) -> Iterator[Defect]:
    """Report a kernel that would have no network on a Nitro instance."""
    if not seen.lines("ena"):
        why = _disabled(seen, "ena") or f"the kernel {seen.text('kernel')} lacks it, or its arguments forbid it"
        yield Defect(ENA, f"the driver ena does not load, so this instance type has no network on EC2: {why}")


def _disabled(seen: Observation, *names: str) -> str:
    """Name the lines of modprobe.d that keep some modules from loading; empty if there are none."""
    wanted = {name.replace("-", "_") for name in names}
    lines = [
        f"{file} has `{' '.join(line.split()[:3])}`"
        for file, line in seen.by_file("module-rules")
        if wanted & {word.replace("-", "_") for word in line.split()[1:2]}
    ]
    return "; ".join(lines)


def modules(seen: Observation) -> Iterator[Defect]:
    """Report the modules of modules-load.d that are not loaded; systemd itself passes over most of them."""
    for name, file in seen.modules().items():
        result, *output = seen.lines(f"module {name}") or ["not tried"]
        if result == "loaded":
            continue
        errors = [line for line in output if line.startswith("modprobe:")]
        why = _disabled(seen, name) or (errors[-1] if errors else "it loads by hand")
        if "No such device" in why:
            yield Defect(NOT_TESTED, f"the module {name} of {file}, whose hardware QEMU lacks", name)
        else:
            yield Defect(MODULE, f"the module {name} of {file} is not loaded: {why}", name)


def sysctls(seen: Observation) -> Iterator[Defect]:
    """Report the kernel parameters that do not have their configured values."""
    for one in seen.sysctls():
        result, *value = seen.lines(f"sysctl {one.key}") or ["not tried"]
        running, configured = " ".join(" ".join(value).split()), f"{one.key} = {one.value} of {one.file}"
        if result == "in-effect" or (result == "read" and running == one.value):
            continue
        if one.is_optional and result in ("missing", "refused"):
            continue
        if FORWARDING.fullmatch(one.key) and running == "1":
            yield Defect(NOT_TESTED, f"{configured}, since a container runtime turns forwarding on", one.key)
            continue
        why = {
            "missing": "the key does not exist; if a module brings it, add that to /etc/modules-load.d",
            "refused": f"the kernel refuses the value, and has {running}",
        }.get(result, f"it is {running}: the key did not exist yet at boot, or something has set it since")
        yield Defect(SYSCTL, redact(f"{configured} is not in effect: {why}"), one.key)


def _entries(seen: Observation) -> list[fstab.Entry]:
    """List the entries of fstab that are meant to be active after a boot."""
    on_demand = {"noauto", "x-systemd.automount"}
    return [entry for entry in fstab.parse(seen.text("fstab")) if on_demand.isdisjoint(entry.options)]


def _resolved(seen: Observation, path: str) -> str:
    links = dict(line.partition(" ")[::2] for line in seen.lines("links"))
    return links.get(path, path)


def _is_missing(seen: Observation, entry: fstab.Entry) -> bool:
    """Return whether an entry names a device that the host does not have."""
    tag, value = entry.tag
    device = f"/dev/disk/by-{tag.lower()}/{value}" if tag else entry.source
    return device.startswith("/dev/") and device not in seen.lines("devices")


def _place(entry: fstab.Entry) -> str:
    """Name a line of fstab without its options, which may hold a password."""
    return f"{_FSTAB}, line {entry.line} ({redact(entry.source)} {entry.target} {entry.kind})"


def mounts(seen: Observation) -> Iterator[Defect]:
    """Report the file systems of fstab that are not mounted as it says."""
    mounted = {entry.target: entry for entry in fstab.parse(seen.text("mounts"))}
    for entry in _entries(seen):
        if entry.kind == "swap":
            continue
        if (actual := mounted.get(_resolved(seen, entry.target))) is None:
            yield _not_mounted(seen, entry)
        elif lacking := [one for one in _RESTRICTIONS if one in entry.options and one not in actual.options]:
            yield Defect(MOUNT, f"{_place(entry)} is mounted without {', '.join(lacking)}", entry.target)
        elif "ro" in actual.options and "ro" not in entry.options and entry.kind.startswith(("ext", "xfs", "vfat")):
            yield Defect(MOUNT, f"{_place(entry)} is mounted read-only", entry.target)


def _not_mounted(seen: Observation, entry: fstab.Entry) -> Defect:
    if _is_remote(entry):
        return Defect(NOT_TESTED, f"the network file system of {_place(entry)}", entry.target)
    why = _error_of(seen, entry.target, ".mount")
    if _is_missing(seen, entry):
        if "nofail" in entry.options:
            return Defect(NOT_TESTED, f"{_place(entry)}, whose optional device the host does not have", entry.target)
        why = "the instance has no such device, and the line has no `nofail`"
    elif entry.kind not in (*seen.text("file-systems").split(), "auto", "none"):
        needed = [entry.kind, f"fs-{entry.kind}", *(["fat"] if entry.kind == "vfat" else [])]
        why = f"the kernel cannot load {entry.kind}: {_disabled(seen, *needed) or 'it has no such module'}"
    return Defect(MOUNT, f"{_place(entry)} is not mounted: {why}", entry.target)


def _is_remote(entry: fstab.Entry) -> bool:
    return bool(_REMOTE.fullmatch(entry.kind)) or ("_netdev" in entry.options and not entry.tag[0])


def swap(seen: Observation) -> Iterator[Defect]:
    """Report the swap files and partitions of fstab that are not in use."""
    active = {fstab.unescape(line.split()[0]) for line in seen.lines("swaps")[1:]}
    has_partition = any(name.startswith("/dev/") for name in active)
    for entry in _entries(seen):
        if entry.kind != "swap" or _resolved(seen, entry.source) in active:
            continue
        is_missing = _is_missing(seen, entry)
        if entry.tag[0] and has_partition and not is_missing:
            continue
        if is_missing and "nofail" in entry.options:
            yield Defect(NOT_TESTED, f"{_place(entry)}, whose optional device the host does not have", entry.source)
            continue
        why = "the instance has no such device" if is_missing else _error_of(seen, entry.source, ".swap")
        yield Defect(SWAP, f"the swap of {_place(entry)} is not active: {why}", entry.source)


def root_size(seen: Observation) -> Iterator[Defect]:
    """Report a root that has not grown into its volume; cloud-init must have run."""
    try:
        start, sectors, disk, blocks, block_bytes, *starts = map(int, seen.text("root").split())
    except ValueError:
        yield Defect(ROOT_SIZE, "the root is no partition of the instance's volume")
        return
    usable = blocks * block_bytes
    reaches_the_end = start + sectors + _SLACK_SECTORS >= disk or start < max(starts, default=0)
    if reaches_the_end and usable >= _LEAST_USABLE * sectors * 512:
        return
    files = [line for line in seen.lines("growth") if line.startswith("/etc/")]
    has_growpart = len(files) < len(seen.lines("growth"))
    why = f"see {', '.join(files) or '/etc/cloud/cloud.cfg'}" if has_growpart else "growpart is not installed"
    yield Defect(ROOT_SIZE, f"the root has {usable / 2**30:.1f} GiB on a volume of {disk / 2**21:.0f} GiB: {why}")


def units(seen: Observation) -> Iterator[Defect]:
    """Report every unit that has failed, or that systemd has left out of the boot."""
    for unit, file, journal in _failed_units(seen):
        if file != _FSTAB:  # those are reported by their lines
            what = f"{unit} of {file} has failed" if file else f"{unit} has failed"
            yield Defect(UNIT, redact("\n".join([what, *journal])), unit)
    for line in seen.lines("warnings"):
        if dropped := re.search(r"Job (\S+)/start deleted to break ordering cycle starting with (\S+)/", line):
            yield Defect(
                UNIT, f"{dropped[1]} was not started: it is in an ordering cycle with {dropped[2]}", dropped[1]
            )


def _failed_units(seen: Observation) -> Iterator[tuple[str, str, list[str]]]:
    """Yield the name, the file and the last journal lines of each failed unit."""
    for paragraph in filter(None, re.split(r"\n(?=\S)", seen.text("failed-units"))):
        head, *journal = paragraph.splitlines()
        unit, _, file = head.partition(":")
        yield unit, file, journal


def _error_of(seen: Observation, path: str, suffix: str) -> str:
    """Return what mount or swapon has said about a path."""
    for unit, _, journal in _failed_units(seen):
        escaped = unit.removesuffix(suffix).replace("-", "/")
        named = "/" + re.sub(r"\\x([0-9a-f]{2})", lambda found: chr(int(found[1], 16)), escaped)
        if unit.endswith(suffix) and named == path and journal:
            return redact(journal[0].strip())
    return "its unit has not run"


def awaited(seen: Observation) -> list[str]:
    """List the units whose start the boot waits for."""
    return [line.split()[1] for line in seen.lines("jobs") if line.split()[-1:] == ["running"]]
