#!/usr/bin/python3 -IS
"""mkfs, mount, umount, lsblk, blkid and file for the volumes of the embedded EC2; this file runs on hosts.

A volume is a directory, because the machine's kernel must not parse a file system that a host wrote. So mkfs empties it
and records a type, label and UUID, and mount is a bind mount of its subdirectory. Whatever names no volume goes to the
image's own program. It has to work with Python 3.7, and without any package.
"""

from __future__ import annotations

import contextlib
import getopt
import json
import os
import shutil
import subprocess
import sys
import tempfile
import uuid
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NoReturn

VOLUMES = Path("/volumes")
_SYSTEM = "/usr/sbin:/usr/bin:/sbin:/bin"
_FLAGS = ("ro", "noexec", "nosuid", "nodev")
"""The mount options that a bind mount has too."""
_MOUNT_FAILURE = 32
_COLUMNS = "NAME,MAJ:MIN,RM,SIZE,RO,TYPE,MOUNTPOINT"
_TAGS = {"label": "LABEL", "uuid": "UUID"}


class Volume:
    """An attached volume."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.files, self._superblock = folder, folder / "files", folder / "superblock.json"
        own = Path("/dev", folder.name)
        links = [*Path("/dev").glob("nvme*n1"), *Path("/dev").glob("xvd*"), *Path("/dev/disk/by-id").glob("*")]
        self.names = [str(link) for link in (*links, own) if link.resolve() == own.resolve()]
        self.device = self.names[0]

    @property
    def tags(self) -> dict[str, str]:
        """LABEL, UUID and TYPE of its file system; empty before mkfs."""
        try:
            return dict(json.loads(self._superblock.read_text()))
        except (OSError, ValueError):
            return {}

    @property
    def targets(self) -> list[str]:
        """Where it is mounted."""
        device = self.folder.stat().st_dev
        own = [f"{os.major(device)}:{os.minor(device)}", f"/{self.files.name}"]
        mounts = (line.split() for line in Path("/proc/self/mountinfo").read_text().splitlines())
        return [_unescaped(fields[4]) for fields in mounts if fields[2:4] == own]

    def is_named(self, source: str) -> bool:
        """Whether a device's path, LABEL=… or UUID=… means this volume."""
        for kind, tag in _TAGS.items():
            source = source.replace(f"/dev/disk/by-{kind}/", f"{tag}=")
        tag, _, value = source.partition("=")
        if tag in _TAGS.values():
            return self.tags.get(tag) == value.strip('"')
        return os.path.realpath(source) == os.path.realpath(self.device)

    def format(self, tags: dict[str, str]) -> None:
        """Replace its content with an empty file system."""
        for path in self.folder.iterdir():
            shutil.rmtree(path) if path.is_dir() and not path.is_symlink() else path.unlink()
        self.files.mkdir()
        self.files.chmod(0o755)
        if tags["TYPE"].startswith("ext"):
            (self.files / "lost+found").mkdir(0o700)
        self._superblock.write_text(json.dumps(tags))
        self._superblock.chmod(0o644)

    def mount(self, target: str, kinds: str, options: list[str]) -> int:
        """Mount it, if it has a file system of one of these types; return mount's exit status."""
        kind = self.tags.get("TYPE", "")
        accepted = {kind, "auto", "ext4" if kind.startswith("ext") else kind}
        if not kind or accepted.isdisjoint(kinds.split(",")):
            found = f"a file system of type {kind}, expected {kinds}" if kind else "no file system: run mkfs first"
            return _failed(f"mount: {target}: wrong fs type or bad superblock on {self.device}, which has {found}")
        if os.path.realpath(target) in self.targets:
            return _failed(f"mount: {target}: {self.device} already mounted on {target}.")
        flags = [one for one in options if one in _FLAGS or one.lower().startswith("x-mount.mkdir")]
        return subprocess.call([_own("mount"), "-o", ",".join(["bind", *flags]), str(self.files), target])


def volumes() -> list[Volume]:
    """List the attached volumes by their devices."""
    folders = VOLUMES.iterdir() if VOLUMES.is_dir() else ()
    found = [Volume(folder) for folder in folders if folder.is_mount() and Path("/dev", folder.name).exists()]
    return sorted(found, key=lambda volume: volume.device)


