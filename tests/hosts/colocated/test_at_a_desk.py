"""A cluster that `sudo nomad-testkit up` has left: its user's tests without root, side by side, and at a prompt."""

import json
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.cases import every_command
from support.eventually import SECONDS
from support.labs import other_user
from support.labs.pytest_runs import Project, PytestRun, project_in

from nomad_testkit.errors import NEEDS_ROOT
from nomad_testkit.runs.grant import GRANTS

pytestmark = pytest.mark.destructive

USER, STRANGER = 4244, 4245
SHOP = """
job "shop" {
  group "g" {
    service { name = "shop" }
    update { min_healthy_time = "1s" }
    task "t" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "echo out-$((6*7)); echo err-$((6*7)) >&2; exec sleep 999"]
      }
    }
  }
}
"""


class Desk:
    def __init__(self, project: Project) -> None:
        self.project = project

    def start(self, *arguments: str, user: int = USER) -> PytestRun:
        command = other_user.command(user, *arguments)
        run = PytestRun(command, self.project.folder, dict(os.environ), self.project.folder.parent / f"{user}.txt")
        self.project.guard(run.process.pid)
        return run

    def run(self, *arguments: str, user: int = USER) -> tuple[int, str]:
        run = self.start(*arguments, user=user)
        return run.await_end(2 * SECONDS), run.text

    def pytest(self, tests: str, *options: str) -> list[str]:
        self.project.write(tests)
        return ["-m", "pytest", "-p", "no:cacheprovider", "--nomad-attach", "desk", "test_inner.py", *options]

    def as_root(self, *arguments: str) -> tuple[int, str]:
        command, environment = [sys.executable, "-m", "nomad_testkit", *arguments], self.project.environment
        done = subprocess.run(
            command, env=environment | {"SUDO_UID": str(USER)}, capture_output=True, text=True, check=False
        )
        return done.returncode, done.stdout + done.stderr

    @property
    def grant(self) -> Path:
        (run,) = (self.project.state / "runs").iterdir()
        return GRANTS / str(USER) / run.name


@pytest.fixture(scope="module")
def desk(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Desk]:
    with project_in(tmp_path_factory.mktemp("desk")) as project:
        project.write(SHOP, "shop.nomad.hcl")
        shutil.chown(project.folder, USER)
        made = Desk(project)
        status, output = made.as_root(
            "up", "nomad-consul-colocated-cluster", "--name=desk", "--servers=1", "--clients=2"
        )
        assert status == 0, output
        grant = made.grant
        yield made
        status, output = made.as_root("down", "desk")
        assert (status, grant.exists()) == (0, False), output


ASKS_THE_CLOUD = """
from nomad_testkit.ec2.control import OPERATIONS, USER_OPERATIONS, Connection
from nomad_testkit.errors import Ec2Error
import pytest

def test_only_harmless_operations(nomad_cluster, signs):
    connection = Connection(nomad_cluster.target.ec2.state_dir, timeout=60)
    for operation in set(OPERATIONS) - set(USER_OPERATIONS):
        with pytest.raises(Ec2Error, match="needs root"):
            connection.ask(operation)
    connection.close()
    assert nomad_cluster.servers[0].run("echo 1").stdout == "1\\n"
    signs.give("attached")
    signs.wait("go")
"""


@pytest.mark.ci
def test_only_the_user_behind_sudo_can_attach(desk: Desk) -> None:
    attached = desk.start(*desk.pytest(ASKS_THE_CLOUD))
    desk.project.await_sign(attached, "attached")
    status, output = desk.as_root("down", "desk")
    assert (status, "is in use" in output) == (1, True), output
    desk.project.sign("go")
    assert attached.await_end() == 0, attached.text

    status, output = desk.run("-m", "nomad_testkit", "down", "desk")
    assert (status, len(output.splitlines()), "needs root" in output) == (1, 1, True), output
    status, output = desk.run("-m", "nomad_testkit", "status", "desk", user=STRANGER)
    assert (status, "there is no run 'desk'" in output) == (2, True), output
    for name in ("id_ed25519", "run.json", "cloud/secret-access-key", "cloud/control.sock"):
        assert (desk.grant / name).exists()
        _, output = desk.run("-c", f"import os; os.stat({str(desk.grant / name)!r})", user=STRANGER)
        assert "PermissionError" in output


@pytest.mark.parametrize(
    "chosen", [pytest.param(("cloud", "status", "ui"), marks=pytest.mark.ci), ()], ids=["some", "all"]
)
def test_no_command_of_that_user_ends_in_a_traceback(desk: Desk, chosen: tuple[str, ...]) -> None:
    status, output = desk.run("-c", Path(every_command.__file__).read_text(), *chosen)
    assert status == 0, output
    outcomes = json.loads(output)
    assert every_command.crashes(outcomes) == {}
    assert outcomes["status"][0] == 0
    for verb in ("list", "env", "run", "down"):
        status, text = outcomes[f"cloud {verb}"]
        assert (status, len(text.splitlines()), NEEDS_ROOT in text) == (1, 1, True), text


