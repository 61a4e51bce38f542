"""The control protocol between releases: an embedded EC2 may be older or newer than the process that attaches to it."""

import json
import shutil
import socket
import threading
from contextlib import closing, nullcontext
from pathlib import Path
from typing import Any

import pytest
from support.archive.earlier_releases import ARCHIVE

from nomad_testkit.ec2.access_key import AccessKey
from nomad_testkit.ec2.control import DESCRIPTION, OPERATIONS, SOCKET, CloudConfig
from nomad_testkit.ec2.handle import EmbeddedEc2
from nomad_testkit.ec2.supervisor import Supervisor
from nomad_testkit.errors import Ec2Error, UsageError
from nomad_testkit.targets import as_target, attach_target
from nomad_testkit.targets.embedded.imported import built_amis

FIRST = {"warden_pid": 1, "region": "us-east-1", "endpoint_url": "http://127.31.255.1"}
"""What release 0.1 writes about a cloud."""


class FakeCloud:
    """A control socket that answers as release 0.1 does, which drops a connection that asks for anything else."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.asked: list[str] = []
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        self._socket.bind(str(folder / SOCKET))
        self._socket.listen()
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self) -> None:
        answers: dict[str, Any] = {"lease": {}, "stats": {"memory_bytes": 1, "cpu_seconds": 2.0}}
        while True:
            connection, _ = self._socket.accept()
            with connection, connection.makefile("rw") as lines:
                for line in lines:
                    self.asked.append(json.loads(line)["op"])
                    if self.asked[-1] not in answers:
                        break
                    lines.write(json.dumps(answers[self.asked[-1]]) + "\n")
                    lines.flush()

    def describe(self, **facts: Any) -> None:
        (self.folder / DESCRIPTION).write_text(json.dumps({**FIRST, **facts}))


@pytest.fixture
def cloud(tmp_path: Path) -> FakeCloud:
    return FakeCloud(tmp_path)


def test_a_cloud_of_the_first_release_takes_any_key_and_is_asked_only_what_it_knows(cloud: FakeCloud) -> None:
    cloud.describe()
    with closing(EmbeddedEc2.attach(cloud.folder)) as ec2:
        stats = ec2.stats()
        assert (stats.memory_bytes, stats.cpu_seconds, stats.cpu_by_owner) == (1, 2.0, {})
        with pytest.raises(Ec2Error, match="by an earlier release of nomad_testkit, which has no `certificate`"):
            ec2.certificate()
        assert ec2.stats() == stats, "the lease was dropped"
    assert cloud.asked == ["lease", "stats", "stats"]
    with closing(EmbeddedEc2.attach(cloud.folder)) as again:
        assert again.credentials == ec2.credentials  # so that shells find the key in the same file
    assert (cloud.folder / "secret-access-key").stat().st_mode & 0o777 == 0o600


def test_a_cloud_of_a_later_format_is_named_with_the_release_to_use(cloud: FakeCloud) -> None:
    cloud.describe(format=2, release="0.9.0")
    with pytest.raises(Ec2Error, match=r"cloud\.json has format 2, .* install nomad_testkit 0\.9\.0 or later"):
        EmbeddedEc2.attach(cloud.folder)
    assert cloud.asked == []


def test_a_cloud_refuses_what_only_later_releases_ask_and_ignores_their_arguments() -> None:
    supervisor = Supervisor(CloudConfig("", "us-east-1", 0, {}, (), AccessKey("AKIA", "hidden")))
    assert "has no such operation" in supervisor._answer({"op": "later"})["error"]
    assert supervisor._answer({"op": "keep", "later": 1}) == {}
    assert supervisor._kept
    assert set(supervisor._operations) <= set(OPERATIONS)


@pytest.mark.parametrize(
    ("facts", "is_refused"),
    [({}, True), ({"release": "0.9.0"}, True), ({"release": "0.10.0"}, False), ({"release": "of a checkout"}, False)],
)
def test_a_cloud_before_0_10_is_only_for_status_and_down(
    cloud: FakeCloud, facts: dict[str, str], is_refused: bool
) -> None:
    cloud.describe(**facts)
    target = {"name": "embedded", "state_dir": str(cloud.folder), "warden_pid": FIRST["warden_pid"]}
    with attach_target(target, any_release=True) as attached:
        assert as_target(attached).lost() is None
    with pytest.raises(UsageError, match="take it down") if is_refused else nullcontext(), attach_target(target):
        pass


def test_a_cloud_with_the_only_copy_of_an_ami_stays_usable(
    cloud: FakeCloud, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("NOMAD_TESTKIT_STATE", str(shutil.copytree(ARCHIVE / "0.3/state", tmp_path / "state")))
    (run,) = built_amis().values()
    target = {**run.description()["target"], "state_dir": str(cloud.folder)}
    cloud.describe(warden_pid=target["warden_pid"], release="0.3.0")
    with attach_target(target) as attached:
        assert as_target(attached).lost() is None
