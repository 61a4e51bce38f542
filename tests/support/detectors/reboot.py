"""Reboots and replacements, from their entry points, on hosts that come back as a case says."""

from collections.abc import Callable
from contextlib import nullcontext
from dataclasses import dataclass, field, replace
from typing import Any
from unittest.mock import patch

from nomad_testkit.checks.host_state import Unit
from nomad_testkit.cluster import agent_failure
from nomad_testkit.cluster.host import UnitState
from nomad_testkit.errors import Cause, CheckFailed, DeployError, HostError
from nomad_testkit.results.of_errors import failures_of
from nomad_testkit.results.result import Result
from nomad_testkit.scenarios.reboot import coming_back, hosts, next_boot
from nomad_testkit.scenarios.reboot.starts import Process, Source, Starts
from nomad_testkit.wait import Broken, Ok, Pending
from support.detectors.case import TEST, Case, Cases, cluster_of, host, passes, refusal, repairs, shell, stub
from support.fakes.simulated_tasks import node_with

ACTIVE = UnitState("nomad.service", "active", "running", "success", 0, 0)
FAILED = UnitState("nomad.service", "failed", "failed", "exit-code", 1, 0)
DAEMON = Unit("active", stays=True)
UNITS = {"vector.service": DAEMON, "seed.service": Unit("active", stays=False), "old.service": Unit("failed", True)}


@dataclass
class State:
    """What is seen of a host; by default a sound one."""

    identity: Any = field(default_factory=lambda: {"node id": "a", "version": "1.11.3"})
    agent: UnitState = ACTIVE
    response: Any = field(default_factory=lambda: Ok(None))
    has_booted: bool = True
    units: Any = field(default_factory=lambda: UNITS)
    abilities: Any = frozenset({"the driver docker"})
    belongings: Any = frozenset({"the mount /data"})
    errors: Any = ()
    lost_token: Any = ()
    node: Any = field(default_factory=lambda: node_with("exec"))
    checks_fail: str = ""
    """The name of a check that fails."""


class World:
    """A cluster whose hosts are sound until the first reboot or replacement, and then in another state."""

    def __init__(self, before: State | None = None, **after: Any) -> None:
        self.state, self._after = before or State(), State(**after)
        run = shell({"list-jobs": "7 mount-data.service start running\n8 nomad.service start waiting", "": "no disk"})
        facts = {"run": run, "journal.return_value": "", "unit_states": lambda *names: [self.state.agent] * len(names)}
        self.servers = [host(f"servers-{number}", **facts) for number in range(2)]
        self.client, self.successor = host("clients-0", **facts), host("clients-1", **facts)
        self.cluster = cluster_of(self.servers, [self.client], agents=("nomad",), require=self._require)
        self.rebooted: list[list[str]] = []

    def _require(self, *checks: object, within: float) -> None:
        for name in {type(check).__name__ for check in checks} & {self.state.checks_fail}:
            raise CheckFailed(f"{name}(): it does not pass")

    def _reboot(self, cluster: object, some: list[Any], by_shell: bool) -> Any:
        self.rebooted.append([one.name for one in some])
        self.state = self._after
        return nullcontext()

    def replace(self, *_: object) -> None:
        self.cluster.hosts = [*self.servers, self.successor]
        self.state = self._after

    def judged(self, name: str, says: str, call: Callable[..., None], *arguments: Any) -> Case:
        """Require an error with a text; without a text, a pass."""

        def reading(fact: str) -> Callable[..., Any]:
            def read(*_: object) -> Any:
                if isinstance(value := getattr(self.state, fact), Exception):
                    raise value
                return value

            return read

        seen = {fact: reading(fact) for fact in ("identity", "has_booted", "units", "abilities", "belongings")}
        of_both = {"lasting_abilities": reading("abilities"), "node_of": reading("node")}
        seen |= {"response_of": reading("response"), "last_errors": reading("errors"), "nodes_of": lambda _: {}}
        seen |= {"lost_agent_token": reading("lost_token"), "pinned_job": lambda *_: nullcontext()}
        seen["BatchCompleted"] = type("BatchCompleted", (list,), {"__init__": lambda *_: None})
        changes = {"Repairs": repairs, "instances": stub(reboot=self._reboot), "in_order": lambda _, left: left}
        changes |= {"Replacer": lambda *_, **__: stub(replace=self.replace), "group_with": lambda *_: stub()}
        with (
            patch.multiple(coming_back, **seen, **of_both),
            patch.multiple(hosts, **changes, **of_both),
            patch.object(agent_failure, "last_errors", reading("errors")),
        ):
            try:
                call(self.cluster, *arguments, within=1)
            except CheckFailed as error:
                told = "\n".join([str(error), *getattr(error, "__notes__", ())])
                if not says or says not in told:
                    raise AssertionError(f"{name}: {told}") from error
                return name, failures_of(error, TEST)
        assert not says, f"{name}: it has passed"
        return name, []


