"""The actions of the cluster suite, each from its entry point, on hosts that answer as a case says."""

from collections.abc import Collection
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import Any
from unittest.mock import patch

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from nomad_testkit.agents.agent import Agent
from nomad_testkit.cluster.calls import Response
from nomad_testkit.cluster.host import UnitState
from nomad_testkit.errors import HostError
from nomad_testkit.jobs.probes import MESSAGE
from nomad_testkit.scenarios import actions
from nomad_testkit.scenarios.actions import calls, certificates, enabled_drivers, reloads, tasks
from nomad_testkit.ssh import CommandResult
from support.detectors.case import Case, Cases, cluster_of, fails, host, refusal, shell, stub, tries, waits
from support.fakes.made_certificates import self_signed
from support.fakes.simulated_tasks import Defects, Tasks, node_with

TIMED_OUT = 124
BRIDGE = {f"plugins.cni.version.{one}": "v1" for one in ("bridge", "firewall", "host-local", "loopback", "portmap")}
NOMAD = {"Addresses": {"HTTP": "0.0.0.0", "RPC": "172.31.0.5"}, "Ports": {"HTTP": 4646, "RPC": 4647}}
CONSUL = {"ServerMode": False, "Logging": {"LogLevel": "INFO"}}


def with_agent(agent: Any, config: Any, name: str = "clients-0", unit: str | None = None, **attributes: Any) -> Any:
    """Return a host with one agent, whose API is `api`."""
    api = stub(product=agent, **{"agent.return_value": {"config": config, "DebugConfig": config}})
    installed = Agent(agent, unit=f"{agent}.service" if unit is None else unit, pid=7)
    return host(name, local=api, connect_through_shell=lambda _: api, agent=lambda _: installed, **attributes)


def only(agent: str, *hosts: Any) -> Any:
    return cluster_of([], list(hosts), agents=(agent,))


def calls_of_jobs() -> Cases:
    plain = "call of the raw_exec task on a port of the host"

    def called(name: str, *, node: Any = None, others: Any = 0, own: Any = 0, **more: Any) -> Case:
        home = host(run=shell({"": own}), addresses={"172.31.0.5"})
        callers = [host("servers-0", run=shell({"": others}))] * more.pop("callers", 1)
        cluster = cluster_of(callers, [home], outputs=more.pop("outputs", {}), **{"nomad.logs.return_value": ""})
        cluster.submitted = Tasks(cluster.nomad, more.pop("defects", Defects())).submitted
        port = stub(address=more.pop("address", "172.31.0.5"), number=25000)
        rule, response = more.pop("rule", ""), more.pop("response", Response(200, MESSAGE.encode()))
        rules = stub(known=more.pop("knows_rules", True), obstacle=lambda *_: rule)
        nodes = {home: node or node_with("raw_exec")} if more.pop("is_usable", True) else {}
        fakes = {"CloudRules": lambda *_: rules, "ports_of": lambda _: [port], "request": lambda *_, **__: response}
        with patch.multiple(calls, **fakes), patch.object(tasks, "usable_clients", lambda _: nodes):
            return tries(name, partial(actions.try_calls, cluster), **more)

    closed = "no rule of sg-0a1b2c3d admits tcp 25000"
    yield called("it responds")
    yield called("a firewall", others=TIMED_OUT, failed=[plain])
    yield called("unknown rules", others=TIMED_OUT, knows_rules=False, failed=[plain])
    yield called("another address", others=TIMED_OUT, address="172.17.0.1", failed=[plain])
    yield called("it does not listen", others=TIMED_OUT, own=TIMED_OUT, failed=[plain])
    yield called("another page", response=Response(200, b"It works!"), failed=[plain])
    yield called("a closed group", others=TIMED_OUT, rule=closed, untried=[plain])
    yield called("an opened group", others=TIMED_OUT, rule=closed, outputs={"job_ports_clients": 1}, failed=[plain])
    yield called("a single host", callers=0, untried=[plain])
    yield called("without bash", others=127, untried=[plain])
    yield called("without a driver", is_usable=False, untried=["call of a job"])
    networks = ["call of the docker task on a mapped port", "call of the docker task in a bridge network"]
    crashing = Defects(status="failed", event="no such image")
    yield called("no task starts", node=node_with("docker", **BRIDGE), defects=crashing, failed=networks)

    home = host(run=shell({"": 0}), addresses={"172.31.0.5"})
    cluster = cluster_of([host("servers-0", run=shell({"": TIMED_OUT}))], [home])
    rounds = calls._Calls(cluster, stub(known=True, obstacle=lambda *_: ""), home, "a1")
    port, response = stub(address="172.31.0.5", number=25000), Response(200, MESSAGE.encode())
    with patch.multiple(calls, ports_of=lambda _: [port], request=lambda *_, **__: response):
        yield waits("the first round", rounds.look())
        yield waits("the second round", rounds.look())
        yield fails("the third round", rounds.look())


