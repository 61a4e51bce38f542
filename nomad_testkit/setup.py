"""Make a fresh Debian or Ubuntu machine ready, then run a command: ``python3 -m nomad_testkit.setup tox``.

It installs the system packages that are missing (and names them first), makes a virtual environment with tox in the
cache folder, and becomes the command, with that environment first in PATH.
"""

import contextlib
import fcntl
import hashlib
import importlib.util
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path

from nomad_testkit.downloads.retries import run_download
from nomad_testkit.errors import PreflightError, Requirement, TestkitError, near_miss
from nomad_testkit.programs import NEEDED, NEEDED_WITH_GO, PACKAGES, find, missing, missing_machine, run

TOX = ("tox>=4.60,<5", "tox-uv>=1.25", "packaging>=24", "platformdirs>=4.3", "requests>=2.32")
"""With pip, each of tox's environments takes most of a minute to make, with uv a few seconds. The others are what
`start_preparation` imports."""
_CONSTRAINTS = Path(__file__).parents[1] / ".ci/constraints.txt"
"""Only a checkout has it."""
_DOWNLOADS_IMPORT = ("packaging", "platformdirs", "requests")
USAGE = """usage: python3 -m nomad_testkit.setup COMMAND [ARGUMENT…]

Install what this Debian or Ubuntu machine lacks, then run COMMAND with tox in PATH, for example:

    python3 -m nomad_testkit.setup tox -e colocated    the main job: a real cluster, checked
    python3 -m nomad_testkit.setup tox                 the quick tests, and the main job
    python3 -m nomad_testkit.setup tox -m ci           the next tier; the last one is `extensive`
    python3 -m nomad_testkit.setup --install zstd      what only some tests need: they install it by themselves

It must be run by root. $NOMAD_TESTKIT_CACHE names the folder for everything slow (default: ~/.cache/nomad-testkit)."""

_WITHOUT_CLUSTERS = frozenset({"lint", "unit", "ci-unit", "coverage", "lowest", "tools", "report"})
_SERVICES = ("docker-registry", "haproxy")
"""Debian enables these for the next boot, and the registry would listen on every address. Clouds run their own."""
_NO_SERVICES = Path(__file__).with_name("no_services")
"""Programs that do nothing, in place of those with which packages start services. A policy-rc.d would have the same
effect, but on the whole machine, and for good if this process were killed."""
_PACKER = Path("/usr/local/bin/packer")
_FETCH_PACKER = """
import sys
from nomad_testkit.downloads.agents.tools import get_tool
from nomad_testkit.downloads.tool_versions import PACKER_WITH_PLUGINS
print(get_tool("packer", PACKER_WITH_PLUGINS, progress=lambda line: print(line, file=sys.stderr)))
"""
_APT_STATE = "/var/lib/apt"
_APT_LOCK_SECONDS = 600
"""For another apt, such as unattended-upgrades on a machine that has just booted."""
_SECONDS = 1800
_UV_NAMES = {"index-url": "UV_DEFAULT_INDEX", "extra-index-url": "UV_INDEX", "cert": "SSL_CERT_FILE"}


def say(line: str) -> None:
    """Tell a person what is being done now."""
    print(f"nomad_testkit.setup: {line}", file=sys.stderr, flush=True)


def cache_root() -> Path:
    """Return the cache folder, by the same rules as `nomad_testkit.downloads.cache.Cache`."""
    if os.environ.get("NOMAD_TESTKIT_CACHE"):
        return Path(os.environ["NOMAD_TESTKIT_CACHE"]).expanduser().absolute()
    base = os.environ.get("XDG_CACHE_HOME", "").strip() or "~/.cache"
    return Path(base).expanduser() / "nomad-testkit"


@contextlib.contextmanager
def _locked(path: str | Path) -> Iterator[None]:
    """Hold the lock of a file or folder, which the kernel releases if this process dies."""
    descriptor = os.open(path, os.O_RDONLY)
    try:
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            say("another run is at work; waiting for it")
            fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield
    finally:
        os.close(descriptor)


@contextlib.contextmanager
def alone() -> Iterator[Path]:
    """Yield the folder of tools while no other run changes it."""
    folder = cache_root() / "tools"
    folder.mkdir(parents=True, exist_ok=True)
    (folder / ".lock").touch()
    with _locked(folder / ".lock"):
        yield folder


