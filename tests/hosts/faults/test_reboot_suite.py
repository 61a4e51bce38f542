"""`-m reboot` on a cluster that is up: it passes on a sound one, and names each kind of loss."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from support.labs.pytest_runs import Project

pytestmark = pytest.mark.faults

SUITE = ("--pyargs", "nomad_testkit.suite", "--nomad-attach=dev", "-rA", "--nomad-heal-timeout=60")
SECONDS = 900
RESTART = "systemctl daemon-reload; systemctl reset-failed; systemctl restart"
NEVER_ENABLED = """
printf '[Service]\\nExecStart=/bin/sleep infinity\\n' > /etc/systemd/system/exporter.service; systemctl start exporter
"""
NOT_IN_FSTAB = f"""
mkdir /srv/db; mount -t tmpfs disk /srv/db; mkdir -p VOLUME
printf 'client {{\\n host_volume "db" {{\\n path = "VOLUME"\\n }}\\n}}' > /opt/nomad/config/zz.hcl; {RESTART} nomad
"""
DRAINS = f"""
printf 'leave_on_interrupt = true\\nleave_on_terminate = true\\n' > /opt/nomad/config/zz.hcl
printf 'client {{\\n drain_on_shutdown {{\\n deadline = "5s"\\n }}\\n}}' >> /opt/nomad/config/zz.hcl; {RESTART} nomad
"""
TOKEN_BY_API = f"""
export CONSUL_HTTP_ADDR=https://127.0.0.1:8501 CONSUL_CACERT=/opt/consul/tls/ca/ca.pem
export CONSUL_HTTP_TOKEN_FILE=/etc/nomad-testkit/consul-agent.token
python3 -c '
import json, pathlib
path = pathlib.Path("/opt/consul/config/default.json")
config = json.loads(path.read_text())
del config["acl"]["tokens"]["agent"]
path.write_text(json.dumps(config))'
{RESTART} consul
until consul acl set-agent-token agent "$(cat $CONSUL_HTTP_TOKEN_FILE)"; do sleep 1; done
"""


def call(project: Project, *arguments: str) -> None:
    run = project.start_module("nomad_testkit", *arguments)
    assert run.await_end(SECONDS) == 0, run.text


@pytest.fixture(autouse=True)
def down_afterwards(project: Project) -> Iterator[None]:
    """A cluster that is up outlives the project's processes."""
    yield
    call(project, "down", "dev")


def up(project: Project, example: str, servers: int) -> None:
    Path(project.folder / "conftest.py").unlink()
    call(project, "up", f"nomad-consul-{example}-cluster", f"--servers={servers}", "--clients=2", "--name=dev")


def plant(project: Project, host: str, script: str) -> None:
    call(project, "exec", "--sudo", host, "--", "bash", "-ec", script)
    call(project, "check")


def test_a_sound_cluster_passes_and_a_dead_client_is_blamed_on_no_other_host(project: Project) -> None:
    up(project, "colocated", 3)
    status, text = project.run(*SUITE, "-m", "reboot", within=SECONDS)
    assert (status, " 3 passed" in text) == (0, True), text
    call(project, "check")
    status, text = project.run(*SUITE, "-m", "faults", "-k", "stopped_client", within=SECONDS)
    assert (status, " 1 passed, 1 skipped" in text, "deploying" in text) == (0, True, False), text

    plant(project, "clients-0", NOT_IN_FSTAB.replace("VOLUME", "/srv/db/below"))
    status, text = project.run(*SUITE, "-m", "reboot", within=SECONDS)
    assert (status, " 1 failed, 2 passed" in text) == (1, True), text
    assert "nomad does not start: ==> Error starting agent" in text


def test_lost_units_mounts_and_eligibility_are_named(project: Project) -> None:
    up(project, "colocated", 1)
    plant(project, "clients-0", NEVER_ENABLED + NOT_IN_FSTAB.replace("VOLUME", "/srv/db"))
    plant(project, "clients-1", DRAINS)
    status, text = project.run(*SUITE, "-m", "reboot", "-k", "come_back", within=SECONDS)
    assert (status, " 1 failed, 1 passed" in text) == (1, True), text
    assert "reboot: it is missing the unit exporter.service; the mount /srv/db, after " in text
    assert "reboot: it is missing eligibility for jobs, after " in text
    call(project, "check")


def test_a_token_that_was_only_set_through_the_api_is_missed(project: Project) -> None:
    up(project, "encrypted", 1)
    plant(project, "clients-0", TOKEN_BY_API)
    status, text = project.run(*SUITE, "-m", "reboot", within=SECONDS)
    assert (status, " 1 failed, 1 passed, 1 skipped" in text) == (1, True), text
    assert "it is missing an agent token that Consul accepts" in text
    assert "blocked by ACLs" in text
    assert "clients-1 (" not in "".join(line for line in text.splitlines() if line.startswith("E "))
    # Now it has no token to lose.
    status, text = project.run(*SUITE, "-m", "reboot or audit", "-k", "clients_come or agent-token", within=SECONDS)
    assert (status, " 1 failed, 1 passed" in text, "consul has no agent token" in text) == (1, True, True), text
