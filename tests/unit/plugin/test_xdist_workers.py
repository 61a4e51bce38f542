"""Sharing a resource between real worker processes; the resource is only a line in a log."""

import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import Mock

import pytest
from support.eventually import eventually

from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.deployment import teardown
from nomad_testkit.errors import DeployError, FailedBefore, RunEvidence, evidence_of, note_evidence
from nomad_testkit.examples.roles import Roles
from nomad_testkit.plugin import xdist_cluster
from nomad_testkit.plugin.xdist_workers import WorkerGroup, expect_worker
from nomad_testkit.runs.run import Run
from nomad_testkit.settings import Settings
from nomad_testkit.targets.network import Instance
from nomad_testkit.wait import Pending

pytestmark = pytest.mark.ci


WORKER = """
import sys
import time
from contextlib import contextmanager
from pathlib import Path
from nomad_testkit.plugin.xdist_workers import WorkerGroup

name, folder = sys.argv[1], Path(sys.argv[2])
log = folder / "log"

def say(line):
    with log.open("a") as file:
        file.write(line + "\\n")

@contextmanager
def make():
    say(f"made by {name}")
    if (folder / "fail").exists():
        raise RuntimeError("no room left")
    try:
        yield "thing"
    finally:
        if (folder / "slow").exists():
            print("destroying", flush=True)
        while (folder / "slow").exists():
            time.sleep(0.01)
        say(f"destroyed by {name}")

@contextmanager
def attach(description):
    say(f"used by {name}: {description['thing']}")
    if (folder / "unusable").exists():
        raise RuntimeError("it cannot be used")
    yield description["thing"]

workers = WorkerGroup.of({"PYTEST_XDIST_WORKER": name, "PYTEST_XDIST_TESTRUNUID": "run"}, folder / "state")
workers.join()
print("joined", flush=True)
for line in sys.stdin:
    command = line.strip()
    if command == "use":
        context = workers.shared(
            "thing", make,
            describe=lambda thing: {"thing": thing},
            attach=attach,
            inherit=lambda description: say(f"inherited by {name}"),
        )
        try:
            context.__enter__()
            print("using", flush=True)
        except Exception as error:
            print(f"error {error}", flush=True)
    elif command == "end":
        context.__exit__(None, None, None)
        workers.leave()
        print("ended", flush=True)
    elif command == "leave":
        workers.leave()
        print("left", flush=True)
"""


