"""A host without a machine: it records its commands, and answers as a test says."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from nomad_testkit.agents.agent import AGENTS, Agent, AgentName
from nomad_testkit.cluster.host import Host
from nomad_testkit.errors import CommandFailed
from nomad_testkit.ssh import CommandResult
from nomad_testkit.targets.network import Instance


class RecordingHost(Host):
    """A host that records its commands, and refuses those that begin with `failing`."""

    def __init__(self, number: int, group: str) -> None:
        address = f"172.31.0.{number}"
        instance = Instance(f"i-{number}", group, "running", address, address, "us-east-1a", "ami-1")
        agents = [Agent(name, unit=name) for name in AGENTS]
        super().__init__(instance, address=address, ssh_user="admin", key_path=Path("no-key"), agents=agents)
        self.commands: list[str] = []
        self.failing = "nothing"
        self.answers: dict[str, str] = {}

    def run(self, command: str, *, timeout: float = 60.0, check: bool = True, sudo: bool = False) -> CommandResult:
        self.commands.append(command)
        if command.startswith(self.failing):
            if check:
                raise CommandFailed(self.address, command, 1, "", "refused")
            return CommandResult(1, "", "refused")
        answer = next((text for start, text in self.answers.items() if command.startswith(start)), "")
        return CommandResult(0, answer, "")

    def survey(self, *, timeout: float = 60.0) -> Mapping[AgentName, Agent]:
        return self.known_agents

    def discover(self) -> Mapping[AgentName, Agent]:
        return self.known_agents

    def has_agent(self, name: AgentName, **facts: Any) -> None:
        """Change what is known of an agent."""
        self._inventory.note(name, **facts)

    def put(self, source: bytes | str | Path, remote: str, *, mode: int = 0o644, sudo: bool = False) -> None:
        self.run(f"put {remote}", sudo=sudo)
