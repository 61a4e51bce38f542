"""What operations wait for, and how they give up. Real ones are in tests/hosts/operations and tests/hosts/rollout."""

import threading
from collections.abc import Callable
from contextlib import nullcontext
from typing import Any
from unittest.mock import patch

from botocore.exceptions import ClientError

from nomad_testkit.cluster.answers import Answer, HostRef
from nomad_testkit.cluster.host import UnitState
from nomad_testkit.errors import BrokenError, CheckFailed, DeployError, HostError, TerraformError, WaitTimeout
from nomad_testkit.operations import drain, equipment, health, joining, upgrades, vault
from nomad_testkit.operations.aging.objects import StateKept
from nomad_testkit.operations.http_traffic import flow
from nomad_testkit.operations.rollout import new_hosts, replacement, rolling
from nomad_testkit.scenarios import timers
from nomad_testkit.scenarios.rollout import extra_hosts, rehearsal, upgrade
from nomad_testkit.wait import Broken, Deadline, Ok, Pending
from support.detectors.case import Cases, cluster_of, fails, host, passes, raises, refusal, repairs, shell, stub, waits

ACTIVE = UnitState("nomad.service", "active", "running", "success", 0, 0)
FAILED = UnitState("nomad.service", "failed", "failed", "exit-code", 1, 0)
DENIED = ClientError({"Error": {"Code": "AccessDenied", "Message": "not authorized"}}, "UpdateAutoScalingGroup")


def answered(value: Any) -> Any:
    return (Answer(HostRef.of(host("servers-0", address="172.31.0.5")), value),)


def states() -> Cases:
    yield passes("the state is kept", StateKept("nomad", []).judge(answered([])))
    yield waits("the state is lost", StateKept("nomad", []).judge(answered(["the variable a is lost"])))
    yield passes("no stale service", rehearsal.NoStaleServices(("n1",)).judge(answered([])))
    yield waits("a stale service", rehearsal.NoStaleServices(("n1",)).judge(answered(["web at 172.31.0.5:25000"])))
    yield raises("no server", CheckFailed, health.require_healthy, cluster_of([], []))

    def draining(strategy: Any, *kinds: str) -> Any:
        allocations = [{"ClientStatus": "running", "Job": {"Type": kind}} for kind in kinds]
        cluster = stub(
            **{"nomad.node.return_value": {"DrainStrategy": strategy}, "nomad.get.return_value": allocations}
        )
        return drain._drain_state(cluster, "n1", staying=("system",))

    yield passes("a drain has ended", draining(None, "system"))
    yield waits("a drain goes on", draining({"Deadline": 1}))
    yield waits("a service has not moved", draining(None, "service"))


def launches() -> Cases:
    def probed(states: Any, *, joined: Any = (), stopped: Any = (), verdict: Any = None, why: str = "") -> Any:
        waiting = stub(hosts=list(joined), verdict=lambda: verdict or Ok("") if verdict is None else verdict)
        fakes: Any = {"members": lambda _: states, "scaling_group": stub(), "group_of": lambda _: "clients"}
        fakes |= {
            "as_target": lambda _: stub(console=lambda _: "panic"),
            "LaunchFailures": lambda *_: stub(why=lambda _: why),
        }
        with patch.multiple(new_hosts, **fakes):
            return new_hosts._Launches(stub(hosts=[], stopped=stopped), "clients", ["i-old"], 1, waiting).probe()

    new, one = host(), "i-0a1b2c3d0"
    yield passes("it is in service", probed({"i-old": "Terminating", one: "InService"}, joined=[new]))
    yield waits("a hook holds it", probed({one: "Pending:Wait"}, joined=[new]))
    yield waits("it has not joined", probed({one: "InService"}, joined=[new], verdict=Pending("it is no member")))
    yield fails("its group has ended it", probed({}, joined=[new]))
    yield fails("it has stopped", probed({one: "Pending"}, stopped=[stub(instance_id=one, state="stopped")]))
    yield waits(
        "it starts", probed({one: "Pending"}, stopped=[stub(instance_id=one, state="pending")], why="; a zone is full")
    )
    yield waits("it is not launched yet", probed({}))
    yield fails("no capacity", probed({}, why="; InsufficientInstanceCapacity"))

    group = {"AutoScalingGroupName": "clients", "Instances": []}
    fakes: Any = {
        "as_target": stub(),
        "group_of": lambda _: "clients",
        "LaunchFailures": lambda *_: stub(why=lambda _: ""),
    }
    with patch.multiple(extra_hosts, scaling_group=lambda *_: group, **fakes):
        yield raises("no further member", WaitTimeout, extra_hosts._await_member, stub(), group)

    def waiting(broken: Broken | None) -> Callable[[], None]:
        made: Any = stub(hosts=[new], _deadline=Deadline.after(0), _watch=stub(broken=broken))
        return lambda: joining.Joining.wait(made, "healthy new clients", lambda: Pending("it is no member"))

    fakes = {"as_target": stub(), "explained": lambda _: "", "stuck_hosts": lambda *_: "; its boot hangs"}
    with patch.multiple(joining, JoinObstacles=lambda *_: stub(applied_to=lambda verdict, _: verdict), **fakes):
        yield raises("it never joins", DeployError, waiting(None))
        yield raises("its user data fails", DeployError, waiting(Broken("its user data has failed")))