def handshakes() -> Cases:
    now = datetime(2030, 1, 1, tzinfo=UTC)

    def pem(age: float, left: float) -> bytes:
        return self_signed(now - timedelta(days=age), now + timedelta(days=left))

    def shaken(name: str, agent: str, config: Any, served: bytes | OSError, stored: bytes, **expected: Any) -> Case:
        def peer_certificate(*_: object, **__: object) -> bytes:
            if isinstance(served, OSError):
                raise served
            return x509.load_pem_x509_certificate(served).public_bytes(Encoding.DER)

        one = with_agent(agent, config, run=shell({"sed": stored.decode()}))
        if config is None:
            one.local.agent.side_effect = refusal(None, "connection refused")
        with patch.multiple(certificates, peer_certificate=peer_certificate, datetime=stub(now=lambda _: now)):
            return tries(name, partial(actions.try_handshakes, only(agent, one)), **expected)

    tls = {"EnableHTTP": True, "EnableRPC": True, "CertFile": "/etc/nomad.pem"}
    nomad, server = (NOMAD | {"TLSConfig": tls, "Server": {"Enabled": is_server}} for is_server in (False, True))
    https, rpc = "TLS handshake with nomad's HTTPS port", "TLS handshake with nomad's RPC port"
    sound, expired, expiring = pem(1, 364), pem(366, -1), pem(345, 20)
    yield shaken("it is sound", "nomad", server, sound, sound)
    yield shaken("it has expired", "nomad", server, expired, expired, failed=[https, rpc])
    yield shaken("it was not reloaded", "nomad", nomad, expiring, sound, failed=[https])
    yield shaken("its file cannot be read", "nomad", nomad, sound, b"", untried=[https])
    yield shaken("no handshake", "nomad", nomad, ConnectionResetError("reset"), sound, failed=[https])
    yield shaken("no response", "nomad", None, sound, sound, failed=["TLS handshake with nomad"])
    files = {name: {"CertFile": "/etc/consul.pem"} for name in ("GRPC", "InternalRPC")}
    consul = {"ServerMode": True, "RPCBindAddr": "tcp://172.31.0.5:8300", "TLS": files | {"HTTPS": {"UseAutoCert": 1}}}
    consul |= {"HTTPSAddrs": ["unix:///run/consul", "tcp://0.0.0.0:8501"], "GRPCTLSAddrs": ["tcp://0.0.0.0:8503"]}
    ports = [f"TLS handshake with consul's {purpose} port" for purpose in ("HTTPS", "gRPC", "RPC")]
    yield shaken("Consul's expires", "consul", consul, expiring, expiring, failed=ports)


def drivers() -> Cases:
    def enabled(name: str, states: Any, plugins: Collection[str] = (), docker: str = "", **expected: Any) -> Case:
        config = {"Client": {}, "Plugins": [{"Name": one} for one in plugins], "PluginDir": "/opt/nomad/plugins"}
        client = with_agent("nomad", config, run=shell({"is-enabled": docker}))
        if states is None:
            client.local.agent.side_effect = refusal(None, "connection refused")
        with patch.object(enabled_drivers, "node_of", lambda *_: {"Drivers": states}):
            return tries(name, partial(actions.require_enabled_drivers, only("nomad", client)), **expected)

    healthy, absent = {"Detected": True, "Healthy": True}, {"HealthDescription": "Failed to connect to docker daemon"}
    yield enabled("off by default", {"exec": healthy, "docker": absent, "mock_driver": healthy})
    yield enabled("without a probe", {"java": healthy}, untried=["driver java"])
    yield enabled("unhealthy", {"docker": {"Detected": True}}, failed=["driver docker"])
    yield enabled("exec is not detected", {"exec": {"HealthDescription": "must run as root"}}, failed=["driver exec"])
    yield enabled("docker is not detected", {"docker": absent}, docker="enabled", failed=["driver docker"])
    yield enabled("a missing plugin", {}, ["nomad-driver-podman", "raw_exec"], failed=["driver podman"])
    yield enabled("no response", None, failed=["drivers"])


