"""The bundled tests that try an action find the defects that need Docker; tests/hosts/colocated has the others."""

import re

from support.eventually import SECONDS, eventually
from support.labs.tried_actions import RESTART, failures, firewall, planted

from nomad_testkit import Cluster
from nomad_testkit.checks import NodesReady, SameDrivers
from nomad_testkit.scenarios import actions
from nomad_testkit.suite import test_cluster as bundled


def test_a_firewall_that_cuts_off_containers_fails_their_calls(nomad_cluster: Cluster) -> None:
    with firewall(nomad_cluster.clients[0], "forward", "meta l4proto tcp reject with tcp reset"):
        mapped, bridged = failures(bundled.test_jobs_respond_to_other_hosts, nomad_cluster)
    assert re.match(r"clients-0 .*: call of the docker task on a mapped port: .*own firewalls", mapped)
    assert re.match(r"clients-0 .*: call of the docker task in a bridge network: .*own firewalls", bridged)


def test_a_stopped_docker_is_reported_with_nomads_reason(nomad_cluster: Cluster) -> None:
    victim = nomad_cluster.clients[0]
    node = victim.agent("nomad").node_id
    restart = RESTART.format("nomad")  # it then looks for Docker at once
    with planted(victim, f"systemctl stop docker.socket docker; {restart}", f"systemctl start docker; {restart}"):
        eventually("Nomad to notice", lambda: not nomad_cluster.nomad.node(node)["Drivers"]["docker"]["Healthy"])
        (failure,) = failures(lambda cluster: actions.require_enabled_drivers(cluster, within=0), nomad_cluster)
    nomad_cluster.require(NodesReady(), SameDrivers(), within=SECONDS)
    assert re.match(r"clients-0 .*: driver docker: .*not detected: Failed to connect to docker daemon", failure)