def replacements() -> Cases:
    def removal(peers: list[str], *, cleans: bool = True, leader: str = "live") -> Any:
        live = host("servers-0", rpc_address=lambda _: "live")
        cluster = cluster_of([live], [], former_hosts={"i-1": host("servers-1", rpc_address=lambda _: "dead")})
        configuration = {"Servers": [{"Address": one, "ID": one} for one in peers], "CleanupDeadServers": cleans}
        cluster.nomad.configure_mock(leader=lambda: leader, get=lambda _: configuration)
        members = {"i-0a1b2c3d1": {"Name": "dead", "Status": "failed"}}
        with patch.object(replacement, "HostIndex", stub(**{"of.return_value.current.return_value": members})):
            answer = replacement._remove_dead_servers(cluster, "nomad")
        assert cluster.nomad.put.called == cluster.nomad.delete.called == ("being removed" in str(answer))
        return answer

    yield passes("no dead peer", removal(["live"]))
    yield waits("a dead peer", removal(["live", "dead"]))
    yield waits("a dead leader", removal(["live", "dead"], leader="dead"))
    yield waits("autopilot keeps it", removal(["live", "dead"], cleans=False))

    for description, is_awaited in (("is running", True), ("is running but requires manual promotion", False)):
        deployments = [{"Status": "running", "StatusDescription": f"Deployment {description}"}]
        cluster = stub(**{"nomad.in_namespace.return_value.job_deployments.return_value": deployments})
        with patch.object(replacement, "step", stub(return_value=nullcontext())) as step:
            replacer = replacement.Replacer(cluster, drain=True, within=1, between=print)
            replacer._await_deployments([{"Namespace": "default", "JobID": "web", "DeploymentID": "d"}])
        assert step.called == is_awaited

    def aged(seconds: float) -> Any:
        task = stub(started_at=1000 - seconds, **{"__str__.return_value": "web.web[0] on clients-0 is running"})
        with patch.object(replacement.AllocationsRunning, "judge", lambda *_: Ok("")):
            check = object.__new__(replacement.KeepsRunning)
            return check.judge(stub(answers=answered(stub(running=[task], asked_at=1000))))

    yield passes("a system job keeps running", aged(600))
    yield waits("a system job has only just started", aged(0))

    fakes: Any = {
        "Repairs": repairs,
        "suspend": stub(side_effect=DENIED),
        "_roll_back": lambda *_: "it was rolled back",
    }
    with patch.multiple(rolling, **fakes):
        scaling = {"clients": {"AutoScalingGroupName": "clients"}}
        replacer = replacement.Replacer(stub(), drain=True, within=1, between=print)
        yield raises(
            "AWS refuses a stage", DeployError, rolling._roll_stage, replacer, scaling, {}, ami="ami-0a1b2c3d", batch=1
        )
    refusing = stub(**{"refresh.side_effect": DENIED})
    yield raises("AWS refuses a replacement", DeployError, rolling.renew, refusing, [])
    refusing.save.assert_called_once()

    error = TerraformError("tofu apply has failed:\nError: creating Auto Scaling Group: AlreadyExists")
    yield raises("an upgrade is refused", CheckFailed, upgrade.require_none, [upgrade._refusal(error)])
    upgrade.require_none([])


