"""Units of the agents: their files, their start, and the reason if they do not start."""

from __future__ import annotations

import contextlib
import json
import os
import pwd
import socket
import subprocess
from pathlib import Path

from host_commons import Clock, HostFault, Waiting, log, script_name, wait_until

TYPE_CHECKING = False
if TYPE_CHECKING:
    import argparse
    from collections.abc import Callable, Mapping, Sequence
    from typing import Any

UNIT_DIR = Path("/etc/systemd/system")
ENVIRONMENT_DIR = Path("/etc/default")
JOURNAL_SOCKET = "/run/systemd/journal/socket"
TAIL_LINES = 20
AGENT_SECONDS = 1800.0  # whoever deploys the host knows how busy it is, and gives up before
START_SECONDS = 330.0  # a little more than the units' own time-out, so that systemd is the one to end a start


class LocalHost:
    """The operations of the scripts on the host; tests replace them."""

    unit_dir = UNIT_DIR
    environment_dir = ENVIRONMENT_DIR

    def __init__(self) -> None:
        self.clock = Clock()

    def require_root(self) -> None:
        """Raise HostFault unless the script runs as root."""
        if os.geteuid() != 0:
            raise HostFault(f"must be run as root, but runs as user {os.geteuid()}: use sudo")

    def run(self, command: Sequence[str], *, seconds: float = 60.0) -> tuple[int, str]:
        """Run a program; return its status and output. Raise HostFault if it cannot start or exceeds the time."""
        try:
            done = subprocess.run(
                list(command),
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                timeout=seconds,
                check=False,
            )
        except subprocess.TimeoutExpired:
            raise HostFault(f"`{' '.join(command)}` has not ended after {seconds:.0f} s") from None
        except OSError as error:
            raise HostFault(f"`{command[0]}` cannot be run: {error.strerror}") from None
        return done.returncode, done.stdout.decode("utf-8", "replace").strip()

    def owner(self, folder: Path) -> str:
        """Return the owner of a folder."""
        return folder.owner()

    def ids(self, user: str) -> tuple[int, int]:
        """Return the ids of a user and of its group."""
        try:
            entry = pwd.getpwnam(user)
        except KeyError:
            raise HostFault(f"there is no user {user} on this host: create it, or give another --user") from None
        return entry.pw_uid, entry.pw_gid

    def chown(self, path: Path, user: str) -> None:
        """Make a user and its group the owners of a file."""
        os.chown(path, *self.ids(user))

    def journal(self, unit: str, text: str) -> None:
        """Write an error to the journal, for `journalctl -u UNIT` to show.

        https://systemd.io/JOURNAL_NATIVE_PROTOCOL/ ; OBJECT_SYSTEMD_UNIT= lets root write about another unit.
        """
        about = f"PRIORITY=3\nSYSLOG_IDENTIFIER={script_name()}\nOBJECT_SYSTEMD_UNIT={unit}\n"
        # Without a journal, the message is still on stderr.
        with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as journal:
            for line in text.splitlines():
                journal.sendto(f"MESSAGE={line}\n{about}".encode(), JOURNAL_SOCKET)


class AgentPaths:
    """The paths of an agent on this host, and their owner."""

    def __init__(self, host: LocalHost, *, script: str, agent: str, options: argparse.Namespace) -> None:
        beside = Path(script).resolve().parent
        bin_dir: Path = options.bin_dir or beside
        self.config_dir: Path = options.config_dir or beside.parent / "config"
        self.config_file = self.config_dir / ("default.json" if agent == "consul" else "default.hcl")
        self.data_dir: Path = options.data_dir or beside.parent / "data"
        self.binary = bin_dir / agent
        if not os.access(self.binary, os.X_OK):
            raise HostFault(f"there is no program {self.binary}: run install-{agent}, or give --bin-dir")
        if not self.config_dir.is_dir():
            raise HostFault(f"there is no folder {self.config_dir}: run install-{agent}, or give --config-dir")
        self.user: str = options.user or host.owner(self.config_dir)
        host.ids(self.user)
        if not self.data_dir.is_dir():
            self.data_dir.mkdir(mode=0o750, parents=True)
            host.chown(self.data_dir, self.user)


