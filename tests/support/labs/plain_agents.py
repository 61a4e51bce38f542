"""Agents of Nomad and Consul that nomad_testkit did not start: plain processes in a network that only they have."""

import json
import os
import subprocess
import sys
import uuid
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from nomad_testkit.downloads.agents import get_agents
from nomad_testkit.downloads.cache import Cache
from nomad_testkit.ec2.vpc.certificates import CertificateAuthority
from nomad_testkit.settings import Settings
from support.eventually import eventually

Done = subprocess.CompletedProcess[str]
NOMAD_TESTKIT = [sys.executable, "-m", "nomad_testkit"]
# An agent would ask them for the machine's metadata, which are not the test's.
CLOUDS = "env_aws,env_azure,env_digitalocean,env_gce"


# What docs/how-to/connect.md says that a token needs.
PAGE = Path(__file__).parents[3] / "docs/how-to/connect.md"
READER, SUBMITTER, CONSUL_READER = (block.partition("```")[0] for block in PAGE.read_text().split("```hcl\n")[1:])
LOAD_BALANCER = Path(__file__).parents[1] / "fakes/load_balancer.py"


class Network:
    """A network namespace with processes, which end with it; `address` is its way out, if it has one."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        kept = "echo up; exec sleep infinity"
        alone = ["unshare", "--net", "--pid", "--mount-proc", "--fork", "--kill-child"]
        command = ["setpriv", "--pdeathsig=KILL", *alone, "sh", "-c", kept]
        self._holder = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
        assert self._holder.stdout is not None
        assert self._holder.stdout.readline() == "up\n"
        (child,) = Path(f"/proc/{self._holder.pid}/task/{self._holder.pid}/children").read_text().split()
        self.pid = int(child)
        self._started: list[subprocess.Popen[bytes]] = []
        self.run("ip", "link", "set", "lo", "up")

    def inside(self, *command: str) -> list[str]:
        """Return a command that runs here."""
        return ["nsenter", f"--target={self.pid}", "--net", "--pid", "--mount", f"--wdns={Path.cwd()}", "--", *command]

    def run(self, *command: str, env: Mapping[str, str] | None = None, check: bool = True) -> Done:
        """Run a command here to its end."""
        done = subprocess.run(
            self.inside(*command), capture_output=True, text=True, env=clean_environment(env), timeout=600, check=False
        )
        assert not check or done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
        return done

    def start(self, *command: str, log_name: str = "") -> subprocess.Popen[bytes]:
        """Start a process here, which appends to a file in the folder."""
        with (self.folder / f"{log_name or uuid.uuid4()}.log").open("ab") as log:
            made = subprocess.Popen(
                self.inside(*command), stdout=log, stderr=log, env=clean_environment(), start_new_session=True
            )
        self._started.append(made)
        return made

    def join(self, other: int, own: str, its: str) -> None:
        """Connect this network and that of another process by one address in each, and by no route to anything else."""
        pair = ["link", "add", "out", "type", "veth", "peer", "name", "in", "netns", str(other)]
        lines = [(self.pid, pair)]
        for process, device, address in ((self.pid, "out", own), (other, "in", its)):
            lines.append((process, ["address", "add", f"{address}/24", "dev", device]))
            lines.append((process, ["link", "set", device, "up"]))
        for process, line in lines:
            subprocess.run(["nsenter", f"--net=/proc/{process}/ns/net", "ip", *line], check=True)

    def end(self) -> None:
        """End all that runs here, and the network with it."""
        self._holder.kill()
        self._holder.communicate()
        for process in self._started:
            process.wait()


def clean_environment(more: Mapping[str, str] | None = None) -> dict[str, str]:
    """Return this process's environment without what leads agents or their clients elsewhere, and with `more`."""
    foreign = ("NOMAD_", "CONSUL_", "AWS_", "PYTEST_")
    kept = {name: value for name, value in os.environ.items() if not name.startswith(foreign) or "TESTKIT" in name}
    return {**kept, "CHECKPOINT_DISABLE": "1", **(more or {})}


@contextmanager
def network(folder: Path) -> Iterator[Network]:
    """Give a network, and end it with all its processes."""
    made = Network(folder)
    try:
        yield made
    finally:
        made.end()


def programs() -> dict[str, str]:
    """Return the paths of Nomad and Consul, in the versions that the settings name."""
    return {
        agent.name: str(agent.path) for agent in get_agents(Settings.load(environ={}), cache=Cache(), progress=print)
    }