def find(*sources: str) -> Volume | None:
    """Return the volume that one of these words names."""
    return next((volume for volume in volumes() for source in sources if volume.is_named(source)), None)


def mkfs(program: str, arguments: list[str]) -> int | None:
    """Create a file system; options other than its type, label and UUID have no effect."""
    volume = find(*(word for word in arguments if word.startswith("/")))
    if volume is None:
        return None
    kind = program.partition(".")[2] or _value(arguments, "-t", "--type") or "ext2"
    if volume.targets:
        return _failed(f"{program}: {volume.device} is mounted; will not make a filesystem here!", 1)
    if volume.tags and not kind.startswith("ext") and not {"-f", "--force"} & set(arguments):
        found = f"appears to contain an existing filesystem ({volume.tags['TYPE']})"
        return _failed(f"{program}: {volume.device} {found}. Use the -f option to force overwrite.", 1)
    label, chosen = _value(arguments, "-L", "--label"), _value(arguments, "-U", "--uuid")
    own = chosen if "-" in chosen else str(uuid.uuid4())
    volume.format({**({"LABEL": label} if label else {}), "UUID": own, "TYPE": kind})
    return 0


def mount(program: str, arguments: list[str]) -> int | None:
    """Mount a volume by its device, label or UUID, or by /etc/fstab; also as the helper of a type."""
    long = ["all", "types=", "options=", "label=", "uuid=", "read-only", "verbose", "mkdir", "source=", "target="]
    pairs, words = getopt.gnu_getopt(arguments, "amnrsvwt:o:L:U:", long)
    given = {_SHORT.get(name, name): value for name, value in pairs}
    options = [one for name, value in pairs if name in ("-o", "--options") for one in value.split(",")]
    options += [option for flag, option in (("-r", "ro"), ("-m", "X-mount.mkdir")) if flag in given]
    if "-a" in given:
        return mount_all(arguments)
    tagged = [f"{tag}={given[flag]}" for flag, tag in (("-L", "LABEL"), ("-U", "UUID")) if flag in given]
    words = [*tagged, *filter(None, [given.get("--source"), *words, given.get("--target")])]
    if not words or {"bind", "rbind", "move", "remount"} & set(options):
        return None
    if len(words) == 1:
        for entry in _fstab():
            if _is_boot_partition(entry[1]) and entry[1] == words[0].rstrip("/"):
                return 0
            volume = find(entry[0])
            if volume and (volume.is_named(words[0]) or os.path.realpath(words[0]) == os.path.realpath(entry[1])):
                return volume.mount(entry[1], entry[2], entry[3].split(",") + options)
        return None
    volume = find(words[0])
    return volume.mount(words[1], given.get("-t") or program.partition(".")[2] or "auto", options) if volume else None


_SHORT = {"--all": "-a", "--types": "-t", "--label": "-L", "--uuid": "-U", "--read-only": "-r", "--mkdir": "-m"}


def mount_all(arguments: list[str] | None) -> int:
    """Mount the volumes of /etc/fstab, and with the `arguments` of mount its other entries too.

    Without them, do as systemd does at boot, which ignores devices in containers.
    """
    status, others = 0, []
    for entry in _fstab():
        source, target, kinds, options = entry[:4]
        volume = find(source)
        if volume is None or "bind" in options:
            # The image's own partitions, such as /boot/efi, are directories of the root volume here.
            if target != "/" and not _is_boot_partition(target):
                others.append(" ".join(field.replace(" ", r"\040") for field in entry) + "\n")
        elif "noauto" not in options.split(",") and os.path.realpath(target) not in volume.targets:
            mkdir = [] if arguments else ["X-mount.mkdir"]
            status = volume.mount(target, kinds, options.split(",") + mkdir) or status
    if arguments and others:
        with tempfile.NamedTemporaryFile("w", dir="/run") as rest:
            rest.writelines(others)
            rest.flush()
            status = subprocess.call([_own("mount"), "--fstab", rest.name, *arguments]) or status
    return status


