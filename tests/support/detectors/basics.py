"""The basic functions, each from its entry point, on a simulated server and client."""

import gzip
import io
import tarfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, nullcontext
from dataclasses import replace
from functools import partial
from typing import Any
from unittest.mock import patch

from nomad_testkit.agents.agent import AGENTS, Agent
from nomad_testkit.checks import probe_tasks
from nomad_testkit.cluster.host import UnitState
from nomad_testkit.errors import Cause
from nomad_testkit.jobs.probes import MESSAGE
from nomad_testkit.scenarios import basics
from nomad_testkit.scenarios.basics import daily, drains, leaks, restarts, supervisors, task_inputs
from nomad_testkit.ssh import CommandResult
from nomad_testkit.wait import Ok, Pending
from support.detectors.case import Case, Cases, cluster_of, host, refusal, repairs, shell, stub, tries
from support.fakes.simulated_tasks import Defects, Tasks, node_with

TOKEN = "11111111-2222-4333-8444-555555555555"
SOUND_UNIT = {"Id": "agent.service", "ActiveState": "active", "Restart": "on-failure", "RestartUSec": "2s"}


class World:
    """A cluster on which all basic functions work, until a case changes something."""

    def __init__(self, driver: str = "raw_exec", **defects: Any) -> None:
        self.node = node_with(driver)
        self.agents = {name: Agent(name, unit=f"{name}.service", pid=7, user="root") for name in AGENTS}
        self.unit, self.keys = dict(SOUND_UNIT), dict[str, bytes]()
        self.answers: dict[str, Any] = {
            "NOMAD_JOB_ID": lambda command: self.tasks.processes(command),
            "systemctl show": lambda _: "\n".join(map("=".join, self.unit.items())),
            "test -d /proc": 1,
            "http_proxy": 1,
        }
        self.server, self.client = self._host("servers-0"), self._host("clients-0")
        self.cluster = cluster_of([self.server], [self.client], **{"nomad.logs.return_value": ""})
        self.cluster.nomad.node.return_value = self.node
        self.cluster.nomad.nodes.return_value = [self.node]
        self.cluster.nomad.get.return_value = [{"Name": "local"}]
        self.cluster.nomad.exec_output = lambda allocation, *_: allocation
        self.tasks = Tasks(self.cluster.nomad, Defects(**defects))
        self.cluster.submitted = self.tasks.submitted
        self.fakes: dict[Any, dict[str, Any]] = {
            probe_tasks: {"usable_clients": lambda _: {self.client: self.node}, "why_no_place": lambda _: "no node"},
            daily: {"Repairs": repairs, "check_snapshot": lambda *_: None},
            task_inputs: {"Repairs": repairs, "ports_of": lambda _: [stub(address="172.31.0.5", number=25000)]},
        }
        self.fakes[probe_tasks]["explained_state"] = lambda *_: None

    def _host(self, name: str) -> Any:
        made = host(name, run=shell(self.answers), survey=lambda: self.agents, known_agents=self.agents)
        made.agent = lambda agent: self.agents[agent]
        made.api.return_value.get.return_value = {"Gauges": []}
        made.api.return_value.save_snapshot.return_value = b"snapshot"
        made.consul.put_key = lambda key, value: self.keys.update({key: value.encode()})
        made.consul.get_key = self.keys.get
        made.consul.agent.return_value = {}
        made.nomad.agent.return_value = {"config": {"Client": {}, "Server": {}}}
        made.nomad.get.side_effect = refusal(404)
        return made

    def having(self, **attributes: Any) -> World:
        """Change attributes of the client, or with ``cluster__`` in front those of the cluster; ``__`` is a dot."""
        for name, value in attributes.items():
            owner = self.cluster if name.startswith("cluster__") else self.client
            owner.configure_mock(**{name.removeprefix("cluster__").replace("__", "."): value})
        return self

    def answering(self, answers: dict[str, Any]) -> World:
        """Let the hosts' shells answer some commands otherwise."""
        sound = dict(self.answers)
        self.answers.clear()
        self.answers.update(answers | {part: answer for part, answer in sound.items() if part not in answers})
        return self

    def faking(self, module: Any, **names: Any) -> World:
        self.fakes[module] = self.fakes.get(module, {}) | names
        return self

    def tries(self, name: str, trial: Callable[[Any], object], **expected: Any) -> Case:
        with ExitStack() as stack:
            for module, names in self.fakes.items():
                stack.enter_context(patch.multiple(module, **names))
            return tries(name, partial(trial, self.cluster), **expected)


