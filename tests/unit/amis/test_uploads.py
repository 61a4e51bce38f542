"""Which builds get the agents from this machine."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from nomad_testkit.amis.packer import uploads
from nomad_testkit.downloads.architecture import machine_architecture
from nomad_testkit.errors import AgentSourceError
from nomad_testkit.settings import Settings
from nomad_testkit.targets.aws.target import AwsTarget

AWS: Any = SimpleNamespace(uploads_agents=AwsTarget.uploads_agents, endpoint_url=None)
HERE = machine_architecture()


@pytest.mark.parametrize(
    ("platform", "architecture", "source", "expected"),
    [
        ("linux", HERE, [["agents"]], ["agents"]),
        ("linux", "riscv64", [["agents"]], []),
        ("linux", None, [["agents"]], []),
        ("darwin", HERE, [["agents"]], []),
        ("linux", HERE, AgentSourceError("the site cannot be reached"), []),
    ],
)
def test_aws_gets_them_if_this_machine_can_provide_them(
    monkeypatch: pytest.MonkeyPatch, platform: str, architecture: str | None, source: Any, expected: list[str]
) -> None:
    monkeypatch.setattr(uploads, "sys", SimpleNamespace(platform=platform))
    monkeypatch.setattr(uploads, "get_agents", Mock(side_effect=source))
    lines: list[str] = []
    assert list(map(str, uploads.agents_to_upload(architecture, Settings(), AWS, lines.append))) == expected
    assert ("the build instance downloads" in str(lines)) == (not expected)


def test_no_release_replaces_a_given_binary(tmp_path: Path) -> None:
    with pytest.raises(AgentSourceError, match="does not exist"):
        uploads.agents_to_upload(HERE, Settings(consul_binary=tmp_path / "consul"), AWS, print)