class Stage:
    """Workers, started at their first command, and the log of the shared resource."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.workers: dict[str, subprocess.Popen[str]] = {}

    def play(self, steps: str) -> None:
        """Run steps: ``gw0 use: using`` sends a command to a worker and expects an answer.

        ``gw0 end`` does not wait for the answer, ``gw0: ended`` reads it later, and ``gw0`` only starts the worker.
        ``+name`` and ``-name`` create and remove a file that changes the workers' behaviour.
        """
        for step in steps.split(", "):
            asked, _, answer = step.partition(": ")
            name, _, command = asked.partition(" ")
            if name[0] == "+":
                (self.folder / name[1:]).touch()
            elif name[0] == "-":
                (self.folder / name[1:]).unlink()
            else:
                worker = self.workers.get(name) or self.start(name)
                if command == "die":
                    worker.kill()
                    worker.wait()
                elif command:
                    print(command, file=worker.stdin, flush=True)
                assert not answer or self.answer_of(worker) == answer, step

    def start(self, name: str) -> subprocess.Popen[str]:
        command = [sys.executable, "-c", WORKER, name, str(self.folder)]
        worker = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.workers[name] = worker
        assert self.answer_of(worker) == "joined"
        return worker

    def answer_of(self, worker: subprocess.Popen[str]) -> str:
        assert worker.stdout is not None
        return worker.stdout.readline().strip()

    @property
    def log(self) -> list[str]:
        return (self.folder / "log").read_text().splitlines()

    @property
    def shared(self) -> list[Path]:
        return list((self.folder / "state" / "shared").iterdir())


@pytest.fixture
def stage(tmp_path: Path) -> Iterator[Stage]:
    made = Stage(tmp_path)
    yield made
    for worker in made.workers.values():
        worker.kill()
        worker.communicate()


# The creator waits at its end until all others have left.
PLAYS = {
    "all fail when the first cannot make it": (
        "+fail, gw0, gw1, gw0 use: error no room left, gw1 use: error no room left",
        ["made by gw0"],
    ),
    "the first makes it and the last out destroys it": (
        "gw0, gw1, gw0 use: using, gw1 use: using, gw0 end, gw1 end: ended, gw0: ended",
        ["made by gw0", "used by gw1: thing", "destroyed by gw0"],
    ),
    "nothing is destroyed while a worker may still come": (
        "gw0, gw1, gw0 use: using, gw0 end, gw1 use: using, gw1 end: ended, gw0: ended",
        ["made by gw0", "used by gw1: thing", "destroyed by gw0"],
    ),
    "a worker that never used it lets it go by leaving": (
        "gw0, gw1, gw0 use: using, gw0 end, gw1 leave: left, gw0: ended",
        ["made by gw0", "destroyed by gw0"],
    ),
    "a worker that cannot use it keeps nobody waiting": (
        "gw0, gw1, gw0 use: using, +unusable, gw1 use: error it cannot be used, gw1 leave: left, gw0 end, gw0: ended",
        ["made by gw0", "used by gw1: thing", "destroyed by gw0"],
    ),
    "another destroys it when its maker has died": (
        "gw0, gw1, gw0 use: using, gw1 use: using, gw0 die, gw1 end: ended",
        ["made by gw0", "used by gw1: thing", "inherited by gw1"],
    ),
    "a worker that replaces a dead one makes another": (
        "gw0 use: using, gw0 die, gw1 use: using, gw1 end: ended",
        ["made by gw0", "inherited by gw1", "made by gw1", "destroyed by gw1"],
    ),
    "a worker that comes while it is destroyed makes another": (
        "+slow, gw0 use: using, gw0 end: destroying, gw1, gw1 use, -slow, gw0: ended, gw1: using",
        ["made by gw0", "destroyed by gw0", "made by gw1"],
    ),
    "what a worker was destroying when it died is destroyed by the next": (
        "+slow, gw0 use: using, gw0 end: destroying, gw0 die, gw1 use: using",
        ["made by gw0", "inherited by gw1", "made by gw1"],
    ),
}


@pytest.mark.parametrize("name", PLAYS)
def test_workers_share_one_thing(stage: Stage, name: str) -> None:
    steps, log = PLAYS[name]
    stage.play(steps)
    assert stage.log == log
    assert log[-1] != "destroyed by gw0" or stage.shared == []


def test_others_wait_for_a_maker_that_dies_and_then_make_it(stage: Stage) -> None:
    stage.play("gw0, gw1, gw0 use: using")
    (stage.shared[0] / "thing" / "result.json").unlink()  # as if still at work
    stage.play("gw1 use")
    eventually("gw1 to wait", lambda: stage.log, ["made by gw0"].__eq__)
    stage.play("gw0 die, gw1: using")
    assert stage.log == ["made by gw0", "made by gw1"]


def test_it_is_kept_for_a_worker_that_the_controller_is_starting(stage: Stage) -> None:
    assert expect_worker(stage.folder / "state", "run") is None  # nothing is shared yet
    stage.play("gw0, gw1, gw0 use: using, gw1 use: using, gw1 die")
    expected = expect_worker(stage.folder / "state", "run")
    assert expected is not None
    stage.play("gw0 end, gw2")
    expected.release()
    stage.play("gw2 use: using, gw2 end: ended, gw0: ended")
    assert stage.log == ["made by gw0", "used by gw1: thing", "used by gw2: thing", "destroyed by gw0"]


def test_the_folder_is_its_owners_alone(stage: Stage) -> None:
    stage.play("gw0 use: using")
    (folder,) = stage.shared
    assert folder.stat().st_mode & 0o777 == 0o700
    assert (folder / "thing" / "result.json").stat().st_mode & 0o777 == 0o600


@pytest.mark.parametrize(("keep", "known", "destroyed"), [(False, True, 1), (True, True, 0), (False, False, 0)])
def test_a_run_that_is_inherited_is_destroyed_unless_it_is_kept(
    keep: bool, known: bool, destroyed: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("NOMAD_TESTKIT_STATE", str(tmp_path))
    run, gone = Run.new(), list[str]()
    monkeypatch.setattr(teardown, "destroy", lambda one, **_: gone.append(one.run_id))
    description: dict[str, Any] = {"run_id": run.run_id if known else "nt-20260314-ffffff"}
    xdist_cluster._inherit(description, settings=Settings(keep=keep), opened=Mock(), progress=print)
    assert gone == [run.run_id] * destroyed


def test_two_workers_leave_at_the_same_moment(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The second removes the folder just before the first tests whether it is the last."""
    first, second = (WorkerGroup(tmp_path / "run", name) for name in ("gw0", "gw1"))
    first.join()
    second.join()
    assert first._members is not None
    take = first._members.try_acquire

    def take_late() -> bool:
        second.leave()
        return take()

    monkeypatch.setattr(first._members, "try_acquire", take_late)
    first.leave()
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize("with_xdist", [False, True])
def test_a_repeated_failure_keeps_its_evidence(tmp_path: Path, with_xdist: bool) -> None:
    evidence, error = RunEvidence("nt-1", "/somewhere"), DeployError("refused")
    note_evidence(error, evidence)
    group = WorkerGroup(tmp_path / "shared" if with_xdist else None)
    for expected in (DeployError, FailedBefore):
        shared = group.shared("cluster", Mock(side_effect=error), describe=Mock(), attach=Mock(), inherit=Mock())
        with pytest.raises(expected) as caught, shared:
            pass
        assert evidence_of(caught.value) == (evidence,)
    group.leave()