def umount(_: str, arguments: list[str]) -> int | None:
    """Unmount a volume that is named by its device."""
    for index, word in enumerate(arguments):
        volume = find(word) if word.startswith(("/dev/", "LABEL=", "UUID=")) else None
        if volume and not volume.targets:
            return _failed(f"umount: {word}: not mounted.")
        if volume:
            arguments[index] = volume.targets[-1]
    return None


def blkid(_: str, arguments: list[str]) -> int | None:
    """Print the tags of file systems; the status is 2 if there are none."""
    long = ["match-tag=", "output=", "match-token=", "label=", "uuid=", "probe", "list-one", "cache-file="]
    pairs, devices = getopt.gnu_getopt(arguments, "lps:o:t:L:U:c:", long)
    given = {_SHORT.get(name, name): value for name, value in pairs}
    shown = [value for name, value in pairs if name in ("-s", "--match-tag")]
    tokens = [value for name, value in pairs if name in ("-t", "--match-token")]
    tagged = [f"{tag}={given[flag]}" for flag, tag in (("-L", "LABEL"), ("-U", "UUID")) if flag in given]
    form = "device" if tagged else given.get("-o") or given.get("--output")
    named = [(device, find(device)) for device in devices] or [(volume.device, volume) for volume in volumes()]
    if not any(volume for _, volume in named):
        return None
    status = 2
    for device, volume in named:
        tags = volume.tags if volume else {}
        if tags and all(token.replace('"', "") in map("=".join, tags.items()) for token in tokens + tagged):
            status, tags = 0, {tag: value for tag, value in tags.items() if tag in shown or not shown}
            lines = {
                "device": [device],
                "value": list(tags.values()),
                "export": [f"DEVNAME={device}", *map("=".join, tags.items())],
            }.get(str(form), [" ".join([f"{device}:", *(f'{tag}="{value}"' for tag, value in tags.items())])])
            sys.stdout.writelines(f"{line}\n" for line in lines)
    return status


def file(_: str, arguments: list[str]) -> int | None:
    """Describe the content of a device, as `file -s` does."""
    volume = find(arguments[-1]) if arguments else None
    flags = "".join(word[1:] for word in arguments if word.startswith("-") and not word.startswith("--"))
    if volume is None or not ("s" in flags or "--special-files" in arguments):
        return None
    kind = volume.tags.get("TYPE", "")
    name = f"Linux rev 1.0 {kind}" if kind.startswith("ext") else "SGI XFS" if kind == "xfs" else kind.upper()
    content = f"{name} filesystem data, UUID={volume.tags['UUID']}" if kind else "data"
    sys.stdout.write(f"{content}\n" if "b" in flags or "--brief" in arguments else f"{arguments[-1]}: {content}\n")
    return 0


def lsblk(_: str, arguments: list[str]) -> int | None:
    """List the root volume and the others."""
    long = ["all", "bytes", "nodeps", "fs", "json", "list", "noheadings", "pairs", "paths", "raw", "output=", "ascii"]
    pairs, devices = getopt.gnu_getopt(arguments, "abdfiJlnpPro:e:I:x:", [*long, "exclude=", "include=", "sort="])
    short = dict(zip(long[1:], "bdfJlnPpro"))
    short["output"] = short.pop("output=")  # getopt reports an option without its "="
    given = {short.get(name[2:], name[1:]): value for name, value in pairs}
    usual = "NAME,FSTYPE,LABEL,UUID,MOUNTPOINT" if "f" in given else _COLUMNS
    columns = given.get("o", usual).replace("+", f"{usual},").upper().split(",")
    rows = [(names, row) for names, row in _devices("b" in given, "p" in given)]
    if devices:
        unknown = [one for one in devices if not any(one in names for names, _ in rows)]
        if unknown:
            return _failed(f"lsblk: {unknown[0]}: not a block device")
        rows = [(names, row) for names, row in rows if set(names) & set(devices)]
    table = [[row.get(name.replace("POINTS", "POINT"), "") for name in columns] for _, row in rows]
    if "J" in given:
        keyed = [{name.lower(): line[at] or None for at, name in enumerate(columns)} for line in table]
        lines = [json.dumps({"blockdevices": keyed}, indent=3)]
    elif "P" in given:
        lines = [" ".join(f'{name}="{line[at]}"' for at, name in enumerate(columns)) for line in table]
    else:
        texts = [list(map(str, line)) for line in (table if "n" in given else [columns, *table])]
        widths = [0 if "r" in given else max(len(line[at]) for line in texts) for at in range(len(columns))]
        lines = [" ".join(text.ljust(widths[at]) for at, text in enumerate(line)).rstrip() for line in texts]
    sys.stdout.writelines(f"{line}\n" for line in lines)
    return 0