def job_types() -> Cases:
    kinds = [f"{kind} job" for kind in ("service", "system", "batch", "sysbatch", "periodic", "parameterized")]
    trial = basics.try_job_types
    yield (sound := World()).tries("all run", trial)
    with_policy = {job.spec["Type"] for job in sound.tasks.jobs if "ReschedulePolicy" in job.spec["TaskGroups"][0]}
    assert with_policy == {"service", "batch"}
    yield World(status="failed", event="no such file").tries("all fail", trial, failed=kinds)
    yield World(of_jobs="probe-system", status="pending").tries("one is pending", trial, failed=["system job"])
    unplaced = World(of_jobs="probe-batch", status="unplaced")
    yield unplaced.tries("one is not placed", trial, failed=["batch job"])
    unplaced.cluster.nomad.deregister.assert_called_once()
    yield World(file="").tries("no payload", trial, failed=["parameterized job"])


def daily_operations() -> Cases:
    def tried(name: str, world: World, *failed: str, untried: Any = ()) -> Case:
        return world.tries(name, basics.try_daily_operations, failed=failed, untried=untried)

    yield tried("all work", World())
    change = "job update, revert and scale"
    yield tried("a deployment fails", World(deployment="failed"), change)
    for count in range(4):
        yield tried(f"deployment {count} hangs", World(deployment="running", sound_deployments=count), change)
    yield tried("no garbage collection", World().having(nomad__get__side_effect=None), change)
    yield tried("a silent client", World().having(nomad__get__side_effect=refusal(None, "refused")), change)
    metrics = ("metrics of consul", "metrics of nomad")
    yield tried("no gauges", World().having(api__return_value__get__return_value={}), *metrics)
    yield tried("another value", World().having(consul__get_key=lambda _: b"old"), "consul kv")
    damaged = World()
    del damaged.fakes[daily]["check_snapshot"]
    damaged.server.api.return_value.save_snapshot.return_value = _empty_archive()
    yield tried("damaged snapshots", damaged, "consul snapshot save", "nomad snapshot save")

    yield tried("no log", World(log=""), "alloc logs", "alloc signal")
    yield tried("no directory", World().having(cluster__nomad__get__return_value=[]), "alloc fs")
    yield tried("another environment", World().having(cluster__nomad__exec_output=lambda *_: ""), "alloc exec")
    failing = stub(side_effect=refusal(500, "open /dev/ptmx: permission denied"))
    yield tried("a refused path", World().having(cluster__nomad__exec_output=failing), "alloc exec")
    closed = World().having(nomad__agent__return_value={"config": {"Client": {"DisableRemoteExec": True}}})
    yield tried("no remote exec", closed, untried=["alloc exec"])
    yield tried("no shell", World("docker"), untried=["alloc exec", "alloc signal"])
    yield tried("the old process stays", World(after_restart=[0]), "alloc restart")
    yield tried("no new process", World(after_restart=[]), "alloc restart")
    yield tried("two processes", World(processes=2), "alloc restart")
    yield tried("no task", World(of_jobs="USR1", status="failed", event="no such file"), "raw_exec task")

    variable, key, nobody = "template with a variable", "template with a Consul key", "template for the user nobody"
    yield tried("empty files", World(file=""), variable, key, "artifact")
    disabled = World(of_jobs="nomadVar", status="failed", event="error calling nomadVar: function is disabled")
    yield tried("a disabled function", disabled, untried=[variable])
    old = World()
    old.node["Attributes"] = {"nomad.version": "1.3.5"}
    yield tried("an old client without Consul", old, untried=[variable, key])
    with_acls = World().having(consul__agent__return_value={"DebugConfig": {"ACLsEnabled": True}})
    yield tried("Consul's ACLs", with_acls, untried=[key])
    yield tried("a proxy", World().answering({"http_proxy": 0}), untried=["artifact"])
    unreadable = partial(World, of_jobs="read -r line <", status="failed")
    yield tried("nobody cannot read it", unreadable(event="Exit Code: 1"), nobody)
    yield tried("a closed directory", unreadable(event="fork/exec /bin/sh: permission denied"), untried=[nobody])
    without_root = unreadable(event="Exit Code: 1")
    without_root.agents["nomad"] = replace(without_root.agents["nomad"], user="nomad")
    yield tried("a client without root", without_root, untried=[nobody])