def install(packages: Iterable[str]) -> None:
    """Install Debian packages, after naming them, and start none of their services. Raises TestkitError."""
    packages = list(dict.fromkeys(packages))
    if not packages:
        return
    if find("apt-get") is None:
        remedy = "use Debian or Ubuntu, or install them (the names are Debian's) by this system's own means"
        raise PreflightError([Requirement(f"packages, and apt-get to install them: {', '.join(packages)}", remedy)])
    if not all(shutil.which(name, path=str(_NO_SERVICES)) for name in ("invoke-rc.d", "deb-systemd-invoke")):
        raise TestkitError(f"{_NO_SERVICES}: expected executable files, or packages would start services; reinstall")
    say(f"installing missing system packages: {' '.join(packages)}")
    environment = {**os.environ, "DEBIAN_FRONTEND": "noninteractive"}
    options = [f"DPkg::Lock::Timeout={_APT_LOCK_SECONDS}", f"DPkg::Path={_NO_SERVICES}:/usr/sbin:/usr/bin:/sbin:/bin"]
    # As a hook of apt, this also runs if dpkg fails.
    options += [
        f"DPkg::Post-Invoke::=test ! -e /etc/init.d/{name} || /usr/sbin/update-rc.d {name} disable"
        for name in _SERVICES
        if name in packages
    ]
    apt = ("apt-get", "-q", *(f"--option={option}" for option in options))
    with _locked(_APT_STATE):  # a second `apt-get update` would fail at once
        run(*apt, "update", seconds=_SECONDS, env=environment)
        run(*apt, "install", "--yes", "--no-install-recommends", *packages, seconds=_SECONDS, env=environment)


def install_programs(*names: str) -> None:
    """Install the packages of those programs that are missing. Raises TestkitError."""
    install(program.package for program in missing(*names) if program.package)


def install_packer() -> None:
    """Put a Packer with built-in plugins into PATH unless it has one; Debian 13 has no package. Raises TestkitError."""
    if find("packer"):
        return
    if os.path.lexists(_PACKER):
        raise TestkitError(f"found {_PACKER}, which is not replaced; add {_PACKER.parent} to PATH, or remove that file")
    install_programs("gpgv", "/etc/ssl/certs/ca-certificates.crt")
    python = Path(sys.executable)
    if not all(map(importlib.util.find_spec, _DOWNLOADS_IMPORT)):
        with alone() as tools:
            prepare_machine()
            python = tox_environment(tools) / "bin" / "python"
    say(f"downloading Packer to {_PACKER}")
    cached = run(python, "-c", _FETCH_PACKER, seconds=_SECONDS, cwd=Path(__file__).parents[1]).strip()
    # A copy, since the cache may be deleted; it appears as a whole.
    partial = _PACKER.with_name(".packer.partial")
    with alone():
        try:
            shutil.copy(cached, partial)
            partial.replace(_PACKER)
        finally:
            partial.unlink(missing_ok=True)


def prepare_machine() -> None:
    """Install what every embedded EC2 needs. Raise PreflightError with all that no package can give."""
    if lacking := missing_machine():
        raise PreflightError(lacking)
    programs = missing(*NEEDED, *(NEEDED_WITH_GO if find("go") else ()))
    packages = [program.package for program in programs if program.package]
    if importlib.util.find_spec("ensurepip") is None:
        packages.append(f"python{sys.version_info[0]}.{sys.version_info[1]}-venv")
    install(packages)


def tox_environment(tools: Path) -> Path:
    """Return a virtual environment with tox, and make it unless it is there whole.

    It holds its own path, so it cannot be made elsewhere and moved: a file that is written last tells that it is whole.
    """
    is_locked = _CONSTRAINTS.is_file()
    made_from = "\n".join([sys.executable, sys.version, *TOX, _CONSTRAINTS.read_text() if is_locked else ""])
    folder = tools / f"tox-{hashlib.sha256(made_from.encode()).hexdigest()[:12]}"
    if not (folder / "complete").exists():
        say(f"making a virtual environment with {', '.join(TOX)} in {folder}")
        shutil.rmtree(folder, ignore_errors=True)
        run(sys.executable, "-m", "venv", folder, seconds=_SECONDS)
        pip = (folder / "bin" / "python", "-m", "pip", "--disable-pip-version-check", "--no-input")
        pins = ["--constraint", str(_CONSTRAINTS)] if is_locked else []
        run_download(*pip, "install", "--quiet", *pins, *TOX, seconds=_SECONDS)
        (folder / "complete").write_text(made_from)
    return folder


