"""Every verb of a job, every other action and the faults, against the checks of jobs and services of both providers.

A case asks all checks from the moment at which its verb returns. None that should fail may pass even once. `require`
is not used, since its watch for crashes would make up for a check that passes too early.
"""

import secrets
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from typing import Any

import pytest
from support.eventually import SECONDS, eventually

from nomad_testkit import Allocation, Cluster, Job, wait_until
from nomad_testkit.changes.log import not_acting
from nomad_testkit.checks import (
    AllocationsRunning,
    BatchCompleted,
    Check,
    DeploymentSucceeds,
    Leader,
    NodesReady,
    NoFailedMembers,
    Ok,
    Pending,
    Registered,
    RunsElsewhere,
    ServiceGone,
    ServiceHealthy,
    ServiceReachable,
    ServiceResolves,
    Spread,
)
from nomad_testkit.cluster.check import Settling, seen_in, verdicts
from nomad_testkit.cluster.freshness import Unnoticed
from nomad_testkit.faults import Faults
from nomad_testkit.operations import traffic
from nomad_testkit.operations.http_traffic.senders import NO_INSTANCE

pytestmark = pytest.mark.nomad_topology("colocated", "encrypted")

PROVIDERS = ("consul", "nomad")
GROUP = """
  group "PROVIDER" {
    count = var.size
    restart {
      attempts = 0
      mode     = "fail"
    }
    reschedule {
      attempts  = 0
      unlimited = false
    }
    UPDATE
    network {
      port "http" {}
      port "closed" {}
    }
    service {
      name     = "${var.service}-PROVIDER"
      provider = "PROVIDER"
      port     = var.port
      tags     = [var.tag]
      check {
        type     = "tcp"
        port     = var.port
        interval = "3s"
        timeout  = "1s"
      }
    }
    task "main" {
      driver = "raw_exec"
      config { command = var.program }
      env { RELEASE = var.release }
      template {
        data        = var.template
        destination = "local/setting"
        splay       = "0s"
      }
      resources {
        cpu    = 20
        memory = 64
      }
    }
  }
"""
HEAD = """
variable "service" {}
variable "program" {}
variable "size" { default = 1 }
variable "canary" { default = 0 }
variable "port" { default = "http" }
variable "tag" { default = "a" }
variable "release" { default = "1" }
variable "template" { default = "constant" }
"""
SERVES = """#!/bin/sh
echo $$ >>"$0.pids"
trap : HUP
trap 'kill $server' USR1
trap 'exit $(cat "$0.status")' USR2
python3 -m http.server "$NOMAD_PORT_http" &
server=$!
while :; do sleep 1 & wait $!; done
"""
OBEYS = """#!/usr/bin/env python3
import http.server, os, socketserver, time
class Page(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.server.order = self.path
server = socketserver.TCPServer(("", int(os.environ["NOMAD_PORT_http"])), Page)
server.order = "/sound"
while server.order == "/sound":
    server.handle_request()
server.server_close()
time.sleep(1000 if server.order == "/deaf" else 0)
raise SystemExit(1)
"""
OTHER_JOB = """
variable "script" {}
job "other" {
  type = "TYPE"
  group "g" {
    task "t" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", var.script]
      }
      resources {
        cpu    = 20
        memory = 32
      }
    }
  }
}
"""
SOUND, DEAF, DEAD = "sound", "deaf", "dead"
"""After the change, a task works, runs without listening, or does not run."""


def job_text(head: str = "") -> str:
    update = "" if head else 'update {\ncanary = var.canary\nmin_healthy_time = "1s"\n}'
    groups = "".join(GROUP.replace("PROVIDER", provider).replace("UPDATE", update) for provider in PROVIDERS)
    return f'{HEAD}job "table" {{\n{head}\n{groups}}}'


