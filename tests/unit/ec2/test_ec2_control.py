import select
import socket
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from support.forked import forked

from nomad_testkit.ec2.access_key import AccessKey
from nomad_testkit.ec2.control import SOCKET, CloudConfig, Connection
from nomad_testkit.ec2.supervisor import Supervisor
from nomad_testkit.errors import Ec2Error


def test_nobody_there(tmp_path: Path) -> None:
    with pytest.raises(Ec2Error, match=f"no embedded cloud answers at {tmp_path}"):
        Connection(tmp_path, timeout=1)


@pytest.fixture
def connected(tmp_path: Path) -> Iterator[tuple[Connection, socket.socket]]:
    """A connection, and its end in the cloud."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as listener:
        listener.bind(str(tmp_path / SOCKET))
        listener.listen()
        connection = Connection(tmp_path, timeout=120)
        accepted, _ = listener.accept()
    with accepted:
        yield connection, accepted
    connection.close()


@pytest.mark.parametrize(
    ("answer", "message"),
    [(b"", "ended before it answered `keep`"), (b'{"error": "no room"}\n', "refused `keep`: no room")],
)
def test_failures_say_what_was_asked(answer: bytes, message: str, connected: tuple[Connection, socket.socket]) -> None:
    connection, cloud = connected
    cloud.sendall(answer)
    cloud.shutdown(socket.SHUT_WR)
    with pytest.raises(Ec2Error, match=message):
        connection.ask("keep")


def test_a_starved_cloud_is_explained_with_a_remedy(connected: tuple[Connection, socket.socket]) -> None:
    connected[0]._socket.settimeout(0.01)
    message = "did not answer `lease` within 0.01 s, as on a machine that is too busy .* deploy fewer hosts"
    with pytest.raises(Ec2Error, match=message):
        connected[0].ask("lease")


@pytest.mark.parametrize("close", [Connection.close, Connection.drop], ids=["closed", "its process ends"])
def test_a_lease_ends_with_its_holder_whatever_its_children_do(
    connected: tuple[Connection, socket.socket], close: Callable[[Connection], None]
) -> None:
    lease, cloud = connected
    with forked():
        assert not select.select([cloud], [], [], 0)[0]
        close(lease)
        assert select.select([cloud], [], [], 60)[0]


def test_a_lease_ends_with_its_holder_even_when_that_died_before_the_answer() -> None:
    config = CloudConfig("", "us-east-1", 0, {}, (), AccessKey("AKIA", "hidden"))
    assert "hidden" not in repr(config)
    supervisor = Supervisor(config)
    ours, theirs = socket.socketpair()
    theirs.sendall(b'{"op": "lease"}\n')
    theirs.close()
    supervisor._talk(ours)
    assert supervisor._leases == 0
