"""The order of a deployment's life, whatever fails in it; what creates and what destroys are fakes.

tests/hosts/colocated/test_teardown.py has the signals, and tests/hosts/colocated/test_pytest_behaviour.py a cluster
that is kept.
"""

import io
import os
import signal
import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from nomad_testkit import targets
from nomad_testkit.cluster.cluster import Cluster
from nomad_testkit.cluster.host import Host
from nomad_testkit.deployment import evidence, lifecycle, teardown
from nomad_testkit.deployment.evidence import collect
from nomad_testkit.deployment.readiness import Readiness
from nomad_testkit.errors import (
    DeployError,
    Ec2Error,
    PreflightError,
    Requirement,
    TeardownError,
    UsageError,
    evidence_of,
)
from nomad_testkit.examples.example import Example
from nomad_testkit.files.locks import FileLock
from nomad_testkit.interrupts import Expired, Terminated, deferred, termination_raises
from nomad_testkit.provision.apply import Context
from nomad_testkit.provision.base import Machines
from nomad_testkit.provision.modules.provisioner import Modules
from nomad_testkit.runs.run import Run
from nomad_testkit.settings import Settings
from nomad_testkit.targets.network import Instance

INSTANCE = Instance("i-1", "servers", "running", "172.31.0.4", "127.31.0.4", "us-east-1a", "ami-1")
SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


class Stage:
    """What was done, in its order, what is to fail, and what was said."""

    def __init__(self) -> None:
        self.done: list[str] = []
        self.fail: dict[str, BaseException] = {}
        self.said: list[str] = []
        self.target = SimpleNamespace(
            name="fake",
            region="us-east-1",
            inbound_cidrs=(),
            is_real_account=False,
            time_limit=None,
            teardown_seconds=120.0,
            address=lambda instance: "127.31.0.4",
            login_user=lambda image_id: None,
            lost=lambda: None,
            client=None,
            describe=lambda: {"name": "fake", "endpoint_url": "http://127.31.255.1"},
        )
        self.tags: Mapping[str, str] = {}

    def act(self, what: str) -> None:
        self.done.append(what)
        if what in self.fail:
            raise self.fail[what]

    def deploy(self, example: Example, context: Context, *_: object) -> Machines:
        assert context.public_key.startswith("ssh-ed25519 ")
        self.tags = context.tags
        self.act("prepare")
        self.act("apply")
        return Machines(example.roles, {"servers": 1}, example, ssh_ports={"servers": 2222})

    def await_hosts(self, make: Callable[[Instance], Any]) -> list[Any]:
        host = make(INSTANCE)
        self.act("hosts")
        return [host]

    def sweep(self, *_: object, **__: object) -> list[str]:
        self.act("sweep")
        return ["one"]

    def collect(self, hosts: list[Any], folder: Path, **_: Any) -> None:
        self.act(f"evidence of {len(hosts)} hosts")


