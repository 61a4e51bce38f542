"""A mirror of the vendors' sites for tests without hosts, whose "disks" are stored as they are."""

import json
from collections.abc import Iterator
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

import pytest

from nomad_testkit.downloads.source_images.published import KEY_VARIABLE
from nomad_testkit.ec2.handle import EmbeddedEc2
from nomad_testkit.ec2.machines.layers import LocalImage
from nomad_testkit.targets.embedded.target import EmbeddedTarget
from support.fakes.file_site import FileSite, file_site
from support.fakes.release_keys import SigningKeys
from support.labs.api_lab import Lab


@pytest.fixture
def mirror(monkeypatch: pytest.MonkeyPatch, release_keys: SigningKeys, tmp_path: Path) -> Iterator[FileSite]:
    """An empty mirror whose key is `ours`, and an empty cache and store."""

    def unpack(source: Path, folder: Path) -> str:
        folder.write_bytes(source.read_bytes())
        return "x86_64"

    (tmp_path / "mirror.asc").write_bytes(release_keys.public("ours"))
    monkeypatch.setenv(KEY_VARIABLE, str(tmp_path / "mirror.asc"))
    monkeypatch.setenv("NOMAD_TESTKIT_STATE", str(tmp_path / "state"))
    monkeypatch.setenv("NOMAD_TESTKIT_CACHE", str(tmp_path / "cache"))
    monkeypatch.setenv("NO_PROXY", "127.0.0.1")
    monkeypatch.setattr("nomad_testkit.setup.install_programs", lambda *names: None)
    monkeypatch.setattr("nomad_testkit.targets.embedded.imported.unpack_root", unpack)
    monkeypatch.setattr("nomad_testkit.downloads.source_images.transfer._RETRY_SECONDS", 0.0)
    monkeypatch.setattr("nomad_testkit.downloads.source_images.transfer.CONNECT_SECONDS", 120.0)
    with file_site() as site:
        site.sign = lambda content: release_keys.sign(content, "ours")
        yield site


@dataclass
class _Cloud(EmbeddedEc2):
    """A handle whose requests go to a lab's API, as JSON."""

    lab: Lab

    def _ask_apart(self, operation: str, **arguments: object) -> Any:
        answer = getattr(self.lab.api, operation)(**json.loads(json.dumps(arguments, default=str)))
        return json.loads(json.dumps(answer))

    def add_image(self, image: LocalImage) -> None:
        self.lab.machines.images.add(image.image_id)
        self._ask_apart("add_images", images=[asdict(image)])

    def given_images(self) -> list[str]:
        return self.lab.api.given_images

    def layers(self, image_id: str) -> list[Path]:
        return [Path()]

    def client(self, service: str) -> Any:
        return self.lab.client(service)


def target_of(lab: Lab) -> EmbeddedTarget:
    """Return the embedded target of a lab."""
    target = EmbeddedTarget.__new__(EmbeddedTarget)
    target.ec2 = _Cloud(lab)
    return target
