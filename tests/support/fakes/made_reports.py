"""Sample reports for tests of the page: green, red with hostile names, interrupted, without a cluster."""

from pathlib import Path
from typing import Any

from nomad_testkit.cluster.timeline import PHASES
from nomad_testkit.events import CheckEvent, ClusterEvent, Event, FaultEvent, StepEvent, TrafficEvent
from nomad_testkit.report.collector import Collector, PhaseFacts, as_facts
from nomad_testkit.report.model import RunReport

BEGAN = 1_790_000_000.0
ZONES = ("us-east-1a", "us-east-1b", "us-east-1c")
HOSTILE = "<script>alert('x')</script>&\"'"
SECRET = "b1gs33cr3t-0123456789abcdef"
SETTINGS = ["clients=6 (option --nomad-clients)", "target=embedded, region=us-east-1 (default)"]
SOFTWARE = {"nomad_testkit": "0.1.0", "pytest": "9.2.0"}


def instance(number: int) -> str:
    return f"i-{number:017x}"


def hosts(servers: int = 3, clients: int = 6, before: int = 0) -> list[dict[str, Any]]:
    """The hosts in the state of a colocated cluster; the first server leads both agents."""
    return [
        {
            "instance_id": instance(before + number),
            "group": "servers" if number <= servers else "clients",
            "zone": ZONES[(number - 1) % 3],
            "private_ip": f"172.31.{16 * ((number - 1) % 3)}.{3 + number}",
            "address": f"127.31.{16 * ((number - 1) % 3)}.{3 + number}",
            "roles": ["Consul server", "Nomad server"] if number <= servers else ["Nomad client"],
            "leads": ["Consul", "Nomad"] if number == 1 else [],
            "consul": "alive",
            "nomad": "alive" if number <= servers else "ready",
        }
        for number in range(1, servers + clients + 1)
    ]


def state(found: list[dict[str, Any]], at: float, allocations: int = 14) -> dict[str, Any]:
    clients = [host for host in found if host["group"] == "clients"]
    statuses = ("running", "running", "complete", "failed", "pending", "lost", "complete")
    return {
        "at": at,
        "hosts": found,
        "allocations": [
            {
                "id": f"{number:08x}-0000",
                "name": f"web-3f9a1c.web[{number}]",
                "node": clients[number**2 % len(clients)]["instance_id"],
                "status": statuses[number % len(statuses)],
            }
            for number in range(allocations if clients else 0)
        ],
        "versions": {"consul": ["1.14.0"], "nomad": ["1.6.1"]},
        "problems": [],
    }


def timeline(found: list[dict[str, Any]]) -> list[dict[str, Any]]:
    steps = (0.6, 0.9, 5.5, 9.0, 12.5)
    return [
        {key: host[key] for key in ("instance_id", "group", "zone", "private_ip")}
        | {"entered": {phase: at + 0.23 * n for phase, at in zip(PHASES, steps, strict=True)}}
        for n, host in enumerate(found)
    ]


def cluster_events(
    run_id: str, *, at: float, servers: int = 3, clients: int = 6, before: int = 0, allocations: int = 14
) -> list[Event]:
    """All events of a cluster; its hosts are numbered after `before` others."""
    found = hosts(servers, clients, before)
    timings = {"hosts up": 7.2, "Consul leader": 9.8, "Nomad leader": 11.1, "clients ready": 15.4}
    ready = {"timings": timings, "timeline": timeline(found), "images": ["ami-0123456789abcdef0"], "security": False}
    where = {"example": "nomad-consul-colocated-cluster", "target": "embedded", "region": "us-east-1"}
    won = [("Consul", 1, 9.8), ("Nomad", 1, 11.1), *([("Consul", 2, 43.0), ("Consul", 1, 70.0)] if servers > 1 else [])]
    elections = [{"agent": agent, "instance_id": instance(before + n), "at": at + since} for agent, n, since in won]
    return [
        ClusterEvent(run_id, "deploying", where, at),
        ClusterEvent(run_id, "ready", ready, at + 15.4),
        ClusterEvent(run_id, "state", state(found, at + 15.5, 0), at + 15.5),
        ClusterEvent(run_id, "state", state(found, at + 80, allocations) | {"elections": elections}, at + 80),
        ClusterEvent(run_id, "destroyed", {"seconds": 2.1}, at + 82),
    ]