def _empty_archive() -> bytes:
    archive = io.BytesIO()
    tarfile.open(fileobj=archive, mode="w").close()
    return gzip.compress(archive.getvalue())


def secrets() -> Cases:
    def looked(name: str, of_task: Any, *failed: str, driver: str = "exec", log: str = MESSAGE, **more: Any) -> Case:
        world = World(driver, log=log).faking(leaks, read_files=lambda *_: {})
        world.agents["nomad"] = replace(world.agents["nomad"], pid=8, arguments=("agent", f"-consul-token={TOKEN}"))
        of_agents = {"/proc/7/environ": "CONSUL_HTTP_TOKEN_FILE=/etc/token\0", "/proc/8/environ": ""}
        world.answering(of_agents | {"/environ": of_task, "chroot": more.pop("by_nobody", "")})
        world.answering({"NOMAD_JOB_ID": world.tasks.processes})
        world.client.ssh.run.return_value = CommandResult(0, "/etc/nomad.env", "")
        warned.clear()
        trial = partial(basics.try_reading_secrets, **more)
        return world.tries(name, lambda cluster: warned.extend(trial(cluster).values()), failed=failed)

    warned: list[list[str]] = []
    action, opened = "secrets in a task of exec", "readable: /etc/nomad.env"
    yield looked("none", "PATH=/bin\0")
    yield looked("in a variable", f"URL=http://consul/?token={TOKEN}\0", action)
    yield looked("in a file", "", action, log=f"{opened}\n{MESSAGE}", by_nobody=opened)
    yield looked("by a capability", "", log=f"{opened}\n{MESSAGE}")
    assert warned == [["/etc/nomad.env"]]
    yield looked("waived", "", log=f"{opened}\n{MESSAGE}", by_nobody=opened, is_waived=lambda *_: True)
    yield looked("on the host", "", driver="raw_exec", log=f"{opened}\n{MESSAGE}", by_nobody=opened)
    yield looked("no output", "", action, log="")
    yield looked("no environment", CommandResult(1, "", "No such process"), action)


def drain() -> Cases:
    def drained(name: str, world: World, *failed: str) -> Case:
        @contextmanager
        def draining(*_: object, **__: object) -> Iterator[None]:
            world.tasks.jobs[0].stop()
            try:
                yield
            finally:
                world.tasks.jobs[0].replace_all()

        return world.faking(drains, drained=draining).tries(name, basics.try_drain, failed=failed)

    yield drained("it ends the task", World())
    yield drained("an orphan", World(outlives_stop=True), "node drain")
    yield drained("no task", World(status="failed", event="no such file"), "raw_exec task")


class Restarting(World):
    """`at_kill` is called with the world when Nomad is killed on the client."""

    def __init__(self, at_kill: Callable[[Restarting], object] = id, **defects: Any) -> None:
        super().__init__(**defects)
        self.response: Any = Ok(None)
        self.possessions = {"the driver exec"}
        self.client.unit_state.return_value = UnitState("nomad.service", "failed", "failed", "exit-code", 1, 0)

        def kill(cluster: object, agent: str, hosts: list[Any], respawn: bool) -> Any:
            if (agent, hosts) == ("nomad", [self.client]):
                at_kill(self)
            return nullcontext()

        self.faking(supervisors.faults, kill=kill)
        self.faking(supervisors, nodes_of=lambda _: {}, response_of=lambda *_: self.response, last_errors=lambda *_: [])
        self.faking(restarts, Repairs=repairs, make_eligible=self.cluster.make_eligible)
        self.faking(restarts, remember_starts=id, belongings=lambda *_: set())
        self.faking(restarts, identity=lambda *_: {"node id": "a"})
        self.faking(restarts, **dict.fromkeys(["abilities", "abilities_before"], lambda *_: set(self.possessions)))

    @property
    def task(self) -> Any:
        return self.tasks.jobs[0].current[0]

    def has_agent(self, **facts: Any) -> None:
        self.agents["nomad"] = replace(self.agents["nomad"], **facts)


