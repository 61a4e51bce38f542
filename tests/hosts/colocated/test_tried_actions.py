"""The bundled tests that try an action fail on a host with its defect, and pass on one that only looks like it."""

import re
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import Any

import pytest
from support.eventually import SECONDS, eventually
from support.fakes.made_certificates import self_signed
from support.labs.tried_actions import RESTART, drop_in, failures, firewall, planted, untried

from nomad_testkit import Cluster, Host
from nomad_testkit.checks import AdvertisedAddresses, NodesReady
from nomad_testkit.errors import NothingLookedAt
from nomad_testkit.jobs.probes import job_network
from nomad_testkit.scenarios import actions
from nomad_testkit.scenarios.boot.jobs import run_jobs
from nomad_testkit.suite import test_cluster as bundled

NOMAD_FILE, CONSUL_FILE = "/opt/nomad/config/zz-planted.hcl", "/opt/consul/config/zz-planted.hcl"


def node_of(cluster: Cluster, host: Host) -> dict[str, Any]:
    return cluster.nomad.node(host.agent("nomad").node_id)


def test_a_cluster_without_acls_and_tls_is_skipped_with_the_reason(nomad_cluster: Cluster) -> None:
    with pytest.raises(NothingLookedAt, match="needs an agent with ACLs enabled"):
        bundled.test_agents_with_acls_deny_writes_without_a_token(nomad_cluster)
    with pytest.raises(NothingLookedAt, match="needs an agent that serves TLS"):
        bundled.test_agents_serve_current_certificates(nomad_cluster)


def test_a_data_directory_for_root_only_is_a_warning(cluster: Cluster, request: pytest.FixtureRequest) -> None:
    closed, open_ = cluster.clients
    mode = closed.run("stat -c %a /opt/nomad/data").stdout.strip()
    undo = f"chmod {mode} /opt/nomad/data"
    with planted(closed, "chmod 700 /opt/nomad/data", undo), planted(open_, "chmod 711 /opt/nomad/data", undo):
        bundled.test_a_task_runs_as_nobody(cluster, request)
    found = 'a raw_exec task with user = "nobody" cannot start: fork/exec /bin/sh: permission denied'
    assert request.node.user_properties == [("warning", f"task-as-nobody on clients-0: {found}")]


def test_a_client_without_the_user_fails_a_task_as_nobody(cluster: Cluster) -> None:
    rename = "sed -i s/^{}:/{}:/ /etc/passwd; sed -i 's/^{}/{}/' /etc/nsswitch.conf".format
    hide, undo = (
        rename("nobody", "renamed", "passwd:", "passwd: files #"),
        rename("renamed", "nobody", "passwd: files #", "passwd:"),
    )
    with planted(cluster.clients[0], hide, undo):
        (failure,) = failures(actions.try_tasks_as_nobody, cluster)
    assert re.match(r"clients-0 .*: raw_exec task as nobody: .*nobody", failure)


def test_a_firewall_fails_the_call_of_a_job_unless_it_admits_the_cluster(cluster: Cluster) -> None:
    closed, sound = cluster.clients
    rule = "iif != lo tcp dport 20000-32000 reject with tcp reset"
    with firewall(closed, "input", rule), firewall(sound, "input", f"ip saddr 172.16.0.0/12 accept\n{rule}"):
        (failure,) = failures(bundled.test_jobs_respond_to_other_hosts, cluster)
    assert re.match(r"clients-0 .*from clients-1: Connection refused.*, only to its own; .*own firewalls", failure)


def test_ports_on_loopback_need_a_named_host_network(cluster: Cluster) -> None:
    local, sound = cluster.clients
    write = "printf 'client {{\\n network_interface = \"lo\"\\n {}\\n}}\\n' > {}; {}".format
    restart, named = RESTART.format("nomad"), 'host_network "vpc" { interface = "eth0" }'
    undo = f"rm {NOMAD_FILE}; {restart}"
    with planted(sound, write(named, NOMAD_FILE, restart), undo):
        eventually("the network vpc", lambda: job_network(node_of(cluster, sound)), ("vpc", sound.private_ip).__eq__)
        cluster.require(AdvertisedAddresses(), NodesReady(2), within=SECONDS)
        with planted(local, write("", NOMAD_FILE, restart), undo):
            eventually("loopback", lambda: job_network(node_of(cluster, local)), ("default", "127.0.0.1").__eq__)
            cluster.require(NodesReady(2), within=SECONDS)
            (failure,) = failures(bundled.test_jobs_respond_to_other_hosts, cluster)
    cluster.require(AdvertisedAddresses(), within=SECONDS)
    assert re.match(r"clients-0 .*does not respond to other hosts.*see the client's network_interface", failure)


