"""Let the requests of a build, or of a command of `cloud run`, wait until its process has provided what they ask for.

These are lookups of AMIs that the cloud does not have and, for a build, downloads that its sites do not have.
"""

import threading
import time
from collections.abc import Callable, Mapping
from dataclasses import asdict, dataclass, field
from typing import Any

from nomad_testkit.downloads.source_images.lookup import Lookup

_LAPSE_SECONDS = 30.0
"""A process that has not called `take` for so long has exited."""
_SIGN_OF_LIFE_SECONDS = 3.0


@dataclass
class _Command:
    is_build: bool = False
    has_launched: bool = False
    has_ended: bool = False
    last_seen: float = 0.0
    new: list[tuple[Lookup, str]] = field(default_factory=list)
    asked: set[Lookup | str] = field(default_factory=set)
    released: set[Lookup] = field(default_factory=set)
    new_urls: list[str] = field(default_factory=list)
    folders: dict[str, str] = field(default_factory=dict)
    """For each URL that was answered, the folder with its file; empty for none."""

    @property
    def is_attended(self) -> bool:
        return not self.has_ended and time.monotonic() - self.last_seen < _LAPSE_SECONDS


class HeldLookups:
    """Those of all commands. Its methods need no lock of the cloud, and those that wait must not have it."""

    def __init__(self) -> None:
        self._changed = threading.Condition()
        self._commands: dict[str, _Command] = {}

    def take(self, client: str, seconds: float, *, is_build: bool) -> dict[str, Any]:
        """Return a command's new lookups, each with the imitation that it matches, and its URLs; wait for one."""
        with self._changed:
            command = self._commands.setdefault(client, _Command(is_build))
            command.last_seen = time.monotonic()
            self._changed.wait_for(lambda: command.new or command.new_urls or command.has_ended, seconds)
            new, command.new = command.new, []
            urls, command.new_urls = command.new_urls, []
        return {"lookups": [(asdict(lookup), imitation) for lookup, imitation in new], "urls": urls}

    def release(self, client: str, lookup: Mapping[str, Any]) -> None:
        """Let the requests with a lookup go on, now and later."""
        with self._changed:
            self._command(client).released.add(Lookup.from_fields(lookup))
            self._changed.notify_all()

    def release_download(self, client: str, url: str, folder: str) -> None:
        """Let the downloads of a URL go on, from a folder with the site's layout unless that is empty."""
        with self._changed:
            self._command(client).folders[url] = folder
            self._changed.notify_all()

    def end(self, client: str) -> None:
        """Hold nothing for a command any more."""
        with self._changed:
            self._command(client).has_ended = True
            self._changed.notify_all()

    def is_build(self, client: str) -> bool:
        """Return whether a command is a build."""
        return self._command(client).is_build

    def note_launch(self, client: str) -> None:
        """Note that a command has launched an instance."""
        self._command(client).has_launched = True

    def hold(self, client: str, lookup: Lookup, imitation: str) -> None:
        """Wait until a lookup is released, or until nobody attends to its command."""
        with self._changed:
            command = self._command(client)
            if command.is_build and command.has_launched:
                return  # it has its source, and now looks for earlier AMIs to replace or delete
            if lookup not in command.asked:
                command.asked.add(lookup)
                command.new.append((lookup, imitation))
                self._changed.notify_all()
            while command.is_attended and lookup not in command.released:
                self._changed.wait(1.0)

    def hold_download(self, url: str, sign_of_life: Callable[[], None]) -> list[str]:
        """Wait until the running builds have answered a URL, and return their folders."""
        with self._changed:
            builds = [one for one in self._commands.values() if one.is_build and one.is_attended]
            for build in builds:
                if url not in build.asked:
                    build.asked.add(url)
                    build.new_urls.append(url)
            self._changed.notify_all()

        def is_answered() -> bool:
            return all(url in build.folders or not build.is_attended for build in builds)

        while True:
            with self._changed:
                if self._changed.wait_for(is_answered, _SIGN_OF_LIFE_SECONDS):
                    return [build.folders[url] for build in builds if build.folders.get(url)]
            sign_of_life()

    def _command(self, client: str) -> _Command:
        """Return a command; nobody attends to an unknown one."""
        return self._commands.get(client) or _Command()