def test_without_xdist_nothing_is_written(tmp_path: Path) -> None:
    alone = WorkerGroup.of({}, tmp_path)
    alone.join()
    assert alone.folder is None
    alone.leave()
    assert list(tmp_path.iterdir()) == []


def test_a_worker_that_comes_late_sees_the_hosts_that_run_now(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("NOMAD_TESTKIT_STATE", str(tmp_path / "state"))

    def instance(number: int) -> Instance:
        return Instance(f"i-{number}", "servers", "running", f"172.31.0.{number}", "", "us-east-1a", "ami-1")

    opened: Any = SimpleNamespace(
        describe=dict,
        instances=lambda run_id: [instance(2), instance(3)],
        address=lambda instance: f"127.31.0.{instance.instance_id[2:]}",
        access=lambda instance: None,
    )
    example: Any = SimpleNamespace(folder=Path("example"), variables={}, deployed=lambda outputs, roles: None)
    run = Run.new()
    host = Host(instance(1), address="127.31.0.1", ssh_user="admin", key_path=Path("key"))
    deployed = Cluster(run.run_id, opened, [host], Roles(("servers",), ("servers",), ()), "admin", Path("key"))
    run.note({**deployed.describe(), "sizes": {"servers": 2}})  # another worker has scaled it since

    late = xdist_cluster._current_cluster(deployed.describe(), opened, example)
    assert [host.instance_id for host in late.hosts] == ["i-2", "i-3"]
    assert (late.sizes, list(late.missing_hosts)) == ({"servers": 2}, [])
    late.resize("servers", 4)
    assert run.description()["sizes"] == {"servers": 4}


def test_a_worker_that_comes_as_the_last_user_leaves_waits(tmp_path: Path) -> None:
    """The resource disappears between the worker's look and its lock."""
    looks = iter([{"description": {"run": "nt-1"}}, None])
    users = Mock()
    owner = SimpleNamespace(try_acquire=lambda: False)
    place: Any = SimpleNamespace(result=lambda: next(looks), owner=owner, users=users, folder=tmp_path)
    found = WorkerGroup._find(cast("Any", SimpleNamespace(worker="gw0")), place, lambda left: None)
    assert found == Pending("it is being destroyed")
    users.release.assert_called_once_with()