class Reloading:
    """The shell of a host whose agent logs each reload, and survives some of them."""

    def __init__(self, *, logs: str = "Caught signal: hangup", survives: int = 9, **more: Any) -> None:
        self.logs, self.survives, self.reloads = logs, survives, 0
        self.status, self.started = more.pop("status", 0), False
        facts = {"CanReload": "yes", "Now": "1", "Journal": "1"} | more
        command = "ExecReload={ argv[]=/bin/kill -HUP $MAINPID ; ignore_errors=no }"
        self.facts = "\n".join([command, *map("=".join, facts.items())])

    def run(self, command: str, **_: object) -> CommandResult:
        if "CanReload" in command:
            return CommandResult(0, self.facts, "")
        if command.startswith("systemctl reload"):
            self.reloads += 1
            return CommandResult(self.status, "", "Job for the unit failed.")
        if command.startswith("test -d /proc"):
            return CommandResult(int(self.reloads > self.survives), "", "")
        self.started |= "systemctl start" in command
        return CommandResult(0, f"{self.logs}\n" * self.reloads if self.logs else "", "")


def reloads_of_agents() -> Cases:
    def reloaded(name: str, verdict: str, unit: Reloading, agent: str = "nomad", **attributes: Any) -> Case:
        config = attributes.pop("config", NOMAD if agent == "nomad" else CONSUL)
        one = with_agent(agent, config, run=unit.run, **attributes)
        with patch.object(reloads, "had_agent_token", lambda *_: True):
            expected = {verdict: [f"reload of {agent}"]} if verdict else {}
            return tries(name, partial(actions.try_reloads, only(agent, one)), **expected)

    def api(**methods: Any) -> Any:
        return {f"local.{name}.side_effect": effect for name, effect in methods.items()}

    for agent, times in (("nomad", 2), ("consul", 1)):
        yield reloaded(f"{agent} reloads", "", unit := Reloading(), agent)
        assert unit.reloads == times
    yield reloaded("no ExecReload", "untried", unit := Reloading(CanReload="no"))
    assert not unit.reloads
    yield reloaded("no log", "untried", Reloading(logs="", Journal="0"))
    quiet = CONSUL | {"Logging": {"LogLevel": "WARN"}}
    yield reloaded("a quiet Consul", "untried", Reloading(logs=""), "consul", config=quiet)
    yield reloaded("a quiet Nomad", "failed", unit := Reloading(logs=""), config=NOMAD | {"LogLevel": "WARN"})
    assert unit.reloads == 1
    yield reloaded("the command fails", "failed", unit := Reloading(status=1, logs=""))
    assert unit.reloads == 1
    yield reloaded("it logs an error", "failed", Reloading(logs="Caught signal: hangup\n==> Failed to reload configs"))
    yield reloaded("it exits", "failed", unit := Reloading(logs="", survives=0))
    assert unit.started
    dead = {"unit_state.return_value": UnitState("nomad.service", "failed", "failed", "exit-code", 1, 0)}
    yield reloaded("it is down", "failed", Reloading(survives=-1), **dead)
    yield reloaded("Consul rejects it", "failed", Reloading(), "consul", **api(put=refusal(500, "invalid config key")))
    yield reloaded("the token may not reload", "", Reloading(), "consul", **api(put=refusal(403)))
    silent = refusal(None, "connection refused")
    yield reloaded("silent before", "failed", Reloading(), **api(agent=silent))
    yield reloaded("silent afterwards", "failed", Reloading(), **api(agent=[{"config": NOMAD}, silent]))
    yield reloaded("no shell", "failed", stub(**{"run.side_effect": HostError("clients-0: no SSH connection")}))
    with patch.object(reloads, "is_outdated", lambda *_: True):
        yield reloaded("an outdated certificate", "untried", Reloading())

    without_unit = with_agent("nomad", NOMAD, unit="")
    yield tries("no unit", partial(actions.try_reloads, only("nomad", without_unit)), untried=["reload of nomad"])
    first, second = Reloading(logs="", survives=0), Reloading()
    group = only(
        "nomad", with_agent("nomad", NOMAD, run=first.run), with_agent("nomad", NOMAD, "clients-1", run=second.run)
    )
    both = ["reload of nomad"]
    yield tries("it would stop the others", partial(actions.try_reloads, group), failed=both, untried=both)
    assert not second.reloads


