"""Build a program with Go from a module with pinned dependencies, and check what this machine lacks for it."""

import os
import re
import shutil
import signal
import subprocess
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from nomad_testkit.downloads.architecture import machine_architecture
from nomad_testkit.downloads.retries import ATTEMPTS, StallWatch, run_download, was_interrupted
from nomad_testkit.errors import AgentSourceError, Requirement, WaitTimeout
from nomad_testkit.events import Progress
from nomad_testkit.programs import NEEDED_WITH_GO, find, missing, run
from nomad_testkit.wait import Deadline, Ok, Pending, wait_until

_BUILD_SECONDS = 3600.0
_PROGRESS_SECONDS = 5.0
# Since this version, Go downloads a newer one if go.mod requires it (https://go.dev/doc/toolchain).
_FIRST_GO_THAT_UPGRADES_ITSELF = (1, 21)
_OWN_SETTINGS = {"GOFLAGS": "", "GOWORK": "off"}
"""Those of the user for other projects (vendoring, a workspace) must not affect a build; GOPROXY and the like apply."""
_NO_DEBUG_DATA = "-gcflags=all=-dwarf=false"
"""The linker's ``-w`` drops it, but the compiler would still spend time on it for each package."""
_INSTALL_GO = "install Go from https://go.dev/dl/ and put its bin folder in PATH"


@dataclass(frozen=True, slots=True)
class GoProgram:
    """A program in Go, with its module and build settings."""

    name: str
    """Also the name of the binary."""
    version: str
    module: Path
    """A folder with go.mod and go.sum, and with the sources unless they are a dependency."""
    package: str
    """The package for `go build`: an import path, or ``.`` for the module itself."""
    cgo: bool = False
    tags: str = ""
    ldflags: str = "-s -w"
    edit: Callable[[Path], None] | None = None
    """Changes the copy of the module that is built."""

    def __str__(self) -> str:
        return f"{self.name} {self.version}"


def preflight(program: GoProgram) -> list[Requirement]:
    """List what this machine lacks for building a program."""
    go = find("go")
    lacking = [Requirement(f"Go, to build {program.name}", _INSTALL_GO)] if go is None else _go_too_old(go, program)
    return lacking + (missing(*NEEDED_WITH_GO) if program.cgo and "CC" not in os.environ else [])


def build(program: GoProgram, folder: Path, progress: Progress, *, meanwhile: Callable[[], object] = bool) -> Path:
    """Build a program into `folder` and return the binary's path; `meanwhile` is called once Go is at work.

    `progress` gets a line every few seconds. What Go has compiled stays in its own cache, so a build that was ended
    goes on where it was; it is restarted if a download stalls or breaks. Raises AgentSourceError with the end of Go's
    output if the build fails or takes longer than an hour.
    """
    go = find("go")
    if go is None:
        raise AgentSourceError(f"{program} cannot be built: no Go on this machine; {_INSTALL_GO}")
    module = folder / "module"
    # A copy: the package's own folder may be read-only.
    shutil.copytree(program.module, module)
    scratch = module / ".tmp"
    scratch.mkdir()
    if program.edit is not None:
        program.edit(module)
    log = folder / "build.log"
    binary = folder / program.name
    leash = ["setpriv", "--pdeathsig", "KILL"] if shutil.which("setpriv") else []
    command = [*leash, go, "build", "-v", "-trimpath", "-tags", program.tags, "-ldflags", program.ldflags]
    command += [_NO_DEBUG_DATA, "-o", str(binary), program.package]
    progress(f"building {program} with {go}; this takes some minutes the first time")
    for attempt in range(1, ATTEMPTS + 1):
        with log.open("wb") as output:
            process = subprocess.Popen(
                command,
                cwd=module,
                # Go removes its temporary files only if it ends by itself.
                env=_build_environment(program) | {"GOTMPDIR": str(scratch)},
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=subprocess.STDOUT,
                start_new_session=True,
            )
        try:
            if attempt == 1:
                meanwhile()
            status = _wait_for(process, log, f"a build of {program}", progress)
        finally:
            _end(process)
        if status == 0:
            break
        how = "stalled" if status is None else f"ended with status {status}"
        if attempt == ATTEMPTS or (status is not None and not was_interrupted(_tail(log))):
            raise AgentSourceError(f"building {program} with {go} {how}; the end of its output:\n{_tail(log)}")
        progress(f"a download for {program} stalled or broke; attempt {attempt + 1} of {ATTEMPTS}")
    shutil.rmtree(module)
    log.unlink()
    return binary


