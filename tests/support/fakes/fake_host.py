"""A host that records what a host script does, and a clock that does not wait."""

import importlib
import os
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any
from unittest.mock import Mock

from host_commons import Clock, HostFault, HttpClient, HttpResponse
from host_systemd import LocalHost


class FakeClock(Clock):
    def __init__(self) -> None:
        self.time = 1000.0
        self.slept: list[float] = []

    def now(self) -> float:
        return self.time

    def sleep(self, seconds: float) -> None:
        assert seconds > 0
        self.slept.append(seconds)
        self.time += seconds


class FakeHost(LocalHost):
    """`answers` maps the beginning of a command to its status and output, or to a function giving them."""

    def __init__(self, folder: Path) -> None:
        super().__init__()
        self.clock = FakeClock()
        self.unit_dir = folder / "units"
        self.environment_dir = folder / "default"
        self.unit_dir.mkdir()
        self.root = True
        self.users = {"root", "consul", "nomad"}
        self.commands: list[str] = []
        self.owners: dict[str, str] = {}
        self.journaled: list[tuple[str, str]] = []
        self.answers: dict[str, tuple[int, str] | Callable[[], tuple[int, str]]] = {
            "systemctl show": (0, "ActiveState=inactive\nSubState=dead")
        }

    def require_root(self) -> None:
        if not self.root:
            raise HostFault("must be run as root, and runs as user 1000: use sudo")

    def run(self, command: Sequence[str], *, seconds: float = 60.0) -> tuple[int, str]:
        line = " ".join(command)
        self.commands.append(line)
        if command[0] == "useradd":
            self.users.add(command[-1])
        for beginning, answer in self.answers.items():
            if line.startswith(beginning):
                return answer() if callable(answer) else answer
        return 0, ""

    def owner(self, folder: Path) -> str:
        return self.owners.get(folder.name, "consul")

    def ids(self, user: str) -> tuple[int, int]:
        if user not in self.users:
            raise HostFault(f"there is no user {user} on this host")
        return os.getuid(), os.getgid()

    def chown(self, path: Path, user: str) -> None:
        self.ids(user)
        assert path.exists()
        self.owners[path.name] = user

    def journal(self, unit: str, text: str) -> None:
        self.journaled.append((unit, text))

    def ran(self, beginning: str) -> bool:
        return any(command.startswith(beginning) for command in self.commands)


class FakeAgent(HttpClient):
    """An agent with `answers` by path: a status and a text, or None for a refused connection."""

    def __init__(self, answers: Mapping[str, tuple[int, str] | None] | None = None) -> None:
        super().__init__("127.0.0.1", 8500)
        self.answers = dict(answers or {})
        self.asked: list[str] = []
        self.bodies: list[bytes | None] = []
        self.headers: list[Mapping[str, str]] = []

    def request(
        self, method: str, path: str, headers: Mapping[str, str] | None = None, body: bytes | None = None
    ) -> HttpResponse:
        self.asked.append(f"{method} {path}")
        self.bodies.append(body)
        self.headers.append(headers or {})
        answer = self.answer(method, path)
        if answer is None:
            raise ConnectionRefusedError("Connection refused")
        return HttpResponse(answer[0], answer[1].encode())

    def answer(self, method: str, path: str) -> tuple[int, str] | None:
        return self.answers[path]


class FakeRun:
    """run-consul or run-nomad on a fake host, on which the agent is installed."""

    def __init__(self, agent: str, folder: Path) -> None:
        self.agent, self.host, self.folder = agent, FakeHost(folder), folder / agent
        self.host.owners["config"] = agent
        self.script: Any = importlib.import_module(f"run_{agent}")
        self.config, self.program = self.folder / "config", self.folder / "bin" / agent
        for name in ("bin", "config", "data"):
            (self.folder / name).mkdir(parents=True)
        self.program.write_text("#!/bin/sh\n")
        self.program.chmod(0o755)

    def start(self, options: str) -> str:
        """Run the script, and return the unit that it writes."""
        parsed = self.script.parse(options.split())
        facts = {"instance_id": "i-0123456789abcdef0", "private_address": "172.31.16.5", "region": "us-east-1"}
        metadata = Mock(**{f"{name}.return_value": fact for name, fact in facts.items()})
        metadata.availability_zone.return_value = "us-east-1b"
        self.script.run(parsed, self.host, metadata, str(self.program.with_name(f"run-{self.agent}")))
        return (self.host.unit_dir / f"{self.agent}.service").read_text()
