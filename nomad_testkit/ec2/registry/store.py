"""The images of a cloud: those that the user has loaded, and those that it fetches when a host asks for them.

A running job can ask for anything. So the cloud contacts only the well-known registries and those that a submitted job
names, and it uses this machine's logins, Docker and Podman only for the repositories that such a job names.
"""

import os
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Future
from contextlib import suppress
from dataclasses import dataclass, field, replace
from fnmatch import fnmatchcase
from typing import Any

from nomad_testkit import programs
from nomad_testkit.ec2.api_failures import log_crash
from nomad_testkit.ec2.registry.blobs import Blobs
from nomad_testkit.ec2.registry.fetcher import Fetcher, StoredImage
from nomad_testkit.ec2.registry.problems import FetchError, Problem, ProblemKind
from nomad_testkit.ec2.registry.reference import DOCKER_HUB, Reference
from nomad_testkit.ec2.registry.registries import is_known
from nomad_testkit.ec2.registry.skopeo import PROGRAMS, Implicit, Login
from nomad_testkit.errors import ImageError

_HTTPS = 443
_AT_ONCE = 4
_POLL_SECONDS = 30.0
_LEAST_SECONDS, _WAITS_PER_TRY = 30.0, 3
"""A problem is remembered for at least so long, and for so many times the time that it took to find."""
_OF_LOGIN = (ProblemKind.DENIED, ProblemKind.LIMITED, ProblemKind.MISSING)
"""What another login may cure: some registries hide the images that a login may not pull."""


def machine_launcher(namespaces: Sequence[int]) -> tuple[str, ...]:
    """Return the prefix for a program that ends with the cloud, but has the network and the files of the machine.

    `namespaces` are descriptors of the machine's network and mount namespace.
    """
    network, mounts = (f"/proc/{os.getpid()}/fd/{descriptor}" for descriptor in namespaces)
    return "nsenter", f"--net={network}", f"--mount={mounts}"


@dataclass(slots=True)
class _Fetch:
    """One attempt to get an image, which all who ask for it share."""

    result: Future[StoredImage | Problem] = field(default_factory=Future)
    source: str = ""
    expires: float = float("inf")

    @property
    def found(self) -> StoredImage | Problem | None:
        return self.result.result() if self.result.done() else None