def agents_return() -> Cases:
    def killed(name: str, at_kill: Callable[[Restarting], object], *failed: str, waived: str = "", **more: Any) -> Case:
        trial = partial(basics.try_restarts, is_waived=lambda rule, _: rule == waived)
        return Restarting(at_kill).tries(name, trial, failed=failed, **more)

    def with_unit(**properties: str) -> Callable[[Restarting], object]:
        return lambda world: world.unit.update(properties)

    def crashes(world: Restarting) -> None:
        world.response = Pending("nomad does not respond", Cause("agent-silent", ""))
        world.client.unit_state.return_value = UnitState("nomad.service", "activating", "start", "exit-code", 1, 9)

    def stays_silent(world: Restarting) -> None:
        world.response = Pending("nomad knows no leader")

    kill = "kill of nomad"
    yield killed("all return", id)
    yield killed("no restart", with_unit(ActiveState="failed", Restart="no"), kill)
    yield killed("a handler may start it", with_unit(ActiveState="failed", OnFailure="again.service"))
    yield killed("a late restart", with_unit(SubState="auto-restart", RestartUSec="1h"), kill)
    yield killed("no new process", lambda world: world.has_agent(pid=0), kill)
    yield killed("the old process stays", lambda world: world.answering({"test -d /proc": 0}), kill)
    yield killed("it crashes", crashes, kill)
    yield killed("it stays silent", stays_silent, kill)
    yield killed("a lost ability", lambda world: world.possessions.clear(), "agents after their restarts")
    yield killed("a waived KillMode", id, waived="kill-mode", untried=[kill, "restart of nomad"])
    yield Restarting(outlives_stop=True).tries("an orphan", basics.try_restarts, failed=["purge after the restarts"])

    down = Restarting()
    down.has_agent(pid=0)
    down.server.unit_state.return_value = down.client.unit_state.return_value
    yield down.tries("it is down before", basics.try_restarts, failed=[kill])
    for name, pid in (("in a container", 0), ("started by hand", 7)):
        (unsupervised := Restarting()).has_agent(pid=pid, unit="")
        yield unsupervised.tries(name, basics.try_restarts, untried=[kill, "restart of nomad"])
    for state, failed in (("RUNNING", []), ("FATAL", [kill]), ("EXITED", [kill])):
        supervised = Restarting().answering(
            {"ancestor": "ancestor 7\nnomad RUNNING pid 7, 0:01", "status nomad": state}
        )
        supervised.has_agent(unit="")
        yield supervised.tries(f"supervisord: {state}", basics.try_restarts, failed=failed)


def tasks_are_adopted() -> Cases:
    def killed(name: str, at_kill: Callable[[Restarting], object], verdict: str = "failed") -> Case:
        expected = {verdict: ["tasks after a kill of nomad"]} if verdict else {}
        return Restarting(at_kill).tries(name, basics.try_restarts, **expected)

    def with_processes(*offsets: int) -> Callable[[Restarting], object]:
        return lambda world: setattr(world.task, "pids", [world.task.pids[0] + offset for offset in offsets])

    def with_status(status: str) -> Callable[[Restarting], object]:
        return lambda world: world.task.update(ClientStatus=status)

    def starves(world: Restarting) -> None:
        world.task.update(ClientStatus="lost")
        world.answering({"schedstat": "900000000 7000000000 5\n"})

    def drains_itself(world: Restarting) -> None:
        world.node["LastDrain"] = {"Status": "complete"}
        world.tasks.jobs[0].replace_all()

    def unknown(message: str) -> Callable[[Restarting], object]:
        return lambda world: world.having(nomad__put__side_effect=refusal(500, message))

    yield killed("restarted", with_processes(1))
    yield killed("ended", with_processes())
    yield killed("started twice", with_processes(0, 1))
    yield killed("lost", with_status("lost"))
    yield killed("gone", with_status("gone"))
    yield killed("failed", with_status("failed"))
    yield killed("not known", unknown("Task not running"))
    yield killed("not reached", unknown("No cluster leader"))
    yield killed("a busy machine", starves, "untried")
    yield (draining := Restarting(drains_itself)).tries("a drain", basics.try_restarts)
    draining.cluster.make_eligible.assert_called_once()