@dataclass
class Case:
    cluster: Cluster
    outcome: str
    name: str
    blocks: ExitStack
    changed: tuple[str, ...] = PROVIDERS
    """The groups that the verb has changed."""

    @property
    def program(self) -> str:
        return f"/var/tmp/{self.name}"

    def write(self, suffix: str, text: str) -> None:
        for host in self.cluster.nomad_clients:
            path = self.program + suffix
            host.run(f"cat >{path}.new <<'END'\n{text}\nEND\nchmod 755 {path}.new; mv {path}.new {path}")

    def spoil(self) -> None:
        """Decide the fate of the tasks that start from now on."""
        if self.outcome == DEAF:
            self.write("", "#!/bin/sh\nexec sleep 1000")
        if self.outcome == DEAD:
            for host in self.cluster.nomad_clients:
                host.run(f"rm {self.program}")

    @property
    def strike(self) -> str:
        """The command that decides the fate of the running tasks on a host."""
        signal = {SOUND: "HUP", DEAF: "USR1", DEAD: "KILL"}[self.outcome]
        return f"kill -{signal} $(cat {self.program}.pids) || true"

    def other_job(self, kind: str, script: str) -> Job:
        submission = self.cluster.submitted(OTHER_JOB.replace("TYPE", kind), may_crash=True, script=script)
        return self.blocks.enter_context(submission)

    def submit(self, head: str = "", **variables: Any) -> Job:
        given = {"service": self.name, "program": self.program, **variables}
        return self.blocks.enter_context(self.cluster.submitted(job_text(head), may_crash=True, **given))

    def healthy(self, job: Job, count: int = 1) -> Job:
        services = [ServiceHealthy(f"{self.name}-{provider}", count) for provider in PROVIDERS]
        self.cluster.require(AllocationsRunning(job), *services, within=SECONDS)
        if job.spec["Type"] == "service":
            self.cluster.require(DeploymentSucceeds(job), within=SECONDS)
        return job


@pytest.fixture
def case(nomad_cluster: Cluster, outcome: str) -> Iterator[Case]:
    with ExitStack() as blocks:
        made = Case(nomad_cluster, outcome, f"table-{secrets.token_hex(3)}", blocks)
        made.write("", SERVES)
        yield made
    for host in nomad_cluster.nomad_clients:
        host.run(f"rm -f {made.program}*", sudo=True)


def update(case: Case) -> Job:
    job = case.healthy(case.submit())
    case.spoil()
    job.update(release="2")
    return job


def update_in_place(case: Case) -> Job:
    job = case.healthy(case.submit())
    job.update(tag="b", port="http" if case.outcome == SOUND else "closed")
    return job


def revert(case: Case) -> Job:
    job = case.healthy(case.submit())
    job.update(release="2")
    case.healthy(job)
    case.spoil()
    job.revert()
    return job


def scale(case: Case, group: str = "consul") -> Job:
    """Only one group, since Nomad scales the next only after the deployment of the first."""
    job = case.healthy(case.submit())
    case.spoil()
    job.scale(2, group=group)
    case.changed = (group,)
    return job


def scale_with_nomad(case: Case) -> Job:
    return scale(case, "nomad")


def promote(case: Case) -> Job:
    job = case.healthy(case.submit(size=2, canary=1), 2)
    job.update(release="2")
    for count in (1, 3):  # with and without the allocations that the canary is to replace
        case.cluster.require(*(ServiceHealthy(f"{case.name}-{one}", count) for one in PROVIDERS), within=SECONDS)
    case.spoil()
    job.promote(within=SECONDS)
    return job


def dispatch(case: Case) -> Job:
    job = case.submit('type = "batch"\nparameterized {}')
    case.spoil()
    return job.dispatch()


def restart(case: Case) -> Job:
    job = case.healthy(case.submit())
    case.spoil()
    for allocation in job.running():
        allocation.restart()
    return job


def signal(case: Case) -> Job:
    job = case.healthy(case.submit())
    for allocation in job.running():
        allocation.signal({SOUND: "HUP", DEAF: "SIGUSR1", DEAD: "SIGKILL"}[case.outcome])
    return job


def stop_allocation(case: Case) -> Job:
    job = case.healthy(case.submit())
    case.spoil()
    for allocation in job.running():
        allocation.stop()
    return job


def stop_job(case: Case) -> Job:
    job = case.healthy(case.submit())
    job.stop(purge=False)
    return job


def run_in_task(case: Case) -> Job:
    job = case.healthy(case.submit())
    for allocation in {one["NodeID"]: one for one in job.running()}.values():
        # A moment later, since Nomad would not report the end of a command whose task dies.
        allocation.run(f"(sleep 0.2; {case.strike}) >/dev/null 2>&1 &")
    return job


def run_on_host(case: Case) -> Job:
    job = case.healthy(case.submit())
    for host in case.cluster.nomad_clients:
        host.run(case.strike, sudo=True)
    return job


