"""The bundled suites and `check` pass on an image in the layout of the vendor's packages, as a user runs them."""

import re
from pathlib import Path

from support.command_line import json_answer
from support.labs.pytest_runs import Project

SUITE = ("--pyargs", "nomad_testkit.suite", "-v", "-p", "no:cacheprovider")
SECONDS = 600
OWN_TESTS = """
from contextlib import ExitStack, closing

def test_a_stopped_agent_stays_known(nomad_cluster):
    (client,) = nomad_cluster.clients
    assert "allowtcpforwarding no" in client.run("sshd -T", sudo=True).stdout
    running = client.discover()["consul"]
    assert (running.unit, running.http_port, running.data_dir) == ("discovery.service", 18500, "/opt/consul")
    assert running.node_name == client.run("hostname").stdout.strip()

    with ExitStack() as stack:  # more clients than sshd has sessions
        for _ in range(12):
            assert stack.enter_context(closing(client.connect_consul(timeout=60))).leader()

    client.run("systemctl stop discovery", sudo=True)
    stopped = client.discover()["consul"]
    assert (stopped.pid, stopped.unit, stopped.node_id) == (0, running.unit, running.node_id)
"""


def skipped(output: str) -> set[str]:
    return set(re.findall(r"::(test_\w+)\S* SKIPPED", output))


def test_the_image_passes(user: Project, image: str) -> None:
    status, output = user.run(*SUITE, "-m", "ami", "--nomad-ami", image, within=SECONDS)
    assert status == 0, output
    assert skipped(output) == {"test_its_files_are_owned_by_its_user_and_in_their_modes"}, output


def test_its_cluster_passes(user: Project, image: str) -> None:
    example = str(Path(__file__).with_name("example"))
    with user.commands():
        up = user.start_module("nomad_testkit", "up", example, "--ami", image, "--name", "foreign")
        assert up.await_end(SECONDS) == 0, up.text
        assert json_answer("check")["holds"] is True
        audited = json_answer("audit")
        assert (audited["holds"], audited["not_checked"]) == (True, []), audited
        assert "scheduler.service is not ordered after discovery.service" in str(audited["findings"])
        status, output = user.run(*SUITE, "-m", "colocated", "--nomad-attach", "foreign", within=SECONDS)
        assert status == 0, output
        assert skipped(output) == {
            "test_agents_reload",
            "test_agents_serve_current_certificates",
            "test_agents_with_acls_deny_writes_without_a_token",
            "test_jobs_respond_to_other_hosts",
        }, output
        user.write(OWN_TESTS)
        status, output = user.run("test_inner.py", "--nomad-attach", "foreign", within=SECONDS)
        assert status == 0, output
