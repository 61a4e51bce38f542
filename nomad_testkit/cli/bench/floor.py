"""The floor under a deployment's time: the same agents with the same configuration as plain processes, no hosts.

Each host's agents run in a network namespace with the host's address. All of them are in pid, mount and network
namespaces of their own, so that nothing outlives the measurement.
"""

import json
import os
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass
from pathlib import Path
from urllib.parse import urlsplit

from nomad_testkit.agents.clients.nomad import NomadClient
from nomad_testkit.agents.credentials import Credentials
from nomad_testkit.ec2.vpc.network import HostLink, route_hosts
from nomad_testkit.errors import AgentApiError, TestkitError
from nomad_testkit.jobs.demands import ready_clients
from nomad_testkit.modules.bundle import host_scripts
from nomad_testkit.programs import complete, run
from nomad_testkit.wait import Deadline, Ok, Pending, pending_on, wait_until

CONSUL_LEADER = "Consul leader"
NOMAD_LEADER = "Nomad leader"
CLIENTS_READY = "clients ready"
_TIMEOUT = 180.0


@dataclass(frozen=True, slots=True)
class FloorHost:
    """A host's address, and the agents' configuration that the host scripts wrote for it."""

    name: str
    address: str
    subnet: str
    server: bool
    consul: str
    nomad: str


def measure_floor(hosts: Sequence[FloorHost], *, consul: Path, nomad: Path) -> dict[str, float]:
    """Run the agents once, and return the seconds from the start to the end of each phase.

    Raises TestkitError with the end of what the agents' process printed.
    """
    request = {"hosts": [asdict(host) for host in hosts], "consul": str(consul), "nomad": str(nomad)}
    done = complete(
        # The agents end with an interrupted measurement.
        *("setpriv", "--pdeathsig", "KILL", "--"),
        *("unshare", "--pid", "--net", "--mount", "--fork", "--kill-child", "--mount-proc"),
        *(sys.executable, "-m", "nomad_testkit.cli.bench.floor"),
        stdin=json.dumps(request),
    )
    if done.returncode:
        raise TestkitError(f"the floor could not be measured: {done.stderr.strip()[-2000:]}")
    result: dict[str, float] = json.loads(done.stdout)
    return result


def main() -> None:
    """Run the agents that standard input describes; called inside the namespaces."""
    request = json.load(sys.stdin)
    hosts = [FloorHost(**host) for host in request["hosts"]]
    run("mount", "-t", "tmpfs", "tmpfs", "/run")
    folder = Path("/run/floor")
    for path in (Path("/run/netns"), folder):
        path.mkdir()
    route_hosts()
    # Without an address that refuses, Nomad waits six seconds for the metadata services of several clouds.
    run("ip", "address", "add", "169.254.169.254/32", "dev", "lo")
    print(json.dumps(_run(hosts, Path(request["consul"]), Path(request["nomad"]), folder)), flush=True)
    os._exit(0)  # pid 1: the kernel ends the agents


def _run(hosts: Sequence[FloorHost], consul: Path, nomad: Path, folder: Path) -> dict[str, float]:
    servers = [host.address for host in hosts if host.server]
    for number, host in enumerate(hosts):
        run("ip", "netns", "add", host.name)
        HostLink(host.address, host.subnet, f"02:00:00:00:00:{number:02x}").attach(f"/run/netns/{host.name}")
    started = time.monotonic()
    for host in hosts:
        _start(host, servers, consul, nomad, folder / host.name)
    deadline = Deadline.after(_TIMEOUT)
    phases = {}
    consuls, nomads = list(map(Credentials().consul, servers)), list(map(Credentials().nomad, servers))
    clients = [Credentials().nomad(host.address) for host in hosts if not host.server]
    for phase, look in (
        (CONSUL_LEADER, lambda: all(consul.leader() for consul in consuls)),
        (NOMAD_LEADER, lambda: all(nomad.leader() for nomad in nomads)),
        (CLIENTS_READY, lambda: _all_ready(nomads, clients)),
    ):

        @pending_on(AgentApiError)
        def probe(look: Callable[[], bool] = look) -> Ok[None] | Pending:
            return Ok(None) if look() else Pending("some servers do not know of it")

        wait_until(phase, probe, deadline=deadline, interval=0.05)
        phases[phase] = time.monotonic() - started
    return phases


def _all_ready(servers: Sequence[NomadClient], clients: Sequence[NomadClient]) -> bool:
    """Return whether every server has all clients ready, and prompt those that are not, as run-nomad does.

    A client sends its first heartbeat at a random moment within ten seconds, or right after it has forwarded a request.
    """
    ready = [{node["Address"] for node in ready_clients(server.nodes())} for server in servers]
    waiting = [client for client in clients if not all(urlsplit(client.address).hostname in seen for seen in ready)]
    for client in waiting:
        with suppress(AgentApiError):
            client.nodes()
    return not waiting


def _start(host: FloorHost, servers: Sequence[str], consul: Path, nomad: Path, folder: Path) -> None:
    folder.mkdir()
    config = json.loads(host.consul)
    config["retry_join"] = list(servers)
    (folder / "consul.json").write_text(json.dumps(config))
    (folder / "nomad.hcl").write_text(host.nomad)
    wait: Path = next(path for path in host_scripts() if path.name == "wait_for_consul.py")
    joins = [f"-retry-join={address}" for address in servers] if host.server else []
    _spawn(host, folder, consul, "agent", "-config-file", folder / "consul.json", "-data-dir", folder / "consul")
    agent: list[str | Path] = [nomad, "agent", "-config", folder / "nomad.hcl", "-data-dir", folder / "nomad", *joins]
    waited = '"$1" "$2" "$3" 120 && shift 3 && exec "$@"'
    first = "leader" if host.server else "nomad"
    _spawn(host, folder, "/bin/sh", "-c", waited, "sh", sys.executable, wait, first, *agent)


def _spawn(host: FloorHost, folder: Path, *command: str | Path) -> None:
    with (folder / "log").open("ab") as log:
        inside = ["ip", "netns", "exec", host.name, *(str(word) for word in command)]
        # As on a host, none of the user's variables reach the agents: with AWS_CA_BUNDLE, Nomad's clients end at once.
        # There is no metadata service, which AWS's SDK in each Nomad client would otherwise retry for two seconds.
        environment = {"PATH": os.environ["PATH"], "AWS_EC2_METADATA_DISABLED": "true"}
        subprocess.Popen(inside, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=environment)


if __name__ == "__main__":
    main()