def fetch(case: Case) -> Job:
    case.write("", OBEYS)
    job = case.healthy(case.submit())
    for allocation in job.running():
        allocation.fetch(case.outcome, port="http")
    return job


def put_key(case: Case) -> Job:
    job = case.healthy(case.submit(template=f'{{{{ keyOrDefault "{case.name}" "" }}}}'))
    with not_acting():  # so that only the write can make the checks wait
        case.spoil()
    case.blocks.callback(case.cluster.consul.delete_key, case.name)
    case.cluster.consul.put_key(case.name, "new")
    return job


def put_variable(case: Case) -> Job:
    job = case.healthy(case.submit(template='{{ nomadVarExists (print "nomad/jobs/" (env "NOMAD_JOB_ID")) }}'))
    with not_acting():
        case.spoil()
    case.blocks.callback(case.cluster.nomad.delete_variable, f"nomad/jobs/{job.id}")
    case.cluster.nomad.put_variable(f"nomad/jobs/{job.id}", {"setting": "new"})
    return job


def register_with_python_nomad(case: Case) -> Job:
    job = case.healthy(case.submit())
    spec = job.nomad.job(job.id)
    for group in spec["TaskGroups"]:
        [service], port = group["Services"], "http" if case.outcome == SOUND else "closed"
        service["Tags"], service["PortLabel"], service["Checks"][0]["PortLabel"] = ["b"], port, port
    job.nomad.raw.jobs.register_job({"Job": spec})
    return case.cluster.job(job.id, may_crash=True)


def run_batch_job(case: Case) -> Job:
    job = case.healthy(case.submit())
    case.other_job("sysbatch", case.strike)
    return job


def update_other_job(case: Case) -> Job:
    """Its old version takes longer to stop than a health check takes to fail."""
    other = case.other_job("system", "trap 'sleep 4; exit' INT TERM; while :; do sleep 1 & wait $!; done")
    case.cluster.require(AllocationsRunning(other), within=SECONDS)
    job = case.healthy(case.submit())
    other.update(script=f"{case.strike}; exec sleep 1000")
    return job


def stop_other_job(case: Case) -> Job:
    other = case.other_job("system", f"trap '{case.strike}; exit' INT TERM; while :; do sleep 1 & wait $!; done")
    case.cluster.require(AllocationsRunning(other), within=SECONDS)
    job = case.healthy(case.submit())
    other.stop()
    return job


ACTIONS = (run_in_task, run_on_host, fetch, put_variable, run_batch_job, update_other_job, stop_other_job)
KEEP_THEIR_DEPLOYMENT = (restart, signal, stop_allocation, *ACTIONS)
IN_CI = {(update_in_place, SOUND), (update, DEAF), (signal, DEAF), (restart, DEAD), (fetch, DEAF), (put_variable, DEAD)}
ROWS = [
    *(
        (verb, outcome)
        for verb in (update, revert, scale, scale_with_nomad, promote, dispatch)
        for outcome in (SOUND, DEAF, DEAD)
    ),
    *((verb, outcome) for verb in KEEP_THEIR_DEPLOYMENT for outcome in (SOUND, DEAF, DEAD)),
    *((update_in_place, SOUND), (update_in_place, DEAF), (stop_job, DEAD)),
    *((register_with_python_nomad, SOUND), (register_with_python_nomad, DEAF)),
]


def expected(case: Case, verb: Callable[[Case], Job], job: Job) -> dict[Check[Any], bool]:
    """Return whether each check has to pass."""
    runs, serves, count = case.outcome != DEAD, case.outcome == SOUND, job.groups[case.changed[0]]
    table: dict[Check[Any], bool] = {
        AllocationsRunning(job): runs,
        Spread(job, 1): runs,
        RunsElsewhere(job, ("another-node",)): runs,
    }
    if "consul" in case.changed:
        table[Registered(f"{case.name}-consul", count)] = serves
    if verb is not dispatch:
        table[DeploymentSucceeds(job)] = serves or verb in (*KEEP_THEIR_DEPLOYMENT, put_key)
    for name in (f"{case.name}-{provider}" for provider in case.changed):
        services = (ServiceHealthy(name, count), ServiceHealthy(name), ServiceResolves(name), ServiceReachable(name))
        table |= dict.fromkeys(services, serves)
        table[ServiceGone(name)] = not runs and count == 1
    return table