def write_file(host: LocalHost, path: Path, text: str, *, mode: int, user: str = "root") -> bool:
    """Replace a file atomically, at no moment readable by more than `mode` allows; return whether it changed."""
    try:
        changed = path.read_text(encoding="utf-8") != text
    except (FileNotFoundError, UnicodeDecodeError):
        changed = True
    fresh = path.with_name(f"{path.name}.new")
    with contextlib.suppress(FileNotFoundError):
        fresh.unlink()
    fresh.touch(mode=0o600)
    fresh.write_text(text, encoding="utf-8")
    host.chown(fresh, user)
    fresh.chmod(mode)
    fresh.replace(path)
    return changed


def command_line(*words: str | Path) -> str:
    """Quote words for a command line in a unit (systemd.service(5))."""
    quoted = []
    for word in words:
        text = str(word).replace("\\", "\\\\").replace('"', '\\"').replace("%", "%%").replace("$", "$$")
        quoted.append(f'"{text}"' if any(sign in text for sign in " '\"\\;") else text)
    return " ".join(quoted)


def render_unit(host: LocalHost, agent: str, options: argparse.Namespace, *after: str, **settings: str | None) -> str:
    """Return the unit of an agent: `settings` of its [Service], and those that all agents share."""
    settings = {
        **settings,
        "ExecReload": '/bin/sh -c "kill -HUP ${MAINPID}"',
        "KillMode": "process",
        "Restart": "on-failure",
        "RestartSec": "1",
        "LimitNOFILE": "65536",
        "EnvironmentFile": str(environment_file(host, f"{agent}.service")) if options.environment else None,
        "StandardOutput": options.systemd_stdout,
        "StandardError": options.systemd_stderr,
    }
    service = "".join(f"{key}={value}\n" for key, value in settings.items() if value is not None)
    # An agent that exits at once, as with a bad configuration, counts as failed within seconds.
    return f"""[Unit]
Description={agent.title()} agent
Documentation=https://developer.hashicorp.com/{agent}/docs
Wants=network-online.target
After={" ".join(("network-online.target", *after))}
StartLimitIntervalSec=60
StartLimitBurst=5

[Service]
{service}
[Install]
WantedBy=multi-user.target
"""


def render_environment(variables: Sequence[tuple[str, str]]) -> str:
    """Return a file for EnvironmentFile= (systemd.exec(5)), which is quoted as in a shell."""
    lines = []
    for key, value in variables:
        for sign in '\\"$`':
            value = value.replace(sign, f"\\{sign}")
        lines.append(f'{key}="{value}"\n')
    return "".join(lines)


def write_unit(host: LocalHost, unit: str, text: str, variables: Sequence[tuple[str, str]] | None) -> bool:
    """Write a unit, and its environment into a file that only root can read; return whether anything changed."""
    path = environment_file(host, unit)
    changed = False
    if variables:
        host.environment_dir.mkdir(parents=True, exist_ok=True)
        changed = write_file(host, path, render_environment(variables), mode=0o600)
    else:
        with contextlib.suppress(FileNotFoundError):
            path.unlink()
    return write_file(host, host.unit_dir / unit, text, mode=0o644) or changed


def environment_file(host: LocalHost, unit: str) -> Path:
    """Return the path of a unit's environment file."""
    return host.environment_dir / f"run-{unit.rpartition('.')[0]}"


def validate(host: LocalHost, place: AgentPaths, command: Sequence[str], unit: str, *, generated: bool) -> None:
    """Have the agent check its configuration, if users wrote any of it; raise HostFault with its output if it refuses.

    With `generated`, the script itself has written `place.config_file`. The agent checks that when it starts, and a
    separate check would start the whole program twice in every boot.
    """
    files = [path for path in place.config_dir.iterdir() if path.suffix in (".hcl", ".json")]
    if generated and files == [place.config_file]:
        return
    # Validation needs the data folder too, but accepts it only in a file.
    extra = place.data_dir.with_name(f"{place.data_dir.name}.validate.json")
    write_file(host, extra, json.dumps({"data_dir": str(place.data_dir)}), mode=0o600)
    try:
        status, said = host.run([str(place.binary), *command, str(place.config_dir), str(extra)])
    finally:
        extra.unlink()
    if status != 0:
        raise HostFault(
            f"{unit} is not started: `{place.binary.name} {' '.join(command)}` refuses the configuration in "
            f"{place.config_dir}:\n{said}"
        )