class PlainCluster:
    """Three Nomad servers and two clients with ACLs and mutual TLS, each at an address of its own."""

    def __init__(self, inside: Network) -> None:
        self.network, self.nomad = inside, programs()["nomad"]
        self.addresses = {f"server-{n}": f"10.77.0.{n}" for n in (1, 2, 3)} | {
            f"client-{n}": f"10.77.0.1{n}" for n in (1, 2)
        }
        self.agents: dict[str, subprocess.Popen[bytes]] = {}
        authority, folder = CertificateAuthority("a company's own CA"), inside.folder
        (folder / "ca.pem").write_text(authority.cert_pem)
        for name in ("server", "client", "cli"):
            # As `nomad tls cert create` makes them: none has the address of its agent.
            issued = authority.issue([f"{name}.global.nomad", "localhost"], ["127.0.0.1"])
            (folder / f"{name}.pem").write_text(issued.cert_pem)
            (folder / f"{name}-key.pem").write_text(issued.key_pem)
        for name, address in self.addresses.items():
            inside.run("ip", "link", "add", name, "type", "veth", "peer", "name", f"to-{name}")
            inside.run("ip", "address", "add", f"{address}/32", "dev", name)
            inside.run("ip", "link", "set", name, "up")
            self.start(name)
        self.environment = {
            "NOMAD_ADDR": "https://10.77.0.1:4646",
            "NOMAD_TLS_SERVER_NAME": "server.global.nomad",
            "NOMAD_CACERT": str(folder / "ca.pem"),
            "NOMAD_CLIENT_CERT": str(folder / "cli.pem"),
            "NOMAD_CLIENT_KEY": str(folder / "cli-key.pem"),
        }
        self.management = str(uuid.uuid4())
        (folder / "management").write_text(self.management)
        eventually("a leader", lambda: self.cli("acl", "bootstrap", str(folder / "management")).returncode == 0)
        eventually("the clients", self.node_states, lambda found: found == ["ready"] * 2)
        (folder / "reader.hcl").write_text(READER)
        self.cli("acl", "policy", "apply", "reader", str(folder / "reader.hcl"))
        made = self.cli("acl", "token", "create", "-policy=reader", "-json").stdout
        self.reader = str(json.loads(made)["SecretID"])

    def node_states(self) -> list[str]:
        """Return the state of each client."""
        return [one["Status"] for one in json.loads(self.cli("node", "status", "-json").stdout or "[]")]

    def leader(self) -> str:
        """Return the name of the server that leads."""
        said = self.cli("operator", "api", "/v1/status/leader").stdout
        return next(name for name, address in self.addresses.items() if f'"{address}:' in said)

    def start(self, name: str) -> None:
        """Start an agent, which keeps its data."""
        kind, _, _ = name.partition("-")
        folder = self.network.folder
        servers = [address for one, address in self.addresses.items() if one.startswith("server")]
        facts: dict[str, Any] = {
            "name": name,
            "bind_addr": self.addresses[name],
            "data_dir": str(folder / name),
            "acl": {"enabled": True},
            "tls": {
                "http": True,
                "rpc": True,
                "verify_server_hostname": True,
                "verify_https_client": True,
                "ca_file": str(folder / "ca.pem"),
                "cert_file": str(folder / f"{kind}.pem"),
                "key_file": str(folder / f"{kind}-key.pem"),
            },
            "server": {"enabled": kind == "server", "bootstrap_expect": 3, "server_join": {"retry_join": servers}},
            "client": {
                "enabled": kind == "client",
                "servers": servers,
                "network_interface": name,
                "options": {"fingerprint.denylist": CLOUDS},
            },
        }
        if kind == "client":
            del facts["server"]
        (folder / f"{name}.json").write_text(json.dumps(facts))
        self.agents[name] = self.network.start(self.nomad, "agent", f"-config={folder / name}.json", "-log-level=ERROR")

    def stop(self, name: str) -> None:
        """Kill an agent, as if its host had lost its power."""
        kill(self.agents[name])

    def cli(self, *arguments: str) -> Done:
        """Run Nomad's own command line with the management token."""
        env = {**self.environment, "NOMAD_TOKEN": self.management}
        return self.network.run(self.nomad, *arguments, env=env, check=False)


def call(inside: Network, env: Mapping[str, str], *arguments: str) -> Done:
    """Run nomad-testkit in a network."""
    return inside.run(*NOMAD_TESTKIT, *arguments, env=env, check=False)


def started(inside: Network, *command: str, ready: Sequence[str]) -> subprocess.Popen[bytes]:
    """Start an agent, and wait until a command of its own succeeds."""
    agent = inside.start(*command)
    eventually(f"{' '.join(ready)}", lambda: inside.run(*ready, check=False).returncode == 0)
    return agent


def process_on(instance_id: str) -> int:
    """Return the first process of a host of the embedded EC2."""
    nspawn = subprocess.run(["pgrep", "-f", f"machine={instance_id}"], capture_output=True, text=True, check=True)
    (host,) = nspawn.stdout.split()
    (first,) = Path(f"/proc/{host}/task/{host}/children").read_text().split()
    return int(first)


def start_nomad(inside: Network) -> subprocess.Popen[bytes]:
    """Start `nomad agent -dev` in a network."""
    nomad, file = programs()["nomad"], inside.folder / "nomad.json"
    file.write_text(json.dumps({"client": {"options": {"fingerprint.denylist": CLOUDS}}}))
    return started(
        inside, nomad, "agent", "-dev", f"-config={file}", "-log-level=ERROR", ready=[nomad, "node", "status", "-self"]
    )


def kill(agent: subprocess.Popen[bytes]) -> None:
    """Kill an agent, as if its host had lost its power."""
    os.killpg(agent.pid, 9)
    agent.wait()
