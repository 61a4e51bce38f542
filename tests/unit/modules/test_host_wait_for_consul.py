"""What nomad.service waits for before its agent."""

import json
from contextlib import nullcontext
from pathlib import Path

import pytest
from host_commons import Waiting
from support.fakes.fake_host import FakeAgent, FakeClock
from wait_for_consul import KEYRING_SECONDS, ConsulApi, main, nomad_leader


def consul(**answers: tuple[int, str] | None) -> ConsulApi:
    paths = {
        "leader": "/v1/status/leader",
        "members": "/v1/agent/members",
        "registered": "/v1/health/service/nomad?tag=http",
        "passing": "/v1/health/service/nomad?tag=http&passing",
    }
    return ConsulApi(FakeAgent({paths[name]: answer for name, answer in answers.items()}))


MEMBERS = json.dumps(
    [
        {"Name": name, "Status": status, "Tags": {"role": role}}
        for name, status, role in (("i-1", 1, "consul"), ("i-2", 4, "consul"), ("i-3", 1, "node"))
    ]
)
PASSING = json.dumps(
    [
        {"Node": {"Address": node}, "Service": {"Address": own, "Port": 4646}}
        for node, own in (("172.31.16.5", ""), ("172.31.32.5", "172.31.32.6"))
    ]
)


@pytest.mark.parametrize(
    ("answers", "seen"),
    [
        ({"leader": (200, '""'), "members": (200, MEMBERS)}, "Consul has no leader; servers seen alive: i-1"),
        ({"leader": (500, "No known Consul servers")}, "Consul says 'No known Consul servers' (HTTP 500)"),
        ({"leader": None}, "Consul does not answer on http://127.0.0.1:8500 (Connection refused)"),
    ],
)
def test_a_server_gives_up_without_a_consul_leader_and_says_what_it_saw(
    answers: dict[str, tuple[int, str] | None], seen: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["leader", "10"], consul(**answers), FakeClock()) == 1
    assert f"error: gave up after 10 s of waiting for a Consul leader: {seen}\n" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("nomad", "healthy", "said"),
    [
        ((200, '"172.31.16.5:4647"'), False, ""),  # Consul checks it only some seconds later
        ((200, '""'), True, "the Nomad servers have no leader; registered: 172.31.16.5, 172.31.32.6"),
        ((500, "No cluster leader"), True, "the Nomad servers have no leader"),
        (None, True, ""),
        ((400, "Client sent an HTTP request to an HTTPS server."), True, ""),
        (None, False, "do not answer, and Consul finds none healthy"),
    ],
)
def test_a_client_waits_for_a_nomad_server_with_a_leader(
    nomad: tuple[int, str] | None, healthy: bool, said: str
) -> None:
    asked = consul(registered=(200, PASSING), passing=(200, PASSING if healthy else "[]"))
    with pytest.raises(Waiting, match=said) if said else nullcontext():
        nomad_leader(asked, lambda host, port: FakeAgent({"/v1/status/leader": nomad}))
    with pytest.raises(Waiting, match="no `nomad` service is registered in Consul"):
        nomad_leader(consul(registered=(200, "[]")), lambda host, port: FakeAgent())


@pytest.mark.parametrize(
    ("keys", "waits"),
    [
        ((200, '{"keys":[]}'), True),
        ((200, '{"keys":null}'), True),
        ((200, '{"keys":[{"kid":"5b2c"}]}'), False),
        ((404, ""), False),
        ((200, "<html>"), False),
        (None, False),
    ],
)
def test_a_client_waits_a_while_for_the_key_that_signs_its_identity(
    monkeypatch: pytest.MonkeyPatch, keys: tuple[int, str] | None, waits: bool
) -> None:
    server = FakeAgent({"/v1/status/leader": (200, '"172.31.16.5:4647"'), "/.well-known/jwks.json": keys})
    monkeypatch.setattr("wait_for_consul.HttpClient", lambda *_, **__: server)
    clock = FakeClock()
    started = clock.now()
    assert main(["nomad", "60"], consul(registered=(200, PASSING)), clock) == 0
    assert clock.now() - started == pytest.approx(KEYRING_SECONDS * waits)


def test_servers_are_where_their_service_or_else_their_node_is() -> None:
    assert consul(passing=(200, PASSING)).nomad_servers() == [("172.31.16.5", 4646), ("172.31.32.6", 4646)]


def test_a_token_of_its_own_has_to_be_known_too(monkeypatch: pytest.MonkeyPatch) -> None:
    service = FakeAgent({"/v1/status/leader": (200, '"a"'), "/v1/acl/token/self": (403, "ACL not found")})
    with pytest.raises(Waiting, match=r"Consul says 'ACL not found' \(HTTP 403\)"):
        ConsulApi(service, token="hidden").leader()
    monkeypatch.setenv("CONSUL_HTTP_TOKEN", "hidden")  # the unit's
    ConsulApi(service).leader()
    assert {headers.get("X-Consul-Token") for headers in service.headers} == {"hidden"}


def test_settings_that_are_not_there_are_status_1(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["leader", "1", str(tmp_path / "settings")]) == 1
    assert f"error: {tmp_path}/settings: No such file or directory" in capsys.readouterr().err


@pytest.mark.parametrize("arguments", [[], ["leader"], ["leader", "x"], ["other", "1"]])
def test_a_wrong_call_shows_usage(arguments: list[str], capsys: pytest.CaptureFixture[str]) -> None:
    assert main(arguments) == 2
    assert capsys.readouterr().err.startswith("usage: ")
