"""Evidence: what is collected, and that nothing stops it or makes it last.

tests/hosts/encrypted/test_encrypted.py has that it shows no secret.
"""

import json
import subprocess
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest
import requests

from nomad_testkit.agents.agent import AGENTS, Agent
from nomad_testkit.deployment import evidence
from nomad_testkit.deployment.evidence import LOG_BYTES, collect, log_end
from nomad_testkit.errors import AgentApiError, HostError
from nomad_testkit.targets.network import Instance
from nomad_testkit.wait import Deadline


class FakeHost:
    def __init__(self, instance_id: str) -> None:
        self.instance = Instance(instance_id, "servers", "running", "172.31.0.4", "", "us-east-1a", "ami-1")
        self.name, self.address = "", "127.31.0.4"
        self.consul = self.nomad = SimpleNamespace(get=self.get, autopilot_health=self.autopilot_health)
        self.agents = self.known_agents = {name: Agent(name, config_paths=("/etc/agent.d",)) for name in AGENTS}
        self.ssh = self

    def units(self, *names: str) -> list[str]:
        return [f"{name}-agent.service" for name in names]

    def run(self, command: str, **_: object) -> Any:
        if command == log_end("/var/log/user-data.log"):
            return SimpleNamespace(status=1, stdout="", stderr="No such file or directory")
        if "DropInPaths" in command:
            return SimpleNamespace(status=0, stdout="a.service /a.service -\n", stderr="")
        if "log_files" in command and "consul" in command:
            return SimpleNamespace(status=0, stdout="", stderr="")
        return SimpleNamespace(status=0, stdout=f"$ {command}\n", stderr="")

    def get(self, path: str, **params: str) -> Any:
        assert params == {"stale": "true"}, "without a leader only this very agent answers"
        return [path]

    def autopilot_health(self) -> Any:
        raise AgentApiError("consul", "/v1/operator/autopilot/health", 500, "No cluster leader")


class SilentHost(FakeHost):
    def run(self, command: str, **_: object) -> Any:
        raise HostError("127.31.0.4: connection refused")


def gathered(folder: Path, *hosts: FakeHost, console: str = "", lost: Any = lambda: None, **how: Any) -> Path:
    """Collect from hosts, in a target with a console where one is given."""
    if console or lost() is not None:
        how["target"] = SimpleNamespace(console=lambda instance: f"{console} {instance.instance_id}", lost=lost)
    return collect(hosts, folder / "evidence", **how)  # type: ignore[arg-type]


def until(over: Callable[[], bool]) -> Deadline:
    """Return a deadline that passes when `over` says so, however fast the machine is."""
    return Deadline(1.0, clock=lambda: float(over()))


@pytest.fixture
def released() -> Iterator[threading.Event]:
    event = threading.Event()
    yield event
    event.set()


def files(folder: Path) -> set[str]:
    return {str(path.relative_to(folder)) for path in folder.rglob("*") if path.is_file()}


@pytest.mark.parametrize("size", [10, LOG_BYTES, LOG_BYTES + 1, 3 * LOG_BYTES])
def test_of_a_long_log_the_end_is_kept(size: int, tmp_path: Path) -> None:
    log = tmp_path / "user-data.log"
    log.write_text("x" * (size - 4) + "end\n")
    told = subprocess.run(["sh", "-c", log_end(str(log))], capture_output=True, text=True, check=True).stdout
    note = f"(the last 256 KiB of {size} bytes)\n" if size > LOG_BYTES else ""
    assert told.startswith(f"{note}xxx")
    assert told.endswith("xend\n")
    assert len(told) == len(note) + min(size, LOG_BYTES)


def test_every_host_tells_everything(tmp_path: Path) -> None:
    """tests/hosts/colocated/test_teardown.py looks into the files."""
    folder = gathered(tmp_path, FakeHost("i-1"), FakeHost("i-2"), console="console of")
    assert {name for name in files(folder) if not name.startswith("servers-0-i-1/")} == {
        "hosts.json",
        "servers-1-i-2/agents.json",
        "servers-1-i-2/failed-units.txt",
        "servers-1-i-2/nomad-output.log",
        *(f"servers-1-i-2/{name}.log" for name in ("console", "cloud-init-output", "cloud-init", "user-data")),
        *(f"servers-1-i-2/{name}" for name in ("consul-api.json", "consul-config.json", "consul-journal.log")),
        *(f"servers-1-i-2/{name}" for name in ("nomad-api.json", "nomad-config.txt", "nomad-journal.log", "units.txt")),
    }
    assert "-u nomad-agent.service" in (folder / "servers-1-i-2" / "nomad-journal.log").read_text()
    told = json.loads((folder / "servers-1-i-2" / "nomad-api.json").read_text())
    assert "No cluster leader" in told["autopilot"]
    assert (folder / "servers-1-i-2" / "user-data.log").read_text() == "(No such file or directory)\n"
    assert json.loads((folder / "hosts.json").read_text())[1] == {
        "instance_id": "i-2",
        "group": "servers",
        "private_ip": "172.31.0.4",
        "address": "127.31.0.4",
        "folder": "servers-1-i-2",
        "name": "servers-1",
    }