def upgrades_in_place() -> Cases:
    agent = stub(name="nomad", version="1.11.3", sha256="a" * 64, path="/cache/nomad")

    def upgraded(state: UnitState = ACTIVE, version: Any = "1.11.3", checksum: str = "a" * 64) -> Any:
        run = stub(side_effect=shell({"readlink": "/opt/nomad/bin/nomad", "sha256sum": f"{checksum} new"}))
        made = host(run=run, unit_of=lambda _: "nomad.service", unit_state=lambda _: state)
        made.configure_mock(**{"api.return_value.version.side_effect": [version], "journal.return_value": ""})
        made.survey.return_value = {"nomad": stub(binary="/opt/nomad/bin/nomad")}
        return made

    yield passes("it responds", upgrades._answer(agent, upgraded()))
    yield waits("it has the old version", upgrades._answer(agent, upgraded(version="1.9.7")))
    yield waits("it starts", upgrades._answer(agent, upgraded(version=refusal(None))))
    yield fails("it has failed", upgrades._answer(agent, upgraded(FAILED)))
    yield raises("a damaged copy", DeployError, upgrades._replace_program, agent, upgraded(checksum="b" * 64), "1.9.7")
    with patch("nomad_testkit.cluster.agent_failure.last_errors", lambda *_: []):
        yield raises(
            "it is restored", DeployError, upgrades._replace_program, agent, failing := upgraded(FAILED), "1.9.7"
        )
    assert "mv -fT /opt/nomad/bin/nomad.nomad-testkit-old" in failing.run.call_args.args[0]


def equipped_hosts() -> Cases:
    def restarted(**node: Any) -> Callable[[], None]:
        cluster = cluster_of([], [host()], **{"nomad.node.return_value": {"Status": "ready", "Attributes": {}} | node})
        return lambda: vault._await_agents(cluster, with_vault=True)

    with patch.multiple(vault, await_leader=stub(), node_ids_of=lambda *_: ["n1"]):
        restarted(Attributes={"vault.version": "1.15.0"})()
        yield raises("a client is down", WaitTimeout, restarted(Status="down"))
        yield raises("a client does not reach Vault", WaitTimeout, restarted())

    new = host(unit_states=lambda _: [FAILED])
    yield waits("its user data runs", equipment.Equipper._after_start(stub(), new, ""))
    yield waits("it lacks something", equipment.Equipper._has_all(stub(_lacks=lambda _: "no Vault"), new))
    yield passes("it has all", equipment.Equipper._has_all(stub(_lacks=lambda _: ""), new))
    equipper = stub(_running={new.instance_id}, _waits={}, **{"_over.is_set.return_value": False})
    assert equipment.Equipper._retried(equipper, new, stub(side_effect=[HostError("no SSH"), Ok("done")])) == "done"
    assert "no SSH" in equipper._waits[new.instance_id]
    with patch.dict(equipment._EQUIPPING, {"nt-1": stub(waits=lambda: ["clients-1: it is booting"])}):
        yield waits("a host is being equipped", equipment.equipped(cluster_of([], [])))


def traffic() -> Cases:
    def sending(*failures: str, ended: int = 0) -> Any:
        measured = [stub(began=float("inf"))] * ended
        return stub(
            service="web", _failures=list(failures), _stopping=threading.Event(), _results=stub(measured=measured)
        )

    flow.Traffic.await_requests(sending(ended=2), 2)
    yield raises("too few requests", WaitTimeout, flow.Traffic.await_requests, sending(ended=1), 2)
    yield raises("the senders have failed", BrokenError, flow.Traffic.await_requests, sending("no route", ended=2), 2)

    def undrained(state: str) -> Any:
        made = stub(**{"_cluster.stopped": [stub(instance_id="i-1", state=state)]})
        with patch.object(flow, "unexcused", lambda *_: [stub(instance_id="i-1", host="clients-0")]):
            return flow.Traffic._find_undrained(made)

    yield passes("a host has ended", undrained("terminated"))
    yield waits("a host may still drain", undrained("shutting-down"))


def timers_and_audits() -> Cases:
    def ran(*lines: str) -> str:
        return timers._run(host(run=shell({"systemctl show": "\n".join(lines)})), "backup.service")

    assert ran("SubState=running") == timers.RUNS_ON
    assert ran("SubState=dead", "ConditionResult=yes") == timers.SUCCEEDS
    found = [stub(cause="new audit finding")]
    baseline = stub(_findings=stub(side_effect=[found, []]))
    with patch.object(rehearsal, "Deadline", stub(after=lambda _: Deadline(float("inf")))), patch("time.sleep"):
        yield passes("a finding passes", rehearsal.Baseline._lasting_findings(baseline, (), 60, stub()))