def uv_settings(pip_config: str) -> dict[str, str]:
    """Return as uv's environment variables what pip is configured to use, since uv reads none of pip's settings.

    >>> uv_settings("global.index-url='https://pypi.example.com/simple'")
    {'UV_DEFAULT_INDEX': 'https://pypi.example.com/simple'}
    """
    pairs = re.findall(r"^(?:global|install|:env:)\.([\w-]+)='(.+)'$", pip_config, re.MULTILINE)
    return {_UV_NAMES[option]: value for option, value in pairs if option in _UV_NAMES}


def environment(command: Sequence[str], tox: Path, pip_config: str) -> Mapping[str, str]:
    """Return the command's environment, with tox first in PATH. The environments of a tier run side by side.

    Two processors carry about three clusters.
    """
    at_once = {"TOX_PARALLEL": "3"} if _runs_tiers(command) else {}
    path = os.pathsep.join([str(tox / "bin"), os.environ.get("PATH", os.defpath)])
    # tox keeps its installers' command lines in .tox/NAME/log; a CI shows them, since its files are gone afterwards.
    quiet = {} if os.environ.get("CI") else {"TOX_QUIET": "1"}
    return {**at_once, **quiet, **uv_settings(pip_config), **os.environ, "PATH": path}


def _runs_tiers(command: Sequence[str]) -> bool:
    return list(command[:2]) in (["tox"], ["tox", "-m"])


def needs_clusters(command: Sequence[str]) -> bool:
    """Return whether a command runs suites with clusters.

    >>> needs_clusters(["tox"]), needs_clusters(["tox", "-e", "lint,unit"]), needs_clusters(["tox", "--version"])
    (True, False, False)
    """
    if command[0] != "tox" or "-e" not in command[:-1]:
        return _runs_tiers(command)
    return not _WITHOUT_CLUSTERS.issuperset(command[command.index("-e") + 1].split(","))


def start_preparation(tox: Path) -> subprocess.Popen[bytes] | None:
    """Start to make what clusters need, while tox makes its environments; suites then wait for the rest.

    It ends with this process, which becomes tox.
    """
    if not shutil.which("setpriv"):
        return None
    command = ["setpriv", "--pdeathsig", "TERM", str(tox / "bin" / "python"), "-m", "nomad_testkit.downloads.prepare"]
    return subprocess.Popen(command, stdin=subprocess.DEVNULL)


def main(arguments: Sequence[str]) -> int:
    """Do it all; return an exit status only if the command could not be run."""
    if not arguments or (arguments[0].startswith("-") and arguments[0] != "--install"):
        asked = list(arguments) in (["-h"], ["--help"])
        print(USAGE, file=sys.stdout if asked else sys.stderr)
        return 0 if asked else 2
    try:
        if arguments[0] == "--install":
            for name in arguments[1:] or ["nothing"]:
                if name not in (*PACKAGES, "packer"):
                    raise TestkitError(f"--install: found {name}, {near_miss(name, [*PACKAGES, 'packer'])}")
            install_programs(*(name for name in arguments[1:] if name != "packer"))
            if "packer" in arguments:
                install_packer()
            return 0
        with alone() as tools:
            prepare_machine()
            tox = tox_environment(tools)
        if needs_clusters(arguments):
            start_preparation(tox)
        pip_config = run(tox / "bin" / "python", "-m", "pip", "config", "list", seconds=_SECONDS)
        os.execvpe(arguments[0], list(arguments), environment(arguments, tox, pip_config))  # noqa: S606 (its point)
    except TestkitError as error:
        say(str(error))
    except OSError as error:
        where, remedy = os.fsdecode(error.filename or "this machine"), "a cache folder that can be written"
        say(f"{where}: {error.strerror}; name a command such as tox, and {remedy} ($NOMAD_TESTKIT_CACHE)")
    return 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