def test_every_task_is_tried_again_after_a_lost_connection(tmp_path: Path) -> None:
    lost = HostError("the connection was lost")
    tasks = [("once", Mock(side_effect=[lost, "text"])), ("twice", Mock(side_effect=[lost, lost, "text"]))]
    folder = gathered(tmp_path, FakeHost("i-1"), tasks_of=lambda host, deadline: tasks)
    assert (folder / "servers-0-i-1" / "once").read_text() == "text"
    assert (folder / "incomplete.txt").read_text() == f"servers-0-i-1/twice: {lost}\n"


def unanswered(cause: Exception) -> Any:
    """Return an agent's API that fails with this cause."""
    error = AgentApiError("agent", "http://127.31.0.4", None, "timed out")
    error.__cause__ = cause
    return Mock(**{"get.side_effect": error, "autopilot_health.side_effect": error})


def test_an_agent_that_nobody_reaches_is_asked_once(tmp_path: Path) -> None:
    """As Nomad on a host that runs Consul alone, where each request waits for a closed port."""
    host = FakeHost("i-1")
    host.nomad, host.consul = unanswered(requests.ConnectTimeout()), unanswered(requests.ReadTimeout())
    folder = gathered(tmp_path, host) / "servers-0-i-1"
    assert [call.args for call in host.nomad.get.call_args_list] == [("/v1/agent/members",)]
    assert "did not answer" in json.loads((folder / "nomad-api.json").read_text())["members"]
    assert len(json.loads((folder / "consul-api.json").read_text())) == 7, "one slow answer says nothing of the next"


def test_what_cannot_be_had_is_listed_and_only_the_owner_reads_the_rest(tmp_path: Path) -> None:
    folder = gathered(tmp_path, SilentHost("i-1"), FakeHost("i-2"))
    missing = (folder / "incomplete.txt").read_text()
    assert "servers-0-i-1/nomad-journal.log: 127.31.0.4: connection refused" in missing
    assert (folder / "servers-1-i-2" / "nomad-journal.log").is_file()
    assert {path.stat().st_mode & 0o777 for path in folder.rglob("*") if path.is_file()} == {0o600}
    assert folder.stat().st_mode & 0o777 == 0o700


def test_hosts_that_are_lost_are_not_asked(tmp_path: Path) -> None:
    folder = gathered(tmp_path, SilentHost("i-1"), lost=lambda: "the cloud does not answer")
    assert (folder / "incomplete.txt").read_text() == "every host: the cloud does not answer\n"


def test_hosts_that_are_being_destroyed_are_not_logged_in_to(tmp_path: Path) -> None:
    folder = gathered(tmp_path, SilentHost("i-1"), console="Reached target Reboot", reachable=False)
    assert files(folder) == {"hosts.json", "servers-0-i-1/console.log"}


def test_a_target_that_never_answers_delays_nobody(tmp_path: Path, released: threading.Event) -> None:
    def lost() -> None:
        released.wait()
        raise RuntimeError("it answers after all, when nobody listens any more")

    folder = gathered(tmp_path, FakeHost("i-1"), console="login:", lost=lost, deadline=until(lambda: False))
    assert (folder / "servers-0-i-1" / "nomad-journal.log").is_file()


def test_a_host_that_hangs_delays_nobody(tmp_path: Path, released: threading.Event) -> None:
    hanging = FakeHost("i-1")
    hanging.run = lambda command, **_: released.wait() and SimpleNamespace(status=0, stdout="too late")  # type: ignore[method-assign]
    other = tmp_path / "evidence" / "servers-1-i-2"
    everything = files(gathered(tmp_path / "alone", FakeHost("i-2")) / "servers-0-i-2")
    # Nobody waits for the hanging host once the other one has told everything.
    folder = gathered(tmp_path, hanging, FakeHost("i-2"), deadline=until(lambda: files(other) >= everything))
    assert "servers-0-i-1/nomad-journal.log: not collected in time" in (folder / "incomplete.txt").read_text()


def test_nothing_goes_on_when_the_time_is_up(tmp_path: Path) -> None:
    patience: list[float] = []
    late, begun = threading.Event(), threading.Event()

    class SlowHost(FakeHost):
        def run(self, command: str, **how: Any) -> Any:
            patience.append(how["timeout"])
            if len(patience) == evidence._THREADS:  # none is on its way to a command any more
                begun.set()
            late.wait()
            raise HostError("127.31.0.4: connection refused")

    gathered(tmp_path, SlowHost("i-1"), deadline=until(begun.is_set))
    asked = len(patience)
    threads = [one for one in threading.enumerate() if one.name == "nomad-testkit evidence"]
    late.set()
    for thread in threads:
        thread.join()
    assert len(patience) == asked, "no command was begun, or begun again, afterwards"
    assert max(patience) <= 1.0


def test_a_folder_that_cannot_be_made_is_no_error(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    (tmp_path / "file").touch()
    collect([], tmp_path / "file" / "evidence")
    assert "evidence cannot be written" in caplog.text