def check(run_id: str, name: str, wanted: str, seen: str, **more: Any) -> CheckEvent:
    how: dict[str, Any] = {"held": True, "began": BEGAN + 20, "seconds": 0.4, "tries": 1}
    return CheckEvent(run_id, name, wanted, seen, **(how | more))


def phases(nodeid: str, events: list[Event], *, began: float = BEGAN, **more: Any) -> list[PhaseFacts]:
    """The three phases of a test with events in its call."""
    call: dict[str, Any] = {"outcome": "passed", "seconds": 3.2, "events": [as_facts(event) for event in events]} | more
    return [
        PhaseFacts(nodeid, "setup", "passed", began=began, seconds=0.1),
        PhaseFacts(nodeid, "call", **call),
        PhaseFacts(nodeid, "teardown", "passed", seconds=0.1),
    ]


def collector(*groups: list[PhaseFacts]) -> Collector:
    made = Collector(began=BEGAN)
    for group in groups:
        for facts in group:
            made.add_phase(facts)
    return made


def formed(run_id: str) -> list[Event]:
    """The checks of a cluster's first test."""
    return [
        check(run_id, "RaftPeers consul", "3 Raft peers of consul, the same on every server", "3 peers on 3 servers"),
        check(run_id, "RaftPeers nomad", "3 Raft peers of nomad, the same on every server", "3 peers on 3 servers"),
        check(run_id, "Leader", "one leader that every server agrees on", f"consul and nomad: {instance(1)}"),
        check(run_id, "NodesReady", "6 nodes ready and eligible", "6 ready", seconds=2.6, tries=9),
    ]


def healing(run_id: str) -> list[Event]:
    """A fault with checks that held again during and after it."""
    began = BEGAN + 40
    led = f"a consul leader instead of {instance(1)}, the same on every server that is left"
    return [
        FaultEvent(run_id, f"kill consul on {instance(1)}", began, began + 9.5, 1.8),
        check(run_id, "LeaderReelected consul", led, f"consul leader is {instance(2)}", began=began + 0.1, seconds=5.9),
        check(run_id, "RaftPeers consul", "3 Raft peers", "3 peers", began=began + 11.4, seconds=3.1, tries=12),
        check(run_id, "Workload", "no acknowledged write lost", "412 writes", began=began - 3, seconds=21.0),
    ]


def green(clusters: int = 1) -> RunReport:
    """A run on one or several clusters in which all tests passed but one, which was skipped."""
    made = collector()
    for number in range(1, clusters + 1):
        run_id = f"nt-20260921-{number:06x}"
        sizes = {"servers": 3, "clients": 6} if number == 1 else {"servers": 1, "clients": 2, "before": 10 * number}
        made.add_events([as_facts(event) for event in cluster_events(run_id, at=BEGAN + 3, **sizes)], in_setup=True)
        suite = f"nomad_testkit/suite/test_cluster.py::test_it_forms[{number}]"
        for facts in phases(suite, formed(run_id), run_id=run_id, began=BEGAN + 18.4):
            made.add_phase(facts)
        name = f"nomad_testkit/suite/test_faults.py::test_killed_leaders_are_replaced[{number}]"
        properties = [("consul_election_seconds", "5.9")]
        for facts in phases(
            name, healing(run_id), run_id=run_id, properties=properties, seconds=31.0, began=BEGAN + 37
        ):
            made.add_phase(facts)
    skipped = "tests/test_more.py::test_skipped"
    made.add_phase(PhaseFacts(skipped, "setup", "skipped", headline="needs a second region"))
    made.add_phase(PhaseFacts(skipped, "teardown", "passed"))
    for facts in phases("tests/test_more.py::test_without_a_cluster", []):
        made.add_phase(facts)
    return made.report(ended=BEGAN + 95, outcome="passed", settings=SETTINGS, software=SOFTWARE)


def large(clients: int = 47) -> RunReport:
    """A run on a cluster with three servers and many clients."""
    run_id = "nt-20260921-00000f"
    events = [*cluster_events(run_id, at=BEGAN + 3, clients=clients, allocations=99), *formed(run_id)]
    tests = phases("tests/test_large.py::test_forms", events, run_id=run_id, began=BEGAN + 27, seconds=50.0)
    return collector(tests).report(ended=BEGAN + 95, outcome="passed", settings=SETTINGS, software=SOFTWARE)