def test_a_client_that_is_not_root_lacks_exec(cluster: Cluster) -> None:
    victim = cluster.clients[0]

    def await_exec(*, healthy: bool) -> None:
        eventually("exec", lambda: node_of(cluster, victim)["Drivers"]["exec"]["Healthy"] is healthy)
        cluster.require(NodesReady(2), within=SECONDS)

    with (
        planted(victim, "chown -R nomad /opt/nomad/data /opt/nomad/config", "chown -R root /opt/nomad/data/*"),
        drop_in(victim, "nomad", "User=nomad", restart=True),
    ):
        await_exec(healthy=False)
        (failure,) = failures(bundled.test_enabled_drivers_are_detected, cluster)
    await_exec(healthy=True)
    assert re.match(r"clients-0 .*: driver exec: it is enabled, but not detected: Driver must run as root", failure)


def test_reloads_that_fail_with_and_without_an_exit_status(cluster: Cluster) -> None:
    unreadable, wrong_command = cluster.clients
    files = f"{NOMAD_FILE} {CONSUL_FILE}"
    with (
        planted(unreadable, f"echo 'x {{' | tee {files}", f"rm {files}"),
        drop_in(
            wrong_command, "consul", "ExecReload=\nExecReload=/opt/consul/bin/consul reload -http-addr=127.0.0.1:1"
        ),
    ):
        found = failures(bundled.test_agents_reload, cluster)
    expected = (
        r"clients-0 .*: reload of consul: the agent cannot load .*failed to parse \S+zz-planted.hcl",
        r"clients-0 .*: reload of nomad: .* exited with 0, but .*Error loading \S+zz-planted.hcl",
        r"clients-1 .*: reload of consul: .* exited with 1: Error reloading: .*connection refused",
    )
    assert len(found) == len(expected), found
    assert all(map(re.match, expected, sorted(found), strict=False)), found


def test_reloads_that_stop_the_agent_or_never_reach_it(cluster: Cluster) -> None:
    first, second = cluster.clients
    with (
        drop_in(first, "consul", "ExecReload=\nExecReload=/bin/sh -c 'kill -KILL $MAINPID'\nRestart=no"),
        drop_in(first, "nomad", "ExecReload=\nExecReload=/bin/true"),
        drop_in(second, "nomad", "ExecReload="),
    ):
        stopped, unreached = failures(partial(actions.try_reloads, signal_seconds=10), cluster)
        assert first.unit_state("consul").active == "active"
    assert re.match(r"clients-0 .*: reload of consul: the agent exited after .*KILL", stopped)
    assert re.match(r"clients-0 .*: reload of nomad: `/bin/true` exited with 0, but the agent logged no", unreached)
    with drop_in(second, "nomad", "ExecReload="):
        assert untried(bundled.test_agents_reload, cluster) == {
            "reload of nomad on clients-1": "not looked at: needs ExecReload in the agent's unit"
        }


def test_a_failed_reload_is_read_from_a_log_file(cluster: Cluster) -> None:
    victim = cluster.clients[0]
    with drop_in(victim, "nomad", "StandardOutput=append:/run/planted.log", restart=True):
        eventually("its start", lambda: victim.read("/run/planted.log", sudo=True), lambda log: "registration" in log)
        assert untried(bundled.test_agents_reload, cluster) == {}
        with planted(victim, f"echo 'x {{' > {NOMAD_FILE}", f"rm {NOMAD_FILE} /run/planted.log"):
            (failure,) = failures(bundled.test_agents_reload, cluster)
    assert "Failed to reload configs" in failure


def test_a_certificate_that_is_about_to_expire_fails_until_it_is_reloaded(cluster: Cluster) -> None:
    victim, path, now = cluster.clients[0], "/opt/consul/planted.pem", datetime.now(UTC)
    tls = f'ports {{ https = 8501 }}\ntls {{ https {{ cert_file = "{path}", key_file = "{path}" }} }}\n'
    victim.put(self_signed(now - timedelta(days=363), now + timedelta(days=2)), path, sudo=True)
    victim.put(tls, CONSUL_FILE, sudo=True)
    with planted(victim, RESTART.format("consul"), f"rm {path} {CONSUL_FILE}; {RESTART.format('consul')}"):
        (failure,) = failures(bundled.test_agents_serve_current_certificates, cluster)
        assert re.match(rf"clients-0 .*consul's HTTPS port: it serves .* expires on .*; renew {path}", failure)
        victim.put(self_signed(now, now + timedelta(days=7)), path, sudo=True)
        assert list(untried(bundled.test_agents_reload, cluster)) == ["reload of consul on clients-0"]
        (failure,) = failures(partial(actions.try_handshakes, renewal_seconds=0), cluster)
        assert f"while {path} has another" in failure
        victim.run("systemctl reload consul", sudo=True)
        bundled.test_agents_serve_current_certificates(cluster)


def test_a_booted_client_has_to_run_a_task_of_each_driver(cluster: Cluster) -> None:
    host, eligibility = cluster.clients[0], "nomad node eligibility -self"
    run_jobs(cluster, host, ["raw_exec"], within=SECONDS)
    with planted(host, f"{eligibility} -disable", f"{eligibility} -enable"):
        found = "\n".join(failures(lambda one: run_jobs(one, host, ["docker"], within=1), cluster))
    assert "raw_exec task: " in found, "the node offers this driver"
    assert "docker task: " in found, "the node should offer this driver"