def run_go(module: Path, *arguments: str) -> str:
    """Run Go in a module and return its output. Raises AgentSourceError with what it said if it fails."""
    go, environment = find("go") or "go", {**os.environ, **_OWN_SETTINGS}
    return run_download(go, *arguments, error=AgentSourceError, seconds=_BUILD_SECONDS, cwd=module, env=environment)


def _go_too_old(go: str, program: GoProgram) -> list[Requirement]:
    needed = re.search(r"^go (\d+)\.(\d+)", (program.module / "go.mod").read_text(), re.MULTILINE)
    assert needed is not None, "a go.mod has a go line"
    words = f"Go {needed[1]}.{needed[2]} or newer, to build {program.name}"
    try:
        # Outside any module, whose go.mod could require another version.
        version, *toolchain = run(go, "env", "GOVERSION", "GOTOOLCHAIN", error=AgentSourceError, cwd=Path("/")).split()
    except (AgentSourceError, ValueError) as error:
        return [Requirement(f"{words} ({go} does not work: {error})", _INSTALL_GO)]
    release = re.match(r"go(\d+)\.(\d+)", version)
    if release is None:  # a development build of Go: "devel go1.27-…"
        return []
    installed, oldest = ((int(match[1]), int(match[2])) for match in (release, needed))
    if installed >= oldest or (installed >= _FIRST_GO_THAT_UPGRADES_ITSELF and toolchain != ["local"]):
        return []
    return [Requirement(f"{words} ({go} is {release[1]}.{release[2]})", _INSTALL_GO)]


def _build_environment(program: GoProgram) -> dict[str, str]:
    return {
        **os.environ,
        **_OWN_SETTINGS,
        "GOFLAGS": "-mod=readonly -buildvcs=false",
        "GOOS": "linux",
        "GOARCH": machine_architecture(),
        "CGO_ENABLED": "1" if program.cgo else "0",
    }


def _wait_for(process: subprocess.Popen[bytes], log: Path, what: str, progress: Progress) -> int | None:
    """Return Go's exit status, or None if it stalls."""
    deadline, watch = Deadline.after(_BUILD_SECONDS), StallWatch(process.pid)
    reported = 0

    def probe() -> Ok[int | None] | Pending:
        nonlocal reported
        if (status := process.poll()) is not None or watch.stalled():
            return Ok(status)
        elapsed = _BUILD_SECONDS - deadline.remaining()
        if elapsed >= (reported + 1) * _PROGRESS_SECONDS:
            reported = int(elapsed / _PROGRESS_SECONDS)
            progress(f"{what}: {elapsed:.0f} s, {_stage(log)}")
        return Pending(_stage(log))

    try:
        return wait_until(what, probe, deadline=deadline)
    except WaitTimeout as error:
        raise AgentSourceError(f"{error}; the end of its output:\n{_tail(log)}") from error


def _stage(log: Path) -> str:
    lines = log.read_text(errors="replace").splitlines()
    downloaded = sum(line.startswith("go: downloading ") for line in lines)
    # With -v, Go prints a line for each package that it compiles, but not for those in its build cache.
    compiled = sum(not line.startswith("go: ") for line in lines)
    return f"{downloaded} modules downloaded, {compiled} packages compiled"


def _tail(log: Path) -> str:
    return "\n".join(log.read_text(errors="replace").splitlines()[-20:])


def _end(process: subprocess.Popen[bytes]) -> None:
    if process.poll() is None:
        # The whole process group, since Go starts compilers.
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()