def red(artifacts: Path) -> RunReport:
    """A run with a failed check, hostile names, a failed deployment and a file that could not be collected."""
    run_id, lost = "nt-20260921-00000a", "nt-20260921-00000b"
    folder = artifacts / run_id / "test_it"
    (folder / "servers-i-1").mkdir(parents=True)
    (folder / "servers-i-1" / "nomad journal.log").write_text("x")
    (folder / "javascript:alert(1)").write_text("x")
    (artifacts / lost).mkdir()
    events: list[Event] = [
        *cluster_events(run_id, at=BEGAN + 3, servers=1, clients=1),
        check(run_id, HOSTILE, HOSTILE, f"{HOSTILE} on {instance(1)}", held=False, seconds=60.0, tries=240),
        check(run_id, "Leader", "one leader", "one leader"),
        FaultEvent(run_id, f"freeze nomad on {instance(2)}", BEGAN + 30, BEGAN + 33, 2.0, (f"thaw: {HOSTILE}",)),
    ]
    made = collector(
        phases(
            f"tests/test_{HOSTILE}.py::test_it[{HOSTILE}]",
            events,
            outcome="failed",
            run_id=run_id,
            headline=f"CheckFailed: {HOSTILE}\nwanted: x",
            message=f"def test_it():\n> assert {HOSTILE!r}",
            evidence=f"wanted {HOSTILE}",
            artifacts=str(folder),
            worker="gw1",
            properties=[(HOSTILE, HOSTILE)],
        ),
        [
            PhaseFacts(
                "tests/test_b.py::test_broken",
                "setup",
                "failed",
                headline="BrokenError: host i-1: unit consul failed",
                message="BrokenError",
                events=[
                    as_facts(
                        ClusterEvent(lost, "deploying", {"example": HOSTILE, "target": "t", "region": "r"}, BEGAN)
                    ),
                    as_facts(ClusterEvent(lost, "failed", {"error": f"unit consul failed: {HOSTILE}"}, BEGAN + 9)),
                ],
            )
        ],
    )
    made.add_problem(f"tests/test_c.py: SyntaxError {HOSTILE}")
    return made.report(
        ended=BEGAN + 95, outcome="failed", artifacts=artifacts, settings=[f"var x={HOSTILE} (option --nomad-var)"]
    )


def red_night(artifacts: Path) -> RunReport:
    """A run with a failed deployment that three tests needed, a check that failed twice, and a killed server."""
    run_id, lost = "nt-20260921-00000d", "nt-20260921-00000e"
    where = {"example": "nomad-consul-separate-cluster", "target": "embedded", "region": "us-east-1"}
    error = f"clients-1 is not ready: unit nomad failed\n    seen: {instance(9)} after 31 s"
    deployment = [
        ClusterEvent(lost, "deploying", where, BEGAN),
        ClusterEvent(lost, "failed", {"error": error}, BEGAN + 31),
    ]
    first, *others = (f"tests/test_separate.py::test_{number}" for number in range(3))
    told: dict[str, Any] = {
        "headline": error.splitlines()[0],
        "message": f"verdict: {error}\n\nclients-1: nomad: no leader",
        "message_is_section": True,
    }
    made = collector([PhaseFacts(first, "setup", "failed", events=[as_facts(one) for one in deployment], **told)])
    for nodeid in others:
        made.add_phase(PhaseFacts(nodeid, "setup", "failed", headline=f"no cluster: see {first}", reporter=first))

    before, ready, formed, *_ = cluster_events(run_id, at=BEGAN + 3)
    found = hosts()
    found[0] |= {"leads": [], "consul": "failed", "nomad": "failed"}
    made.add_events(as_facts(one) for one in (before, ready, formed))
    made.add_events([as_facts(ClusterEvent(run_id, "state", state(found[:-1], BEGAN + 80), BEGAN + 80))])
    for number, seconds in enumerate((60.0, 61.5)):
        missing = check(run_id, "NodesReady", "6 ready", f"5 ready, not {instance(9)}", held=False, seconds=seconds)
        headline = f"NodesReady(6): 5 ready, clients-5 missing, after {seconds} s"
        failed: dict[str, Any] = {
            "outcome": "failed",
            "seconds": seconds,
            "run_id": run_id,
            "headline": headline,
            "message": f"E   {headline}",
        }
        began = BEGAN + 20 + 62 * number
        for facts in phases(f"tests/test_colocated.py::test_ready[{number}]", [missing], began=began, **failed):
            made.add_phase(facts)
    return made.report(ended=BEGAN + 95, outcome="failed", artifacts=artifacts, arguments=["--nomad-clients", "6"])