SIDE_BY_SIDE = """
import os, secrets
from pathlib import Path
import pytest
from nomad_testkit import operations, wait_until
from nomad_testkit.checks import AllocationsRunning, NodesReady, ServiceGone, ServiceHealthy

RUNNING = Path(__file__).with_name("running")
RUNNING.mkdir(exist_ok=True)

@pytest.fixture
def mark(nomad_cluster):
    (path := RUNNING / secrets.token_hex(4)).touch()
    yield path
    path.unlink(missing_ok=True)

def assert_alone(mark):
    assert list(RUNNING.iterdir()) == [mark]

def drain(cluster, host):
    return operations.drained(cluster, host)

@pytest.mark.xdist_group("a")
def test_twin(nomad_cluster, mark, signs, own="a", other="b"):
    with nomad_cluster.submitted("shop.nomad.hcl"):
        nomad_cluster.require(ServiceHealthy("shop", 1), within=240)
        signs.give(own)
        signs.wait(other)
        nomad_cluster.require(ServiceHealthy("shop", 1), within=240)
    nomad_cluster.require(ServiceGone("shop"), within=240)

@pytest.mark.xdist_group("b")
def test_other_twin(nomad_cluster, mark, signs):
    test_twin(nomad_cluster, mark, signs, "b", "a")

@pytest.mark.parametrize("group", [pytest.param(name, marks=pytest.mark.xdist_group(name)) for name in "ab"])
def test_unforeseen_changes_do_not_deadlock(nomad_cluster, signs, group):
    signs.give(f"sharing-{group}")
    signs.wait("sharing-a")
    signs.wait("sharing-b")
    with getattr(operations, "drai" + "ned")(nomad_cluster, nomad_cluster.clients[0]):
        assert sum(node["SchedulingEligibility"] == "ineligible" for node in nomad_cluster.nomad.nodes()) == 1

@pytest.mark.xdist_group("a")
def test_drain_by_a_helper(nomad_cluster, mark):
    assert_alone(mark)
    with drain(nomad_cluster, nomad_cluster.clients[1]):
        assert_alone(mark)

@pytest.mark.xdist_group("b")
def test_bystander(nomad_cluster, mark):
    for host in nomad_cluster.clients:
        host.run("systemctl is-active nomad")
    assert all(node["SchedulingEligibility"] == "eligible" for node in nomad_cluster.nomad.nodes())
"""
A_WORKER_DIES = """
import os
import pytest
from nomad_testkit.checks import NodesReady
from nomad_testkit.operations import scale

@pytest.mark.xdist_group("b")
def test_attach(nomad_cluster, signs):
    signs.give("ready")

@pytest.mark.xdist_group("a")
def test_after_the_other(signs):
    signs.wait("ready")

@pytest.mark.xdist_group("a")
def test_dies(nomad_cluster, nomad_faults, signs):
    scale(nomad_cluster, "clients", 1)
    with nomad_faults.stop("nomad", *nomad_cluster.clients):
        signs.give("stopped")
        os._exit(1)

@pytest.mark.xdist_group("b")
def test_wait(signs):
    signs.wait("stopped")

@pytest.mark.xdist_group("b")
def test_goes_on(nomad_cluster):
    [client] = nomad_cluster.clients
    client.run("systemctl is-active nomad")
    nomad_cluster.require(NodesReady(1), within=240)
"""
FAILS = """
import pytest
from nomad_testkit.checks import AllocationsRunning
from nomad_testkit import wait_until

def started(cluster, job):
    cluster.require(AllocationsRunning(job), within=240)
    wait_until("its output", lambda: job.running()[0].logs(stream="stderr"), within=240)

def test_caught(nomad_cluster):
    with pytest.raises(KeyError), nomad_cluster.submitted("shop.nomad.hcl") as job:
        raise KeyError
    assert job.status == "gone"

def test_in_a_block(nomad_cluster):
    with nomad_cluster.submitted("shop.nomad.hcl") as job:
        started(nomad_cluster, job)
        assert 1 == 2

@pytest.fixture
def job(nomad_cluster):
    with nomad_cluster.submitted("shop.nomad.hcl") as job:
        started(nomad_cluster, job)
        yield job

def test_of_a_fixture(job):
    raise ValueError

def test_nothing_is_left(nomad_cluster):
    assert not nomad_cluster.nomad.get("/v1/jobs")
"""


@pytest.mark.ci
def test_a_failure_leaves_its_job_for_the_prompt(desk: Desk) -> None:
    desk.project.write("p 'it is ' + job.status\ncontinue\n", ".pdbrc")
    status, output = desk.run(*desk.pytest(FAILS, "--pdb"))
    assert (status, "2 failed, 2 passed" in output, output.count("it is running")) == (1, True, 2), output
    for test in ("test_in_a_block", "test_of_a_fixture"):
        (folder,) = desk.project.folder.glob(f"nomad-artifacts/*/*{test}/tasks")
        saved = {path.name.split(".")[-2]: path.read_text() for path in folder.iterdir()}
        assert (saved["stdout"], saved["stderr"]) == ("out-42\n", "err-42\n")
        assert "Started: " in saved["events"]
    assert min(output.count(text) for text in ("| out-42", "| err-42", "| Started: ")) >= 2


@pytest.mark.ci
def test_tests_share_the_cluster_unless_they_change_hosts(desk: Desk) -> None:
    status, output = desk.run(*desk.pytest(SIDE_BY_SIDE, "-n2"))
    assert (status, "6 passed" in output) == (0, True), output


@pytest.mark.ci
def test_a_dead_worker_releases_the_cluster(desk: Desk) -> None:
    status, output = desk.run(*desk.pytest(A_WORKER_DIES, "-n2"))
    assert (status, "1 failed, 4 passed" in output, "crashed while running" in output) == (1, True, True), output
    status, output = desk.as_root("status", "desk")
    assert status == 0, output  # root expects as many clients as the user has left