def _devices(in_bytes: bool, paths: bool) -> Iterator[tuple[list[str], dict[str, Any]]]:
    """Yield the names and columns of each disk; the root volume has its file system without a partition."""
    attached = volumes()
    nvme = any("nvme" in volume.device for volume in attached)
    disks = [(["/dev/nvme0n1" if nvme else "/dev/xvda"], Path("/"), {"TYPE": "ext4"}, ["/"])]
    disks += [(volume.names, volume.folder, volume.tags, volume.targets) for volume in attached]
    for number, (names, folder, tags, targets) in enumerate(disks):
        size = shutil.disk_usage(folder).total
        name = names[0] if paths else Path(names[0]).name
        serial = next((one.rpartition("_")[2] for one in names if "/by-id/" in one), "")
        row = {"NAME": name, "KNAME": name, "PATH": names[0], "TYPE": "disk", "RM": "0", "RO": "0", "ROTA": "0"}
        yield (
            [*names, str(folder)],
            {
                **row,
                "MAJ:MIN": f"259:{number}" if nvme else f"202:{16 * number}",
                "SIZE": size if in_bytes else f"{round(size / 2**30)}G",
                "MOUNTPOINT": targets[-1] if targets else "",
                "FSTYPE": tags.get("TYPE", ""),
                **{tag: tags.get(tag, "") for tag in _TAGS.values()},
                **({"MODEL": "Amazon Elastic Block Store", "SERIAL": serial} if nvme else {}),
            },
        )


def _fstab() -> list[list[str]]:
    with contextlib.suppress(FileNotFoundError):
        lines = [line.split() for line in Path("/etc/fstab").read_text().splitlines()]
        entries = [list(map(_unescaped, line)) for line in lines if len(line) > 1 and not line[0].startswith("#")]
        return [entry + ["auto", "defaults"][len(entry) - 2 :] for entry in entries]
    return []


def _is_boot_partition(target: str) -> bool:
    return target == "/boot" or target.startswith("/boot/")


def _unescaped(field: str) -> str:
    return field.replace(r"\040", " ")


def _value(arguments: list[str], short: str, long: str) -> str:
    """Return an option's value, or nothing; each mkfs has other options, so getopt cannot parse them."""
    for at, word in enumerate(arguments):
        if word in (short, long):
            return "".join(arguments[at + 1 : at + 2])
        if word.startswith((short, f"{long}=")):
            return word[len(short) :] if word.startswith(short) else word.partition("=")[2]
    return ""


def _failed(message: str, status: int = _MOUNT_FAILURE) -> int:
    sys.stderr.write(f"{message}\n")
    return status


def _own(program: str) -> str:
    """Return the path of the image's own program; exit as a shell does if it has none."""
    return shutil.which(program, path=_SYSTEM) or sys.exit(_failed(f"{program}: command not found", 127))


def main() -> NoReturn:
    """Act as the program by whose name this file was called."""
    program, arguments = Path(sys.argv[0]).name, sys.argv[1:]
    family = "mkfs" if program == "mke2fs" else program.partition(".")[0]
    tool = {one.__name__: one for one in (mkfs, mount, umount, blkid, file, lsblk)}.get(family)
    try:
        status = tool(program, arguments) if tool else mount_all(None)
    except getopt.GetoptError:  # an option that only the image's own program knows
        status = None
    except OSError as error:
        status = _failed(f"{program}: {error}", 1)
    if status is not None:
        sys.exit(status)
    if program.startswith("mount."):
        program, arguments = "mount", ["--internal-only", "-t", program.partition(".")[2], *arguments]
    os.execv(_own(program), [program, *arguments])  # noqa: S606


if __name__ == "__main__":
    main()
