"""What was only simulated on a host."""

import threading

SYSCTLS, SYS_FILES, LIMITS, SWAP = "sysctls", "files in /sys", "limits", "swap"
COMMANDS, MODULES = "commands", "modules"
UNKNOWN_MODULES = "unknown modules"
"""The kind for the modules of an image without a kernel."""
UNAVAILABLE = "unavailable"
"""The kind for what this machine cannot simulate."""
_MOST, _LONGEST = 500, 120


class Record:
    """Names by kind, without values, which may be secret. A host chooses them, so their number and length are limited.

    >>> record = Record()
    >>> record.add(SYSCTLS, "vm.swappiness")
    >>> record.all()
    {'sysctls': ['vm.swappiness']}
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._names: dict[str, set[str]] = {}

    def add(self, kind: str, name: str) -> None:
        """Record a name, once."""
        with self._lock:
            if len(names := self._names.setdefault(kind, set())) < _MOST:
                names.add("".join(filter(str.isprintable, name[:_LONGEST])))

    def all(self) -> dict[str, list[str]]:
        """Return the sorted names of each kind."""
        with self._lock:
            return {kind: sorted(names) for kind, names in self._names.items()}