def has_taken_effect(case: Case, job: Job) -> bool:
    """Ask Nomad and Consul themselves whether a defect shows by now."""
    if case.outcome == DEAD:
        failed = {one.group for one in job.allocations() if one["ClientStatus"] == "failed"}
        return failed == set(case.changed) or job.status == "dead"
    if case.outcome == DEAF:
        current = [one for one in job.running() if one.version == job.version]
        in_nomad = [check["Status"] for one in current for check in job.nomad.allocation_checks(one.id)]
        entries = case.cluster.consul.health(f"{case.name}-consul")
        own = [entry for entry in entries if any(one.id in entry["Service"]["ID"] for one in current)]
        in_consul = [check["Status"] for one in own for check in one["Checks"]]
        fails = {"nomad": "failure" in in_nomad, "consul": "critical" in in_consul}
        return all(fails[provider] for provider in case.changed)
    return True


def judge_all(cluster: Cluster, table: dict[Check[Any], bool], is_over: Callable[[], bool]) -> None:
    passed: set[Check[Any]] = set()

    def look() -> Ok[None] | Pending:
        was_over = is_over()
        asked = [check for check in table if check not in passed]
        answers = dict(zip(asked, verdicts(cluster, asked), strict=True))
        passed.update(check for check, verdict in answers.items() if isinstance(verdict, Ok))
        assert not [f"{check}: {seen_in(answers[check])}" for check in passed if not table[check]]
        left = [check for check in asked if check not in passed]
        awaited = [check for check in left if table[check] or isinstance(answers[check], Settling | Unnoticed)]
        if awaited or not was_over:
            return Pending("; ".join(f"{check}: {seen_in(answers[check])}" for check in awaited))
        return Ok(None)

    wait_until("the verdicts", look, within=SECONDS)


@pytest.mark.parametrize(
    ("verb", "outcome"), [pytest.param(*row, marks=pytest.mark.ci if row in IN_CI else ()) for row in ROWS]
)
def test_checks_judge_a_job_as_it_is_after_a_change(case: Case, verb: Callable[[Case], Job]) -> None:
    job = verb(case)
    judge_all(case.cluster, expected(case, verb, job), lambda: has_taken_effect(case, job))


@pytest.mark.nomad_topology("colocated")  # with ACLs, tasks may not read keys
@pytest.mark.parametrize("outcome", [SOUND, DEAF, DEAD])
def test_checks_judge_a_job_as_it_is_after_a_new_key(case: Case) -> None:
    job = put_key(case)
    judge_all(case.cluster, expected(case, put_key, job), lambda: has_taken_effect(case, job))


FAULTS: dict[str, tuple[Callable[..., Any], tuple[str, ...]]] = {
    "kill consul": (lambda faults, *hosts: faults.kill("consul", *hosts), ("consul",)),
    "freeze consul": (lambda faults, *hosts: faults.freeze("consul", *hosts), ("consul",)),
    "kill nomad": (lambda faults, *hosts: faults.kill("nomad", *hosts), ("nomad",)),
    "freeze nomad": (lambda faults, *hosts: faults.freeze("nomad", *hosts), ("nomad",)),
    "isolate": (Faults.isolate, PROVIDERS),
    "lose all": (lambda faults, *hosts: faults.lose(1, *hosts), PROVIDERS),
    "delay": (lambda faults, *hosts: faults.delay(0.01, *hosts), ()),
}
"""Each fault of all clients, and the agents that it cuts off."""


@pytest.mark.parametrize("outcome", [SOUND])
@pytest.mark.parametrize(
    "fault", [pytest.param(name, marks=pytest.mark.ci if name == "kill consul" else ()) for name in FAULTS]
)
def test_checks_go_by_the_host_under_a_fault(case: Case, nomad_faults: Faults, fault: str) -> None:
    cluster, (inject, cut_off) = case.cluster, FAULTS[fault]
    job = case.healthy(case.submit())
    name = f"{case.name}-consul"
    of_agent: dict[str, list[Check[Any]]] = {
        "nomad": [AllocationsRunning(job), Spread(job, 1), NodesReady(), ServiceHealthy(f"{case.name}-nomad", 1)],
        "consul": [Registered(name, 1), ServiceHealthy(name), ServiceResolves(name), NoFailedMembers()],
    }
    table = {check: agent not in cut_off for agent, checks in of_agent.items() for check in checks}
    table |= {Registered("nomad-client"): not cut_off, Leader(): True, DeploymentSucceeds(job): True}
    with inject(nomad_faults, *cluster.nomad_clients):
        judge_all(cluster, table, lambda: True)  # it goes on until the servers have noticed
    cluster.require(NodesReady(), NoFailedMembers(), Registered("nomad-client"), within=SECONDS)