OLD_AMI, NEW_AMI = "ami-0123456789abcdef0", "ami-0fedcba9876543210"


def rollout(clients: int = 2) -> RunReport:
    """A run in which every host was replaced, 20 s each, and the last client without a drain."""
    run_id, began = "nt-20260921-000010", BEGAN + 20
    old, new = hosts(3, clients), hosts(3, clients, before=100)
    ended = began + 20 * len(old)

    def sighting(at: float, gone: int, launched: int, **more: Any) -> ClusterEvent:
        found = [
            {key: host[key] for key in ("instance_id", "group", "private_ip")}
            | {"availability_zone": host["zone"], "image_id": ami, "launched": "", "name": ""}
            for some, ami in ((old[gone:], OLD_AMI), (new[:launched], NEW_AMI))
            for host in some
        ]
        return ClusterEvent(run_id, "hosts", {"hosts": found, "elections": [], **more}, at)

    deploying, ready, first, *_ = cluster_events(run_id, at=BEGAN + 3, clients=clients)
    won = [{"agent": agent, "instance_id": instance(3), "at": BEGAN + 12} for agent in ("Consul", "Nomad")]
    events: list[Event] = [deploying, ready, first, sighting(began, 0, 0, elections=won)]
    for number, host in enumerate(old):
        at, ids = began + 20 * number, (host["instance_id"],)
        events += [sighting(at + 2, number, number + 1), sighting(at + 18, number + 1, number + 1)]
        events.append(StepEvent(run_id, f"replace {ids[0]}", at, at + 20, ids))
        if host["group"] == "clients" and host is not old[-1]:
            events.append(StepEvent(run_id, f"drain {ids[0]}", at + 9, at + 16, ids, drain=True))
    events.append(StepEvent(run_id, f"verify {HOSTILE}", ended, ended + 10, failed=True))
    outage = {"cause": "refused", "instance": f"172.31.0.7:24031 on {HOSTILE}", "step": f"replace {ids[0]}"}
    outages = (outage | {"count": 18, "began": ended - 6, "ended": ended - 2.5},)
    facts = (1100, 0.3, f"18 to {HOSTILE} were lost", outages, (f"{HOSTILE} on {ids[0]}",))
    events.append(TrafficEvent(run_id, HOSTILE, began, ended + 10, *facts))
    won = [{"agent": agent, "instance_id": instance(101), "at": began + 55} for agent in ("Consul", "Nomad")]
    events.append(ClusterEvent(run_id, "state", state(new, ended + 10, 2) | {"elections": won}, ended + 10))
    events.append(ClusterEvent(run_id, "destroyed", {"seconds": 2.1}, ended + 13))
    tests = phases("test_rollout.py::test_rollout", events, run_id=run_id, began=began, seconds=ended + 10 - began)
    return collector(tests).report(ended=ended + 13, outcome="passed", settings=SETTINGS, software=SOFTWARE)


def interrupted() -> RunReport:
    """A run that was interrupted during the deployment."""
    made = collector()
    where = {"example": "nomad-consul-separate-cluster", "target": "embedded", "region": "us-east-1"}
    made.add_events([as_facts(ClusterEvent("nt-20260921-00000c", "deploying", where, BEGAN))])
    made.add_problem("KeyboardInterrupt")
    return made.report(ended=BEGAN + 95, outcome="interrupted")


def audited() -> RunReport:
    """A run whose audit has an entry of every kind."""
    found = f"/etc/nomad.d/{'long' * 30}.hcl: {HOSTILE}"
    entry = {"hosts": [f"clients-{number}" for number in range(12)], "found": found, "remedy": "Set Restart=always."}
    tests = [
        phases(f"test_audit.py::test_rule[{status}]", [], findings=[{"status": status, "rule": "no-restart", **entry}])
        for status in ("not checked", "waived", "unused waiver", "warning", "error")
    ]
    return collector(*tests).report(ended=BEGAN + 4, outcome="passed")


def without_cluster() -> RunReport:
    """A run without clusters."""
    return collector(phases("tests/test_a.py::test_a", [])).report(ended=BEGAN + 4, outcome="passed")
