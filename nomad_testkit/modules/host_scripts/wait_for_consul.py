#!/usr/bin/env python3
"""Wait until Consul on this host can serve Nomad: nomad.service runs this before the agent.

    wait_for_consul.py leader SECONDS [FILE]    for a Nomad server: Consul has a leader
    wait_for_consul.py nomad SECONDS [FILE]     for a Nomad client: a Nomad server in Consul has a leader

run-nomad writes FILE if Consul or Nomad does not use plain HTTP on its default port.

A Nomad agent that starts too early asks Consul again only after up to a minute.
"""

from __future__ import annotations

import json
import os
import sys
from contextlib import suppress
from pathlib import Path

from host_commons import Clock, HostFault, HttpClient, HttpResponse, Tls, Waiting, log, wait_until

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from typing import Any

CONSUL_PORT = 8500
KEYRING_SECONDS = 10.0
"""After this a client starts although the servers have no key: that of an older release needs none."""
USAGE = "usage: wait_for_consul.py leader|nomad SECONDS [FILE]"


class ConsulApi:
    """The HTTP API of the Consul agent on this host."""

    def __init__(self, service: HttpClient | None = None, token: str | None = None) -> None:
        self.service = service or HttpClient("127.0.0.1", CONSUL_PORT)
        self._own_token = token
        used = token or os.environ.get("CONSUL_HTTP_TOKEN")
        self._headers = {"X-Consul-Token": used} if used else {}

    @classmethod
    def of(cls, settings: dict[str, Any]) -> ConsulApi:
        """Return the API by the settings that run-nomad writes."""
        consul = settings.get("consul")
        if consul is None:
            return cls()
        host, port = consul["address"]
        return cls(HttpClient(host, port, tls=_tls(consul)), consul["token"])

    def get(self, path: str) -> Any:
        """Get a path as JSON. Raise Waiting, with Consul's message, if it cannot answer yet."""
        answer = self.service.ask("Consul", "GET", path, self._headers)
        if answer.status != 200:
            raise Waiting(f"Consul says {answer.text[:200]!r} (HTTP {answer.status})")
        try:
            return answer.json()
        except ValueError:
            raise Waiting(f"Consul's answer to {path} is no JSON") from None

    def leader(self) -> None:
        """Raise Waiting until there is a leader that knows the token, so that a Nomad server can register at once.

        https://developer.hashicorp.com/consul/api-docs/status
        """
        if not self.get("/v1/status/leader"):
            servers = [
                str(member.get("Name"))
                for member in self.get("/v1/agent/members")
                if member.get("Status") == 1 and member.get("Tags", {}).get("role") == "consul"
            ]
            raise Waiting(f"Consul has no leader; servers seen alive: {', '.join(servers) or 'none'}")

        if self._own_token:
            self.get("/v1/acl/token/self")

    def nomad_servers(self, tag: str = "http", *, passing: bool = True) -> list[tuple[str, int]]:
        """Return the addresses of the Nomad servers that are registered with a tag: http, rpc or serf."""
        entries = self.get(f"/v1/health/service/nomad?tag={tag}" + ("&passing" if passing else ""))
        return [
            (entry["Service"].get("Address") or entry["Node"]["Address"], int(entry["Service"]["Port"]))
            for entry in entries
        ]


def nomad_leader(consul: ConsulApi, connect: Callable[[str, int], HttpClient]) -> HttpClient | None:
    """Raise Waiting until a registered Nomad server has a leader; return that server, if it has answered.

    A client that registers earlier retries only after 15 s. The servers themselves are asked, because Consul first
    checks their health some seconds after their start. If none answers, as with TLS, a healthy one in Consul is enough.
    """
    servers = consul.nomad_servers(passing=False)
    if not servers:
        raise Waiting("no `nomad` service is registered in Consul")
    names = ", ".join(host for host, _ in servers)
    for host, port in servers:
        server = connect(host, port)
        try:
            answer: HttpResponse = server.request("GET", "/v1/status/leader")
        except OSError:
            continue
        if answer.status == 200 and answer.text != '""':
            return server
        if answer.status in (200, 500):
            raise Waiting(f"the Nomad servers have no leader; registered: {names}")
    if not consul.nomad_servers():
        raise Waiting(f"the Nomad servers do not answer, and Consul finds none healthy; registered: {names}")
    return None


def await_keyring(server: HttpClient, clock: Clock) -> None:
    """Wait a while for the key that a cluster's first leader generates after its election.

    Without it, Nomad 1.11 cannot sign a client's identity, and the client retries only after 15 to 30 s.
    """

    def probe() -> None:
        with suppress(OSError, ValueError):  # before 1.7 the path is unknown
            if server.request("GET", "/.well-known/jwks.json").json() in ({"keys": []}, {"keys": None}):
                raise Waiting("the leader has no key yet")

    with suppress(HostFault):
        wait_until("Nomad's keyring", probe, KEYRING_SECONDS, clock=clock, interval=0.1)


def _tls(settings: dict[str, Any]) -> Tls | None:
    return Tls(**settings["tls"]) if "tls" in settings else None


def main(arguments: Sequence[str], consul: ConsulApi | None = None, clock: Clock | None = None) -> int:
    """Run the script and return its exit status."""
    if (
        len(arguments) not in (2, 3)
        or arguments[0] not in ("leader", "nomad")
        or not (arguments[1].isascii() and arguments[1].isdigit())
    ):
        print(USAGE, file=sys.stderr)
        return 2
    what = "a Consul leader" if arguments[0] == "leader" else "a Nomad server in Consul"
    try:
        settings = json.loads(Path(arguments[2]).read_text(encoding="utf-8")) if len(arguments) == 3 else {}
        asked = consul or ConsulApi.of(settings)
        tls = _tls(settings.get("nomad", {}))

        def probe() -> HttpClient | None:
            if arguments[0] == "nomad":
                return nomad_leader(asked, lambda host, port: HttpClient(host, port, timeout=1.0, tls=tls))
            asked.leader()
            return None

        clock = clock or Clock()
        if server := wait_until(what, probe, float(arguments[1]), clock=clock):
            await_keyring(server, clock)
    except HostFault as fault:
        log(f"error: {fault}")
        return 1
    except OSError as error:
        log(f"error: {error.filename}: {error.strerror}")
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
