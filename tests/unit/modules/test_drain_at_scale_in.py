"""The ExecStop= of a client that drains; the suite `operations` runs it on a cluster."""

import signal
import subprocess
from collections.abc import Iterator

import drain_at_scale_in
import pytest
from host_metadata import Metadata
from support.fakes.fake_host import FakeAgent, FakeClock

from nomad_testkit import Example

STATE = "/latest/meta-data/autoscaling/target-lifecycle-state"


@pytest.fixture
def agent() -> Iterator[subprocess.Popen[bytes]]:
    # A test run in the background of a shell inherits an ignored SIGINT.
    command = ["env", "--default-signal=INT", "sh", "-c", "echo; exec cat"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        process.stdout.readline()
        yield process


@pytest.mark.parametrize(
    ("answer", "status"), [((200, "Terminated"), -signal.SIGINT), ((200, "InService"), None), ((404, "<html>"), None)]
)
def test_only_a_scale_in_interrupts_the_agent(
    agent: subprocess.Popen[bytes], answer: tuple[int, str], status: int | None
) -> None:
    class Systemd(FakeClock):
        """Reaps the agent while the script waits."""

        def sleep(self, seconds: float) -> None:
            agent.wait(timeout=60)

    imds = FakeAgent({"/latest/api/token": (200, "token"), STATE: answer})
    drain_at_scale_in.stop(agent.pid, Metadata(FakeClock(), imds), Systemd())
    assert agent.returncode == status


def test_an_agent_that_has_exited_needs_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("MAINPID", raising=False)
    monkeypatch.delattr(drain_at_scale_in, "HttpClient")
    assert drain_at_scale_in.main() == 0


@pytest.mark.parametrize("topology", ["colocated", "separate", "encrypted"])
def test_the_bundled_clients_drain(topology: str) -> None:
    """Otherwise the suite would skip its test."""
    clients = Example.load(f"nomad-consul-{topology}-cluster").rendered[-1]
    assert b"drain=--drain-at-scale-in=" in clients.module.user_data
    assert b"run-nomad --client --enable-raw-exec $drain" in clients.module.user_data
