"""The volumes and network interfaces of a container, from boot to boot."""

import contextlib
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Protocol

from nomad_testkit.errors import TestkitError


@contextlib.contextmanager
def unless_ended(init: int) -> Iterator[None]:
    """Ignore errors of the block if the host whose init has this pid has ended: it tries again when it boots."""
    try:
        yield
    except OSError, TestkitError:
        if Path(f"/proc/{init}/ns/mnt").exists():
            raise


class Attachment(Protocol):
    """Something that can be attached to a host."""

    def connect(self, init: int) -> None:
        """Show it to the host whose init has this pid."""

    def disconnect(self, init: int) -> None:
        """Take it from this host."""


class Attachments:
    """What is attached to one host, by name. A host that boots gets everything again."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._attached: dict[str, Attachment] = {}
        self._init: int | None = None

    def all(self) -> list[Attachment]:
        """List what is attached."""
        with self._lock:
            return list(self._attached.values())

    def booted(self, init: int) -> None:
        """Connect everything to the host, whose init has started with this pid."""
        with self._lock:
            self._init = init
            for attachment in self._attached.values():
                with unless_ended(init):
                    attachment.connect(init)

    def ended(self) -> None:
        """Connect nothing until the host boots again."""
        with self._lock:
            self._init = None

    def attach(self, name: str, one: Attachment) -> None:
        """Attach something under a name."""
        with self._lock:
            self._attached[name] = one
            if self._init is not None:
                with unless_ended(self._init):
                    one.connect(self._init)

    def detach(self, name: str) -> Attachment:
        """Detach what has this name, and return it."""
        with self._lock:
            attachment = self._attached.pop(name)
            if self._init is not None:
                with unless_ended(self._init):
                    attachment.disconnect(self._init)
        return attachment