class Store:
    """The images of one cloud. `listen` makes the registry listen on one more port."""

    def __init__(
        self, blobs: Blobs, launcher: Sequence[str], environment: Mapping[str, str], listen: Callable[[int], object]
    ) -> None:
        self.blobs, self._launcher, self._environment, self._listen = blobs, launcher, environment, listen
        self._lock, self._slots = threading.RLock(), threading.Semaphore(_AT_ONCE)
        self._ports = {_HTTPS}
        self._registries: frozenset[str] = frozenset()
        """Those that jobs and loaded images name."""
        self._named: frozenset[str] = frozenset()
        """Patterns for the repositories that jobs name."""
        self._loaded: dict[Reference, StoredImage] = {}
        self._fetches: dict[tuple[Reference, str], _Fetch] = {}
        """By the image and the login of the host, which may be empty."""
        self._fetched: list[tuple[Reference, str, StoredImage]] = []
        """With that login. A host may still be pulling an image whose tag has moved."""
        self._unreachable: dict[str, tuple[float, Problem]] = {}
        self._refused: dict[Reference, Problem] = {}

    def has_registry(self, host: str) -> bool:
        """Return whether a job or a loaded image names a registry on this host."""
        return any(registry.partition(":")[0] == host for registry in self._registries)

    def is_out_of_reach(self, host: str) -> bool:
        """Return whether this machine has failed to reach a registry, and the cloud has none of its images."""
        with self._lock:
            images = [*self._loaded, *(image for image, _, _ in self._fetched)]
            has_failed = any(problem.image.host == host for _, problem in self._unreachable.values())
        return has_failed and all(image.host != host for image in images)

    def _add_registry(self, registry: str) -> None:
        port = int(registry.partition(":")[2] or _HTTPS)
        if port not in self._ports:
            self._listen(port)
            self._ports.add(port)
        self._registries |= {registry}

    def _is_named(self, image: Reference) -> bool:
        return any(fnmatchcase(image.place, pattern) for pattern in self._named)

    # What this machine asks for.

    def offer(self, name: str, digest: str) -> None:
        """Offer the hosts an image that was copied into the directory. Raises TestkitError and OSError."""
        image, stored = Reference.parse(name), StoredImage.read(self.blobs, digest)
        with self._lock:
            self._add_registry(image.registry)
            self._loaded[image] = stored
            self._refused.pop(image, None)

    def expect(self, patterns: Sequence[str], variables: Mapping[str, str], anew: bool = False) -> None:
        """Note the repositories that a job names, and its submitter's environment. Raises Ec2Error.

        With `anew`, their images are looked up again.
        """
        with self._lock:
            self._environment = variables
            for pattern in patterns:
                self._add_registry(pattern.partition("/")[0])
            changed = [pattern for pattern in patterns if anew or pattern not in self._named]
            for image, login in list(self._fetches):
                if any(fnmatchcase(image.place, pattern) for pattern in changed):
                    del self._fetches[image, login]
            if anew:
                self._unreachable.clear()
            self._named |= set(patterns)

    def prepare(self, name: str, login: str) -> Mapping[str, Any]:
        """Fetch an image before a host asks for it; after a while, return that it is not done. Raises OSError."""
        image = Reference.parse(name)
        found: StoredImage | Problem | None = self._loaded.get(image)
        source = ""
        if found is None:
            fetch = self._fetch(image, login)
            with suppress(TimeoutError):
                found = fetch.result.result(_POLL_SECONDS)
                source, fetch.source = fetch.source, ""  # it is reported once
        if isinstance(found, StoredImage):
            return {"done": True, "source": source, "size": sum(map(self.blobs.unpacked_size, set(found.blobs)))}
        return {"done": found is not None}

    def names(self) -> list[str]:
        """List the images that the cloud has."""
        with self._lock:
            return sorted({*map(str, self._loaded), *(str(image) for image, _, _ in self._fetched)})

    def problems(self) -> list[Problem]:
        """List why hosts did not get images, and why they will not get those that they have not asked for yet."""
        with self._lock:
            found, present = [fetch.found for fetch in self._fetches.values()], self.names()
            failed = [one for one in found if isinstance(one, Problem) and str(one.image) not in present]
            return list(dict.fromkeys([*self._refused.values(), *failed]))

    # What hosts ask for.

    def get(self, image: Reference, login: str) -> StoredImage | Problem:
        """Return the image that has a manifest, and fetch it if need be."""
        found = self._loaded.get(image)
        if found is None and image.is_pinned:
            found = next((one for one in self.readable(image, login) if image.version in one.manifests), None)
        result = found or self._fetch(image, login).result.result()
        self.note(image, result if isinstance(result, Problem) else None)
        return result

    def note(self, image: Reference, problem: Problem | None) -> None:
        """Record what became of a host's latest request for an image."""
        with self._lock:
            self._refused.pop(image, None)
            if problem is not None:
                self._refused[image] = problem

    def readable(self, repository: Reference, login: str) -> list[StoredImage]:
        """List the images of a repository, except those that were fetched with another login of a host."""
        with self._lock:
            fetched = [(image, stored) for image, used, stored in self._fetched if used in ("", login)]
            return [stored for image, stored in (*self._loaded.items(), *fetched) if image.place == repository.place]

    def _fetch(self, image: Reference, login: str) -> _Fetch:
        with self._lock:
            fetch = self._fetches.get((image, login))
            if fetch is None or fetch.expires < time.monotonic():
                fetch = self._fetches[image, login] = _Fetch()
                threading.Thread(target=self._run, args=(fetch, image, login), name="fetch", daemon=True).start()
            return fetch

    def _run(self, fetch: _Fetch, image: Reference, login: str) -> None:
        result: StoredImage | Problem
        with self._slots:
            start = time.monotonic()
            try:
                result, fetch.source = self._from_first_source(image, login)
                self._fetched.append((image, login, result))
            except FetchError as error:
                result = error.problem
            except OSError as error:
                result = Problem(image, ProblemKind.UNUSABLE, f"it cannot be stored on this machine: {error}")
            except Exception as error:  # hosts wait for the result
                result = Problem(image, ProblemKind.UNUSABLE, log_crash("its container registry", error))
        if isinstance(result, Problem):
            now = time.monotonic()
            fetch.expires = now + max(_LEAST_SECONDS, _WAITS_PER_TRY * (now - start))
            if result.kind is ProblemKind.UNREACHABLE and self._unreachable.get(image.registry, (0.0,))[0] < now:
                with self._lock:
                    self._unreachable[image.registry] = fetch.expires, result
        fetch.result.set_result(result)

    def _from_first_source(self, image: Reference, login: str) -> tuple[StoredImage, str]:
        if programs.missing(*PROGRAMS):
            why = "this machine has no skopeo; run `nomad-testkit doctor --fix --optional`"
            raise FetchError(Problem(image, ProblemKind.UNUSABLE, why))
        is_named = self._is_named(image)
        if not (image.registry in (DOCKER_HUB, *self._registries) or is_known(image.registry)):
            raise FetchError(Problem(image, ProblemKind.UNUSABLE, "no job that was submitted names its registry"))
        fetcher = Fetcher(self.blobs, self._launcher, self._environment)
        for engine in fetcher.engines(image) if is_named else ():
            with suppress(ImageError):
                return fetcher.from_engine(engine, image), f"this machine's {engine.title()}"
        until, problem = self._unreachable.get(image.registry, (0.0, None))
        if problem and until > time.monotonic():  # else each of its images would wait for the same timeout
            raise FetchError(replace(problem, image=image))
        try:
            return self._from_registry(fetcher, image, login, is_named=is_named), image.registry
        except FetchError as error:
            if is_named or error.problem.kind is not ProblemKind.DENIED:
                raise
            note = "this machine's login is only for images that submitted jobs name; load others with `image load`"
            raise FetchError(replace(error.problem, quote=f"{error.problem.quote} ({note})")) from error

    def _from_registry(self, fetcher: Fetcher, image: Reference, login: str, *, is_named: bool) -> StoredImage:
        implicit: Login = Implicit.OF_MACHINE if is_named else Implicit.NONE
        try:
            return fetcher.from_registry(image, login or implicit)
        except FetchError as error:
            # A job's login often comes from a secret that the test has only a placeholder for.
            if not (login and is_named and error.problem.kind in _OF_LOGIN):
                raise
            try:
                return fetcher.from_registry(image, implicit)
            except FetchError as second:
                raise (second if second.problem.kind is ProblemKind.MISSING else error) from None