def tasks_as_nobody() -> Cases:
    def started(name: str, driver: str, event: str = "", user: str = "root", **expected: Any) -> Case:
        client = host(**{"survey.return_value": {"nomad": Agent("nomad", user=user)}}, run=shell({}))
        cluster = cluster_of([], [client], **{"nomad.logs.return_value": "sh: cannot fork" if "fork" in name else ""})
        cluster.submitted = Tasks(cluster.nomad, Defects(status="failed" if event else "", event=event)).submitted
        with patch.object(tasks, "usable_clients", lambda _: {client: node_with(driver)} if driver else {}):
            if name == "a closed directory":
                assert actions.try_tasks_as_nobody(cluster) == {client: event}
                return name, []
            return tries(name, partial(actions.try_tasks_as_nobody, cluster), **expected)

    action, denied = ["exec task as nobody"], "fork/exec /bin/sh: permission denied"
    yield started("it completes", "exec")
    yield started("it cannot fork", "exec", "Exit Code: 2", failed=action)
    yield started("a closed directory", "raw_exec", denied)
    yield started("denied in a chroot", "exec", denied, failed=action)
    yield started("not permitted", "exec", "setuid: operation not permitted", failed=action)
    yield started("not permitted without root", "exec", "setuid: operation not permitted", "nomad", untried=action)
    yield started("a denied user", "exec", "running as user nobody is disallowed", untried=action)
    yield started("without a driver", "", untried=["task as nobody"])


def writes() -> Cases:
    def written(name: str, agent: str, accepts: Any, verdict: str = "failed", **attributes: Any) -> Case:
        """`accepts` takes the caller and the path, and returns the error of a write, or None."""

        def api(caller: str) -> Any:
            def send(method: str, path: str, body: object = None, token: str | None = None) -> Any:
                sent.append(method)
                if error := accepts(token or caller, f"{method} {path}"):
                    raise error
                return stub(**{"json.return_value": {"ID": "policy-1"}})

            own = {"DebugConfig": {"ACLsEnabled": True}, "config": {"ACL": {"Enabled": True}}}
            get = {"/v1/agent/self": own, "/v1/namespaces": []}.get
            return stub(**{"product": agent, "send": send, "get": get} | attributes)

        sent.clear()
        one = host(connect_through_shell=lambda _: api("local"), api=lambda _: api("remote"))
        expected = {verdict: [f"write to {agent} without a token"]} if verdict else {}
        return tries(name, partial(actions.try_writes_without_token, only(agent, one)), **expected)

    sent: list[str] = []
    denied = refusal(403)
    yield written("Consul denies", "consul", lambda *_: denied, "")
    yield written("Consul allows all", "consul", lambda *_: None)
    assert sent.count("DELETE") == 2
    yield written("by the anonymous token", "consul", lambda who, path: None if who == "anonymous" else denied)
    yield written("it cannot be undone", "consul", lambda _, path: None if "PUT /v1/kv" in path else denied)
    yield written("Nomad denies", "nomad", lambda *_: denied, "")
    yield written("from outside", "nomad", lambda who, _: denied if who == "local" else None)
    yield written("a node", "nomad", lambda _, path: refusal(500, "node not found") if "/node/" in path else denied)
    yield written("no decision", "consul", lambda _, path: refusal(None, "timed out") if "PUT" in path else None)
    assert sent == ["PUT", "DELETE"]
    yield written("even its own facts are denied", "consul", lambda *_: denied, "", get=stub(side_effect=denied))
    yield written("no response", "consul", lambda *_: denied, get=stub(side_effect=refusal(None, "refused")))