def systemctl(host: LocalHost, *arguments: str) -> None:
    """Run systemctl; raise HostFault with its output if it fails."""
    status, said = host.run(["systemctl", *arguments], seconds=90.0)
    if status != 0:
        raise HostFault(f"`systemctl {' '.join(arguments)}` fails: {said}")


def start_unit(host: LocalHost, unit: str, *, changed: bool) -> None:
    """Enable and start a unit, or restart it if its files changed; a HostFault contains its last log lines."""
    values = _show(host, unit, "LoadState", "NeedDaemonReload")
    state = _active_state(values)
    if state == "failed":
        host.run(["systemctl", "reset-failed", unit])
    # `enable` has systemd read all units again, a third of a boot's work, unless it has just read this one for `show`.
    known = values.get("LoadState") == "loaded" and values.get("NeedDaemonReload") == "no"
    enable = ["systemctl", *(["--no-reload"] if known else []), "enable"]
    if state == "active" and not changed:
        _start(host, unit, *enable)
        log(f"{unit} runs already, with this configuration")
    elif state in ("active", "activating", "reloading") and changed:
        _start(host, unit, *enable)
        _start(host, unit, "systemctl", "restart")
    else:
        _start(host, unit, *enable, "--now")


def _start(host: LocalHost, unit: str, *command: str) -> None:
    try:
        status, said = host.run([*command, unit], seconds=START_SECONDS)
    except HostFault as fault:
        status, said = 1, str(fault)
    if status != 0:
        raise HostFault(f"{unit} does not start: {said}\n{tail(host, unit)}")


def _show(host: LocalHost, unit: str, *others: str) -> dict[str, str]:
    names = ",".join(("ActiveState", "SubState", *others))
    _, said = host.run(["systemctl", "show", f"--property={names}", unit])
    return dict(line.partition("=")[::2] for line in said.splitlines())


def _active_state(values: Mapping[str, str]) -> str:
    """Return systemd's ActiveState; a unit that waits for its restart counts as failed."""
    return "failed" if values.get("SubState") == "auto-restart" else values.get("ActiveState", "unknown")


def wait_for_agent(
    host: LocalHost, unit: str, what: str, probe: Callable[[], object], seconds: float = AGENT_SECONDS
) -> None:
    """Wait until `probe` succeeds; a HostFault, also raised if the unit ends, contains its last log lines."""
    started = host.clock.now()
    next_look = started + 1.0

    def watched() -> None:
        nonlocal next_look
        try:
            probe()
        except Waiting:
            if host.clock.now() >= next_look:
                # Ever less often: on a busy machine, each systemctl delays the agent further.
                next_look = host.clock.now() + min(host.clock.now() - started, 10.0)
                values = _show(host, unit)
                state = _active_state(values)
                # Nomad exits if the metadata service takes two seconds, as on a busy machine; systemd tries again.
                recovers = values.get("SubState") == "auto-restart" and "ec2imds" in tail(host, unit)
                if state in ("failed", "inactive") and not recovers:
                    raise HostFault(f"{unit} has {'failed' if state == 'failed' else 'ended'}") from None
            raise

    try:
        wait_until(what, watched, seconds, clock=host.clock)
    except HostFault as fault:
        raise HostFault(f"{fault}\n{tail(host, unit)}") from None


def tail(host: LocalHost, unit: str) -> str:
    """Return the last lines of a unit's journal."""
    try:
        _, said = host.run(["journalctl", "--no-pager", "-o", "cat", "-n", str(TAIL_LINES), "-u", unit])
    except HostFault as fault:
        said = str(fault)
    return f"Last lines of `journalctl -u {unit}`:\n{said or '(nothing)'}"


def script_main(
    unit: str, parse: Callable[[Sequence[str] | None], argparse.Namespace], work: Callable[..., None]
) -> Callable[..., int]:
    """Return the main function of a script, which parses the options, calls `work`, and returns the exit status.

    A fault is status 1; it is logged, and written to the journal of the unit.
    """

    def main(arguments: Sequence[str] | None = None, host: LocalHost | None = None, **others: Any) -> int:
        options = parse(arguments)
        host = host or LocalHost()
        try:
            host.require_root()
            work(options, host, **others)
        except HostFault as fault:
            reason = str(fault)
        except OSError as error:
            reason = f"{error.filename or 'this host'}: {error.strerror or error}"
        else:
            return 0
        log(f"error: {reason}")
        host.journal(unit, reason)
        return 1

    return main
