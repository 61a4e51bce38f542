"""Node ids that hosts have in common: the check, and the watch that ends a deployment at once."""

from dataclasses import replace
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest
from support.eventually import eventually
from support.fakes.recording_host import RecordingHost

from nomad_testkit.agents.agent import Agent
from nomad_testkit.checks import OwnNodeIds
from nomad_testkit.cluster.host_watch import HostWatch
from nomad_testkit.errors import HostError
from nomad_testkit.wait import Broken, Deadline, Ok, Pending

CONSUL, SERVER, CLIENT = "/var/consul/node-id", "/srv/a b/server/node-id", "/srv/a b/client/client-id"
ADVICE = ": stop the agents and remove their data before you create an AMI of a host"
BOTH = "i-0 (172.31.0.0), i-1 (172.31.0.1) have the same"


def host_with(number: int, files: str, reported: str = "") -> RecordingHost:
    """Return a host whose configuration files set the data directories; `reported` is the id that Consul reports."""
    host = RecordingHost(number, "agents")
    consul = replace(Agent("consul", data_dir="/var/consul"), node_id=reported, pid=7)
    host.discover = lambda: {"consul": consul, "nomad": Agent("nomad", data_dir="/srv/a b")}  # type: ignore[method-assign]
    host.answers[f"grep -sH . {CONSUL} '{SERVER}' '{CLIENT}'"] = files
    return host


@pytest.mark.parametrize(
    ("files", "reported", "verdict"),
    [
        (
            (f"{CONSUL}:a\n{SERVER}:b\n", f"{CONSUL}:c\n{SERVER}:a\n"),
            "",
            Ok("the agents on 2 hosts have their own node ids"),
        ),
        ((f"{CONSUL}:a\n{SERVER}:b\n", f"{CONSUL}:a\n{SERVER}:c\n"), "", Broken(f"{BOTH} Consul node id{ADVICE}")),
        ((f"{CLIENT}:a\n", f"{CLIENT}:a\n"), "", Broken(f"{BOTH} Nomad client node id{ADVICE}")),
        ((f"{SERVER}:a\n", f"{SERVER}:b\n"), "configured", Broken(f"{BOTH} Consul node id{ADVICE}")),
        (
            (f"{CONSUL}:a\n{SERVER}:b\n", f"{CONSUL}:c\n"),
            "",
            Pending("i-1 (172.31.0.1): found no Nomad server node id"),
        ),
    ],
)
def test_every_agent_needs_an_id_of_its_own(files: tuple[str, ...], reported: str, verdict: object) -> None:
    hosts = [host_with(number, text, reported) for number, text in enumerate(files)]
    cluster: Any = SimpleNamespace(hosts=hosts, consul_servers=hosts, nomad_servers=hosts, nomad_clients=())
    assert OwnNodeIds().verdict(cluster) == verdict


def test_a_deployment_with_equal_ids_ends(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("nomad_testkit.cluster.host_watch._FIRST_LOOK", 0)
    watch = HostWatch(Deadline.after(60))
    for number in (1, 2):
        host = host_with(number, f"{CONSUL}:a\n")
        monkeypatch.setattr(host.ssh, "ensure", lambda *_, **__: None)
        monkeypatch.setattr(host, "unit_states", Mock(side_effect=HostError("it reboots")))
        watch.add(host)
    found = eventually("equal ids", lambda: watch.broken)
    watch.stop()
    assert "have the same Consul node id" in str(found)