def finish(case: Case, job: Job, status: int) -> None:
    """Let the tasks of a batch job exit by themselves."""
    case.healthy(job, job.groups["consul"])
    case.write(".status", str(status))
    for allocation in job.running():
        allocation.signal("USR2")


BATCH_VERBS: dict[str, Callable[[Job], object]] = {
    "update": lambda job: job.update(release="3"),
    "revert": lambda job: job.revert(),
    "scale": lambda job: job.scale(2),
    "restart": lambda job: list(map(Allocation.restart, job.running())),
    "signal": lambda job: job.running()[0].signal("HUP"),
    "dispatch": lambda job: job.dispatch(),
}


@pytest.mark.parametrize("outcome", [SOUND, DEAD])
@pytest.mark.parametrize("verb", BATCH_VERBS)
def test_a_batch_job_completes_after_a_change(case: Case, verb: str) -> None:
    job = case.submit('type = "batch"' + ("\nparameterized {}" if verb == "dispatch" else ""))
    if verb in ("update", "revert"):  # the earlier versions have completed
        finish(case, job, 0)
        case.cluster.require(BatchCompleted(job), within=SECONDS)
        job.update(release="2")
        finish(case, job, 0)
        case.cluster.require(BatchCompleted(job), within=SECONDS)
    elif verb != "dispatch":
        case.healthy(job)
    child = BATCH_VERBS[verb](job)
    job = child if isinstance(child, Job) else job
    assert not BatchCompleted(job).verdict(case.cluster)
    finish(case, job, 0 if case.outcome == SOUND else 3)
    judge_all(case.cluster, {BatchCompleted(job): case.outcome == SOUND}, lambda: job.status == "dead")


@pytest.mark.ci
@pytest.mark.parametrize("outcome", [DEAF])
def test_only_the_instances_of_the_tests_jobs_count(case: Case) -> None:
    def checks(count: int) -> list[Check[Any]]:
        names = [f"{case.name}-{provider}" for provider in PROVIDERS]
        return [
            one
            for name in names
            for one in (ServiceHealthy(name, count), ServiceResolves(name), ServiceReachable(name))
        ]

    cluster = case.cluster
    other = Cluster.from_description(cluster.describe(), target=cluster.target)  # as another worker has it
    case.blocks.callback(other.close)
    twin = Case(other, SOUND, case.name, case.blocks)
    twin.healthy(twin.submit())
    cluster.require(*checks(1), within=SECONDS)  # not the test's name, so all instances count

    with ExitStack() as blocks:
        own = Case(cluster, SOUND, case.name, blocks)
        own.submit()
        own.submit()
        cluster.require(*checks(2), within=SECONDS)
    cluster.require(*(ServiceGone(f"{case.name}-{provider}") for provider in PROVIDERS), within=SECONDS)

    case.spoil()
    job = case.submit()
    eventually("its tasks", lambda: len(job.running()) == len(PROVIDERS))
    judge_all(cluster, dict.fromkeys(checks(1), False), lambda: has_taken_effect(case, job))
    other.require(*checks(1), within=SECONDS)


@pytest.mark.ci
@pytest.mark.parametrize("outcome", [SOUND])
def test_traffic_reaches_only_the_instances_of_the_tests_jobs(case: Case) -> None:
    cluster, names = case.cluster, [f"{case.name}-{provider}" for provider in PROVIDERS]
    other = Cluster.from_description(cluster.describe(), target=cluster.target)
    case.blocks.callback(other.close)
    twin = Case(other, SOUND, case.name, case.blocks)
    twin.healthy(twin.submit())
    job = case.submit()  # no check has seen its allocations
    flows = [case.blocks.enter_context(traffic(cluster, name, within=SECONDS)) for name in names]
    job.stop()
    eventually(
        "requests without an instance", lambda: all(NO_INSTANCE in {loss.cause for loss in one.losses} for one in flows)
    )
