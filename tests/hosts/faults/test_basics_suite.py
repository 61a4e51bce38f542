"""`-m basics` on a cluster that is up: it passes on sound ones, and names each kind of defect."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from support.labs.pytest_runs import Project, project_in

pytestmark = pytest.mark.faults

SUITE = ("--pyargs", "nomad_testkit.suite", "--nomad-attach=dev", "-m", "basics")
SECONDS = 900
TOKEN = "0badc0de-2222-4333-8444-555555555555"
RESTART = "systemctl daemon-reload; systemctl reset-failed; systemctl restart nomad"
DRAINS = (
    'leave_on_terminate = true\nclient {\n disable_remote_exec = true\n drain_on_shutdown {\n deadline = "1h"\n }\n}'
)


@pytest.fixture(autouse=True)
def _destroyed_afterwards(project: Project) -> Iterator[None]:
    with project.commands():
        yield


def call(project: Project, *arguments: str) -> None:
    run = project.start_module("nomad_testkit", *arguments)
    assert run.await_end(SECONDS) == 0, run.text


def up(project: Project, example: str = "colocated", servers: int = 1) -> None:
    Path(project.folder / "conftest.py").unlink()
    call(project, "up", f"nomad-consul-{example}-cluster", f"--servers={servers}", "--clients=1", "--name=dev")


def plant(project: Project, host: str, *, config: str = "", unit: str = "", script: str = "") -> None:
    """Restart Nomad with more configuration and more lines in its unit, in place of those of an earlier call."""
    script += f"""
    mkdir -p /etc/systemd/system/nomad.service.d; echo '{config}' > /opt/nomad/config/zz.hcl
    printf '[Service]\\n%s\\n' '{unit}' > /etc/systemd/system/nomad.service.d/zz.conf; {RESTART}
    """
    call(project, "exec", "--sudo", host, "--", "bash", "-ec", script)
    call(project, "check")


def test_a_cluster_with_tls_and_acls_passes_and_stays_healthy(project: Project) -> None:
    up(project, "encrypted", 3)
    status, text = project.run(*SUITE, within=SECONDS)
    assert (status, " 5 passed" in text) == (0, True), text
    assert "reads the agents' secrets" not in text
    call(project, "check")
    call(project, "exec", "--sudo", "clients-0", "--", "cp", "-p", "/etc/nomad-testkit/consul-nomad.token", "/etc/copy")
    status, text = project.run(*SUITE, "-k", "secret", within=SECONDS)
    assert (status, "reads the agents' secrets in /etc/copy" in text) == (0, True), text


def test_a_client_may_drain_at_shutdown_and_refuse_remote_exec(project: Project) -> None:
    up(project)
    plant(project, "clients-0", config=DRAINS)
    status, text = project.run(*SUITE, "-k", "restarts or daily", within=SECONDS)
    assert (status, " 2 passed" in text, "without disable_remote_exec" in text) == (0, True, True), text
    call(project, "check")


@pytest.fixture(scope="module")
def with_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Project]:
    with project_in(tmp_path_factory.mktemp("shared")) as project, project.commands():
        up(project)
        yield project


@pytest.fixture
def shared(with_cluster: Project) -> Iterator[Project]:
    """A project whose cluster is up; what a test plants is removed afterwards."""
    yield with_cluster
    for host in ("servers-0", "clients-0"):
        plant(with_cluster, host)


def test_a_missing_scheduler_secrets_in_tasks_and_orphans_are_named(shared: Project) -> None:
    plant(shared, "servers-0", config='server {\n enabled_schedulers = ["service", "batch", "system"]\n}')
    unit = f"Environment=METRICS_TOKEN={TOKEN}\nExecStartPre=/bin/rm -f /opt/nomad/data/client/state.db"
    plant(shared, "clients-0", unit=unit, script=f"echo {TOKEN} > /etc/metrics.conf")
    status, text = shared.run(*SUITE, "-k", "job_type or secret or restarts", within=SECONDS)
    assert (status, " 3 failed" in text) == (1, True), text
    assert "no server runs a scheduler for sysbatch jobs" in text
    assert "its variable METRICS_TOKEN has the value of nomad's METRICS_TOKEN; it can read /etc/metrics.conf" in text
    assert TOKEN not in text
    assert "outlives the purge of its job" in text


def test_a_umask_that_breaks_tasks_is_named(shared: Project) -> None:
    plant(shared, "clients-0", unit="UMask=0077")
    status, text = shared.run(*SUITE, "-k", "secret", within=SECONDS)
    assert (status, "Nomad runs with UMask=0077, and the task failed" in text) == (1, True), text


def test_an_agent_may_stay_down_only_if_the_audits_rule_is_waived(shared: Project) -> None:
    plant(shared, "clients-0", unit="Restart=no")
    status, text = shared.run(*SUITE, "-k", "restarts", within=SECONDS)
    assert (status, "nothing started it again: nomad.service is failed, with Restart=no" in text) == (1, True), text
    waiver = "nomad_audit_waivers=no-restart on clients: Intended."
    status, text = shared.run(*SUITE, "-k", "restarts", "-o", waiver, within=SECONDS)
    assert (status, " 1 passed" in text) == (0, True), text


def test_a_late_restart_is_blamed_on_its_setting(shared: Project) -> None:
    for host in ("servers-0", "clients-0"):
        plant(shared, host, unit="RestartSec=120")
    status, text = shared.run(*SUITE, "-k", "restarts", within=SECONDS)
    assert (status, "remedy: Lower RestartSec=120" in text, "Set KillMode" in text) == (1, True, False), text
    call(shared, "check")