@pytest.fixture
def stage(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Stage:
    stage = Stage()
    monkeypatch.setenv("NOMAD_TESTKIT_STATE", str(tmp_path / "state"))
    monkeypatch.setattr(Modules, "deploy", lambda self, *how: stage.deploy(*how))
    monkeypatch.setattr("nomad_testkit.provision.ec2.sweep", stage.sweep)
    monkeypatch.setattr(evidence, "collect", stage.collect)
    monkeypatch.setattr(Readiness, "await_hosts", lambda self, *how: stage.await_hosts(self._make))
    monkeypatch.setattr(Readiness, "await_agents", lambda self, cluster: stage.act("agents"))
    return stage


Deploy = Callable[..., AbstractContextManager[Cluster]]


@pytest.fixture
def deploy(stage: Stage, tmp_path: Path) -> Deploy:
    def start(**options: str) -> AbstractContextManager[Cluster]:
        settings = Settings.load(options={"nomad_artifacts": str(tmp_path / "evidence"), **options})
        how: Any = {"target": stage.target, "progress": stage.said.append}
        return lifecycle.deployed(settings, Example.load("nomad-consul-colocated-cluster"), **how)

    return start


@pytest.fixture(autouse=True)
def handlers() -> Iterator[None]:
    before = [signal.getsignal(number) for number in SIGNALS]
    yield
    assert [signal.getsignal(number) for number in SIGNALS] == before


def test_the_login_is_that_of_the_ami_that_a_host_boots_from(stage: Stage, deploy: Deploy) -> None:
    stage.target.login_user = {INSTANCE.image_id: "ops"}.get  # neither a setting nor the example names this AMI
    with deploy() as cluster:
        assert (cluster.ssh_user, cluster.hosts[0].ssh.user) == ("ops", "ops")


@pytest.mark.parametrize(("step", "then"), [("apply", []), ("hosts", ["unready"]), ("agents", ["unready"])])
def test_an_unready_cluster_is_lent_before_its_end(stage: Stage, tmp_path: Path, step: str, then: list[str]) -> None:
    stage.fail[step] = DeployError("broken")
    how: Any = {"target": stage.target, "progress": len, "on_unready": lambda _: stage.act("unready")}
    example = Example.load("nomad-consul-colocated-cluster")
    with pytest.raises(DeployError, match="broken"), lifecycle.deployed(Settings(artifacts=tmp_path), example, **how):
        pass
    assert stage.done[stage.done.index(step) + 1 : -2] == then


def test_it_is_lent_and_then_destroyed(stage: Stage, deploy: Deploy) -> None:
    with deploy() as cluster:
        assert stage.done == ["prepare", "apply", "hosts", "agents"]
        (run,) = Run.every()
        assert (run.run_id, run.used) == (cluster.run_id, True)
        assert run.folder.stat().st_mode & 0o777 == 0o700
        assert {path.name: path.stat().st_mode & 0o777 for path in run.folder.iterdir()} == {
            "id_ed25519": 0o600,
            "run.json": 0o600,
            "used.lock": 0o600,
        }
        assert run.description()["hosts"][0]["instance_id"] == "i-1"
        assert f"-i {run.key_path} admin@127.31.0.4 -p 2222 " in teardown.how_to_reach(run)
    assert stage.done[4:] == ["sweep"]
    assert Run.every() == []


@pytest.mark.parametrize(("step", "seen"), [("prepare", 0), ("apply", 0), ("hosts", 1), ("agents", 1)])
def test_whatever_fails_it_is_destroyed_and_the_evidence_named(
    stage: Stage, deploy: Deploy, step: str, seen: int, tmp_path: Path
) -> None:
    stage.fail[step] = DeployError("the API said no")
    with pytest.raises(DeployError, match="the API said no") as caught, deploy():
        raise AssertionError("nothing is lent")
    assert stage.done[-2:] == [f"evidence of {seen} hosts", "sweep"]
    (note,) = caught.value.__notes__
    assert note.startswith("evidence of nt-")
    assert str(tmp_path / "evidence") in note
    assert [one.note for one in evidence_of(caught.value)] == [note]
    assert Run.every() == []


@pytest.mark.parametrize("step", ["apply", "sweep"])
def test_a_failure_points_to_the_failures_of_the_api(
    stage: Stage, deploy: Deploy, step: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(evidence, "collect", lambda _, folder, **how: collect([], folder, **how))
    stage.target.api_failures = lambda: ["1:00 a retry", "1:01 HTTP 500\n  password = hunter2hunter2"]
    stage.fail[step] = DeployError("the API said no")
    with pytest.raises(DeployError) as caught, deploy():
        pass
    (path,) = tmp_path.glob("evidence/nt-*/ec2-api.log")
    assert path.read_text() == "1:00 a retry\n1:01 HTTP 500\n  password = (hidden)\n"
    assert path.stat().st_mode & 0o777 == 0o600
    assert any(note.endswith(f"see {path}; the last of 2: 1:01 HTTP 500") for note in caught.value.__notes__)


def test_an_error_of_the_teardown_hides_no_other(stage: Stage, deploy: Deploy) -> None:
    stage.fail |= {"agents": DeployError("first"), "sweep": TeardownError("left: i-1")}
    with pytest.raises(DeployError, match="first") as caught, deploy():
        pass
    assert "then the teardown failed: left: i-1" in caught.value.__notes__[-1]
    (run,) = Run.every()  # still there for `down`
    assert f"python -m nomad_testkit down {run.run_id}" in caught.value.__notes__[-1]
    assert not run.used
    del stage.fail["agents"]
    with pytest.raises(TeardownError, match="left: i-1"), deploy():
        pass


@pytest.mark.parametrize("number", SIGNALS)
def test_a_second_signal_does_not_cut_the_teardown_short(
    stage: Stage, deploy: Deploy, monkeypatch: pytest.MonkeyPatch, number: int
) -> None:
    # tox sends a SIGINT of its own as soon as the terminal's has come, while connections close.
    monkeypatch.setattr(Host, "close", lambda self: os.kill(os.getpid(), number))
    with pytest.raises(KeyboardInterrupt), deploy():
        raise KeyboardInterrupt
    assert stage.done[-1] == "sweep"
    assert any("destroying the cluster first" in line for line in stage.said)
    assert Run.every() == []


def test_a_signal_in_the_middle_of_a_write_does_not_cut_a_teardown_short() -> None:
    def report(line: str) -> None:
        raise RuntimeError("reentrant call inside <_io.BufferedWriter name='<stdout>'>")

    done: list[str] = []

    def tear_down() -> None:
        with deferred(report):
            os.kill(os.getpid(), signal.SIGTERM)
            done.append("destroyed")

    with pytest.raises(Terminated, match="SIGTERM"):
        tear_down()
    assert done == ["destroyed"]


@pytest.mark.parametrize("error", [DeployError("the check said no"), KeyboardInterrupt()])
def test_what_fails_is_destroyed_though_it_was_to_be_left_up(
    stage: Stage, deploy: Deploy, error: BaseException
) -> None:
    def use(cluster: Cluster) -> None:
        Run.find(cluster.run_id).leave_up()
        raise error

    with pytest.raises(type(error)), deploy() as cluster:
        use(cluster)
    assert stage.done[-1] == "sweep"
    assert Run.every() == []


def test_signals_are_left_alone_outside_the_main_thread() -> None:
    def elsewhere() -> None:
        with termination_raises(), deferred(said.append):
            said.append("done")

    said: list[str] = []
    thread = threading.Thread(target=elsewhere)
    thread.start()
    thread.join()
    assert said == ["done"]


def test_the_runs_of_killed_processes_are_forgotten(
    stage: Stage, deploy: Deploy, monkeypatch: pytest.MonkeyPatch
) -> None:
    @contextmanager
    def attach(description: Mapping[str, Any], any_release: bool) -> Iterator[None]:
        if description["name"] == "dead":
            raise Ec2Error("no embedded cloud is there")
        yield

    monkeypatch.setattr(targets, "attach_target", attach)
    dead, lives, used, kept, new, damaged = (Run.new() for _ in range(6))
    dead.note({"target": {"name": "dead"}})
    lives.note({"target": {"name": "alive"}})
    used.note({"target": {"name": "dead"}})
    kept.note({"target": {"name": "dead"}, "kept": True})
    (damaged.folder / "run.json").write_text("{")
    lock = used.lock
    assert lock.try_acquire()
    with deploy():
        left = {run.run_id for run in Run.every()}
        assert dead.run_id not in left
        assert left > {run.run_id for run in (lives, used, kept, new, damaged)}
    assert f"forgot {dead.run_id}: its process was killed and its embedded EC2 has ended" in stage.said
    lock.release()


def test_a_lost_target_ends_the_teardown_at_once(stage: Stage, deploy: Deploy) -> None:
    stage.target.lost = lambda: "it answers nothing"
    with (
        pytest.raises(Ec2Error, match=r"the resources of nt-\S+ ended before they were destroyed: it answers nothing"),
        deploy(),
    ):
        pass
    assert "sweep" not in stage.done
    assert Run.every() == []


@pytest.mark.parametrize("refusal", [UsageError("too dear"), PreflightError([Requirement("vCPUs", "ask for more")])])
def test_what_is_refused_creates_nothing_and_leaves_no_evidence(
    stage: Stage, deploy: Deploy, refusal: Exception
) -> None:
    stage.fail["prepare"] = refusal
    with pytest.raises(type(refusal)) as caught, deploy():
        raise AssertionError("it is not deployed")
    assert caught.value is refusal
    assert stage.done == ["prepare", "sweep"]
    assert Run.every() == []


@pytest.mark.parametrize("options", [{}, {"nomad_keep": "true"}], ids=["", "kept"])
def test_when_the_time_is_up_the_user_is_interrupted_and_all_is_destroyed(
    options: dict[str, str], stage: Stage, deploy: Callable[..., Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    in_use = threading.Event()  # the time is up as soon as the cluster is in use, however long its deployment took
    monkeypatch.setattr(threading.Timer, "run", lambda timer: in_use.wait() and timer.function())
    stage.target.time_limit = 4.0
    clusters: list[Cluster] = []

    def use() -> None:
        with deploy(**options) as cluster:
            clusters.append(cluster)
            in_use.set()
            for _ in range(600):  # a signal right before a wait ends that wait only at its own end
                threading.Event().wait(0.1)

    with pytest.raises(Expired, match=r"the time limit of nt-\d{8}-\w{6} has passed \(4.0 s\)"):
        use()
    assert clusters[0].expires is not None
    assert stage.tags == {"nomad-testkit-expires": clusters[0].expires}
    assert stage.done[-1] == "sweep"
    assert any("has passed (4.0 s)" in line for line in stage.said)


LOOKS: dict[str, Callable[[Run], object]] = {
    "used": lambda run: run.used,
    "held": lambda run: run.held(),
    "shared": lambda run: run.held(shared=True),
    "description": lambda run: run.description(),
    "journal": lambda run: run.journal.entries(),
    "name": lambda run: run.name,
}


def test_a_run_that_cannot_be_described_leaves_no_lock_and_no_folder(
    stage: Stage, deploy: Deploy, monkeypatch: pytest.MonkeyPatch
) -> None:
    locks: list[FileLock] = []

    def acquire(self: FileLock, what: str) -> bool:
        locks.append(self)
        return self.try_acquire()

    monkeypatch.setattr(FileLock, "acquire", acquire)

    def note(self: Run, description: Mapping[str, Any]) -> None:
        raise OSError("no space left")

    monkeypatch.setattr(Run, "note", note)
    with pytest.raises(OSError, match="no space left"), deploy():
        pass
    assert [lock.held for lock in locks] == [False]
    assert Run.every() == []


@pytest.mark.usefixtures("stage")
@pytest.mark.parametrize("gone", ["folder", "lock"])
@pytest.mark.parametrize("look", LOOKS)
def test_looking_at_a_run_that_is_forgotten_makes_nothing(tmp_path: Path, gone: str, look: str) -> None:
    run = Run.new()
    if gone == "folder":
        run.forget()
    else:  # the moment before its folder goes
        (run.folder / "used.lock").unlink()
    assert not LOOKS[look](run)
    assert list((tmp_path / "state" / "runs").rglob("*")) == ([] if gone == "folder" else [run.folder])


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_an_interrupt_that_a_finalizer_drops_still_ends_the_deployment(
    number: signal.Signals, stage: Stage, deploy: Deploy, monkeypatch: pytest.MonkeyPatch
) -> None:
    class Response(io.IOBase):
        def close(self) -> None:
            signal.raise_signal(number)

    monkeypatch.setattr("sys.unraisablehook", lambda _: None)  # Python 3.13 reports what it drops
    monkeypatch.setattr(Readiness, "await_agents", lambda *_: bool(Response()))
    before = signal.signal(signal.SIGINT, signal.default_int_handler)  # a background job ignores it
    try:
        with pytest.raises(KeyboardInterrupt), deploy():
            stage.act("used")
    finally:
        signal.signal(signal.SIGINT, before)
    assert stage.done[-2:] == ["hosts", "sweep"]
