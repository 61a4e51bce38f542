"""The environment of a test's subprocess leads to the test's cluster, and to no other."""

import os
import socket
from contextlib import closing
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
from support.eventually import SECONDS

from nomad_testkit.cluster import shell_environment
from nomad_testkit.cluster.secrets import NOMAD_MANAGEMENT
from nomad_testkit.cluster.shell_environment import process_environment
from nomad_testkit.errors import WrongCluster
from nomad_testkit.ssh.forwarding import Forwarders


@pytest.fixture(name="cluster")
def _cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Any:
    monkeypatch.setattr(shell_environment, "cached_programs", lambda _: ())
    (secrets := tmp_path / "secrets").mkdir()
    (secrets / NOMAD_MANAGEMENT).write_text("the-runs-token\n")
    host = Mock(address="192.0.2.4", known_agents={}, ssh=Mock(only_way=False))
    cluster = Mock(agents=["nomad"], hosts=[host], nomad=Mock(address="https://192.0.2.4:4646"), is_connected=False)
    cluster.describe = lambda: {"hosts": [{"address": host.address, "group": "servers"}], "secrets_path": secrets}
    cluster.target.region = "us-east-1"
    return cluster


@pytest.mark.parametrize(
    "name", ["NOMAD_ADDR", "NOMAD_TOKEN", "NOMAD_NAMESPACE", "NOMAD_HTTP_AUTH", "CONSUL_HTTP_TOKEN", "CONSUL_ADDRESS"]
)
def test_a_users_variable_is_gone_even_after_a_merge(cluster: Any, name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(name, "production")
    assert (os.environ | process_environment(cluster))[name] != "production"


def test_its_repr_shows_no_secret(cluster: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("OTHER", "the-users-token")
    environment = os.environ | process_environment(cluster)
    assert (environment["NOMAD_TOKEN"], environment["OTHER"]) == ("the-runs-token", "the-users-token")
    assert "s-token" not in repr(environment)
    assert "https://192.0.2.4:4646" in repr(environment)


def test_an_api_behind_ssh_is_forwarded_under_its_own_name(cluster: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("NOMAD_TLS_SERVER_NAME", "production")
    (host,) = cluster.hosts
    agent, tunnel = socket.socketpair()
    with agent, closing(Forwarders()) as host.forwarders:
        host.ssh.only_way, host.tunnel_to = True, lambda _: lambda: tunnel
        environment = process_environment(cluster)
        origin, _, port = environment["NOMAD_ADDR"].rpartition(":")
        assert (origin, environment["NOMAD_TLS_SERVER_NAME"]) == ("https://127.0.0.1", "192.0.2.4")
        assert process_environment(cluster) == environment
        agent.sendall(b"pong")
        with socket.create_connection(("127.0.0.1", int(port)), SECONDS) as client:
            assert client.recv(4) == b"pong"


def test_a_connected_address_is_verified_first(cluster: Any) -> None:
    cluster.is_connected = True
    cluster.target.look.side_effect = WrongCluster("nomad", "http://tunnel", "expected staging")
    with pytest.raises(WrongCluster):
        process_environment(cluster)
