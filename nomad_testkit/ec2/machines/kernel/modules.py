"""The modules of the kernel in a host's image, and /sys/module, through which the host's modprobe loads them."""

import errno
import re
from collections.abc import Callable, Iterator
from fnmatch import fnmatchcase
from pathlib import Path

from nomad_testkit.ec2.machines.image_root import ImageRoot
from nomad_testkit.ec2.machines.kernel.fuse import FOLDER, WRITABLE, Entry, failure
from nomad_testkit.ec2.machines.kernel.record import COMMANDS, MODULES, SYS_FILES, UNKNOWN_MODULES

REQUESTS = ".modprobe"
"""Scripts write ``load NAME PARAMETER=VALUE...``, ``find NAME``, ``remove NAME`` or a skipped command here."""
_KERNELS = "lib/modules"
_CONFIGURATION = ("etc/modprobe.d", "lib/modprobe.d")
_MOST_LOADED = 1000
_PARAMETERS = {"nf_conntrack": {"hashsize": "262144"}, "nvme_core": {"io_timeout": "30", "max_retries": "5"}}
"""Those that scripts write without having given them to modprobe."""


def version_order(version: str) -> list[int]:
    """Return the key that sorts the versions of kernels, the newest one last."""
    return [int(part) for part in re.findall(r"[0-9]+", version)]


def kernel_of(root: ImageRoot) -> str:
    """Return the version of the newest kernel of an image, which its boot loader would start; empty if it has none."""
    indexed = [
        version
        for version in root.names(_KERNELS)
        if any(root.is_file(f"{_KERNELS}/{version}/modules.{index}") for index in ("dep", "builtin"))
    ]
    return max(indexed, key=version_order, default="")


def find_module(root: ImageRoot, version: str, name: str) -> list[str]:
    """List the module that a name or alias stands for in a kernel, and those that it needs; none if there is none."""

    def index(kind: str) -> str:
        return root.text(f"{_KERNELS}/{version}/modules.{kind}")

    modules = {}
    for line in (index("builtin") + "\n" + index("dep")).splitlines():
        path, _, needed = line.partition(":")
        modules[_module_at(path)] = needed
    settings = [line.split() for line in _configuration(root)]
    name = next((_plain(it[2]) for it in settings if len(it) > 2 and it[0] == "alias" and _is(name, it[1])), name)
    if name not in modules:
        aliases = re.findall(r"^alias (\S+) (\S+)", index("alias"), re.MULTILINE)
        aliases += [pair[::-1] for pair in re.findall(r"([\w-]+)\.alias=([^\0]+)", index("builtin.modinfo"))]
        name = next((_plain(module) for pattern, module in aliases if _is(name, pattern)), name)
    if name in modules:
        return [name, *map(_module_at, modules[name].split())]
    return [name] if any(len(it) > 2 and it[0] == "install" and _plain(it[1]) == name for it in settings) else []


def _configuration(root: ImageRoot) -> Iterator[str]:
    for folder in _CONFIGURATION:
        for name in root.names(folder):
            if name.endswith(".conf"):
                yield from root.text(f"{folder}/{name}").splitlines()


def _module_at(path: str) -> str:
    return _plain(path.rpartition("/")[2].partition(".ko")[0])


def _plain(name: str) -> str:
    return name.replace("-", "_")


def _is(name: str, pattern: str) -> bool:
    """Match an alias; most have a prefix that rules them out, which saves compiling 30,000 patterns."""
    start = _plain(re.split(r"[*?[]", pattern, maxsplit=1)[0])
    return name.startswith(start) and fnmatchcase(name, re.sub(r"-(?![^[]*\])", "_", pattern))


class Modules:
    """/sys/module. `changed` gets the kind and name of what the host changes, and the id of the process."""

    names_stay = False

    def __init__(self, root: ImageRoot, changed: Callable[[str, str, int], None]) -> None:
        self._root, self._changed = root, changed
        self._loaded: dict[str, dict[str, str]] = {}
        # Nomad offers bridge networks only if it finds this one. The machine's kernel loads it for the first bridge.
        for name in ("bridge", *_PARAMETERS):
            if self._find(name):
                self._loaded[name] = dict(_PARAMETERS.get(name, {}))

    def entry(self, path: str) -> Entry:
        if path == REQUESTS:
            return WRITABLE
        folder, _, name = path.rpartition("/")
        if path and name not in self.names(folder):
            raise failure(errno.ENOENT)
        return WRITABLE if folder.endswith("/parameters") else FOLDER

    def names(self, path: str) -> list[str]:
        module, _, below = path.partition("/")
        if not module:
            return list(self._loaded)
        return list(self._parameters(path)) if below else ["parameters"]

    def read(self, path: str) -> str:
        if path == REQUESTS:
            return f"{kernel_of(self._root)}\n"
        return f"{self._parameters(path).get(Path(path).name, '')}\n"

    def write(self, path: str, text: str, pid: int) -> None:
        if path != REQUESTS:
            self._parameters(path)[Path(path).name] = text.strip()
            self._changed(SYS_FILES, f"/sys/module/{path}", pid)
            return
        if len(words := text.split()) < 2 or len(self._loaded) > _MOST_LOADED:
            raise failure(errno.EINVAL)
        verb, name, *given = words
        if verb in ("mount", "udevadm"):
            self._changed(COMMANDS, " ".join(words), pid)
            return
        if not (found := self._find(_plain(name))):
            raise failure(errno.ENOENT)
        if verb == "remove":
            self._loaded.pop(found[0], None)
        elif verb == "load":
            for module in found:
                self._loaded.setdefault(module, {})
            parameters = dict(one.partition("=")[::2] for one in given)
            self._loaded[found[0]] |= {key: value for key, value in parameters.items() if key.isidentifier()}
            self._changed(MODULES if kernel_of(self._root) else UNKNOWN_MODULES, found[0], pid)

    def _parameters(self, path: str) -> dict[str, str]:
        return self._loaded.get(path.partition("/")[0], {})

    def _find(self, name: str) -> list[str]:
        if "/" in name or name.startswith("."):
            return []
        return find_module(self._root, version, name) if (version := kernel_of(self._root)) else [name]