def clients() -> Cases:
    def rebooted(name: str, says: str = "", before: State | None = None, **after: Any) -> Case:
        world = World(before, **after)
        case = world.judged(name, says, hosts.reboot_clients, [world.client])
        assert world.rebooted == ([] if before else [["clients-0"]])
        return case

    silent = Pending("nomad does not respond", Cause("agent-silent", "nomad"))
    error = '[ERROR] agent: error starting agent: error="mkdir /data/nomad: read-only file system"'
    yield rebooted("it comes back")
    yield rebooted("it has not reported its id yet", identity={"node id": ""})
    yield rebooted("a one-shot unit has ended", units={"vector.service": DAEMON, "old.service": UNITS["old.service"]})
    yield rebooted("it gets no job", node=node_with(), checks_fail="BatchCompleted")
    yield rebooted("it is broken before", "is broken before its reboot", State(response=silent))
    yield rebooted("another identity", "nomad's node id was a and is b", identity={"node id": "b"})
    yield rebooted("its agent has failed", f"nomad does not start: {error}", agent=FAILED, errors=[error])
    crashing = replace(FAILED, active="activating", restarts=9)
    yield rebooted("its agent crashes", "does not start: nomad.service is activating", agent=crashing)
    yield rebooted("its agent has crashed before", agent=replace(ACTIVE, restarts=9))
    yield rebooted("it is given up meanwhile", "nomad is failed", response=Broken("nomad is failed"))
    yield rebooted("it is silent", f"\n    nomad logs: {error}", response=silent, errors=[error])
    yield rebooted("it does not respond", "did not answer", abilities=refusal(None))
    waiting = "its boot waits for mount-data.service"
    yield rebooted("its boot holds up its agent", f"{waiting}; nomad does not", response=silent, has_booted=False)
    yield rebooted("its boot hangs", waiting, has_booted=False)
    failed = UNITS | {"vector.service": Unit("failed", stays=True)}
    yield rebooted("a unit has failed", "vector.service was active and has failed: no disk", units=failed)
    yield rebooted("a unit is gone", "it is missing the unit vector.service", units={})
    sick = node_with("exec") | {"Drivers": {"docker": {"HealthDescription": "no daemon"}}}
    yield rebooted("a driver is gone", "the driver docker (docker: no daemon)", abilities=set(), node=sick)
    yield rebooted("a mount is gone", "it is missing the mount /data", belongings=set())
    yield rebooted("its token is gone", "it is missing an agent token", lost_token=["an agent token"])
    yield rebooted("no job runs", "it cannot run a job", checks_fail="BatchCompleted")


def servers() -> Cases:
    def rebooted(name: str, says: str, count: int, **after: Any) -> Case:
        world = World(**after)
        case = world.judged(name, says, hosts.reboot_servers, world.servers)
        assert world.rebooted == [["servers-0"], ["servers-1"]][:count]
        return case

    yield rebooted("they come back", "", 2)
    yield rebooted("one does not", "not rebooted, to keep the quorum: servers-1", 1, response=Pending("no leader"))
    yield rebooted("the cluster does not", "the cluster did not recover", 1, checks_fail="Leader")


def successors() -> Cases:
    def replaced(name: str, says: str, **after: Any) -> Case:
        world = World(**after)
        if "join" in name:
            world.replace = stub(side_effect=DeployError("0 of 1 new hosts run"))  # type: ignore[method-assign]
        case = world.judged(name, says, hosts.replace_client, world.client)
        world.cluster.save.assert_called_once()
        assert world.cluster.consul.force_leave.called == world.cluster.nomad.put.called == ("join" not in name)
        return case

    yield replaced("it is alike", "")
    yield replaced("it lacks a driver", "differs from clients-0", abilities=set())
    yield replaced("it does not join", "a new host of clients did not join")

    group: Any = {"Instances": [{}]}
    yield passes("a group can launch it", hosts.why_no_launch(group))
    assert "no auto scaling group" in hosts.why_no_launch(None)
    assert "suspended Launch" in hosts.why_no_launch(group | {"SuspendedProcesses": [{"ProcessName": "Launch"}]})
    assert "weights" in hosts.why_no_launch({"Instances": [{"WeightedCapacity": "2"}]})


def changed_starts() -> Cases:
    source = Source("/etc/default/nomad", "LOG_LEVEL=info /opt/nomad2 agent -node-class=web --db-password=x /srv", 9)

    def running(*command: str, **environment: str) -> Starts:
        process = Process(command[0], command, environment, started=1)
        return Starts({("nomad.service", ""): process}, {"nomad.service": [source]})

    def compared(*looks: Any) -> list[Result]:
        client, results = host(), list[Result]()
        reader = patch.object(next_boot, "read_starts", side_effect=looks)
        with reader, next_boot.comparing_starts(stub(), [client], results):
            pass
        return results

    before = running("nomad", "agent", LOG_LEVEL="warn")
    yield passes("the same", compared(before, before))
    yield passes("no shell before", compared(HostError("no SSH")))
    yield "a variable", compared(before, running("nomad", "agent", LOG_LEVEL="info"))
    yield "the program", compared(before, running("/opt/nomad2", "agent", LOG_LEVEL="warn"))
    yield "arguments", compared(before, running("nomad", "agent", "/srv", "-node-class=web", LOG_LEVEL="warn"))
    secret = "-" + "Zq7" * 12
    source = replace(source, text=secret)
    yield "a secret option", compared(running("nomad", "agent"), running("nomad", "agent", secret))
