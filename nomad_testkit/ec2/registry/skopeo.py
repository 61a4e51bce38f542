"""Read manifests and copy images with skopeo, which knows this machine's logins, mirrors and certificates."""

import base64
import json
import os
import re
import subprocess
import tempfile
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from enum import Enum, auto
from pathlib import Path
from typing import IO

from nomad_testkit.downloads import retries
from nomad_testkit.ec2.machines.syscalls import memfd_create
from nomad_testkit.ec2.registry.problems import FetchError, Problem, ProblemKind, location_in, may_pass
from nomad_testkit.ec2.registry.reference import DOCKER_HUB, Reference
from nomad_testkit.errors import ImageError, os_errors_as
from nomad_testkit.redaction import redact
from nomad_testkit.words import cut_middle

PROGRAMS = ("skopeo",)
STDIN = "/dev/stdin"
"""The path for the file that `copy` gets: it may have no name, or one with a colon, which skopeo cannot take."""
PAUSES = (1.0, 3.0, 9.0)
"""Seconds before each further attempt."""
_SECONDS, _LONGEST = 3600.0, 300
_FATAL = re.compile(r'level=fatal msg=(".*")')
_PLACES_OF_LOGINS = ("HOME", "DOCKER_CONFIG", "XDG_CONFIG_HOME")


class Implicit(Enum):
    """A login that no host has sent."""

    NONE = auto()
    OF_MACHINE = auto()


type Login = Implicit | str
"""A string is ``user:password`` in base 64."""


class _Stalled(ImageError):
    """skopeo has transferred nothing for too long."""


@dataclass(frozen=True, slots=True)
class Skopeo:
    """skopeo for one directory of blobs."""

    blobs: str
    scratch: str
    """The directory for temporary files, on the same file system."""
    launcher: Sequence[str] = ("setpriv", "--pdeathsig", "KILL")
    environment: Mapping[str, str] | None = None

    def manifest(self, image: Reference, login: Login) -> bytes:
        """Return the manifest or index that an image's registry has now. Raises FetchError."""
        return self._request(image, login, ("inspect", "--raw", f"docker://{image.full}"), "--")

    def download(self, image: Reference, login: Login, *options: str) -> str:
        """Copy the blobs of an image that the directory lacks, and return its digest. Raises FetchError."""
        with tempfile.TemporaryDirectory(dir=self.scratch) as work:
            self._request(image, login, self._copying(f"docker://{image.full}", work, options), "--src-")
            return Path(work, "digest").read_text()

    def copy(self, source: str, *options: str, file: IO[bytes] | None = None) -> str:
        """Copy an image of an archive as it is, and return its digest. Raises ImageError."""
        with tempfile.TemporaryDirectory(dir=self.scratch) as work:
            self._run(self._copying(source, work, ("--preserve-digests", *options)), file, {})
            return Path(work, "digest").read_text()

    def _copying(self, source: str, work: str, options: Sequence[str]) -> tuple[str, ...]:
        # skopeo ends the path of a layout at the first colon, which the cache's may have.
        layout = f"/proc/self/cwd/{Path(work).name}/layout"
        places = "--dest-shared-blob-dir", self.blobs, "--digestfile", f"{work}/digest"
        return "copy", "--quiet", "--remove-signatures", *places, *options, source, f"oci:{layout}:image"

    def _request(self, image: Reference, login: Login, arguments: Sequence[str], prefix: str) -> bytes:
        """Run skopeo against a registry, and again after a server error, a broken connection or the first stall."""
        pauses, has_stalled = list(PAUSES), False
        places = ["https://index.docker.io/v1/" if image.registry == DOCKER_HUB else image.registry]
        while True:
            try:
                return self._logged_in(login, places, arguments, prefix)
            except _Stalled as error:
                if has_stalled:
                    raise FetchError(Problem(image, ProblemKind.FAILING, str(error))) from error
                has_stalled = True
            except ImageError as error:
                said = str(error)
                location = location_in(said)
                if pauses and may_pass(said):
                    time.sleep(pauses.pop(0))
                elif isinstance(login, str) and location not in ("", image.registry, *places):
                    places.append(location)  # where this machine's registries.conf has moved the registry
                else:
                    problem = Problem.reported(image, said)  # before a word that tells its kind is masked
                    quote = cut_middle(redact(_without(login, problem.quote)), _LONGEST)
                    raise FetchError(replace(problem, quote=quote)) from None

    def _logged_in(self, login: Login, places: Sequence[str], arguments: Sequence[str], prefix: str) -> bytes:
        if login is Implicit.OF_MACHINE:
            return self._run(arguments, None, {})
        if login is Implicit.NONE:
            return self._run([*arguments, f"{prefix}no-creds"], None, {})
        with os.fdopen(memfd_create("login"), "wb") as file:  # so it is in no file and no command line
            file.write(json.dumps({"auths": {place: {"auth": login} for place in places}}).encode())
            file.flush()
            # If this login does not apply, as for a mirror, an old skopeo goes on to those of this machine.
            hidden = dict.fromkeys(_PLACES_OF_LOGINS, self.scratch)
            return self._run([*arguments, f"{prefix}authfile", STDIN], file, hidden)

    def _run(self, arguments: Sequence[str], file: IO[bytes] | None, variables: Mapping[str, str]) -> bytes:
        with tempfile.TemporaryFile(dir=self.scratch) as output, tempfile.TemporaryFile(dir=self.scratch) as errors:
            with os_errors_as(ImageError, "skopeo cannot be run"):
                process = subprocess.Popen(
                    [*self.launcher, "env", "--chdir", self.scratch, "skopeo", "--tmpdir", self.scratch, *arguments],
                    stdin=file or subprocess.DEVNULL,
                    stdout=output,
                    stderr=errors,
                    env={**(self.environment or os.environ), **variables},
                )
            try:
                status = retries.wait_unless_stalled(process, _SECONDS)
            except subprocess.TimeoutExpired as late:
                raise _Stalled(f"the transfer did not end within {_SECONDS:.0f} s") from late
            if status is None:
                raise _Stalled(f"nothing arrived for {retries.STALL_SECONDS:.0f} s")
            output.seek(0)
            errors.seek(0)
            if status:
                reason = _reason(errors.read().decode(errors="replace"))
                raise ImageError(reason or f"skopeo exited with status {status}")
            return output.read()


def _without(login: Login, said: str) -> str:
    """Hide a login that a registry repeats in its response."""
    if isinstance(login, str):
        password = base64.b64decode(login).decode(errors="replace").partition(":")[2]
        # A placeholder such as 1 is no secret, and would hide a part of the status.
        return re.sub("|".join(re.escape(one) for one in (login, password) if len(one) > 3), "(hidden)", said)
    return said


def _reason(stderr: str) -> str:
    """Return skopeo's error on one line, without the fields of its log.

    >>> _reason('time="2026-01-01T00:00:00Z" level=fatal msg="initializing source docker://x:1: manifest unknown"')
    'manifest unknown'
    """
    if fatal := _FATAL.search(stderr):
        stderr = fatal[1]
        with suppress(ValueError):
            stderr = json.loads(stderr)
    return re.sub(r'^"?(initializing source|Error parsing image name) \S+ ', "", " ".join(stderr.split()))
